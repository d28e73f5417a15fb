//! `bit`: operations on 32-bit integers, with the interface of Lua BitOp. Results are signed.

use mlua::{Lua, Table};

use super::call::Call;
use super::error::LibraryError;
use super::export::Exporter;
use crate::stack::Step;

type Unary = fn(i32) -> i32;
type Binary = fn(i32, i32) -> i32;
type Shift = fn(i32, u32) -> i32;

const UNARY: [(&str, Unary); 3] = [("tobit", |bits| bits), ("bnot", |bits| !bits), ("bswap", i32::swap_bytes)];
const FOLDS: [(&str, Binary); 3] = [("band", |a, b| a & b), ("bor", |a, b| a | b), ("bxor", |a, b| a ^ b)];
/// Each of these uses only the low five bits of its count.
const SHIFTS: [(&str, Shift); 5] = [
    ("lshift", i32::wrapping_shl),
    ("rshift", |bits, count| bits.cast_unsigned().wrapping_shr(count).cast_signed()),
    ("arshift", i32::wrapping_shr),
    ("rol", i32::rotate_left),
    ("ror", i32::rotate_right),
];

pub fn library(lua: &Lua, exporter: &Exporter) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    for (name, apply) in UNARY {
        exporter.add(lua, &library, name, move |call| call.push(Step::Number(apply(bits(call, 1)?).into())))?;
    }
    for (name, combine) in FOLDS {
        exporter.add(lua, &library, name, move |call| {
            // Backwards, because of several bad arguments Redis reports the last.
            let mut positions = (2..=call.argument_count()).rev();
            let result = positions
                .try_fold(bits(call, 1)?, |result, position| bits(call, position).map(|bits| combine(result, bits)))?;
            call.push(Step::Number(result.into()))
        })?;
    }
    for (name, shift) in SHIFTS {
        exporter.add(lua, &library, name, move |call| {
            call.push(Step::Number(shift(bits(call, 1)?, bits(call, 2)?.cast_unsigned()).into()))
        })?;
    }
    exporter.add(lua, &library, "tohex", to_hex)?;
    Ok(library)
}

/// `bit.tohex(x [, n])`: the last `n` of the eight digits, in upper case if `n` is negative.
fn to_hex(call: &mut Call<'_>) -> Result<(), LibraryError> {
    let value = bits(call, 1)?;
    let width = if call.argument_count() < 2 { 8 } else { bits(call, 2)? };
    let mut digits = if width < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    call.push(Step::String(digits.split_off(8 - width.unsigned_abs().min(8) as usize).into_bytes().into()))
}

/// The argument rounded to the nearest integer, modulo 2^32. Adding 2^52 + 2^51 moves that integer into the low bits
/// of the significand, and gives the same result as Redis for numbers too large for that, too.
fn bits(call: &Call<'_>, position: usize) -> Result<i32, LibraryError> {
    const BIAS: f64 = (3_u64 << 51) as f64;
    Ok((call.number(position)? + BIAS).to_bits() as i32)
}
