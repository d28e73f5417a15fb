//! Writes a Lua value as JSON. The keys of an object come in the order in which `next` gives them.

use smallvec::SmallVec;

use super::number::write_number;
use super::settings::{ARRAY_MARK, NonFinite, Settings};
use crate::libraries::call::{as_array_index, type_name};
use crate::libraries::error::LibraryError;
use crate::libraries::limits::{JSON_DEPTH_MAX, Meter, Output};
use crate::stack::{Table, Value};

struct Encoder<'a, 'call> {
    settings: Settings,
    meter: &'a mut Meter<'call>,
    output: Output,
}

/// A table whose elements are being written.
enum OpenTable<'s> {
    Array { table: Table<'s>, written: usize, length: usize },
    Object { table: Table<'s>, is_begun: bool },
}

pub(crate) fn encode(mut value: Value<'_>, settings: Settings, meter: &mut Meter<'_>) -> Result<Output, LibraryError> {
    let depth_max = settings.encode_depth_max.min(JSON_DEPTH_MAX);
    let mut encoder = Encoder { settings, meter, output: Output::default() };
    let mut open = SmallVec::<OpenTable<'_>, 8>::new();
    loop {
        encoder.meter.count_value()?;
        encoder.meter.check_output(&encoder.output)?;
        match value {
            Value::Table(_) if open.len() == depth_max => {
                return Err(LibraryError::JsonEncodeDepth { depth: depth_max + 1 });
            }
            Value::Table(table) => open.push(encoder.open(table)?),
            scalar => encoder.scalar(&scalar)?,
        }
        value = loop {
            let Some(innermost) = open.last_mut() else { return Ok(encoder.output) };
            if let Some(element) = encoder.advance(innermost)? {
                break element;
            }
            open.pop();
        };
    }
}

impl Encoder<'_, '_> {
    fn open<'s>(&mut self, table: Table<'s>) -> Result<OpenTable<'s>, LibraryError> {
        self.meter.count_table()?;
        if let Some(length) = self.array_length(&table)? {
            self.output.push(b"[")?;
            Ok(OpenTable::Array { table, written: 0, length })
        } else {
            self.output.push(b"{")?;
            table.rewind();
            Ok(OpenTable::Object { table, is_begun: false })
        }
    }

    /// Writes what precedes the table's next element and returns the element, or closes the table.
    fn advance<'s>(&mut self, open: &mut OpenTable<'s>) -> Result<Option<Value<'s>>, LibraryError> {
        match open {
            OpenTable::Array { written, length, .. } if written == length => self.output.push(b"]").map(|()| None),
            OpenTable::Array { table, written, .. } => {
                if *written > 0 {
                    self.output.push(b",")?;
                }
                *written += 1;
                Ok(Some(table.element(*written)?))
            }
            OpenTable::Object { table, is_begun } => {
                let Some((key, value)) = table.next_entry()? else { return self.output.push(b"}").map(|()| None) };
                if std::mem::replace(is_begun, true) {
                    self.output.push(b",")?;
                }
                self.key(&key)?;
                Ok(Some(value))
            }
        }
    }

    /// The last index of a table that has elements and only indexes as keys. `None` if the table is an object.
    fn array_length(&mut self, table: &Table<'_>) -> Result<Option<usize>, LibraryError> {
        if let Value::Table(metatable) = table.metatable()?
            && !matches!(metatable.field(ARRAY_MARK)?, Value::Nil | Value::Boolean(false))
        {
            return Ok(Some(table.length()));
        }
        let mut count = 0_usize;
        let mut length = 0;
        while let Some((key, _)) = table.next_entry()? {
            let Some(index) = as_array_index(&key) else { return Ok(None) };
            self.meter.count_value()?;
            count += 1;
            length = length.max(index);
        }
        let Settings { sparse_ratio, sparse_safe, converts_sparse, .. } = self.settings;
        if sparse_ratio > 0 && length > sparse_safe && length > count.saturating_mul(sparse_ratio) {
            return if converts_sparse { Ok(None) } else { Err(LibraryError::JsonSparseArray) };
        }
        Ok((length > 0).then_some(length))
    }

    fn key(&mut self, key: &Value<'_>) -> Result<(), LibraryError> {
        if let Value::String(string) = key {
            self.string(string)?;
            return self.output.push(b":");
        }
        let Value::Number(number) = *key else { return Err(LibraryError::JsonKeyType(type_name(key))) };
        self.output.push(b"\"")?;
        self.number(number)?;
        self.output.push(b"\":")
    }

    fn scalar(&mut self, value: &Value<'_>) -> Result<(), LibraryError> {
        match value {
            Value::String(string) => self.string(string),
            Value::Boolean(true) => self.output.push(b"true"),
            Value::Boolean(false) => self.output.push(b"false"),
            Value::Nil | Value::Null => self.output.push(b"null"),
            Value::Number(number) => self.number(*number),
            Value::Table(_) | Value::Other(_) => Err(LibraryError::JsonType(type_name(value))),
        }
    }

    fn number(&mut self, number: f64) -> Result<(), LibraryError> {
        if number.is_finite() {
            return write_number(&mut self.output, number, self.settings.precision);
        }
        self.output.push(match self.settings.non_finite {
            NonFinite::Refused => return Err(LibraryError::JsonNotFinite),
            NonFinite::Null => b"null",
            NonFinite::Named if number.is_nan() => b"nan",
            NonFinite::Named if number < 0.0 => b"-inf",
            NonFinite::Named => b"inf",
        })
    }

    fn string(&mut self, bytes: &[u8]) -> Result<(), LibraryError> {
        const HEX: &[u8; 16] = b"0123456789abcdef";
        self.output.push(b"\"")?;
        let mut rest = bytes;
        while let Some(at) = rest.iter().position(|byte| matches!(byte, ..0x20 | b'"' | b'\\' | b'/' | 0x7f)) {
            self.output.push(&rest[..at])?;
            match rest[at] {
                byte @ (b'"' | b'\\' | b'/') => self.output.push(&[b'\\', byte]),
                0x08 => self.output.push(b"\\b"),
                0x0c => self.output.push(b"\\f"),
                b'\t' => self.output.push(b"\\t"),
                b'\n' => self.output.push(b"\\n"),
                b'\r' => self.output.push(b"\\r"),
                byte => {
                    let high = HEX[usize::from(byte >> 4)];
                    let low = HEX[usize::from(byte & 0x0f)];
                    self.output.push(&[b'\\', b'u', b'0', b'0', high, low])
                }
            }?;
            self.meter.count_value()?;
            rest = &rest[at + 1..];
        }
        self.output.push(rest)?;
        self.output.push(b"\"")?;
        Ok(self.meter.count_bytes(bytes.len())?)
    }
}
