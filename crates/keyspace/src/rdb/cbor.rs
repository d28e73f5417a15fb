//! Turns the CBOR (RFC 8949) in which Redis 8.8 saves a JSON document into JSON text.
//!
//! Redis writes definite lengths only. It packs an array of numbers into a tagged byte string, as in RFC 8746, and has
//! a tag of its own for bfloat16. The caller parses the text, which refuses infinities and names that are not strings.

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::types::json::{DEPTH_MAX, DOCUMENT_BYTES_MAX, Number, quote};

/// The major types.
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const SIMPLE: u8 = 7;

/// What every item starts with.
struct Head {
    major: u8,
    argument: u64,
    /// The argument's bytes; 0 if it is part of the first byte.
    width: usize,
}

pub fn to_json(cbor: &[u8]) -> Result<Vec<u8>, DumpError> {
    let mut input = Input::new(cbor, 0);
    let mut json = Vec::new();
    convert(&mut input, 0, &mut json)?;
    require(input.is_empty()).map(|()| json)
}

fn convert(input: &mut Input<'_>, depth: usize, json: &mut Vec<u8>) -> Result<(), DumpError> {
    require(depth <= DEPTH_MAX)?;
    let Head { major, argument, width } = head(input)?;
    match (major, width, argument) {
        (UNSIGNED, _, _) => Number::Integer(argument.into()).write(json),
        (NEGATIVE, _, _) => Number::Integer(-1 - i128::from(argument)).write(json),
        (TEXT, _, len) => json.extend(quote(str::from_utf8(input.bytes(len)?).map_err(|_| DumpError::Format)?)),
        (ARRAY, _, count) => enclose(*b"[]", count, json, |json| convert(input, depth + 1, json))?,
        (MAP, _, count) => enclose(*b"{}", count, json, |json| {
            convert(input, depth + 1, json)?;
            json.push(b':');
            convert(input, depth + 1, json)
        })?,
        (TAG, _, tag) => convert_packed(tag, input, json)?,
        (SIMPLE, 0, 20) => json.extend(b"false"),
        (SIMPLE, 0, 21) => json.extend(b"true"),
        (SIMPLE, 0, 22) => json.extend(b"null"),
        (SIMPLE, 2.., bits) => float(bits, width).write(json),
        (_, _, _) => return Err(DumpError::Format),
    }
    Ok(())
}

/// A typed array, in little-endian order.
fn convert_packed(tag: u64, input: &mut Input<'_>, json: &mut Vec<u8>) -> Result<(), DumpError> {
    let (width, number): (usize, fn(u64, usize) -> Number) = match tag {
        64 | 68..=71 => (1 << (tag % 4), |bits, width| Number::Integer((bits & u64::MAX >> (64 - 8 * width)).into())),
        72 | 77..=79 => (1 << (tag % 4), |bits, _| Number::Integer(bits.cast_signed().into())),
        84..=86 => (2 << (tag % 4), float),
        0x1_0000 => (2, |bits, _| float(bits << 16, 4)),
        _ => return Err(DumpError::Format),
    };
    let Head { major, argument: len, .. } = head(input)?;
    require(major == BYTES && len.is_multiple_of(width as u64))?;
    enclose(*b"[]", len / width as u64, json, |json| {
        input.signed(width as u8).map(|bits| number(bits.cast_unsigned(), width).write(json))
    })
}

fn enclose(
    [open, close]: [u8; 2],
    count: u64,
    json: &mut Vec<u8>,
    mut child: impl FnMut(&mut Vec<u8>) -> Result<(), DumpError>,
) -> Result<(), DumpError> {
    json.push(open);
    for index in 0..count {
        if json.len() > DOCUMENT_BYTES_MAX {
            return Err(DumpError::TooLarge);
        }
        json.extend((index > 0).then_some(b','));
        child(json)?;
    }
    json.push(close);
    Ok(())
}

fn head(input: &mut Input<'_>) -> Result<Head, DumpError> {
    let first = input.byte()?;
    let (argument, width) = match first & 31 {
        small @ ..24 => (small.into(), 0),
        form @ 24..28 => {
            let bytes = input.bytes(1 << (form - 24))?;
            (bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)), bytes.len())
        }
        _ => return Err(DumpError::Format),
    };
    Ok(Head { major: first >> 5, argument, width })
}

/// The exact value of the IEEE 754 number in the lowest 2, 4 or 8 bytes of `bits`.
fn float(bits: u64, width: usize) -> Number {
    Number::Float(match width {
        2 if bits & 0x7C00 == 0x7C00 => f64::NAN,
        // The fields move to their places in a double, whose exponent has a bias of 1023 instead of 15.
        2 => libm::scalbn(f64::from_bits((bits & 0x8000) << 48 | (bits & 0x7FFF) << 42), 1023 - 15),
        4 => f32::from_bits(bits as u32).into(),
        _ => f64::from_bits(bits),
    })
}
