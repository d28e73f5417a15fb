//! A note beside the segments that says which batch is being written, if that batch spans several blocks. Hot path.
//!
//! A kill can end a write between two blocks, but not within a block. The note lets the next start prove that such a
//! torn batch was never acknowledged, so that a node which was only killed is not in doubt (`doubt.rs`). The batch of a
//! lone small write seldom spans two blocks, and so seldom pays for the note.
//!
//! § The note is erased before its batch is acknowledged. It is never synced, so it proves nothing after a reboot.
//!
//! ```text
//! LSN u64 | crc u32      of the batch before the one being written, little-endian; zeros between such writes
//! padding                only on btrfs (`in_place.rs`)
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::log::disk::{Disk, DiskFile};
use crate::log::error::LogError;

pub const FILE: &str = "long-write";
const NOTE_BYTES: usize = 12;

pub struct LongWrite {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    is_noted: bool,
}

/// Whether the last process ended while it wrote the batch that follows the batch with this LSN and crc.
pub fn was_interrupted(disk: &dyn Disk, directory: &Path, lsn: u64, crc: u32) -> Result<bool, LogError> {
    let path = directory.join(FILE);
    match disk.read(&path) {
        Ok(bytes) => Ok(bytes.starts_with(&encode(lsn, crc))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(LogError::io("read", &path, error)),
    }
}

fn encode(lsn: u64, crc: u32) -> [u8; NOTE_BYTES] {
    let mut note = [0; NOTE_BYTES];
    note[..8].copy_from_slice(&lsn.to_le_bytes());
    note[8..].copy_from_slice(&crc.to_le_bytes());
    note
}

impl LongWrite {
    pub fn open(disk: &dyn Disk, directory: &Path) -> Result<Self, LogError> {
        let path = directory.join(FILE);
        let file = disk.open_or_create(&path).map_err(|error| LogError::io("open", &path, error))?;
        Ok(Self { path, file, is_noted: false })
    }

    /// Notes that the batch after the one with this LSN and crc is about to be written.
    pub fn begin(&mut self, lsn: u64, crc: u32) -> Result<(), LogError> {
        match self.write(&encode(lsn, crc)) {
            Ok(()) => self.is_noted = true,
            // Without the note, a kill during this write leaves the node in doubt, which is safe.
            Err(LogError::Full { .. }) => (),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Erases the note, if there is one. § After an error the batch must not be acknowledged.
    pub fn end(&mut self) -> Result<(), LogError> {
        if self.is_noted {
            self.write(&[0; NOTE_BYTES])?;
            self.is_noted = false;
        }
        Ok(())
    }

    fn write(&self, note: &[u8]) -> Result<(), LogError> {
        self.file.write_at(note, 0).map_err(|error| LogError::io("write", &self.path, error))
    }
}
