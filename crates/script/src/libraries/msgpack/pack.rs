//! Writes Lua values as MessagePack, each in its shortest form.

use crate::libraries::call::as_array_index;
use crate::libraries::error::LibraryError;
use crate::libraries::limits::{Meter, Output, PACK_DEPTH_MAX};
use crate::stack::{Table, Value};

pub struct Packer<'a, 'call> {
    pub output: Output,
    pub meter: &'a mut Meter<'call>,
}

impl Packer<'_, '_> {
    /// Packs a value that lies inside `depth` tables. A value that MessagePack has no type for becomes nil.
    pub(crate) fn value(&mut self, value: &Value<'_>, depth: usize) -> Result<(), LibraryError> {
        self.meter.count_value()?;
        self.meter.check_output(&self.output)?;
        match value {
            Value::Boolean(boolean) => self.output.push(&[0xc2 + u8::from(*boolean)]),
            Value::Number(number) => self.number(*number),
            Value::String(string) => self.string(string),
            Value::Table(table) if depth < PACK_DEPTH_MAX => self.table(table, depth + 1),
            Value::Nil | Value::Null | Value::Table(_) | Value::Other(_) => self.output.push(&[0xc0]),
        }
    }

    fn integer(&mut self, integer: i64) -> Result<(), LibraryError> {
        let (tag, size) = match integer {
            -0x20..0x80 => return self.output.push(&[integer as u8]),
            0x80..0x100 => (0xcc, 1),
            0x100..0x1_0000 => (0xcd, 2),
            0x1_0000..0x1_0000_0000 => (0xce, 4),
            0x1_0000_0000.. => (0xcf, 8),
            -0x80..-0x20 => (0xd0, 1),
            -0x8000..-0x80 => (0xd1, 2),
            -0x8000_0000..-0x8000 => (0xd2, 4),
            ..-0x8000_0000 => (0xd3, 8),
        };
        self.tagged(tag, &integer.to_be_bytes()[8 - size..])
    }

    fn number(&mut self, number: f64) -> Result<(), LibraryError> {
        // The cast saturates, and the largest integer rounds to 2^63, which does not fit.
        if number as i64 as f64 == number && number < i64::MAX as f64 {
            self.integer(number as i64)
        } else if f64::from(number as f32) == number {
            self.tagged(0xca, &(number as f32).to_be_bytes())
        } else {
            self.tagged(0xcb, &number.to_be_bytes())
        }
    }

    fn string(&mut self, bytes: &[u8]) -> Result<(), LibraryError> {
        match u8::try_from(bytes.len()) {
            Ok(length @ ..32) => self.output.push(&[0xa0 | length])?,
            Ok(length) => self.output.push(&[0xd9, length])?,
            Err(_) => self.long_header(0xda, bytes.len())?,
        }
        self.output.push(bytes)?;
        Ok(self.meter.count_bytes(bytes.len())?)
    }

    /// A table whose keys are exactly 1 to n is an array, even if n is 0. Any other table is a map.
    fn table(&mut self, table: &Table<'_>, depth: usize) -> Result<(), LibraryError> {
        self.meter.count_table()?;
        let mut count = 0;
        let mut index_max = 0;
        while let Some((key, _)) = table.next_entry()? {
            count += 1;
            index_max = as_array_index(&key).unwrap_or(usize::MAX).max(index_max);
            self.meter.count_value()?;
        }
        let is_array = index_max == count;
        let (short_tag, long_tag) = if is_array { (0x90, 0xdc) } else { (0x80, 0xde) };
        match u8::try_from(count) {
            Ok(count @ ..16) => self.output.push(&[short_tag | count])?,
            _ => self.long_header(long_tag, count)?,
        }
        if is_array {
            return (1..=count).try_for_each(|index| self.value(&table.element(index)?, depth));
        }
        while let Some((key, value)) = table.next_entry()? {
            self.value(&key, depth)?;
            self.value(&value, depth)?;
        }
        Ok(())
    }

    /// `tag` announces a length of two bytes, and the tag after it a length of four.
    fn long_header(&mut self, tag: u8, length: usize) -> Result<(), LibraryError> {
        match (u16::try_from(length), u32::try_from(length)) {
            (Ok(length), _) => self.tagged(tag, &length.to_be_bytes()),
            (_, Ok(length)) => self.tagged(tag + 1, &length.to_be_bytes()),
            _ => Err(LibraryError::OutputTooLong),
        }
    }

    fn tagged(&mut self, tag: u8, bytes: &[u8]) -> Result<(), LibraryError> {
        self.output.push(&[tag])?;
        self.output.push(bytes)
    }
}
