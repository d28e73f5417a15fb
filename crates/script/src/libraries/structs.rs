//! `struct`: converts between Lua values and binary records that a format string describes.
//!
//! | option | meaning |
//! |---|---|
//! | `<`, `>` | little-endian (the default) or big-endian from here on |
//! | `!n` | align each number to its size, but to at most `n` bytes (8 if omitted); the default is no alignment |
//! | `b`, `h`, `l`, `in` | a signed integer of 1, 2, 8 or `n` bytes (4 if omitted); unsigned in upper case |
//! | `T` | an unsigned integer of 8 bytes |
//! | `f`, `d` | a float, a double |
//! | `cn` | `n` bytes (1 if omitted); `c0` packs a whole string, and unpacks as many bytes as the previous value says |
//! | `s` | a string that ends with a zero byte |
//! | `x`, space | a zero byte of padding, nothing |
//!
//! Sizes and defaults are those of Redis on x86-64, on every platform.

use mlua::{Lua, Table};

use super::call::Call;
use super::error::{ArgumentFault, LibraryError};
use super::export::Exporter;
use super::limits::{Output, VALUES_MAX};
use crate::stack::Step;

const INTEGER_BYTES_MAX: usize = 32;

#[derive(Clone, Copy)]
enum Field {
    Number(Number, usize),
    Bytes(usize),
    CountedBytes,
    Terminated,
    Padding,
    /// A space, or an option that only changes how later fields are laid out.
    Nothing,
    Unknown(u8),
}

#[derive(Clone, Copy)]
enum Number {
    Signed,
    Unsigned,
    Float,
    Double,
}

/// A format string being read, and the layout that it has chosen so far.
struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment_max: usize,
}

pub fn library(lua: &Lua, exporter: &Exporter) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    exporter.add(lua, &library, "pack", pack)?;
    exporter.add(lua, &library, "unpack", unpack)?;
    exporter.add(lua, &library, "size", size)?;
    Ok(library)
}

/// `struct.pack(format, ...)`
fn pack(call: &mut Call<'_>) -> Result<(), LibraryError> {
    let text = call.string(1)?;
    let mut format = Format::new(text);
    let mut output = Output::default();
    // Redis reports a missing value as nil.
    call.absent = "nil";
    let mut position = 2;
    while let Some(field) = format.next_field()? {
        call.meter.count_value()?;
        call.meter.check_output(&output)?;
        match field {
            Field::Number(kind, size) => {
                output.push(&[0; INTEGER_BYTES_MAX][..format.padding(output.bytes().len(), size)])?;
                let mut buffer = [0; INTEGER_BYTES_MAX];
                buffer[..8].copy_from_slice(&kind.to_bits(call.number(position)?).to_le_bytes());
                let bytes = &mut buffer[..size];
                if format.is_big_endian {
                    bytes.reverse();
                }
                output.push(bytes)?;
            }
            Field::Bytes(size) => {
                let string = call.string(position)?;
                // Redis blames the next argument.
                let too_short = || call.bad_argument(position + 1, ArgumentFault::StringTooShort);
                output.push(string.get(..size).ok_or_else(too_short)?)?;
            }
            Field::CountedBytes => output.push(call.string(position)?)?,
            Field::Terminated => output.push(call.string(position)?).and_then(|()| output.push(&[0]))?,
            Field::Padding => output.push(&[0])?,
            Field::Nothing => (),
            Field::Unknown(option) => return Err(call.bad_argument(1, ArgumentFault::FormatOption(option))),
        }
        position += usize::from(!matches!(field, Field::Padding | Field::Nothing));
    }
    call.meter.count_bytes(output.bytes().len())?;
    call.push(output.into_step())
}

/// `struct.unpack(format, input [, start])`: the values, and then the position of the first byte that was not read.
fn unpack(call: &mut Call<'_>) -> Result<(), LibraryError> {
    let text = call.string(1)?;
    let input = call.string(2)?;
    let mut offset = match call.optional_integer(3)?.unwrap_or(1) {
        0 => return Err(call.bad_argument(3, ArgumentFault::ZeroOffset)),
        start @ 1.. => usize::try_from(start - 1).unwrap_or(usize::MAX),
        _ => return Err(call.bad_argument(2, ArgumentFault::InputTooShort)),
    };
    let mut format = Format::new(text);
    let function = call.function;
    let too_short = || LibraryError::Argument { function, position: 2, fault: ArgumentFault::InputTooShort };
    let mut values: Vec<Step<'_>> = Vec::new();
    while let Some(field) = format.next_field()? {
        call.meter.count_value()?;
        let rest = input.get(offset..).ok_or_else(too_short)?;
        let string = |length| rest.get(..length).map(|bytes| Step::String(bytes.into())).ok_or_else(too_short);
        let (value, length) = match field {
            Field::Number(kind, size) => {
                let padding = format.padding(offset, size);
                let bytes = rest.get(padding..padding + size).ok_or_else(too_short)?;
                (Some(Step::Number(kind.read(format.low_bits(bytes), size))), padding + size)
            }
            Field::Bytes(size) => (Some(string(size)?), size),
            Field::CountedBytes => {
                let count = match values.pop() {
                    Some(Step::Number(count)) => Some(count),
                    Some(Step::String(text)) => call.builder.stack.parse_number(&text)?,
                    _ => None,
                };
                let count = whole_bits(count.ok_or(LibraryError::StructNoPreviousSize)?);
                let size = usize::try_from(count).unwrap_or(usize::MAX);
                (Some(string(size)?), size)
            }
            Field::Terminated => {
                let size = rest.iter().position(|byte| *byte == 0).ok_or(LibraryError::StructUnfinishedString)?;
                (Some(string(size)?), size + 1)
            }
            Field::Padding if rest.is_empty() => return Err(too_short()),
            Field::Padding => (None, 1),
            Field::Nothing => (None, 0),
            Field::Unknown(option) => return Err(call.bad_argument(1, ArgumentFault::FormatOption(option))),
        };
        offset += length;
        values.extend(value);
        if values.len() > VALUES_MAX {
            return Err(LibraryError::StructTooManyValues);
        }
        call.meter.count_bytes(length)?;
    }
    values.push(Step::Number(offset as f64 + 1.0));
    values.into_iter().try_for_each(|value| call.push(value))
}

