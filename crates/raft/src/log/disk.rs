//! The file operations of the log and of snapshots. They are traits so that tests can fail any operation and drop
//! unsynced data (`memory_disk.rs`).
//!
//! Every operation blocks. The log calls them on its own threads, and snapshots call them through `raft/blocking.rs`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use kvorum_runtime::platform;

use crate::disk::{create_directory, private_file, sync_directory};
use crate::log::direct::{BLOCK_BYTES, DirectFile};
use crate::log::history;
use crate::log::removal::{self, mark_open};

pub trait Disk: std::fmt::Debug + Send + Sync {
    /// Creates the directory and any missing parents, and returns when they are durable.
    fn create_directory(&self, directory: &Path) -> io::Result<()>;
    /// Lists the files directly in the directory, in no particular order.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Fails if the file exists.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates a file that is tuned for small appends, each followed by a sync. Fails if the file exists.
    fn create_for_syncs(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.create(path)
    }
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    fn open_or_create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        match self.create(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => self.open(path),
            created => created,
        }
    }
    /// Opens a file to be written over, tuned like one from `create_for_syncs`. Fails if it is open elsewhere, has
    /// another name too, or would be copied on write.
    fn open_unshared(&self, _path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Removes the file. Open handles can still read it, and its space may be freed later.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes the file if it exists, and returns when the removal is durable.
    fn remove_durably(&self, path: &Path) -> io::Result<()> {
        match self.remove(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.sync_directory(path.parent().expect("a file has a directory"))),
        }
    }
    /// Removes a segment or a snapshot that is no longer needed. `--history` may keep it under another name.
    fn retire(&self, path: &Path) -> io::Result<()> {
        self.remove(path)
    }
    /// Replaces `to` if it exists.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// When the file was created, since 1970. A copy of the file has another time, while a rename, a write or a new
    /// owner changes nothing. `None` if the file system does not say.
    fn birth(&self, path: &Path) -> Option<Duration>;
    /// Bytes still available to this process on the directory's file system.
    fn free_bytes(&self, directory: &Path) -> io::Result<u64>;
    /// Makes creations, renames and removals in the directory durable.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;
    /// The size of the blocks that [`DiskFile::write_at`] fills. A kill does not tear a write within one block.
    fn block_bytes(&self) -> u64 {
        BLOCK_BYTES
    }
}

pub trait DiskFile: Send + Sync {
    /// Writes all of `bytes`. After an error, the contents of the range are unknown. § In a file from `open_unshared`,
    /// the rest of the last block is filled with zeros, so that recovery can tell damage from the file's old bytes.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Preallocates this range, so that writing it cannot fail for lack of space. The file's contents and length do not
    /// change. Does nothing if the file system cannot preallocate.
    fn reserve(&self, offset: u64, bytes: u64) -> io::Result<()>;
    /// Returns the number of bytes read, which is less than `bytes.len()` only at the end of the file.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize>;
    fn length(&self) -> io::Result<u64>;
    /// Fails on a simulated disk.
    fn metadata(&self) -> io::Result<fs::Metadata> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Returns when everything written before the call is on the disk.
    fn sync(&self) -> io::Result<()>;
    /// Truncates the file, frees the space reserved past its end, and makes the new length durable.
    fn cut(&self, length: u64) -> io::Result<()>;
}

/// The real file system.
#[derive(Debug)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        create_directory(directory)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(directory)?.map(|file| Ok(file?.path())).collect()
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(mark_open(private_file().read(true).create_new(true).open(path)?)?))
    }

    fn create_for_syncs(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        DirectFile::create(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(mark_open(File::options().read(true).write(true).open(path)?)?))
    }

    fn open_unshared(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        DirectFile::reuse(removal::open_unshared(path)?, path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        removal::remove(path)
    }

    fn retire(&self, path: &Path) -> io::Result<()> {
        history::retire(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn birth(&self, path: &Path) -> Option<Duration> {
        fs::metadata(path).ok()?.created().ok()?.duration_since(UNIX_EPOCH).ok()
    }

    fn free_bytes(&self, directory: &Path) -> io::Result<u64> {
        platform::free_disk_bytes(directory)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        sync_directory(directory)
    }
}

impl DiskFile for File {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn reserve(&self, offset: u64, bytes: u64) -> io::Result<()> {
        platform::reserve_space(self, offset, bytes)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut read = 0;
        while read < bytes.len() {
            match FileExt::read_at(self, &mut bytes[read..], offset + read as u64) {
                Ok(0) => break,
                Ok(count) => read += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn metadata(&self) -> io::Result<fs::Metadata> {
        Self::metadata(self)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn cut(&self, length: u64) -> io::Result<()> {
        self.set_len(length)?;
        self.sync_all()
    }
}
