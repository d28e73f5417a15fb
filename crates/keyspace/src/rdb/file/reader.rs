//! Reads an RDB file one record at a time. It never reads past the file's end, so the source may be a socket.

use std::borrow::Cow;
use std::io::Read;

use kvorum_runtime::clock::Timestamp;

use super::cursor::{Cursor, Part};
use super::format::{self, FileError, MAGIC_BYTES, VALUE_BYTES_MAX};
use super::hashes::Templates;
use super::index_names::{IndexNames, SEARCH_MODULE};
use crate::rdb::input::Input;
use crate::rdb::kinds::{self, Version};
use crate::rdb::modules;
use crate::rdb::read::{Element, flat_type, read_possibly_empty, read_value, walk_value};
use crate::rdb::trailer::with_trailer;
use crate::types::hash::Field;
use crate::types::time_series::TimeSeries;
use crate::{AnyValue, HashSecret, MemberHasher, ValueType};

/// A list with one empty ziplist is the largest form of an empty collection.
const EMPTY_BODY_BYTES_MAX: u64 = 14;

pub struct FileReader<R> {
    cursor: Cursor<R>,
    version: Version,
    /// Differs from `version` behind a [`format::VERSION_FIELD`].
    values_version: Version,
    templates: Templates,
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
    /// State that this module keeps outside of keys.
    ModuleState(String),
    /// The indexes of Redis's search module, whose definitions are not read.
    SearchIndexes(IndexNames),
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
    /// § A version that RESTORE takes at every feature level.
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
            version if version.0 > 0 && (version.is_known() || version.is_later()) => Ok(Self {
                cursor,
                version,
                values_version: version,
                templates: Templates::default(),
                database: 0,
                keeps_values: true,
            }),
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
        let is_recent_redis = self.version >= Version::REDIS_8_10 && !self.version.is_valkey();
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
                format::VALKEY_SLOT_IMPORT if self.version.is_valkey() => return Err(FileError::SlotImport),
                format::KEY_METADATA if self.version > Version::REDIS_7_4 => cursor.pass_key_metadata()?,
                format::HASH_TEMPLATE if is_recent_redis => self.templates.read_template(cursor)?,
                format::NO_EVICTION if is_recent_redis => (),
                format::FIELD => match (cursor.string()?, cursor.string()?) {
                    (name, value) if name == format::VERSION_FIELD => {
                        self.values_version =
                            Version(u16::from_le_bytes(value.try_into().map_err(|_| cursor.damaged())?));
                    }
                    (name, value) if name == format::UNREAD_KEY_FIELD => return self.unread_key(&value).map(Some),
                    (name, value) => return Ok(Some(Record::Field { name, value })),
                },
                format::LIBRARY => return Ok(Some(Record::Library(cursor.string()?))),
                format::MODULE_STATE => {
                    return Ok(Some(match modules::type_name(cursor.length()?) {
                        module if module == SEARCH_MODULE => Record::SearchIndexes(IndexNames::read(cursor)?),
                        module => cursor.pass_module_items().map(|()| Record::ModuleState(module))?,
                    }));
                }
                format::END if self.version < Version::CHECKSUMMED => return Ok(None),
                format::END => {
                    let computed = cursor.checksum;
                    let stored = u64::from_le_bytes(cursor.array()?);
                    return if stored == computed || stored == 0 { Ok(None) } else { Err(FileError::Checksum) };
                }
                kind @ ..=format::TYPE_MAX => match self.key(kind, expire_at.take())? {
                    // Old releases of Redis could save an empty collection, which Redis drops when it loads the file.
                    Record::Key(key) if key.is_empty_collection() => (),
                    record => return Ok(Some(record)),
                },
                kind => return Err(FileError::UnknownRecord { kind, offset: cursor.offset }),
            }
        }
    }

    fn key(&mut self, kind: u8, expire_at: Option<Timestamp>) -> Result<Record, FileError> {
        let cursor = &mut self.cursor;
        let database = self.database;
        let version = self.values_version.nearest_known();
        if let Some(type_name) = self.values_version.unread_type(kind) {
            let unknown = FileError::UnknownRecord { kind, offset: cursor.offset };
            return Err(cursor.string().map_or(unknown, |key| FileError::UnreadType { database, key, type_name }));
        }
        let name = cursor.string()?;
        let (expanded_bytes, body) = match kind {
            kinds::ARRAY => {
                return cursor.pass_array().map(|()| Record::ForeignKey {
                    database,
                    name,
                    type_name: "array".to_owned(),
                });
            }
            kinds::HASH_ZIPMAP | kinds::HASH_NAMES_LISTPACK..=kinds::HASH_TEMPLATE_STRINGS => {
                let body = self.templates.read_hash(kind, cursor)?;
                (body.len() as u64, body)
            }
            _ => {
                if self.keeps_values {
                    cursor.keep();
                    cursor.kept.push(kind);
                }
                match (kind == kinds::MODULE).then(|| cursor.length()).transpose()? {
                    None => cursor.pass_value(kind, version)?,
                    Some(id) if modules::is_readable(id) => cursor.pass_module_items()?,
                    Some(id) => {
                        cursor.discard();
                        cursor.pass_module_items()?;
                        return Ok(Record::ForeignKey { database, name, type_name: modules::type_name(id) });
                    }
                }
                (cursor.expanded_bytes, if self.keeps_values { std::mem::take(&mut cursor.kept) } else { vec![kind] })
            }
        };
        let end_offset = cursor.offset;
        Ok(Record::Key(StoredKey { database, name, expire_at, expanded_bytes, body, version, end_offset }))
    }

    /// `value` belongs to a [`format::UNREAD_KEY_FIELD`].
    fn unread_key(&self, value: &[u8]) -> Result<Record, FileError> {
        let (kind, name) = value.split_first().ok_or_else(|| self.cursor.damaged())?;
        let type_name = self.values_version.unread_type(*kind).ok_or_else(|| self.cursor.damaged())?;
        Ok(Record::ForeignKey { database: self.database, name: name.to_vec(), type_name })
    }
}

