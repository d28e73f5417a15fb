//! The files that backups and imports write. § They hold all of a cluster's data, so only their owner may read them.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use kvorum_keyspace::rdb::file::is_own_file;
use kvorum_raft::sync_directory;
use tempfile::TempPath;

/// The file is synced after this many bytes, because one large sync at the end would stall a log on the same disk.
const UNSYNCED_BYTES_MAX: usize = 4 << 20;

/// A file that is written as `NAME.partial`. § It gets its name only when it is complete and on disk, so a failure
/// leaves an earlier file of that name as it was. Dropping the value before `complete` removes the partial file.
#[derive(Debug)]
pub struct PartialFile {
    /// Is dropped first, so that the file is still locked when it is removed.
    partial: TempPath,
    file: File,
    path: PathBuf,
    unsynced_bytes: usize,
}

impl PartialFile {
    pub fn create(path: PathBuf) -> io::Result<Self> {
        let path = path.canonicalize().or_else(|_| std::path::absolute(&path))?;
        if path.exists() && !path.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let partial = path.with_added_extension("partial");
        if partial.is_file() {
            // A partial file that is not locked was left by a process that was killed.
            let left = File::open(&partial)?;
            if matches!(left.try_lock(), Err(TryLockError::WouldBlock)) {
                return Err(io::Error::other("another backup is being written to this file"));
            }
            fs::remove_file(&partial)?;
        }
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&partial)?;
        // Some network file systems have no locks.
        let _ = file.try_lock();
        Ok(Self { file, partial: TempPath::try_from_path(partial)?, path, unsynced_bytes: 0 })
    }

    pub fn complete(self) -> io::Result<()> {
        self.file.sync_all()?;
        self.partial.persist(&self.path)?;
        self.path.parent().map_or(Ok(()), sync_directory)
    }
}

impl Write for PartialFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        self.file.write(bytes).inspect(|count| self.unsynced_bytes += count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Whether Kvorum wrote this RDB file.
pub fn is_backup(path: &Path) -> bool {
    let mut start = [0; 32];
    path.is_file() && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && is_own_file(&start)
}
