//! The sequences of strings and integers that Redis packs into one RDB string. Integers are little-endian.
//!
//! ```text
//! listpack   size u32 | count u16 | (item | the item's size, to be read backwards)... | 0xFF
//!     item   0nnnnnnn   or   110nnnnn nnnnnnnn (signed)   or   0xF1 i16, 0xF2 i24, 0xF3 i32, 0xF4 i64
//!            10llllll bytes   or   1110llll llllllll bytes   or   0xF0 length u32 bytes
//! ziplist    size u32 | last item's offset u32 | count u16 | (previous size: u8, or 0xFE u32 | item)... | 0xFF
//!     item   0xF1 + n for 0 to 12   or   0xFE i8, 0xC0 i16, 0xF0 i24, 0xD0 i32, 0xE0 i64
//!            a string as in input.rs, with a length of at most 32 bits
//! intset     width u32 | count u32 | integers of that width
//! ```
//! A count of 0xFFFF stands for that many or more. Sizes and offsets that only serve to walk backwards are skipped.

use kvorum_protocol::{IntegerText, parse_integer};

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};

const END: u8 = 0xFF;
const LISTPACK_HEADER_BYTES: usize = 6;
/// Redis 7 writes these listpack item sizes with a leading zero byte, Redis 8.8 and Valkey 9.1 without. Both forms are
/// read here, and the shorter one is written.
const DISPUTED_SIZES: [usize; 3] = [(1 << 14) - 1, (1 << 21) - 1, (1 << 28) - 1];

#[derive(Debug, Clone, Copy)]
pub enum Packing {
    Listpack,
    Ziplist,
    Intset,
}

#[derive(Debug, Clone, Copy)]
pub enum Item<'a> {
    Integer(i64),
    String(&'a [u8]),
}

/// An item's bytes as a client sees them.
#[derive(Debug, Clone, Copy)]
pub enum Text<'a> {
    Digits(IntegerText),
    String(&'a [u8]),
}

/// The unread items of a packed sequence.
#[derive(Debug)]
pub struct Items<'a> {
    input: Input<'a>,
    packing: Packing,
    /// Of an intset's integers.
    width: u8,
    /// The number of unread items, if the header has it.
    left: Option<u32>,
}

/// A listpack that is being written.
#[derive(Debug, Default)]
pub struct Listpack {
    items: Vec<u8>,
    count: usize,
    /// Some item has one of the [`DISPUTED_SIZES`].
    pub has_disputed_size: bool,
}

impl<'a> Item<'a> {
    pub fn text(self) -> Text<'a> {
        match self {
            Self::Integer(integer) => Text::Digits(IntegerText::new(integer)),
            Self::String(string) => Text::String(string),
        }
    }
}

impl AsRef<[u8]> for Text<'_> {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Digits(digits) => digits.as_bytes(),
            Self::String(string) => string,
        }
    }
}

impl<'a> Items<'a> {
    pub fn new(packing: Packing, bytes: &'a [u8]) -> Result<Self, DumpError> {
        let offset_bytes = match packing {
            Packing::Listpack => 0,
            Packing::Ziplist => 4,
            Packing::Intset => {
                let mut input = Input::new(bytes, 0);
                let width = u32::from_le_bytes(input.array()?);
                let count = u32::from_le_bytes(input.array()?);
                require(matches!(width, 2 | 4 | 8))?;
                return Ok(Self { input, packing, width: width as u8, left: Some(count) });
            }
        };
        let mut input = Input::new(bytes.strip_suffix(&[END]).ok_or(DumpError::Format)?, 0);
        require(u32::from_le_bytes(input.array()?) as usize == bytes.len())?;
        input.bytes(offset_bytes)?;
        let count = u16::from_le_bytes(input.array()?);
        Ok(Self { input, packing, width: 0, left: (count != u16::MAX).then_some(count.into()) })
    }

    /// Whether another item follows. Fails if the header says otherwise.
    pub fn has_more(&self) -> Result<bool, DumpError> {
        require(self.left.is_none_or(|left| (left == 0) == self.input.is_empty()))?;
        Ok(!self.input.is_empty())
    }

    pub fn item(&mut self) -> Result<Item<'a>, DumpError> {
        require(self.has_more()?)?;
        self.left = self.left.map(|left| left - 1);
        match self.packing {
            Packing::Listpack => listpack_item(&mut self.input),
            Packing::Ziplist => ziplist_item(&mut self.input),
            Packing::Intset => self.input.signed(self.width).map(Item::Integer),
        }
    }

    pub fn text(&mut self) -> Result<Text<'a>, DumpError> {
        self.item().map(Item::text)
    }

    pub fn integer(&mut self) -> Result<i64, DumpError> {
        match self.item()? {
            Item::Integer(integer) => Ok(integer),
            Item::String(digits) => parse_integer(digits).ok_or(DumpError::Format),
        }
    }
}

