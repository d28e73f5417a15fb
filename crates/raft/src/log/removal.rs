//! Removing a large file without stalling the disk.
//!
//! A file system mounted with `discard` tells the disk which blocks are free. That takes tens of milliseconds per 64
//! MiB, during which every sync of the log, and so every write, waits. The file is therefore unlinked at once, and a
//! thread frees its space in small steps with pauses between them. If the process exits first, the kernel frees the
//! rest.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Builder, sleep};
use std::time::{Duration, Instant};

use kvorum_runtime::platform;
use rustix::fs::OFlags;

use crate::log::disk::{Disk, RealDisk};

/// Bytes freed per step.
const STEP_BYTES: u64 = 1 << 20;
/// The pause after a step lasts this many times as long as the step.
const REST_FACTOR: u32 = 3;
/// The pauses are skipped while more files than this are queued, so that the log cannot outgrow the disk.
const QUEUED_MAX: usize = 4;
/// How often the thread checks whether the readers of a removed file have closed it.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// The number of files that the thread has not yet received.
static QUEUED: AtomicUsize = AtomicUsize::new(0);
/// Sends unlinked files and their former paths to the thread. `None` if the thread could not be started.
static REMOVED: LazyLock<Option<Sender<(File, PathBuf)>>> = LazyLock::new(|| {
    let (sender, receiver) = channel();
    let thread = Builder::new().name("kvorum-removal".to_owned()).spawn(move || give_back_all(&receiver));
    thread.is_ok().then_some(sender)
});

/// Marks the file as in use, with a shared lock, until it is closed. Returns `NotFound` if it is being removed.
///
/// § A reader that has a removed file open can still read all of it. Examples are a snapshot that is being sent and an
/// entry that was purged during the read.
pub fn mark_open(file: File) -> io::Result<File> {
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(io::ErrorKind::NotFound.into()),
        // The file was removed, and perhaps emptied, between the open and the lock.
        Ok(()) if file.metadata()?.nlink() == 0 => Err(io::ErrorKind::NotFound.into()),
        // If the file system has no locks, the removal thread cannot lock the file either, and leaves it intact.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

/// Whether a reader has marked the file, so that removing it would free no space yet.
pub fn is_marked_open(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
}

/// Fails if a reader may have marked the file, if it is linked from elsewhere, or if it cannot be written in place.
pub fn open_unshared(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).write(true).custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(path)?;
    file.try_lock()?;
    file.unlock()?;
    if platform::is_copied_on_write(&file) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    if file.metadata()?.nlink() == 1 { Ok(file) } else { Err(io::ErrorKind::TooManyLinks.into()) }
}

pub fn remove(path: &Path) -> io::Result<()> {
    // If no descriptor is available, the unlink frees all the space at once.
    let file = File::options().write(true).custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(path);
    fs::remove_file(path)?;
    // A file with another hard link, perhaps from a backup, must not be emptied.
    let is_ours = |file: &File| file.metadata().is_ok_and(|found| found.nlink() == 0 && found.len() > STEP_BYTES);
    if let (Ok(file), Some(removed)) = (file, &*REMOVED)
        && is_ours(&file)
    {
        QUEUED.fetch_add(1, Ordering::Relaxed);
        // If the thread has exited, the file is closed here.
        let _ = removed.send((file, path.to_owned()));
    }
    Ok(())
}

/// Removes the directory and its files. A file or directory that is already gone is not an error.
pub fn remove_directory(directory: &Path) -> io::Result<()> {
    let gone = |error: io::Error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) };
    let Ok(files) = fs::read_dir(directory) else { return fs::remove_dir_all(directory).or_else(gone) };
    for file in files {
        let file = file?;
        if file.file_type()?.is_file() {
            remove(&file.path()).or_else(gone)?;
        }
    }
    fs::remove_dir_all(directory).or_else(gone)
}

fn give_back_all(removed: &Receiver<(File, PathBuf)>) {
    let mut waiting = Vec::new();
    loop {
        let next = match waiting.is_empty() {
            true => removed.recv().map_err(|_| RecvTimeoutError::Disconnected),
            false => removed.recv_timeout(LOOK_INTERVAL),
        };
        match next {
            Ok(file) => {
                QUEUED.fetch_sub(1, Ordering::Relaxed);
                waiting.push(file);
            }
            Err(RecvTimeoutError::Timeout) => (),
            Err(RecvTimeoutError::Disconnected) => return,
        }
        waiting.retain(|(file, path)| match file.try_lock() {
            Ok(()) => {
                let length = file.metadata().map_or(0, |metadata| metadata.len());
                give_back(&RealDisk, path, length, |left| file.set_len(left));
                false
            }
            Err(TryLockError::WouldBlock) => true,
            // Without locks, readers cannot be detected. The kernel frees the file when its last reader closes it.
            Err(TryLockError::Error(_)) => false,
        });
    }
}

