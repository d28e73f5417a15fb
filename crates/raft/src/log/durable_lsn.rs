//! The durable LSN, kept in a file beside the segments: written in place, at most ten times a second.
//!
//! § Each batch records which earlier batches were durable, but no later batch does that for the last few. With this
//! file, damage to acknowledged batches at the end of the log, or the loss of the newest segment, is known to be
//! corruption. The file is written after the sync that it records and is not synced itself, so its value may be stale
//! but is never too high. `doubt.rs` covers the batches beyond it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::clock::Boottime;

use crate::log::disk::{Disk, DiskFile};
use crate::log::error::LogError;

pub const FILE: &str = "durable-lsn";
const INTERVAL: Duration = Duration::from_millis(100);

pub struct DurableLsn {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    lsn: u64,
    /// When `lsn` was first seen to lag the log's durable LSN.
    behind_since: Option<Boottime>,
}

/// Reads the recorded LSN. Returns 0 if the file is missing or torn.
pub fn read(disk: &dyn Disk, directory: &Path) -> Result<u64, LogError> {
    let path = directory.join(FILE);
    match disk.read(&path) {
        Ok(bytes) => Ok(decode(&bytes).unwrap_or(0)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(LogError::io("read", &path, error)),
    }
}

/// The file's format, little-endian: LSN u64 | CRC-32 of the LSN.
fn decode(bytes: &[u8]) -> Option<u64> {
    let (lsn, crc) = bytes.split_first_chunk::<8>()?;
    (crc == crc32fast::hash(lsn).to_le_bytes()).then_some(u64::from_le_bytes(*lsn))
}

impl DurableLsn {
    pub fn open(disk: &dyn Disk, directory: &Path) -> Result<Self, LogError> {
        let path = directory.join(FILE);
        let file = disk.open_or_create(&path).map_err(|error| LogError::io("open", &path, error))?;
        Ok(Self { path, file, lsn: 0, behind_since: None })
    }

    /// Writes `durable` to the file once the file has been out of date for `INTERVAL`.
    pub fn follow(&mut self, durable: u64) -> Result<(), LogError> {
        if durable == self.lsn {
            return Ok(());
        }
        let now = Boottime::now();
        if now.saturating_since(*self.behind_since.get_or_insert(now)) < INTERVAL {
            return Ok(());
        }
        self.write(durable)
    }

    pub fn write(&mut self, durable: u64) -> Result<(), LogError> {
        // § With a lower value, the next start would take corruption for a torn write.
        assert!(durable >= self.lsn, "the durable LSN falls from {} to {durable}", self.lsn);
        let lsn = durable.to_le_bytes();
        let bytes = [&lsn[..], &crc32fast::hash(&lsn).to_le_bytes()].concat();
        match self.file.write_at(&bytes, 0).map_err(|error| LogError::io("write", &self.path, error)) {
            Ok(()) => (self.lsn, self.behind_since) = (durable, None),
            // The old value is still valid. Try again after another interval.
            Err(LogError::Full { .. }) => self.behind_since = Some(Boottime::now()),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Time until the next write is due. `None` if the file is up to date.
    pub fn patience(&self) -> Option<Duration> {
        self.behind_since.map(|since| since.saturating_add(INTERVAL).saturating_since(Boottime::now()))
    }
}
