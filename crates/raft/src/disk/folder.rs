//! Notices that a folder of a running node was deleted or moved, or that another folder has taken its path.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// A folder, as opposed to its path.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    /// The device, the inode and the time of creation, since a new folder may get a deleted one's inode. `None` on a
    /// simulated disk.
    identity: Option<(u64, u64, Option<SystemTime>)>,
}

impl Folder {
    pub fn at(path: &Path) -> Self {
        let identity = fs::metadata(path).ok().map(|found| (found.dev(), found.ino(), found.created().ok()));
        Self { path: path.to_owned(), identity }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the path no longer leads to this folder.
    pub fn is_lost(&self) -> bool {
        self.identity.is_some() && Self::at(&self.path).identity != self.identity
    }

    /// Runs `write`, unless the folder is lost. § A lost folder counts as a full disk, for which every writer waits
    /// instead of stopping the node. Nothing is written at its path, which may belong to another node by now.
    pub fn guard<T>(&self, write: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.require()?;
        write().map_err(|error| self.explain(error))
    }

    /// The error of a write, or that of a full disk if the folder is lost.
    pub fn explain(&self, error: io::Error) -> io::Error {
        self.require().err().unwrap_or(error)
    }

    fn require(&self) -> io::Result<()> {
        let lost = || format!("the folder {} was deleted, moved or replaced", self.path.display());
        if self.is_lost() { Err(io::Error::new(io::ErrorKind::StorageFull, lost())) } else { Ok(()) }
    }
}