/// Shrinks an unlinked file step by step. Errors are ignored, because closing the file frees the rest.
pub(super) fn give_back(disk: &dyn Disk, path: &Path, length: u64, set_length: impl Fn(u64) -> io::Result<()>) {
    // § The removal must be durable before the file shrinks. Otherwise a power loss could bring back a segment that is
    // cut short, which looks like corruption. If the file's directory is gone too, the one above it is synced.
    let mut syncs = path.ancestors().skip(1).map(|directory| disk.sync_directory(directory));
    let synced = syncs.find(|synced| !synced.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound));
    if !matches!(synced, Some(Ok(()))) {
        return;
    }
    let mut left = length;
    while left > 0 {
        left = left.saturating_sub(STEP_BYTES);
        let began = Instant::now();
        if set_length(left).is_err() {
            return;
        }
        if QUEUED.load(Ordering::Relaxed) <= QUEUED_MAX {
            sleep(began.elapsed() * REST_FACTOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn file_of(directory: &Path, bytes: usize) -> std::path::PathBuf {
        let path = directory.join("file");
        fs::write(&path, vec![7; bytes]).expect("writes");
        path
    }

    fn wait_until_empty(file: &File) {
        let began = Instant::now();
        while file.metadata().expect("is open").blocks() > 0 {
            assert!(began.elapsed() < Duration::from_secs(60), "its space does not come back");
            sleep(Duration::from_millis(1));
        }
    }

    fn open(path: &Path) -> File {
        mark_open(File::open(path).expect("opens")).expect("is not being removed")
    }

    #[test]
    fn a_file_that_is_removed_is_gone_and_its_space_comes_back() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = file_of(directory.path(), 5 << 20);
        // This handle is not marked, so the removal does not wait for it.
        let watch = File::open(&path).expect("opens");
        remove(&path).expect("removes");
        assert!(!path.exists());
        assert_eq!(remove(&path).expect_err("it is gone").kind(), io::ErrorKind::NotFound);
        wait_until_empty(&watch);
    }

    #[test]
    fn who_reads_a_removed_file_can_read_all_of_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = file_of(directory.path(), 5 << 20);
        let mut reader = open(&path);
        let other = open(&path);
        let watch = File::open(&path).expect("opens");
        remove(&path).expect("removes");
        // The open file does not delay the removal of a second one.
        let second = file_of(directory.path(), 3 << 20);
        let watch_second = File::open(&second).expect("opens");
        remove(&second).expect("removes");
        wait_until_empty(&watch_second);
        drop(other);
        sleep(3 * LOOK_INTERVAL);
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).expect("reads");
        assert_eq!(bytes.len(), 5 << 20);
        drop(reader);
        wait_until_empty(&watch);
    }

    #[test]
    fn a_file_that_has_another_name_and_what_a_link_points_to_stay_whole() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = file_of(directory.path(), 3 << 20);
        let backup = directory.path().join("backup");
        let link = directory.path().join("link");
        fs::hard_link(&path, &backup).expect("links");
        std::os::unix::fs::symlink(&backup, &link).expect("links");
        remove(&path).expect("removes");
        remove(&link).expect("removes");
        sleep(2 * LOOK_INTERVAL);
        assert_eq!(fs::metadata(&backup).expect("it is there").len(), 3 << 20);
        assert!(!path.exists() && fs::symlink_metadata(&link).is_err());
    }

    #[test]
    fn a_directory_goes_with_its_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let (replica, within) = (directory.path().join("replica"), directory.path().join("replica/within"));
        fs::create_dir_all(&within).expect("creates");
        file_of(&replica, 2 << 20);
        file_of(&within, 10);
        remove_directory(&replica).expect("removes");
        assert!(!replica.exists());
        remove_directory(&replica).expect("it is gone already");
    }

    #[test]
    fn a_file_whose_space_is_given_back_is_not_found() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = file_of(directory.path(), 10);
        let remover = File::options().write(true).open(&path).expect("opens");
        remover.try_lock().expect("locks");
        let found = mark_open(File::open(&path).expect("opens"));
        assert_eq!(found.expect_err("it is being removed").kind(), io::ErrorKind::NotFound);
        remover.unlock().expect("unlocks");
        let opened = File::open(&path).expect("opens");
        remove(&path).expect("removes");
        assert_eq!(mark_open(opened).expect_err("it is removed").kind(), io::ErrorKind::NotFound);
    }
}
