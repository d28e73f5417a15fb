//! Writes an RDB file as a head, any number of independent runs of keys, and an end.

use kvorum_runtime::clock::Timestamp;

use super::cursor::Cursor;
use super::format::{self, KEY_COUNT_FIELD, MAGIC_BYTES, WRITER_FIELD};
use crate::rdb::crc::extend_crc64;
use crate::rdb::kinds::{self, Version};
use crate::rdb::output::Output;
use crate::rdb::trailer::{check_trailer, with_trailer};
use crate::rdb::write::{append_value, write_value};
use crate::{AnyValue, ImageKey, ValueType};

/// Writes a run of keys. Memory use does not depend on the number of keys or of their elements.
pub struct KeyWriter {
    output: Output,
    database: Option<u8>,
}

/// The checksum of the bytes of a file so far.
#[derive(Debug, Default)]
pub struct Checksum(u64);

impl KeyWriter {
    /// `sink` takes each piece, and returns `None` to stop the writer.
    pub fn new(sink: impl FnMut(Vec<u8>) -> Option<()> + 'static) -> Self {
        Self { output: Output::streaming(sink), database: None }
    }

    /// `None` if the sink has stopped.
    pub fn write(&mut self, key: &ImageKey<'_>) -> Option<()> {
        if self.database.replace(key.database) != Some(key.database) {
            write_database(key.database.into(), &mut self.output);
        }
        write_expiry(key.expire_at(), &mut self.output);
        self.output.offset = key.offset;
        append_value(Some(key.name()), key.value(), &mut self.output)
    }

    pub fn finish(mut self) -> Option<()> {
        self.output.flush()
    }
}

impl Checksum {
    pub fn add(&mut self, bytes: &[u8]) {
        self.0 = extend_crc64(self.0, bytes);
    }

    /// The last bytes of the file.
    pub fn into_end(mut self) -> Vec<u8> {
        self.add(&[format::END]);
        [format::END].into_iter().chain(self.0.to_le_bytes()).collect()
    }
}

/// The fields that mark a file as a backup.
pub fn own_fields(key_count: u64, now: Timestamp) -> [(&'static [u8], String); 3] {
    [
        (WRITER_FIELD, env!("CARGO_PKG_VERSION").to_owned()),
        (KEY_COUNT_FIELD, key_count.to_string()),
        (b"ctime", (now.as_ms() / 1000).to_string()),
    ]
}

/// Whether a file that starts with these bytes has [`own_fields`].
pub fn is_own_file(start: &[u8]) -> bool {
    matches!(start.get(MAGIC_BYTES..), Some([format::FIELD, _, name @ ..]) if name.starts_with(WRITER_FIELD))
}

/// Everything ahead of the keys, which need `version`.
pub fn file_head(version: Version, fields: &[(&[u8], String)], libraries: &[&[u8]]) -> Vec<u8> {
    let Version(number) = version.max(if libraries.is_empty() { Version::REDIS_5_0 } else { Version::REDIS_7_0 });
    let mut output = Output::new(usize::MAX);
    output.bytes.extend(format!("REDIS{number:04}").bytes());
    let mut record = |kind: u8, strings: &[&[u8]]| {
        output.bytes.push(kind);
        strings.iter().for_each(|string| output.string(string).expect("the output has no limit"));
    };
    fields.iter().for_each(|(name, value)| record(format::FIELD, &[name, value.as_bytes()]));
    libraries.iter().for_each(|source| record(format::LIBRARY, &[source]));
    output.bytes
}

/// The oldest version of a file that can hold the key. `write.rs` lists the cases.
pub fn version_needed(key: &ImageKey<'_>) -> Version {
    match key.value_type() {
        ValueType::Stream => {
            let mut output = Output::streaming(|_| Some(()));
            append_value(None, key.value(), &mut output).expect("the sink never stops");
            output.version
        }
        ValueType::Hash if matches!(key.value(), AnyValue::Collection(hash) if hash.next_expiry().is_some()) => {
            Version::REDIS_7_4
        }
        ValueType::String
        | ValueType::List
        | ValueType::Set
        | ValueType::SortedSet
        | ValueType::Hash
        | ValueType::Json
        | ValueType::Bloom
        | ValueType::Cuckoo
        | ValueType::CountMin
        | ValueType::TopK
        | ValueType::TDigest
        | ValueType::TimeSeries
        | ValueType::VectorSet => Version::REDIS_5_0,
    }
}

/// The records for a key, made from a reply to DUMP. `None` if that is damaged or of an unknown version.
pub fn dumped_key(database: u64, name: &[u8], expire_at: Option<Timestamp>, payload: &[u8]) -> Option<Vec<u8>> {
    let (mut body, version) = check_trailer(payload).ok()?;
    let mut output = Output::new(usize::MAX);
    if let [format::KEY_METADATA, rest @ ..] = body {
        body = rest;
        Cursor::new(&mut body).pass_key_metadata().ok()?;
    }
    let (kind, value) = body.strip_prefix(&[format::NO_EVICTION]).unwrap_or(body).split_first()?;
    write_database(database, &mut output);
    // The higher type bytes mean different things in different versions.
    if *kind > kinds::STREAM_ACTIVE_TIMES {
        write_field(format::VERSION_FIELD, &version.0.to_le_bytes(), &mut output)?;
    }
    if version.unread_type(*kind).is_some() {
        write_field(format::UNREAD_KEY_FIELD, &[&[*kind], name].concat(), &mut output)?;
    } else {
        write_expiry(expire_at, &mut output);
        output.begin_value(*kind, Some(name))?;
        output.raw(value)?;
    }
    Some(output.bytes)
}

/// The value as an argument of RESTORE.
pub fn payload_of(value: AnyValue) -> Vec<u8> {
    let (body, version) = write_value(value, usize::MAX).expect("the output has no limit");
    with_trailer(body, version)
}

fn write_field(name: &[u8], value: &[u8], output: &mut Output) -> Option<()> {
    output.bytes.push(format::FIELD);
    output.string(name).and_then(|()| output.string(value))
}

fn write_database(database: u64, output: &mut Output) {
    output.bytes.push(format::DATABASE);
    output.length(database);
}

fn write_expiry(expire_at: Option<Timestamp>, output: &mut Output) {
    if let Some(at) = expire_at {
        output.bytes.push(format::EXPIRY_MS);
        output.time(at);
    }
}
