//! A file written with direct I/O, which bypasses the kernel's page cache. This makes a sync after each batch cheaper,
//! especially for large batches, because the kernel has no dirty pages to track and write back. Hot path.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use kvorum_runtime::platform;
use parking_lot::Mutex;

use crate::disk::private_file;
use crate::log::disk::DiskFile;
use crate::log::removal::mark_open;

/// Alignment of the offsets, lengths and addresses of direct writes. It is a multiple of the usual disk block sizes.
pub const BLOCK_BYTES: u64 = 4096;
const BLOCK: usize = BLOCK_BYTES as usize;
/// The most bytes written by one system call.
const STEP_BYTES: usize = 1 << 20;

/// A file for appending: each write fills the rest of its last block with zeros.
pub struct DirectFile {
    /// A buffered descriptor. It serves reads and all other operations, and writes too once direct I/O has ended.
    cached: File,
    /// The file is reused, so buffered writes have to fill their last block too.
    has_old_bytes: bool,
    end: Mutex<End>,
}

struct End {
    /// A direct I/O descriptor for the same file. § While writes use this descriptor, syncs must use it too, because
    /// the kernel reports write errors there. `None` once the disk has refused a direct write or the file is complete:
    /// a file that is only read should not hold a second descriptor and a 1 MiB buffer.
    direct: Option<Arc<File>>,
    /// The write buffer: up to `STEP_BYTES`, and one more block so that the data can be aligned.
    storage: Vec<u8>,
    /// Offset of the block in which the last write ended. `bytes` holds that block's contents up to the write's end.
    block: u64,
    bytes: Vec<u8>,
}

impl DirectFile {
    /// Fails if the file exists.
    pub fn create(path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Self::beside(private_file().read(true).create_new(true).open(path)?, path)?))
    }

    /// Writes over `cached`, the file at `path`.
    pub fn reuse(cached: File, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Self { has_old_bytes: true, ..Self::beside(cached, path)? }))
    }

    /// Falls back to `cached`, the file at `path`, if there is no direct I/O or no second descriptor.
    fn beside(cached: File, path: &Path) -> io::Result<Self> {
        let open = |flags| private_file().read(true).custom_flags(flags).open(path).and_then(mark_open).ok();
        let cached = mark_open(cached)?;
        Ok(Self::new(platform::direct_write_flags().and_then(open), cached))
    }

    fn new(direct: Option<File>, cached: File) -> Self {
        let end = End { direct: direct.map(Arc::new), storage: Vec::new(), block: 0, bytes: Vec::new() };
        Self { cached, has_old_bytes: false, end: Mutex::new(end) }
    }
}

impl End {
    fn leave(&mut self) {
        *self = Self { direct: None, storage: Vec::new(), block: 0, bytes: Vec::new() };
    }

    fn write(&mut self, direct: &File, cached: &File, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
        let Self { storage, block, bytes: last, .. } = self;
        while !bytes.is_empty() {
            let before = (offset % BLOCK_BYTES) as usize;
            let first = offset - before as u64;
            let step = bytes.len().min(STEP_BYTES - before);
            let padded = (before + step).next_multiple_of(BLOCK);
            if storage.len() < padded + BLOCK {
                *storage = vec![0; padded + BLOCK];
            }
            let skipped = storage.as_ptr().align_offset(BLOCK);
            let aligned = &mut storage[skipped..skipped + padded];
            if before > 0 && (*block != first || last.len() < before) {
                last.resize(before, 0);
                cached.read_exact_at(last, first)?;
            }
            aligned[..before].copy_from_slice(&last[..before]);
            aligned[before..before + step].copy_from_slice(&bytes[..step]);
            aligned[before + step..].fill(0);
            direct.write_all_at(aligned, first)?;
            let whole = (before + step) / BLOCK * BLOCK;
            // A write that ends on a block boundary has no partial block, so the one remembered earlier is kept.
            if whole < before + step {
                *block = first + whole as u64;
                last.clear();
                last.extend_from_slice(&aligned[whole..before + step]);
            }
            offset += step as u64;
            bytes = &bytes[step..];
        }
        Ok(())
    }
}

