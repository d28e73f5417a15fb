//! Downloads an RDB file from Redis or Kvorum with SYNC, and verifies its outline and checksum on the way.

use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::time::Duration;

use indicatif::HumanBytes;
use kvorum_command::parse_integer;
use kvorum_keyspace::rdb::file::{FileError, FileReader, KEY_COUNT_FIELD, Record, Version};

use super::error::TransferError;
use crate::client::{ClientError, Connection, encoded, progress};

/// How long a server may be silent while it prepares or sends its file.
pub const SILENCE_MAX: Duration = Duration::from_secs(300);
const REPORT_INTERVAL_BYTES: u64 = 1 << 20;

#[derive(Debug)]
pub struct FileSummary {
    pub key_count: u64,
    pub bytes: u64,
    pub version: Version,
    /// It has values that Redis reads only with a module, such as JSON documents.
    pub needs_modules: bool,
}

/// Writes what is read through it.
struct Tee<R, W> {
    source: R,
    copy: W,
    has_copy_failed: bool,
}

/// Asks for the file, and returns when it begins.
pub fn request_file(connection: &mut Connection) -> Result<(), ClientError> {
    // A server that does not know an option sends the file all the same.
    connection.try_call(&[b"REPLCONF", b"capa", b"eof"])?;
    connection.try_call(&[b"REPLCONF", b"rdb-only", b"1"])?;
    // Otherwise Valkey 9 writes its old format, and gives up at a hash field that expires.
    connection.try_call(&[b"REPLCONF", b"version", b"9.0.0"])?;
    connection.send(&encoded(&[b"SYNC"]))?;
    loop {
        match connection.read_line()?.split_first() {
            // Redis sends empty lines while it prepares the file.
            None => (),
            // The announced length or end mark is not needed, since the file shows where it ends.
            Some((b'$', _)) => return Ok(()),
            Some((b'-', message)) => return Err(connection.refused(&String::from_utf8_lossy(message))),
            Some(_) => return Err(connection.malformed()),
        }
    }
}

/// Copies the requested file to `file`. `path` names that file in errors.
pub fn receive_file(connection: Connection, file: impl Write, path: &Path) -> Result<FileSummary, TransferError> {
    let name = connection.address.to_string();
    let mut tee = Tee { source: connection.stream, copy: BufWriter::new(file), has_copy_failed: false };
    match read_to_end(&mut tee, &name) {
        Ok(downloaded) => tee.copy.flush().map(|()| downloaded).map_err(TransferError::of_file(path)),
        Err(FileError::Io(error)) if tee.has_copy_failed => Err(TransferError::of_file(path)(error)),
        Err(source @ FileError::Truncated { .. }) => Err(TransferError::Interrupted { name, source }),
        Err(source) => Err(TransferError::Rdb { name, source }),
    }
}

fn read_to_end(source: impl Read, name: &str) -> Result<FileSummary, FileError> {
    let mut reader = FileReader::new(source)?.without_values();
    let mut bar = progress::bar(None);
    let mut key_count = 0;
    let mut report_at = 0;
    let mut needs_modules = false;
    while let Some(record) = reader.next_record()? {
        needs_modules |= matches!(&record, Record::Key(key) if key.is_of_module());
        match record {
            Record::Key(_) | Record::ForeignKey { .. } => key_count += 1,
            Record::Field { name, value } if name == KEY_COUNT_FIELD => {
                bar.finish_and_clear();
                bar = progress::bar(parse_integer(&value).map(i64::unsigned_abs));
                report_at = 0;
            }
            Record::Field { .. } | Record::Library(_) | Record::ModuleState(_) | Record::SearchIndexes(_) => (),
        }
        if reader.offset() >= report_at {
            report_at = reader.offset() + REPORT_INTERVAL_BYTES;
            bar.set_position(key_count);
            bar.set_message(format!("received {} from {name}", HumanBytes(reader.offset())));
        }
    }
    Ok(FileSummary { key_count, bytes: reader.offset(), version: reader.version(), needs_modules })
}

impl<R: Read, W: Write> Read for Tee<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.copy.write_all(&buffer[..count]).inspect_err(|_| self.has_copy_failed = true)?;
        Ok(count)
    }
}
