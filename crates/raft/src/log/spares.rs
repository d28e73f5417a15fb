//! *Spares*: segments that are no longer needed, kept under another name to be written over.
//!
//! A sync over blocks that were written before needs no journal commit, and no zeros ahead. A spare also saves the file
//! system from freeing those blocks, which holds up all syncs. A file is created only if there is no spare, so spares
//! add at most one segment to the log's peak size.
//!
//! * § A spare's old batches never pass for new ones: they have another salt and lower LSNs.
//! * § A spare is written only after its renaming is durable, and gets a segment's name only after its new first batch
//!   is. So recovery never finds an old header under a new name, or a new header under an old name.
//! * § A file that a reader still has open, that has a second link, or that btrfs would copy, is not written over.
//! * § Spares are given up long before the disk is low (`Room::reusable_bytes`).

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::clock::Boottime;

use crate::log::disk::{Disk, DiskFile};
use crate::log::error::LogError;

pub const EXTENSION: &str = "spare";
/// A log that is written so slowly gains nothing from a spare, which still holds deleted data.
const UNUSED_MAX: Duration = Duration::from_secs(60);

pub struct Spares {
    disk: Arc<dyn Disk>,
    /// Each file and since when it is a spare, oldest first.
    files: VecDeque<(PathBuf, Boottime)>,
}

pub fn is_spare(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == EXTENSION)
}

impl Spares {
    /// Removes the spares of earlier processes.
    pub fn new(disk: Arc<dyn Disk>, directory: &Path) -> Result<Self, LogError> {
        let listed = disk.list(directory).map_err(|error| LogError::io("list", directory, error))?;
        let spares = Self { disk, files: VecDeque::new() };
        listed.iter().filter(|path| is_spare(path)).for_each(|path| spares.remove(path));
        Ok(spares)
    }

    pub fn count(&self) -> usize {
        self.files.len()
    }

    /// The caller syncs the directory before it takes a spare.
    pub fn add(&mut self, segment: &Path) -> std::io::Result<()> {
        let path = segment.with_extension(EXTENSION);
        self.disk.rename(segment, &path)?;
        self.files.push_back((path, Boottime::now()));
        Ok(())
    }

    /// Opens the oldest spare that may be written over. The caller renames or removes it.
    pub fn take(&mut self) -> Option<(PathBuf, Arc<dyn DiskFile>)> {
        loop {
            let (path, _) = self.files.pop_front()?;
            match self.disk.open_unshared(&path) {
                Ok(file) => return Some((path, file)),
                Err(_) => self.remove(&path),
            }
        }
    }

    /// Removes the spares beyond `count_max`, and those that have waited too long.
    pub fn trim(&mut self, count_max: usize) {
        while let Some((path, since)) = self.files.front()
            && (self.files.len() > count_max || Boottime::now().saturating_since(*since) > UNUSED_MAX)
        {
            self.remove(path);
            self.files.pop_front();
        }
    }

    /// A file that stays is removed by the next start.
    pub fn remove(&self, path: &Path) {
        if let Err(error) = self.disk.remove(path) {
            tracing::warn!(%error, file = %path.display(), "cannot remove a spare segment");
        }
    }
}
