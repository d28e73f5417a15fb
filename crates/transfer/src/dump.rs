//! An RDB file to import. It stays open, so both passes read the same data even if Redis saves a new file meanwhile.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use kvorum_keyspace::rdb::file::{FileError, FileReader, IndexNames, Record, StoredKey, is_own_file};

use super::append_only::{find_manifest, open_listed, replay_to_dump};
use super::destination::is_stream;
use super::error::TransferError;
use crate::client::progress;

/// `redis-cli --rdb -` leaves the end mark of the transfer behind the file.
const END_MARK_BYTES: usize = 40;
/// How the files of gzip, zstd, xz, bzip2, lz4 and zip begin.
const COMPRESSED_STARTS: [&[u8]; 6] =
    [b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh", b"\x04\x22\x4d\x18", b"PK\x03"];
/// How a command and a time stamp begin.
const APPEND_ONLY_STARTS: [&[u8]; 2] = [b"*", b"#TS:"];
/// Before Redis 7, this field marks the snapshot with which an append-only file begins.
const PREAMBLE_FIELD: &[u8] = b"\xfa\x0caof-preamble\xc0\x01";
const PART_ENDINGS: [&str; 2] = [".base.aof", ".incr.aof"];

#[derive(Debug)]
pub struct Dump {
    /// The path, or the address of the server.
    pub name: String,
    pub file: File,
    /// Keys of other databases are passed over.
    pub only_database: Option<u64>,
    /// It was made of an append-only file that ended in the middle of a command.
    pub is_cut_off: bool,
    /// Redis's search indexes in the snapshot of such a file.
    pub unread_indexes: IndexNames,
}

impl Dump {
    pub fn open(path: &Path, temp_dir: &Path) -> Result<Self, TransferError> {
        if is_stream(path) {
            if io::stdin().is_terminal() {
                return Err(TransferError::Terminal("input"));
            }
            let descriptor = io::stdin().as_fd().try_clone_to_owned().map_err(TransferError::of_file(path))?;
            return Self::of_file(descriptor.into(), "standard input".to_owned(), temp_dir);
        }
        let name = path.display().to_string();
        if let Some(manifest) = find_manifest(path) {
            return replay_to_dump(name, &open_listed(&manifest)?, temp_dir);
        } else if path.is_dir() {
            return Err(TransferError::Directory(name));
        } else if PART_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            return Err(TransferError::AofPart(name));
        }
        Self::of_file(File::open(path).map_err(TransferError::of_file(path))?, name, temp_dir)
    }

    fn of_file(mut file: File, name: String, temp_dir: &Path) -> Result<Self, TransferError> {
        if file.rewind().is_err() {
            // A pipe cannot be read twice.
            let copied =
                tempfile::tempfile_in(temp_dir).and_then(|mut copy| io::copy(&mut file, &mut copy).map(|_| copy));
            file = copied.map_err(TransferError::of_file(temp_dir))?;
        }
        let start = first_bytes(&file);
        let starts_with = |starts: &[&[u8]]| starts.iter().any(|other| start.starts_with(other));
        let has_preamble = start.windows(PREAMBLE_FIELD.len()).any(|bytes| bytes == PREAMBLE_FIELD);
        if starts_with(&APPEND_ONLY_STARTS) || has_preamble || name.ends_with(".aof") {
            replay_to_dump(name.clone(), &[(name, file)], temp_dir)
        } else if starts_with(&COMPRESSED_STARTS) {
            Err(TransferError::Compressed(name))
        } else {
            Ok(Self { name, file, only_database: None, is_cut_off: false, unread_indexes: IndexNames::default() })
        }
    }

    /// Whether Kvorum wrote the file.
    pub fn is_backup(&self) -> bool {
        is_own_file(&first_bytes(&self.file))
    }

    pub fn damaged(&self, key: &StoredKey, source: FileError) -> TransferError {
        TransferError::Value { name: self.name.clone(), key: key.name.clone(), source }
    }

    /// Visits every record, under a progress bar that names the `activity`.
    pub fn read(
        &self,
        activity: &str,
        mut visit: impl FnMut(Record) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        let unreadable = |error| self.failed(FileError::Io(error));
        let bar = progress::bar(Some(self.file.metadata().map_err(unreadable)?.len()));
        bar.set_message(format!("{activity} {}", self.name));
        (&self.file).rewind().map_err(unreadable)?;
        let mut source = BufReader::new(bar.wrap_read(&self.file));
        let mut reader = FileReader::new(&mut source).map_err(|error| self.failed(error))?;
        while let Some(record) = reader.next_record().map_err(|error| self.failed(error))? {
            let database = match &record {
                Record::Key(key) => Some(key.database),
                Record::ForeignKey { database, .. } => Some(*database),
                Record::Library(_) | Record::ModuleState(_) | Record::SearchIndexes(_) | Record::Field { .. } => None,
            };
            if database.zip(self.only_database).is_none_or(|(database, only)| database == only) {
                visit(record)?;
            }
        }
        // § An append-only file can begin with a dump. Importing only that would lose the writes behind it.
        let mut rest = Vec::new();
        source.take(END_MARK_BYTES as u64 + 1).read_to_end(&mut rest).map_err(unreadable)?;
        let is_end_mark = rest.len() == END_MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit);
        if rest.is_empty() || is_end_mark { Ok(()) } else { Err(TransferError::Trailing(self.name.clone())) }
    }

    fn failed(&self, source: FileError) -> TransferError {
        TransferError::Rdb { name: self.name.clone(), source }
    }
}

/// Empty if the file cannot be read, which the first pass then reports.
fn first_bytes(file: &File) -> Vec<u8> {
    let mut start = [0; 256];
    let count = file.read_at(&mut start, 0).unwrap_or(0);
    start[..count].to_vec()
}