/// `struct.size(format)`
fn size(call: &mut Call<'_>) -> Result<(), LibraryError> {
    let text = call.string(1)?;
    let mut format = Format::new(text);
    let mut total: usize = 0;
    while let Some(field) = format.next_field()? {
        call.meter.count_value()?;
        let size = match field {
            Field::Number(_, size) => format.padding(total, size) + size,
            Field::Bytes(size) => size,
            Field::CountedBytes => return Err(call.bad_argument(1, ArgumentFault::VariableSize("c0"))),
            Field::Terminated => return Err(call.bad_argument(1, ArgumentFault::VariableSize("s"))),
            Field::Padding => 1,
            Field::Nothing => 0,
            // Redis lets unknown letters and digits pass in this function only.
            Field::Unknown(option) if option.is_ascii_alphanumeric() => 0,
            Field::Unknown(option) => return Err(call.bad_argument(1, ArgumentFault::FormatOption(option))),
        };
        total = total.checked_add(size).ok_or(LibraryError::StructSizeOverflow)?;
    }
    call.push(Step::Number(total as f64))
}

impl<'a> Format<'a> {
    fn new(text: &'a [u8]) -> Self {
        Self { rest: text, is_big_endian: false, alignment_max: 1 }
    }

    /// A zero byte ends the format.
    fn next_field(&mut self) -> Result<Option<Field>, LibraryError> {
        let Some(&option @ 1..) = self.rest.split_off_first() else { return Ok(None) };
        let integer = if option.is_ascii_lowercase() { Number::Signed } else { Number::Unsigned };
        Ok(Some(match option {
            b'b' | b'B' => Field::Number(integer, 1),
            b'h' | b'H' => Field::Number(integer, 2),
            b'l' | b'L' | b'T' => Field::Number(integer, 8),
            b'i' | b'I' => match self.count()?.unwrap_or(4) {
                size @ ..=INTEGER_BYTES_MAX => Field::Number(integer, size),
                size => return Err(LibraryError::StructIntegerSize { size, limit: INTEGER_BYTES_MAX }),
            },
            b'f' => Field::Number(Number::Float, 4),
            b'd' => Field::Number(Number::Double, 8),
            b'c' => match self.count()?.unwrap_or(1) {
                0 => Field::CountedBytes,
                size => Field::Bytes(size),
            },
            b's' => Field::Terminated,
            b'x' => Field::Padding,
            b' ' => Field::Nothing,
            b'<' | b'>' => {
                self.is_big_endian = option == b'>';
                Field::Nothing
            }
            b'!' => {
                self.alignment_max = self.count()?.unwrap_or(8);
                if !self.alignment_max.is_power_of_two() {
                    return Err(LibraryError::StructAlignment(self.alignment_max));
                }
                Field::Nothing
            }
            _ => Field::Unknown(option),
        }))
    }

    /// The decimal number that follows an option, if there is one.
    fn count(&mut self) -> Result<Option<usize>, LibraryError> {
        let mut count: Option<i32> = None;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            let longer = count.unwrap_or(0).checked_mul(10).and_then(|tens| tens.checked_add(i32::from(digit - b'0')));
            count = Some(longer.ok_or(LibraryError::StructSizeOverflow)?);
            self.rest = rest;
        }
        Ok(count.map(|count| count.unsigned_abs() as usize))
    }

    /// The padding before a number of `size` bytes at `offset`, which is less than `size`. The mask gives Redis's
    /// layout for sizes that are not powers of two, which a remainder would not.
    fn padding(&self, offset: usize, size: usize) -> usize {
        let mask = size.min(self.alignment_max).saturating_sub(1);
        (mask + 1 - (offset & mask)) & mask
    }

    /// The eight least significant of `bytes`.
    fn low_bits(&self, bytes: &[u8]) -> u64 {
        let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        if self.is_big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rev().fold(0, append) }
    }
}

impl Number {
    fn to_bits(self, number: f64) -> u64 {
        match self {
            Self::Signed | Self::Unsigned => whole_bits(number),
            Self::Float => u64::from((number as f32).to_bits()),
            Self::Double => number.to_bits(),
        }
    }

    fn read(self, bits: u64, size: usize) -> f64 {
        match self {
            Self::Signed if (1..8).contains(&size) => {
                let unused = 64 - 8 * size;
                ((bits << unused).cast_signed() >> unused) as f64
            }
            Self::Signed => bits.cast_signed() as f64,
            Self::Unsigned => bits as f64,
            Self::Float => f64::from(f32::from_bits(bits as u32)),
            Self::Double => f64::from_bits(bits),
        }
    }
}

/// The whole part of `number` in two's complement. Numbers that do not fit give what Redis gives on x86-64.
fn whole_bits(number: f64) -> u64 {
    if number.is_nan() {
        1 << 63
    } else if number < 0.0 {
        (number as i64).cast_unsigned()
    } else if number < u64::MAX as f64 {
        number as u64
    } else {
        0
    }
}
