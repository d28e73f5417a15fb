//! Unlinked files with direct I/O.
//!
//! § The page cache is bypassed. A full cgroup has no free memory for cached pages, and a buffered write could fail
//! after its strings have left memory.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
#[cfg(debug_assertions)]
use std::sync::{Arc, atomic::AtomicBool, atomic::Ordering::Relaxed};

/// Buffers and writes are aligned to this size, and so are reads unless the disk has smaller sectors.
pub(super) const BLOCK_BYTES: usize = 4096;
const SECTOR_BYTES: usize = 512;

#[derive(Debug, thiserror::Error)]
pub enum SpillError {
    #[error("spill-dir: {} is in memory, so spilling would free nothing; name a directory on a local disk", .0.display())]
    InMemory(PathBuf),
    #[error("spill-dir: {} does not allow direct I/O; name a directory on Linux's ext4 or XFS", .0.display())]
    NoDirectIo(PathBuf),
    #[error("spill-dir: cannot write to {}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
}

#[derive(Debug)]
pub struct Directory {
    pub path: PathBuf,
    pub(super) sector_bytes: usize,
    /// If this is set, files are simulated in memory, and have these faults.
    #[cfg(debug_assertions)]
    pub(super) simulated: Option<Arc<Faults>>,
}

#[cfg(debug_assertions)]
#[derive(Debug, Default)]
pub(super) struct Faults {
    pub is_full: AtomicBool,
    pub flips_bits: AtomicBool,
}

#[derive(Debug)]
pub(super) enum SpillFile {
    Real(File),
    #[cfg(debug_assertions)]
    Simulated(parking_lot::Mutex<Vec<u8>>, Arc<Faults>),
}

/// A buffer that is aligned for direct I/O. Its pages take memory only once they are used.
pub(super) struct AlignedBuffer(Vec<u8>);

impl Directory {
    /// Creates the directory, and tries a write and a read there. A full disk is accepted, since space may become free
    /// later.
    pub fn open(path: &Path) -> Result<Self, SpillError> {
        let mut directory = Self {
            path: path.to_owned(),
            sector_bytes: BLOCK_BYTES,
            #[cfg(debug_assertions)]
            simulated: kvorum_runtime::clock::simulated::clocks().map(|_| Arc::default()),
        };
        if directory.is_simulated() {
            return Ok(directory);
        }
        let mut buffer = AlignedBuffer::new(BLOCK_BYTES);
        let path = path.to_owned();
        let created = fs::create_dir_all(&path);
        if kvorum_runtime::platform::is_in_memory(&path) {
            return Err(SpillError::InMemory(path));
        }
        match created.and_then(|()| directory.create()).and_then(|file| file.write(buffer.get(), 0).map(|()| file)) {
            Ok(file) if file.read(&mut buffer.get()[..SECTOR_BYTES], SECTOR_BYTES).is_ok() => {
                directory.sector_bytes = SECTOR_BYTES;
            }
            Ok(_) => (),
            Err(error) if is_full(&error) => (),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Err(SpillError::NoDirectIo(path)),
            Err(error) => return Err(SpillError::Io(path, error)),
        }
        Ok(directory)
    }

    #[cfg(test)]
    pub(crate) fn simulated() -> Self {
        Self { path: PathBuf::new(), sector_bytes: SECTOR_BYTES, simulated: Some(Arc::default()) }
    }

    pub fn is_simulated(&self) -> bool {
        #[cfg(debug_assertions)]
        return self.simulated.is_some();
        #[cfg(not(debug_assertions))]
        false
    }

    pub fn shares_disk_with(&self, other: &Path) -> bool {
        let device = |path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
        device(self.path.as_path()) == device(other)
    }

    /// The free disk space, or `u64::MAX` if it cannot be measured.
    pub(super) fn free_bytes(&self) -> u64 {
        let measured = rustix::fs::statvfs(&self.path).ok().filter(|_| !self.is_simulated());
        measured.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    pub(super) fn create(&self) -> io::Result<SpillFile> {
        #[cfg(debug_assertions)]
        if let Some(faults) = &self.simulated {
            return Ok(SpillFile::Simulated(parking_lot::Mutex::default(), faults.clone()));
        }
        // The files are unlinked, so the directory always looks empty, and a cleanup job may have removed it.
        fs::create_dir_all(&self.path)?;
        let path = self.path.join(format!("{:016x}.spill", kvorum_runtime::random::draw_u64()));
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(&path)?;
        bypass_cache(&file)?;
        Ok(SpillFile::Real(file))
    }
}

impl SpillFile {
    pub fn write(&self, bytes: &[u8], offset: usize) -> io::Result<()> {
        match self {
            Self::Real(file) => file.write_all_at(bytes, offset as u64),
            #[cfg(debug_assertions)]
            Self::Simulated(_, faults) if faults.is_full.load(Relaxed) => Err(io::ErrorKind::StorageFull.into()),
            #[cfg(debug_assertions)]
            Self::Simulated(stored, _) => {
                let mut stored = stored.lock();
                stored.resize(offset, 0);
                stored.extend_from_slice(bytes);
                Ok(())
            }
        }
    }

    pub fn read(&self, bytes: &mut [u8], offset: usize) -> io::Result<()> {
        match self {
            Self::Real(file) => file.read_exact_at(bytes, offset as u64),
            #[cfg(debug_assertions)]
            Self::Simulated(stored, faults) => {
                let stored = stored.lock();
                bytes.copy_from_slice(stored.get(offset..offset + bytes.len()).ok_or(io::ErrorKind::UnexpectedEof)?);
                bytes[0] ^= u8::from(faults.flips_bits.load(Relaxed));
                Ok(())
            }
        }
    }
}

impl AlignedBuffer {
    pub fn new(bytes: usize) -> Self {
        Self(vec![0; bytes + BLOCK_BYTES])
    }

    pub fn get(&mut self) -> &mut [u8] {
        let address = self.0.as_ptr().addr();
        let bytes = self.0.len() - BLOCK_BYTES;
        &mut self.0[address.next_multiple_of(BLOCK_BYTES) - address..][..bytes]
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(target_os = "linux")]
fn bypass_cache(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fcntl_setfl(file, rustix::fs::OFlags::DIRECT)?)
}

#[cfg(not(target_os = "linux"))]
fn bypass_cache(_: &File) -> io::Result<()> {
    Err(io::ErrorKind::InvalidInput.into())
}