impl StoredKey {
    /// Whether Redis needs a module for the value.
    pub fn is_of_module(&self) -> bool {
        self.body.first() == Some(&kinds::MODULE)
    }

    /// The settings, labels and links of a time series, without its samples. `None` for another type.
    pub fn series_head(&self) -> Option<TimeSeries> {
        modules::series_head(&self.body, VALUE_BYTES_MAX, MemberHasher::new(HashSecret([0; 4])))
    }

    /// Decodes the value, with all the checks of RESTORE.
    pub fn decode(&self) -> Result<AnyValue, FileError> {
        let mut input = Input::new(&self.body, VALUE_BYTES_MAX);
        let hasher = MemberHasher::new(HashSecret([0; 4]));
        match input.byte().and_then(|kind| read_value(kind, self.version, &mut input, hasher)) {
            Ok(value) if input.is_empty() => Ok(value),
            Ok(_) => Err(FileError::Damaged { offset: self.end_offset }),
            Err(error) => Err(FileError::located(&error, self.end_offset)),
        }
    }

    /// Fails exactly if [`Self::decode`] does, and is several times as fast for a flat value.
    pub fn check(&self) -> Result<(), FileError> {
        let Some(value_type) = self.flat_type() else { return self.decode().map(drop) };
        let hasher = HashSecret([0; 4]);
        let mut hashes = Vec::new();
        let Ok(()) = self.walk(|element| {
            let (Element::Member(name) | Element::Scored(name, _) | Element::Field(Field { name, .. })) = element;
            if value_type != ValueType::List || hashes.is_empty() {
                hashes.push(hasher.hash(name));
            }
            Ok::<(), std::convert::Infallible>(())
        })?;
        hashes.sort_unstable();
        let is_doubtful = hashes.is_empty() || hashes.windows(2).any(|pair| pair[0] == pair[1]);
        if is_doubtful { self.decode().map(drop) } else { Ok(()) }
    }

    /// The value's type, if it is a list, set, sorted set or hash.
    pub fn flat_type(&self) -> Option<ValueType> {
        flat_type(*self.body.first()?, self.version)
    }

    /// Visits the elements of such a value. The inner result is that of `visit`.
    pub fn walk<E>(&self, mut visit: impl FnMut(Element<'_>) -> Result<(), E>) -> Result<Result<(), E>, FileError> {
        let mut input = Input::new(&self.body, VALUE_BYTES_MAX);
        let mut visited = Ok(());
        let take = |element: Element<'_>| {
            visited = visit(element);
            visited.is_ok()
        };
        match input.byte().and_then(|kind| walk_value(kind, self.version, &mut input, take)) {
            Ok(()) if !input.is_empty() => Err(FileError::Damaged { offset: self.end_offset }),
            Err(error) if visited.is_ok() => Err(FileError::located(&error, self.end_offset)),
            Ok(()) | Err(_) => Ok(visited),
        }
    }

    /// `None` unless the value is a sound string.
    pub fn string(&self) -> Option<Cow<'_, [u8]>> {
        Input::new(self.body.strip_prefix(&[kinds::STRING])?, VALUE_BYTES_MAX).string().ok()
    }

    /// The value as an argument of RESTORE.
    pub fn payload(&self) -> Vec<u8> {
        with_trailer(self.body.clone(), self.version)
    }

    fn is_empty_collection(&self) -> bool {
        let is_short = self.expanded_bytes <= EMPTY_BODY_BYTES_MAX;
        let Some((kind, value)) = self.body.split_first().filter(|(kind, _)| is_short && **kind != kinds::STRING)
        else {
            return false;
        };
        let mut input = Input::new(value, 0);
        let hasher = MemberHasher::new(HashSecret([0; 4]));
        let value = read_possibly_empty(*kind, self.version, &mut input, hasher);
        matches!(value, Ok(AnyValue::Collection(collection)) if collection.is_empty())
    }
}
