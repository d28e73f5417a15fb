//! Reads an RDB file one record at a time. It never reads past the file's end, so the source may be a socket.

use std::io::Read;

use super::cursor::{Cursor, Part};
use super::format::{self, FileError, MAGIC_BYTES, VALUE_BYTES_MAX};
use crate::clock::Timestamp;
use crate::command::errors::DumpError;
use crate::command::families::dump::payload::with_trailer;
use crate::command::families::dump::rdb::kinds::{self, Version};
use crate::command::families::dump::rdb::{Input, read_value};
use crate::keyspace::{AnyValue, HashSecret, MemberHasher};

pub struct FileReader<R> {
    cursor: Cursor<R>,
    version: Version,
    database: u64,
    keeps_values: bool,
}

#[derive(Debug)]
pub enum Record {
    Key(StoredKey),
    /// A key of a type that Kvorum does not have.
    ForeignKey {
        database: u64,
        name: Vec<u8>,
        type_name: String,
    },
    /// The source of a function library.
    Library(Vec<u8>),
    /// State that this module keeps outside of keys, such as the definitions of search indexes.
    ModuleState(String),
    Field {
        name: Vec<u8>,
        value: Vec<u8>,
    },
}

/// A key whose value has not been decoded.
#[derive(Debug)]
pub struct StoredKey {
    pub database: u64,
    pub name: Vec<u8>,
    pub expire_at: Option<Timestamp>,
    /// The value's size without compression.
    pub expanded_bytes: u64,
    /// The type byte and the value.
    body: Vec<u8>,
    version: Version,
    end_offset: u64,
}

impl<R: Read> FileReader<R> {
    /// Reads the file's version. The source should be buffered.
    pub fn new(source: R) -> Result<Self, FileError> {
        let mut cursor = Cursor::new(source);
        let magic: [u8; MAGIC_BYTES] = cursor.array()?;
        let digits = magic.strip_prefix(b"REDIS").or_else(|| magic.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok()).map(Version);
        match version.ok_or(FileError::NotRdb)? {
            version if version.is_known() && version >= Version::REDIS_2_6 => {
                Ok(Self { cursor, version, database: 0, keeps_values: true })
            }
            Version(number) => Err(FileError::Version(number)),
        }
    }

    /// Makes the reader pass over values without holding them in memory. Its keys then cannot be decoded.
    pub fn without_values(self) -> Self {
        Self { keeps_values: false, ..self }
    }

    pub fn version(&self) -> Version {
        self.version
    }

    /// The number of bytes read.
    pub fn offset(&self) -> u64 {
        self.cursor.offset
    }

    /// `None` at the file's end, once the checksum has been verified.
    pub fn next_record(&mut self) -> Result<Option<Record>, FileError> {
        let mut expire_at = None;
        loop {
            let cursor = &mut self.cursor;
            cursor.discard();
            match cursor.byte()? {
                format::EXPIRY_MS => expire_at = Some(Timestamp(i64::from_le_bytes(cursor.array()?))),
                format::EXPIRY_SECONDS => {
                    expire_at = Some(Timestamp(i64::from(i32::from_le_bytes(cursor.array()?)) * 1000));
                }
                format::IDLE => cursor.pass(&[Part::Lengths(1)])?,
                format::FREQUENCY => cursor.pass(&[Part::Raw(1)])?,
                format::DATABASE_SIZES => cursor.pass(&[Part::Lengths(2)])?,
                format::SLOT_SIZES => cursor.pass(&[Part::Lengths(3)])?,
                format::DATABASE => self.database = cursor.length()?,
                format::FIELD => return Ok(Some(Record::Field { name: self.string()?, value: self.string()? })),
                format::LIBRARY => return Ok(Some(Record::Library(self.string()?))),
                format::MODULE_STATE => return Ok(Some(Record::ModuleState(cursor.pass_module_value()?))),
                format::END => {
                    let (computed, stored) = (cursor.checksum, u64::from_le_bytes(cursor.array()?));
                    return if stored == computed || stored == 0 { Ok(None) } else { Err(FileError::Checksum) };
                }
                kind @ ..=kinds::ARRAY => match self.key(kind, expire_at.take())? {
                    // Old releases of Redis could save an empty collection, which Redis drops when it loads the file.
                    Record::Key(key) if kind != kinds::STRING && key.body == [kind, 0] => (),
                    record => return Ok(Some(record)),
                },
                kind => return Err(FileError::UnknownRecord { kind, offset: cursor.offset }),
            }
        }
    }

    fn key(&mut self, kind: u8, expire_at: Option<Timestamp>) -> Result<Record, FileError> {
        let (name, database, version) = (self.string()?, self.database, self.version);
        let cursor = &mut self.cursor;
        let type_name = match kind {
            kinds::MODULE => cursor.pass_module_value()?,
            kinds::ARRAY => cursor.pass_array().map(|()| "array".to_owned())?,
            _ => {
                if self.keeps_values {
                    cursor.keep();
                    cursor.kept.push(kind);
                }
                cursor.pass_value(kind, version)?;
                let body = if self.keeps_values { std::mem::take(&mut cursor.kept) } else { Vec::new() };
                let (expanded_bytes, end_offset) = (cursor.expanded_bytes, cursor.offset);
                let key = StoredKey { database, name, expire_at, expanded_bytes, body, version, end_offset };
                return Ok(Record::Key(key));
            }
        };
        Ok(Record::ForeignKey { database, name, type_name })
    }

    fn string(&mut self) -> Result<Vec<u8>, FileError> {
        self.cursor.keep();
        self.cursor.pass(&[Part::Text])?;
        self.cursor.discard();
        let string = Input::new(&self.cursor.kept, VALUE_BYTES_MAX).string();
        string.map(|string| string.into_owned()).map_err(|error| located(&error, self.cursor.offset))
    }
}

impl StoredKey {
    /// Decodes the value, with all the checks of RESTORE.
    pub fn decode(&self) -> Result<AnyValue, FileError> {
        let (mut input, hasher) = (Input::new(&self.body, VALUE_BYTES_MAX), MemberHasher::new(HashSecret([0; 4])));
        match input.byte().and_then(|kind| read_value(kind, self.version, &mut input, hasher)) {
            Ok(value) if input.is_empty() => Ok(value),
            Ok(_) => Err(FileError::Damaged { offset: self.end_offset }),
            Err(error) => Err(located(&error, self.end_offset)),
        }
    }

    /// The value as an argument of RESTORE.
    pub fn payload(&self) -> Vec<u8> {
        with_trailer(self.body.clone(), self.version)
    }
}

fn located(error: &DumpError, offset: u64) -> FileError {
    if *error == DumpError::TooLarge { FileError::TooLarge { offset } } else { FileError::Damaged { offset } }
}
