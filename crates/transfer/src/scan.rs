//! Makes an RDB file of a server with SCAN and DUMP, for hosted services that do not allow SYNC.
//!
//! Each key is copied as of its own instant. SCAN may return a key twice, and the file then has it twice.

use std::io::{BufWriter, Write};
use std::path::Path;

use kvorum_command::open_libraries;
use kvorum_keyspace::rdb::file::{Checksum, Version, dumped_key, file_head};
use kvorum_keyspace::rdb::is_series_payload;
use kvorum_protocol::{Frame, encode_command};
use kvorum_runtime::clock::Timestamp;
use kvorum_topology::{LIBRARIES_BYTES_MAX, LIBRARY_COUNT_MAX};

use super::dump::Dump;
use super::error::{TransferError, keys};
use super::survey::databases;
use crate::client::{ClientError, Connection, progress};

const PAGE_KEY_COUNT: &[u8] = b"100";
/// § The source buffers the replies of a pipeline. That counts towards its `maxmemory`, and can make it evict keys.
const PIPELINE_BYTES_MAX: u64 = 1 << 20;
/// For a source that refuses MEMORY USAGE.
const ASSUMED_VALUE_BYTES: u64 = PIPELINE_BYTES_MAX / 8;

/// Fills `dump`, whose file lies in `directory`.
pub fn scan_to_file(mut connection: Connection, dump: &Dump, directory: &Path) -> Result<(), TransferError> {
    let mut file = BufWriter::new(&dump.file);
    let mut checksum = Checksum::default();
    let mut write = |bytes: &[u8]| {
        checksum.add(bytes);
        file.write_all(bytes).map_err(TransferError::of_file(directory))
    };
    let libraries = libraries(&mut connection)?;
    write(&file_head(Version::REDIS_7_2, &[], &libraries.iter().map(Vec::as_slice).collect::<Vec<_>>()))?;
    let databases = dump.only_database.map_or_else(|| databases(&mut connection), |only| Ok(vec![only]))?;
    let bar = progress::bar(None);
    let mut has_series = false;
    for database in databases {
        connection.select(database)?;
        let mut cursor = b"0".to_vec();
        loop {
            let names = next_page(&mut connection, &mut cursor)?;
            for names in pipelines(measure(&mut connection, &names)?) {
                has_series |= copy_keys(&mut connection, database, &names, &mut write)?;
            }
            bar.inc(names.len() as u64);
            bar.set_message(format!("received {} from {}", keys(bar.position()), dump.name));
            if cursor == b"0" {
                break;
            }
        }
    }
    if has_series {
        progress::say(&format!(
            "DUMP omits compaction rules, so those of the time series in {} are not copied.",
            dump.name
        ));
    }
    file.write_all(&checksum.into_end()).and_then(|()| file.flush()).map_err(TransferError::of_file(directory))
}

fn libraries(connection: &mut Connection) -> Result<Vec<Vec<u8>>, TransferError> {
    let Some(Frame::Bulk(payload)) = connection.try_call(&[b"FUNCTION", b"DUMP"])? else {
        progress::say(&format!("{} refuses FUNCTION DUMP, so no functions are copied.", connection.address));
        return Ok(Vec::new());
    };
    open_libraries(&payload, LIBRARIES_BYTES_MAX, LIBRARY_COUNT_MAX)
        .map_err(|error| TransferError::LibrariesRefused(error.to_string()))
}

pub fn next_page(connection: &mut Connection, cursor: &mut Vec<u8>) -> Result<Vec<Vec<u8>>, ClientError> {
    if let Frame::Array(reply) = connection.call(&[b"SCAN", cursor, b"COUNT", PAGE_KEY_COUNT])?
        && let Ok([Frame::Bulk(next), Frame::Array(names)]) = <[Frame; 2]>::try_from(reply)
    {
        *cursor = next;
        let name_of = |frame| if let Frame::Bulk(name) = frame { Ok(name) } else { Err(connection.malformed()) };
        return names.into_iter().map(name_of).collect();
    }
    Err(connection.malformed())
}

/// Each key with the approximate size of its value.
pub(crate) fn measure<'n>(
    connection: &mut Connection,
    names: &'n [Vec<u8>],
) -> Result<Vec<(&'n [u8], u64)>, ClientError> {
    let mut commands = Vec::new();
    names.iter().for_each(|name| encode_command(&[b"MEMORY", b"USAGE", name], &mut commands));
    connection.send(&commands)?;
    let measured = names.iter().map(|name| match connection.receive() {
        Ok(Frame::Integer(bytes)) => Ok((&name[..], bytes.unsigned_abs())),
        Ok(_) | Err(ClientError::Refused { .. }) => Ok((&name[..], ASSUMED_VALUE_BYTES)),
        Err(error) => Err(error),
    });
    measured.collect()
}

/// Groups the keys whose values may be requested together.
pub(crate) fn pipelines(measured: Vec<(&[u8], u64)>) -> Vec<Vec<&[u8]>> {
    let mut pipelines = Vec::<Vec<_>>::new();
    let mut total_bytes = 0_u64;
    for (name, bytes) in measured {
        total_bytes = total_bytes.saturating_add(bytes);
        if let Some(last) = pipelines.last_mut().filter(|_| total_bytes <= PIPELINE_BYTES_MAX) {
            last.push(name);
        } else {
            pipelines.push(vec![name]);
            total_bytes = bytes;
        }
    }
    pipelines
}

/// Returns whether a time series was among the keys.
fn copy_keys(
    connection: &mut Connection,
    database: u64,
    names: &[&[u8]],
    write: &mut impl FnMut(&[u8]) -> Result<(), TransferError>,
) -> Result<bool, TransferError> {
    let mut commands = Vec::new();
    let mut has_series = false;
    for name in names {
        encode_command(&[b"DUMP", name], &mut commands);
        // Redis 6 has no PEXPIRETIME.
        encode_command(&[b"PTTL", name], &mut commands);
    }
    connection.send(&commands)?;
    for name in names {
        match (connection.receive()?, connection.receive()?) {
            // The key has gone since SCAN returned it.
            (Frame::Null, _) | (_, Frame::Integer(-2)) => (),
            (Frame::Bulk(payload), Frame::Integer(ttl_ms)) => {
                let expire_at = (ttl_ms >= 0).then(|| Timestamp(Timestamp::wall_now().as_ms().saturating_add(ttl_ms)));
                let unreadable =
                    || TransferError::UnreadableDump { address: connection.address.clone(), key: name.to_vec() };
                write(&dumped_key(database, name, expire_at, &payload).ok_or_else(unreadable)?)?;
                has_series |= is_series_payload(&payload);
            }
            (_, _) => return Err(connection.malformed().into()),
        }
    }
    Ok(has_series)
}
