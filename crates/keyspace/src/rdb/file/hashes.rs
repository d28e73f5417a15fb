//! Turns the zipmaps of Redis 2.4 and the template hashes of Redis 8.10 into plain hashes while a file is read.
//!
//! § RESTORE never sees these forms, so they can be imported into a cluster of any feature level.
//!
//! ```text
//! type 9     a string: count u8 | (size | name | size | padding u8 | value | padding bytes)... | 0xFF
//!    size    u8 below 254   or   254 | u32                                                     little-endian
//! template   id length | count | name strings...
//! type 30    listpack of a template's id and the values        type 32    id length | value strings...
//! type 29    names | listpack of an id and the values          type 31    names | value strings...
//!    names   0 | listpack   or   1 | count | strings...
//! ```

use std::collections::BTreeMap;
use std::io::Read;

use super::cursor::Cursor;
use super::format::{FileError, VALUE_BYTES_MAX};
use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::kinds;
use crate::rdb::output::Output;
use crate::rdb::packed::{Items, Packing};

const TEMPLATES_BYTES_MAX: usize = 256 << 20;
/// What a template counts for beside its names.
const TEMPLATE_BYTES: usize = 128;

/// The field names of each template that the file has defined so far.
#[derive(Default)]
pub struct Templates {
    names: BTreeMap<u64, Strings>,
    bytes: usize,
}

/// RDB strings without compression, one behind the other.
#[derive(Default)]
struct Strings {
    bytes: Vec<u8>,
    count: u64,
}

impl Templates {
    pub fn read_template(&mut self, cursor: &mut Cursor<impl Read>) -> Result<(), FileError> {
        let id = cursor.length()?;
        let count = cursor.length()?;
        let names = Strings::read(count, cursor)?;
        self.bytes += TEMPLATE_BYTES + names.bytes.len();
        if self.bytes > TEMPLATES_BYTES_MAX {
            return Err(FileError::TooManyTemplates);
        }
        self.names.insert(id, names).map_or(Ok(()), |_| Err(cursor.damaged()))
    }

    /// Reads a value of one of the five types. Returns the type byte and the value of an equal plain hash.
    pub fn read_hash(&self, kind: u8, cursor: &mut Cursor<impl Read>) -> Result<Vec<u8>, FileError> {
        let plain = match kind {
            kinds::HASH_ZIPMAP => open_zipmap(&cursor.string()?),
            kinds::HASH_TEMPLATE_LISTPACK => open_values(&cursor.string()?)
                .and_then(|(id, values)| plain_hash(self.names.get(&id).ok_or(DumpError::Format)?, &values)),
            kinds::HASH_TEMPLATE_STRINGS => {
                let names = self.names.get(&cursor.length()?).ok_or_else(|| cursor.damaged())?;
                plain_hash(names, &Strings::read(names.count, cursor)?)
            }
            kinds::HASH_NAMES_LISTPACK => {
                let names = read_names(cursor)?;
                open_values(&cursor.string()?).and_then(|(_, values)| plain_hash(&names, &values))
            }
            kinds::HASH_NAMES_STRINGS => {
                let names = read_names(cursor)?;
                plain_hash(&names, &Strings::read(names.count, cursor)?)
            }
            _ => Err(DumpError::Format),
        };
        plain.map_err(|error| FileError::located(&error, cursor.offset))
    }
}

impl Strings {
    fn read(count: u64, cursor: &mut Cursor<impl Read>) -> Result<Self, FileError> {
        let mut strings = Self::default();
        for _ in 0..count {
            strings.push(&cursor.string()?).map_err(|error| FileError::located(&error, cursor.offset))?;
        }
        Ok(strings)
    }

    fn unpack(mut items: Items<'_>) -> Result<Self, DumpError> {
        let mut strings = Self::default();
        while items.has_more()? {
            strings.push(items.text()?.as_ref())?;
        }
        Ok(strings)
    }

    fn push(&mut self, string: &[u8]) -> Result<(), DumpError> {
        let mut output = value_output(std::mem::take(&mut self.bytes));
        output.string(string).ok_or(DumpError::TooLarge)?;
        *self = Self { bytes: output.bytes, count: self.count + 1 };
        Ok(())
    }
}

/// An output that continues `start`, up to the size of the largest value.
fn value_output(start: Vec<u8>) -> Output {
    let mut output = Output::new(usize::try_from(VALUE_BYTES_MAX).unwrap_or(usize::MAX));
    output.bytes = start;
    output
}

fn read_names(cursor: &mut Cursor<impl Read>) -> Result<Strings, FileError> {
    match cursor.length()? {
        0 => Items::new(Packing::Listpack, &cursor.string()?)
            .and_then(Strings::unpack)
            .map_err(|error| FileError::located(&error, cursor.offset)),
        1 => Strings::read(cursor.length()?, cursor),
        _ => Err(cursor.damaged()),
    }
}

/// The template's id, and the values.
fn open_values(listpack: &[u8]) -> Result<(u64, Strings), DumpError> {
    let mut items = Items::new(Packing::Listpack, listpack)?;
    Ok((items.integer()?.cast_unsigned(), Strings::unpack(items)?))
}

fn open_zipmap(zipmap: &[u8]) -> Result<Vec<u8>, DumpError> {
    let [_count, fields @ .., 0xFF] = zipmap else { return Err(DumpError::Format) };
    let size = |input: &mut Input<'_>| match input.byte()? {
        254 => Ok(u64::from(u32::from_le_bytes(input.array()?))),
        255 => Err(DumpError::Format),
        short => Ok(short.into()),
    };
    let mut input = Input::new(fields, 0);
    let mut names = Strings::default();
    let mut values = Strings::default();
    while !input.is_empty() {
        let name_bytes = size(&mut input)?;
        names.push(input.bytes(name_bytes)?)?;
        let value_bytes = size(&mut input)?;
        let padding_bytes = input.byte()?;
        values.push(input.bytes(value_bytes)?)?;
        input.bytes(padding_bytes.into())?;
    }
    plain_hash(&names, &values)
}

fn plain_hash(names: &Strings, values: &Strings) -> Result<Vec<u8>, DumpError> {
    require(names.count == values.count)?;
    let mut output = value_output(vec![kinds::HASH]);
    output.length(names.count);
    let mut inputs = [names, values].map(|strings| Input::new(&strings.bytes, 0));
    for _ in 0..names.count {
        for input in &mut inputs {
            output.string(&input.string()?).ok_or(DumpError::TooLarge)?;
        }
    }
    Ok(output.bytes)
}
