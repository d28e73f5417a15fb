//! Creating directories and small files durably, and recognizing the I/O errors that mean a temporary shortage.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use rustix::io::Errno;

/// The folders of a data directory that hold the log, and the replicas' snapshots.
pub const LOG_DIRECTORY: &str = "log";
pub const GROUPS_DIRECTORY: &str = "groups";

/// How often a small file is written before its repeated deletion counts as an error.
const WRITE_COUNT_MAX: usize = 16;

/// Options for writing a file which, if it is created, only its owner can read.
pub fn private_file() -> OpenOptions {
    let mut options = File::options();
    options.write(true).mode(0o600);
    options
}

/// Creates the directory and any missing parents, for their owner alone. Returns when they are durable.
pub fn create_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    let parent = match directory.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) | None => Path::new("."),
    };
    create_directory(parent)?;
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists || !directory.is_dir() => Err(error),
        Err(_) | Ok(()) => sync_directory(parent),
    }
}

/// Makes creations, renames and removals in the directory durable.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Replaces a file atomically, and returns once it is durable. A crash leaves either the whole old file or the whole
/// new one. An error names the path.
pub fn replace_file(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    repeat_if_deleted(|| {
        write_synced(&temporary, parts).map_err(|error| named(&temporary, &error))?;
        fs::rename(&temporary, path).map_err(|error| named(path, &error))
    })?;
    sync_directory(path.parent().expect("a file has a directory")).map_err(|error| named(path, &error))
}

/// Runs `write`, which writes a temporary file and renames it. Runs it again if another program has deleted that file.
pub fn repeat_if_deleted(write: impl Fn() -> io::Result<()>) -> io::Result<()> {
    for _ in 1..WRITE_COUNT_MAX {
        match write() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => (),
            written => return written,
        }
    }
    write()
}

fn write_synced(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let mut file = private_file().create(true).truncate(true).open(path)?;
    parts.iter().try_for_each(|part| file.write_all(part))?;
    file.sync_all()
}

/// Adds the path to an error's message, for the operator.
pub fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// True if the disk is full or file descriptors have run out. Callers wait and retry in both cases.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) || is_crowded(error)
}

/// True if the process or the machine has run out of file descriptors, which is temporary.
pub fn is_crowded(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_of_directories_is_created_once_and_a_file_in_the_way_is_an_error() {
        let directory = tempfile::tempdir().expect("a directory");
        let deep = directory.path().join("a/b/c");
        for _ in 0..2 {
            create_directory(&deep).expect("creates");
            assert!(deep.is_dir());
        }
        fs::write(directory.path().join("file"), b"").expect("writes");
        assert!(create_directory(&directory.path().join("file")).is_err());
        assert!(create_directory(&directory.path().join("file/below")).is_err());
    }

    #[test]
    fn a_file_is_replaced_although_its_temporary_file_is_deleted() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        let temporary = path.with_added_extension("new");
        let cleaner = std::thread::spawn(move || {
            while fs::remove_file(&temporary).is_err() {
                std::thread::yield_now();
            }
        });
        while !cleaner.is_finished() {
            replace_file(&path, &[b"whole"]).expect("replaces");
        }
        assert_eq!(fs::read(&path).expect("reads"), b"whole");
    }
}