fn listpack_item<'a>(input: &mut Input<'a>) -> Result<Item<'a>, DumpError> {
    let string = |input: &mut Input<'a>, header_bytes, len: u32| {
        input.bytes(len.into()).map(|string| (Item::String(string), header_bytes + string.len()))
    };
    let (item, size) = match input.byte()? {
        small @ ..0x80 => (Item::Integer(small.into()), 1),
        len @ 0x80..0xC0 => string(input, 1, (len & 0x3F).into())?,
        high @ 0xC0..0xE0 => (Item::Integer((i16::from_be_bytes([high, input.byte()?]) << 3 >> 3).into()), 2),
        high @ 0xE0..0xF0 => {
            let len = u16::from_be_bytes([high & 0xF, input.byte()?]);
            string(input, 2, len.into())?
        }
        0xF0 => {
            let len = u32::from_le_bytes(input.array()?);
            string(input, 5, len)?
        }
        form @ 0xF1..=0xF4 => {
            let width = [2, 3, 4, 8][usize::from(form - 0xF1)];
            (Item::Integer(input.signed(width)?), 1 + usize::from(width))
        }
        _ => return Err(DumpError::Format),
    };
    let back_size = input.bytes(back_size_bytes(size).into())?;
    if DISPUTED_SIZES.contains(&size) && back_size.starts_with(&[0]) {
        input.byte()?;
    }
    Ok(item)
}

fn ziplist_item<'a>(input: &mut Input<'a>) -> Result<Item<'a>, DumpError> {
    if input.byte()? == 0xFE {
        input.bytes(4)?;
    }
    let len = match input.byte()? {
        len @ ..0x40 => len.into(),
        high @ 0x40..0x80 => u16::from_be_bytes([high & 0x3F, input.byte()?]).into(),
        0x80 => u32::from_be_bytes(input.array()?),
        small @ 0xF1..=0xFD => return Ok(Item::Integer((small - 0xF1).into())),
        form => {
            let widths = [(0xFE, 1), (0xC0, 2), (0xF0, 3), (0xD0, 4), (0xE0, 8)];
            let (_, width) = widths.into_iter().find(|(other, _)| *other == form).ok_or(DumpError::Format)?;
            return input.signed(width).map(Item::Integer);
        }
    };
    input.bytes(len.into()).map(Item::String)
}

/// The bytes that follow a listpack's item of `size` bytes, each with seven bits of that size.
fn back_size_bytes(size: usize) -> u8 {
    (size.ilog2() / 7 + 1) as u8
}

impl Listpack {
    pub fn integer(&mut self, integer: i64) {
        let bytes = integer.to_le_bytes();
        match integer {
            0..0x80 => self.push(&bytes[..1], &[]),
            _ if i16::try_from(integer).is_ok() => self.push(&[0xF1], &bytes[..2]),
            _ if i32::try_from(integer).is_ok() => self.push(&[0xF3], &bytes[..4]),
            _ => self.push(&[0xF4], &bytes),
        }
    }

    pub fn string(&mut self, string: &[u8]) {
        let [a, b, c, d] = (string.len() as u32).to_le_bytes();
        match string.len() {
            ..0x40 => self.push(&[0x80 | a], string),
            0x40..0x1000 => self.push(&[0xE0 | b, a], string),
            _ => self.push(&[0xF0, a, b, c, d], string),
        }
    }

    pub fn into_bytes(self) -> Vec<u8> {
        let size = (LISTPACK_HEADER_BYTES + self.items.len() + 1) as u32;
        let count = u16::try_from(self.count).unwrap_or(u16::MAX);
        [&size.to_le_bytes()[..], &count.to_le_bytes(), &self.items, &[END]].concat()
    }

    fn push(&mut self, header: &[u8], bytes: &[u8]) {
        let size = header.len() + bytes.len();
        self.items.extend_from_slice(header);
        self.items.extend_from_slice(bytes);
        let places = (0..back_size_bytes(size)).rev().enumerate();
        self.items.extend(places.map(|(index, place)| (size >> (7 * place)) as u8 & 0x7F | u8::from(index > 0) << 7));
        self.count += 1;
        self.has_disputed_size |= DISPUTED_SIZES.contains(&size);
    }
}