impl DiskFile for DirectFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut end = self.end.lock();
        if let Some(direct) = end.direct.clone() {
            match end.write(&direct, &self.cached, bytes, offset) {
                // Some file systems refuse direct I/O only at the first write, and some disks need a larger alignment.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    tracing::info!("this disk takes no direct writes");
                    end.leave();
                }
                written => return written,
            }
        }
        if self.has_old_bytes {
            // The zeros go first, so that a kill never leaves old bytes behind a whole batch.
            let end = offset + bytes.len() as u64;
            FileExt::write_all_at(
                &self.cached,
                &[0; BLOCK][..(end.next_multiple_of(BLOCK_BYTES) - end) as usize],
                end,
            )?;
        }
        FileExt::write_all_at(&self.cached, bytes, offset)
    }

    fn reserve(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.cached.reserve(offset, bytes)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        DiskFile::read_at(&self.cached, bytes, offset)
    }

    fn length(&self) -> io::Result<u64> {
        self.cached.length()
    }

    fn metadata(&self) -> io::Result<std::fs::Metadata> {
        self.cached.metadata()
    }

    fn sync(&self) -> io::Result<()> {
        let direct = self.end.lock().direct.clone();
        DiskFile::sync(direct.as_deref().unwrap_or(&self.cached))
    }

    fn cut(&self, length: u64) -> io::Result<()> {
        self.end.lock().leave();
        self.cached.cut(length)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::random::simulated::Chance;

    use super::*;

    /// A temporary directory on disk, and another on a memory file system if the machine has one.
    fn directories() -> Vec<tempfile::TempDir> {
        let in_memory = Path::new("/dev/shm").is_dir().then(|| tempfile::tempdir_in("/dev/shm").expect("a directory"));
        in_memory.into_iter().chain([tempfile::tempdir().expect("a directory")]).collect()
    }

    /// `None` if the directory does not support direct I/O.
    fn create(directory: &Path) -> Option<DirectFile> {
        let path = directory.join("file");
        let mut options = private_file();
        options.read(true);
        let cached = options.clone().create_new(true).open(&path).expect("creates");
        let direct = options.custom_flags(platform::direct_write_flags()?).open(&path).ok()?;
        Some(DirectFile::new(Some(direct), cached))
    }

    fn check(file: &DirectFile, expected: &[u8]) {
        let mut found = vec![0; expected.len()];
        assert_eq!(DiskFile::read_at(file, &mut found, 0).expect("reads"), found.len());
        assert!(found == expected, "first difference at {:?}", found.iter().zip(expected).position(|(a, b)| a != b));
        let mut rest = vec![0; 2 * BLOCK];
        let length = DiskFile::read_at(file, &mut rest, expected.len() as u64).expect("reads");
        assert!(length < BLOCK && rest.iter().all(|byte| *byte == 0), "zeros to the end of a block");
    }

    fn write_at_random(file: &DirectFile) {
        let mut chance = Chance(7);
        let mut expected = Vec::new();
        for number in 0..300u64 {
            let most = [50, 5000, 9000, 3 << 20][usize::try_from(chance.below(100) / 33).expect("small")];
            let bytes = vec![
                u8::try_from(number % 251).expect("a byte") + 1;
                usize::try_from(chance.below(most)).expect("small")
            ];
            file.write_at(&bytes, expected.len() as u64).expect("writes");
            expected.extend(bytes);
            if chance.below(10) == 0 {
                check(file, &expected);
            }
        }
        DiskFile::sync(file).expect("syncs");
        check(file, &expected);
    }

    #[test]
    fn what_is_written_at_the_end_is_read_back_whatever_its_size() {
        directories().iter().filter_map(|directory| create(directory.path())).for_each(|file| write_at_random(&file));
    }

    #[test]
    fn a_file_that_takes_no_direct_writes_any_more_is_written_all_the_same() {
        let directory = tempfile::tempdir().expect("a directory");
        let Some(file) = create(directory.path()) else { return };
        file.write_at(&[1; 5000], 0).expect("writes");
        DiskFile::sync(&file).expect("syncs");
        file.cut(5000).expect("cuts");
        assert!(file.end.lock().direct.is_none(), "what is full is only read");
        file.write_at(&[2; 5000], 5000).expect("writes");
        DiskFile::sync(&file).expect("syncs");
        let expected = [vec![1; 5000], vec![2; 5000]].concat();
        let mut found = vec![0; expected.len()];
        assert_eq!(DiskFile::read_at(&file, &mut found, 0).expect("reads"), found.len());
        assert!(found == expected);
    }

    #[test]
    fn a_disk_that_opens_files_for_direct_writes_and_refuses_them_is_written_through_the_cache() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        let cached = File::options().read(true).write(true).create_new(true).open(&path).expect("creates");
        // This file stands in for a file system without direct I/O: it returns EINVAL unless a number is written.
        let Ok(refusing) = File::options().write(true).open("/proc/self/oom_score_adj") else { return };
        let file = DirectFile::new(Some(refusing), cached);
        file.write_at(&[7; 5000], 0).expect("writes");
        assert!(file.end.lock().direct.is_none(), "it is not tried again");
        DiskFile::sync(&file).expect("syncs");
        assert_eq!(std::fs::read(&path).expect("reads"), [7; 5000]);
    }

    #[test]
    fn a_write_over_old_bytes_fills_its_last_block_with_or_without_direct_writes() {
        for directory in directories() {
            let path = directory.path().join("file");
            std::fs::write(&path, [9; 3 * BLOCK]).expect("writes");
            let file = DirectFile::reuse(File::options().read(true).write(true).open(&path).expect("opens"), &path);
            let file = file.expect("opens");
            file.write_at(&[1; 100], 0).expect("writes");
            // Ends the direct writes.
            file.cut(3 * BLOCK_BYTES).expect("keeps its length");
            file.write_at(&[2; BLOCK], 100).expect("writes");
            let expected = [vec![1; 100], vec![2; BLOCK], vec![0; BLOCK - 100], vec![9; BLOCK]].concat();
            assert!(std::fs::read(&path).expect("reads") == expected);
        }
    }

    /// The log's write pattern: zeros ahead, then batches over the zeros, and possibly the last batch a second time.
    #[test]
    fn zeros_ahead_and_the_same_place_again_leave_what_is_before() {
        for directory in directories() {
            let Some(file) = create(directory.path()) else { continue };
            file.write_at(&[1; 100], 0).expect("writes");
            file.write_at(&[0; 4 * BLOCK], BLOCK_BYTES).expect("writes zeros");
            file.write_at(&[2; 100], 100).expect("writes");
            file.write_at(&[3; 50], 100).expect("writes again");
            file.write_at(&[4; 2 * BLOCK], 150).expect("writes over a block's end");
            file.write_at(&[5; 10], 160).expect("writes in a block that is not the last");
            let mut expected = [vec![1; 100], vec![3; 50], vec![4; 10], vec![5; 10]].concat();
            let mut found = vec![0; expected.len()];
            DiskFile::read_at(&file, &mut found, 0).expect("reads");
            assert!(found == expected);
            expected.resize(5 * BLOCK, 0);
            assert_eq!(file.length().expect("is there"), expected.len() as u64);
        }
    }

    #[test]
    fn a_file_that_exists_is_not_created() {
        for directory in directories() {
            let path = directory.path().join("file");
            DirectFile::create(&path).expect("creates").write_at(&[1; 10], 0).expect("writes");
            let again = DirectFile::create(&path);
            assert_eq!(again.err().expect("it is there").kind(), io::ErrorKind::AlreadyExists);
        }
    }
}
