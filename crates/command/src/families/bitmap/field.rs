//! A field: an integer of 1 to 64 bits at any bit offset of a string.

use kvorum_keyspace::Value;

use crate::errors::WireError;
use crate::parse::parse_integer;
use crate::spec::{DbMut, STRING_BYTES_MAX};

#[derive(Debug, Clone, Copy)]
pub struct Field {
    /// In bits.
    offset: u64,
    width: u32,
    is_signed: bool,
}

/// What becomes of a number that does not fit its field.
#[derive(Debug, Clone, Copy)]
pub enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// A field touches at most nine bytes, so the bytes from its first one on are handled as one big-endian `u128`.
type Window = [u8; 16];

impl Field {
    /// The single bit at `offset`.
    pub fn parse_bit(offset: &[u8]) -> Result<Self, WireError> {
        Ok(Self { offset: checked_offset(parse_integer(offset))?, width: 1, is_signed: false })
    }

    /// `kind` is like `i16` or `u8`. `offset` counts bits, or with a leading `#` fields of this width.
    pub fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, WireError> {
        let (is_signed, width, width_max) = match kind {
            [b'i', width @ ..] => (true, width, 64),
            [b'u', width @ ..] => (false, width, 63),
            _ => return Err(WireError::BitfieldType),
        };
        let width =
            parse_integer(width).filter(|width| (1..=width_max).contains(width)).ok_or(WireError::BitfieldType)?;
        let offset = match offset.strip_prefix(b"#") {
            Some(index) => parse_integer(index).and_then(|index| index.checked_mul(width)),
            None => parse_integer(offset),
        };
        Ok(Self { offset: checked_offset(offset)?, width: width as u32, is_signed })
    }

    pub fn is_signed(self) -> bool {
        self.is_signed
    }

    /// The length of the shortest string that holds the field.
    pub fn end_byte(self) -> usize {
        (self.offset + u64::from(self.width)).div_ceil(8) as usize
    }

    /// The field's number in `string`; 0 without a string.
    pub fn get(self, string: Option<&Value<'_>>) -> i64 {
        self.wrap((self.window(string) >> self.shift()) as i128)
    }

    /// Stores the low bits of `number` in the key's string.
    pub fn set(self, key: &[u8], number: i64, db: &mut DbMut<'_, '_>) -> Result<(), WireError> {
        let mask = ((1u128 << self.width) - 1) << self.shift();
        let window = self.window(db.string(key)?.as_ref()) & !mask | (number as u128) << self.shift() & mask;
        db.edit_string(key, self.first_byte(), &window.to_be_bytes()[..self.end_byte() - self.first_byte()])
    }

    /// The number to store for `number`; `None` if it does not fit and that is a failure.
    pub fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let max = (1i128 << (self.width - u32::from(self.is_signed))) - 1;
        let nearest = number.clamp(if self.is_signed { -max - 1 } else { 0 }, max);
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == number).then_some(nearest as i64),
        }
    }

    /// The low bits of `number`, read as this field's type.
    fn wrap(self, number: i128) -> i64 {
        let unused = 128 - self.width;
        let top = number << unused;
        if self.is_signed { (top >> unused) as i64 } else { (top as u128 >> unused) as i64 }
    }

    pub fn first_byte(self) -> usize {
        (self.offset / 8) as usize
    }

    /// The number of bits behind the field in its window.
    fn shift(self) -> u32 {
        128 - (self.offset % 8) as u32 - self.width
    }

    fn window(self, string: Option<&Value<'_>>) -> u128 {
        let mut window = Window::default();
        if let Some(string) = string {
            string.read_at(self.first_byte(), &mut window);
        }
        u128::from_be_bytes(window)
    }
}

fn checked_offset(offset: Option<i64>) -> Result<u64, WireError> {
    let offset = offset.and_then(|offset| u64::try_from(offset).ok());
    offset.filter(|offset| offset / 8 < STRING_BYTES_MAX).ok_or(WireError::BitOffset)
}
