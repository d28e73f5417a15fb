//! Reads MessagePack into Lua values. Tables grow as their elements arrive, so a false length allocates nothing.

use smallvec::SmallVec;

use crate::libraries::call::Call;
use crate::libraries::error::LibraryError;
use crate::libraries::limits::UNPACK_DEPTH_MAX;
use crate::stack::Step;

const EMPTY_TABLE: Step<'_> = Step::Table { elements: 0, fields: 0 };

pub struct Unpacker<'call, 'a> {
    pub call: &'call mut Call<'a>,
    /// The input that has not been read.
    pub rest: &'a [u8],
}

enum Item<'a> {
    Complete(Step<'a>),
    Open(OpenTable),
}

/// An array or map on the stack whose elements are still being read.
struct OpenTable {
    /// Elements of an array, or pairs of a map. Never 0.
    missing: usize,
    next: Expected,
}

#[derive(Clone, Copy)]
enum Expected {
    Element {
        index: usize,
    },
    Key,
    /// The key lies above the map. `forbidden_key` names it if Lua allows no such key.
    Value {
        forbidden_key: Option<&'static str>,
    },
}

impl<'a> Unpacker<'_, 'a> {
    /// Pushes the next value.
    pub fn value(&mut self) -> Result<(), LibraryError> {
        let mut open = SmallVec::<OpenTable, 8>::new();
        loop {
            self.call.meter.count_value()?;
            let value = match self.item()? {
                Item::Complete(value) => value,
                Item::Open(_) if open.len() == UNPACK_DEPTH_MAX => return Err(LibraryError::MsgpackDepth),
                Item::Open(table) => {
                    self.call.push(EMPTY_TABLE)?;
                    open.push(table);
                    continue;
                }
            };
            let mut forbidden_key = match value {
                Step::Nil => Some("nil"),
                Step::Number(number) if number.is_nan() => Some("NaN"),
                _ => None,
            };
            self.call.push(value)?;
            // The value may be the last one of its table, and that table the last value of the next.
            loop {
                let Some(innermost) = open.last_mut() else { return Ok(()) };
                innermost.add(self.call, forbidden_key.take())?;
                if innermost.missing > 0 {
                    break;
                }
                open.pop();
            }
        }
    }

    fn item(&mut self) -> Result<Item<'a>, LibraryError> {
        let [tag] = self.array()?;
        let number = |number| Ok(Item::Complete(Step::Number(number)));
        let first_element = Expected::Element { index: 1 };
        match tag {
            0x00..=0x7f | 0xe0..=0xff => number(tag.cast_signed().into()),
            0x80..=0x8f => Ok(Item::table(usize::from(tag & 0x0f), Expected::Key)),
            0x90..=0x9f => Ok(Item::table(usize::from(tag & 0x0f), first_element)),
            0xa0..=0xbf => self.string(usize::from(tag & 0x1f)),
            0xc0 => Ok(Item::Complete(Step::Nil)),
            0xc2 | 0xc3 => Ok(Item::Complete(Step::Boolean(tag == 0xc3))),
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
            0xdc | 0xdd => self.length(2 << (tag - 0xdc)).map(|count| Item::table(count, first_element)),
            0xde | 0xdf => self.length(2 << (tag - 0xde)).map(|count| Item::table(count, Expected::Key)),
            0xc1 | 0xc4..=0xc9 | 0xd4..=0xd8 => Err(LibraryError::MsgpackType),
        }
    }

    fn string(&mut self, length: usize) -> Result<Item<'a>, LibraryError> {
        let bytes = self.bytes(length)?;
        self.call.meter.count_bytes(length)?;
        Ok(Item::Complete(Step::String(bytes.into())))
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

impl Item<'_> {
    fn table(count: usize, next: Expected) -> Self {
        if count == 0 { Self::Complete(EMPTY_TABLE) } else { Self::Open(OpenTable { missing: count, next }) }
    }
}

impl OpenTable {
    /// Takes the value that was pushed last. `forbidden_key` names that value if it could not be a key.
    fn add(&mut self, call: &mut Call<'_>, forbidden_key: Option<&'static str>) -> Result<(), LibraryError> {
        let (step, next) = match self.next {
            Expected::Element { index } => (Step::SetElement(index), Expected::Element { index: index + 1 }),
            Expected::Key => {
                self.next = Expected::Value { forbidden_key };
                return Ok(());
            }
            Expected::Value { forbidden_key: Some(key) } => return Err(LibraryError::MsgpackKey(key)),
            Expected::Value { forbidden_key: None } => (Step::SetField, Expected::Key),
        };
        self.next = next;
        self.missing -= 1;
        call.push(step)
    }
}
