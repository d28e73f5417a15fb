//! Reads the snapshot with which a full resynchronisation begins. Empty lines may precede either form.
//!
//! ```text
//! from the source's disk    "$" length CR LF | RDB file
//! diskless                  "$EOF:" mark of 40 bytes CR LF | RDB file | the mark
//! ```

use std::io::{BufRead, Read};

use kvorum_keyspace::DATABASE_COUNT;
use kvorum_keyspace::rdb::file::{FileError, FileReader, Record};

use super::link::LinkError;
use crate::replay::ReplayError;

const LINE_BYTES_MAX: u64 = 64;

pub enum Values {
    Kept,
    PassedOver,
}

/// Verifies the checksum, and that Kvorum supports all of the snapshot's value types and database numbers.
pub fn check_snapshot(source: &mut impl BufRead) -> Result<(), LinkError> {
    read_snapshot(source, Values::PassedOver, |record| match record {
        Record::Key(key) if key.database >= DATABASE_COUNT as u64 => Err(ReplayError::Database(key.database).into()),
        Record::ForeignKey { name, type_name, .. } => Err(ReplayError::ForeignKey { key: name, type_name }.into()),
        Record::Key(_)
        | Record::Library(_)
        | Record::ModuleState(_)
        | Record::SearchIndexes(_)
        | Record::Field { .. } => Ok(()),
    })
}

/// Calls `visit` for each record of the snapshot. Leaves `source` at the first byte of the replication stream.
pub fn read_snapshot(
    source: &mut impl BufRead,
    values: Values,
    mut visit: impl FnMut(Record) -> Result<(), LinkError>,
) -> Result<(), LinkError> {
    let mut line = b"\n".to_vec();
    while line == b"\n" {
        line.clear();
        source.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    }
    let Some(announced) = line.trim_ascii_end().strip_prefix(b"$") else {
        return Err(std::io::Error::other(format!("the source sent no snapshot: {}", line.escape_ascii())).into());
    };
    let reader = FileReader::new(&mut *source).map_err(ReplayError::Rdb)?;
    let mut reader = match values {
        Values::Kept => reader,
        Values::PassedOver => reader.without_values(),
    };
    while let Some(record) = reader.next_record().map_err(ReplayError::Rdb)? {
        visit(record)?;
    }
    let offset = reader.offset();
    let is_as_announced = match announced.strip_prefix(b"EOF:") {
        None => announced == offset.to_string().as_bytes(),
        Some(mark) => {
            let mut end = vec![0; mark.len()];
            source.read_exact(&mut end)?;
            end == mark
        }
    };
    if is_as_announced { Ok(()) } else { Err(ReplayError::Rdb(FileError::Damaged { offset }).into()) }
}
