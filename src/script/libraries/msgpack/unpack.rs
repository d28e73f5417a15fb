//! Reads MessagePack into Lua values. Tables grow as their elements arrive, so a false length allocates nothing.

use mlua::{Lua, Table, Value};

use crate::script::libraries::error::LibraryError;
use crate::script::libraries::limits::{Meter, UNPACK_DEPTH_MAX};

pub struct Unpacker<'a, 'call> {
    pub lua: &'a Lua,
    pub meter: &'a mut Meter<'call>,
    /// The input that has not been read.
    pub rest: &'a [u8],
}

enum Item {
    Complete(Value),
    Open(OpenTable),
}

/// An array or map whose elements are still being read.
struct OpenTable {
    table: Table,
    /// Elements of an array, or pairs of a map. Never 0.
    missing: usize,
    next: Expected,
}

enum Expected {
    Element { index: usize },
    Key,
    Value { key: Value },
}

impl<'a> Unpacker<'a, '_> {
    pub fn value(&mut self) -> Result<Value, LibraryError> {
        let mut open = Vec::new();
        loop {
            self.meter.count_value()?;
            let mut value = match self.item()? {
                Item::Complete(value) => value,
                Item::Open(_) if open.len() == UNPACK_DEPTH_MAX => return Err(LibraryError::MsgpackDepth),
                Item::Open(table) => {
                    open.push(table);
                    continue;
                }
            };
            // The value may be the last one of its table, and that table the last value of the next.
            loop {
                let Some(innermost) = open.last_mut() else { return Ok(value) };
                innermost.add(value)?;
                let Some(complete) = open.pop_if(|innermost| innermost.missing == 0) else { break };
                value = Value::Table(complete.table);
            }
        }
    }

    fn item(&mut self) -> Result<Item, LibraryError> {
        let [tag] = self.array()?;
        let number = |number| Ok(Item::Complete(Value::Number(number)));
        let first_element = Expected::Element { index: 1 };
        match tag {
            0x00..=0x7f | 0xe0..=0xff => number(tag.cast_signed().into()),
            0x80..=0x8f => self.table(usize::from(tag & 0x0f), Expected::Key),
            0x90..=0x9f => self.table(usize::from(tag & 0x0f), first_element),
            0xa0..=0xbf => self.string(usize::from(tag & 0x1f)),
            0xc0 => Ok(Item::Complete(Value::Nil)),
            0xc2 | 0xc3 => Ok(Item::Complete(Value::Boolean(tag == 0xc3))),
            0xca => number(f32::from_be_bytes(self.array()?).into()),
            0xcb => number(f64::from_be_bytes(self.array()?)),
            0xcc => number(u8::from_be_bytes(self.array()?).into()),
            0xcd => number(u16::from_be_bytes(self.array()?).into()),
            0xce => number(u32::from_be_bytes(self.array()?).into()),
            0xd0 => number(i8::from_be_bytes(self.array()?).into()),
            0xd1 => number(i16::from_be_bytes(self.array()?).into()),
            0xd2 => number(i32::from_be_bytes(self.array()?).into()),
            // Redis reads unsigned 64-bit integers as signed, too.
            0xcf | 0xd3 => number(i64::from_be_bytes(self.array()?) as f64),
            0xd9..=0xdb => self.length(1 << (tag - 0xd9)).and_then(|length| self.string(length)),
            0xdc | 0xdd => self.length(2 << (tag - 0xdc)).and_then(|count| self.table(count, first_element)),
            0xde | 0xdf => self.length(2 << (tag - 0xde)).and_then(|count| self.table(count, Expected::Key)),
            0xc1 | 0xc4..=0xc9 | 0xd4..=0xd8 => Err(LibraryError::MsgpackType),
        }
    }

    fn table(&self, count: usize, next: Expected) -> Result<Item, LibraryError> {
        let table = self.lua.create_table()?;
        Ok(match count {
            0 => Item::Complete(Value::Table(table)),
            missing => Item::Open(OpenTable { table, missing, next }),
        })
    }

    fn string(&mut self, length: usize) -> Result<Item, LibraryError> {
        let bytes = self.bytes(length)?;
        self.meter.count_bytes(length)?;
        Ok(Item::Complete(Value::String(self.lua.create_string(bytes)?)))
    }

    /// A big-endian length of `size` bytes.
    fn length(&mut self, size: usize) -> Result<usize, LibraryError> {
        Ok(self.bytes(size)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], LibraryError> {
        Ok(self.bytes(N)?.try_into().expect("the slice has the length asked for"))
    }

    fn bytes(&mut self, length: usize) -> Result<&'a [u8], LibraryError> {
        self.rest.split_off(..length).ok_or(LibraryError::MsgpackTruncated)
    }
}

impl OpenTable {
    fn add(&mut self, value: Value) -> Result<(), LibraryError> {
        match std::mem::replace(&mut self.next, Expected::Key) {
            Expected::Element { index } => {
                self.table.raw_seti(index, value)?;
                self.next = Expected::Element { index: index + 1 };
            }
            Expected::Key => {
                self.next = Expected::Value { key: value };
                return Ok(());
            }
            Expected::Value { key: Value::Nil } => return Err(LibraryError::MsgpackKey("nil")),
            Expected::Value { key: Value::Number(key) } if key.is_nan() => return Err(LibraryError::MsgpackKey("NaN")),
            Expected::Value { key } => self.table.raw_set(key, value)?,
        }
        self.missing -= 1;
        Ok(())
    }
}
