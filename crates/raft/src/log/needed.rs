//! Keeps the files that a node needs for its next start, when another program deletes, renames or replaces them.
//!
//! A job that cleans up `*.log` files is the usual cause. The node would go on writing to its open descriptor, and
//! acknowledge writes that no start could find. So each file's owner looks at the file every [`KEEP_INTERVAL`]:
//!
//! | The file is | The node |
//! |---|---|
//! | no longer under its name | copies it back from the open descriptor |
//! | cut or overwritten, or cannot be copied back | refuses writes and is not ready, but keeps serving its keys |
//!
//! § The node does not stop, because its memory may hold the only copy of the keys.
//!
//! § Nothing is copied into another folder that has taken the path, because that folder may belong to another node.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvorum_topology::LOST_FILE_ADVICE;

use crate::disk::Folder;
use crate::log::disk::{Disk, DiskFile, RealDisk};
use crate::log::disk_state::Room;

pub const KEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The bytes at each end of a file by which an overwritten file is recognised.
const SAMPLE_BYTES: u64 = 512;
const COPY_STEP_BYTES: usize = 64 << 10;
/// A copy is synced in steps, so that it does not fill the memory with unwritten pages.
const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum LostFile {
    #[error("{} was cut or overwritten by another program", .0.display())]
    Overwritten(PathBuf),
    #[error("the folder {} was deleted, moved or replaced", .0.display())]
    Folder(PathBuf),
    #[error("{} was deleted or replaced, and cannot be stored again: {}", .0.display(), .1)]
    Unstored(PathBuf, io::Error),
}

/// An open segment or snapshot. § Drop it before the file is removed on purpose, and never ask it to keep that file.
pub struct NeededFile {
    path: PathBuf,
    folder: Folder,
    file: Arc<dyn DiskFile>,
    /// The file's length at the last look, and the checksum of both ends of that much of the file.
    sample: (u64, u32),
}

/// Tells the node's [`Room`] what one owner of files has lost. Dropping the report withdraws it.
#[derive(Debug)]
pub struct LossReport {
    disk_state: Arc<Room>,
    text: Option<String>,
}

impl LostFile {
    /// Fails unless its path still leads to `folder`.
    pub fn check(folder: &Folder) -> Result<(), Self> {
        if folder.is_lost() { Err(Self::Folder(folder.path().to_owned())) } else { Ok(()) }
    }
}

impl NeededFile {
    /// The first `bytes` of the file are written. `None` on a simulated disk, or if the file cannot be read.
    pub fn new(path: &Path, file: &Arc<dyn DiskFile>, bytes: u64) -> Option<Self> {
        file.metadata().ok()?;
        let sample = (bytes, checksum_of_ends(&**file, bytes).ok()?);
        Some(Self { path: path.to_owned(), folder: Folder::at(path.parent()?), file: file.clone(), sample })
    }

    /// Whether the file has to be stored again. It has `bytes` by now. A failed read or `stat` proves no loss.
    pub fn is_away(&mut self, bytes: u64) -> Result<bool, LostFile> {
        let Ok(own) = self.file.metadata() else { return Ok(false) };
        let (sampled_bytes, checksum) = self.sample;
        if own.len() < bytes || checksum_of_ends(&*self.file, sampled_bytes).is_ok_and(|found| found != checksum) {
            return Err(LostFile::Overwritten(self.path.clone()));
        }
        if bytes != sampled_bytes
            && let Ok(checksum) = checksum_of_ends(&*self.file, bytes)
        {
            self.sample = (bytes, checksum);
        }
        let is_away = match fs::metadata(&self.path) {
            Ok(found) => identity(&found) != identity(&own),
            Err(error) => matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
        };
        if is_away {
            LostFile::check(&self.folder)?;
        }
        Ok(is_away)
    }

    /// Stores a complete file of `bytes` again if it is away. The copy is first named with `temporary_extension`, which
    /// must be one that the next start cleans up.
    pub fn keep(&mut self, bytes: u64, temporary_extension: &str) -> Result<(), LostFile> {
        if !self.is_away(bytes)? {
            return Ok(());
        }
        let temporary = self.path.with_extension(temporary_extension);
        self.file = self.copy(bytes, &temporary).map_err(|error| {
            // The copy may not have been created.
            let _ = fs::remove_file(&temporary);
            LostFile::Unstored(self.path.clone(), error)
        })?;
        warn_of_repair(&self.path);
        Ok(())
    }

    fn copy(&self, bytes: u64, temporary: &Path) -> io::Result<Arc<dyn DiskFile>> {
        if RealDisk.free_bytes(self.folder.path())? < bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let copy = RealDisk.create(temporary)?;
        let mut buffer = vec![0; COPY_STEP_BYTES];
        for offset in (0..bytes).step_by(COPY_STEP_BYTES) {
            let step = &mut buffer[..(bytes - offset).min(COPY_STEP_BYTES as u64) as usize];
            if self.file.read_at(step, offset)? < step.len() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            copy.write_at(step, offset)?;
            if (offset + COPY_STEP_BYTES as u64).is_multiple_of(UNSYNCED_BYTES_MAX) {
                copy.sync()?;
            }
        }
        copy.sync()?;
        RealDisk.rename(temporary, &self.path)?;
        RealDisk.sync_directory(self.folder.path())?;
        Ok(copy)
    }
}

impl std::fmt::Debug for NeededFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "NeededFile({})", self.path.display())
    }
}

impl LossReport {
    pub fn new(disk_state: Arc<Room>) -> Self {
        Self { disk_state, text: None }
    }

    /// Records the outcome of the owner's latest look at its files.
    pub fn note(&mut self, kept: Result<(), LostFile>) {
        let text = kept.err().map(|lost| lost.to_string());
        if text == self.text {
            return;
        }
        match &text {
            Some(lost) => {
                tracing::error!(lost, "this node refuses writes, because it has lost a file. {LOST_FILE_ADVICE}")
            }
            None => tracing::info!(lost = self.text.as_deref(), "the lost file is back, or is no longer needed"),
        }
        self.disk_state.replace_loss(self.text.as_deref(), text.as_deref());
        self.text = text;
    }
}

impl Drop for LossReport {
    fn drop(&mut self) {
        self.disk_state.replace_loss(self.text.as_deref(), None);
    }
}

pub fn warn_of_repair(path: &Path) {
    tracing::warn!(
        file = %path.display(),
        "another program has deleted or replaced a file that holds this node's data, so the node has stored it again; \
         keep that program out of the data directory"
    );
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

fn checksum_of_ends(file: &dyn DiskFile, bytes: u64) -> io::Result<u32> {
    let mut hasher = crc32fast::Hasher::new();
    let mut buffer = [0; SAMPLE_BYTES as usize];
    for offset in [0, bytes.saturating_sub(SAMPLE_BYTES)] {
        let read = file.read_at(&mut buffer[..bytes.min(SAMPLE_BYTES) as usize], offset)?;
        hasher.update(&buffer[..read]);
    }
    Ok(hasher.finalize())
}
