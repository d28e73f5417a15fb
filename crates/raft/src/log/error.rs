//! The log's errors.

use std::io;
use std::path::{Path, PathBuf};

use crate::disk::{JOIN_OR_SALVAGE, is_crowded};
use crate::level::newer_format;
use crate::log::format::VERSION;

#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "the disk is full: cannot {action} {}. Nothing that was acknowledged is lost: make room and start the node again",
        path.display()
    )]
    Full { action: &'static str, path: PathBuf },
    #[error("too many files are open: cannot {action} {}: {source}", path.display())]
    Crowded { action: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "the disk does not keep what is written: cannot sync {}: {source}. With appendfsync always nothing that was acknowledged is lost; with \
         everysec or no the newest of it may be, and the next start takes that for a power failure. Check the disk (dmesg), then start the \
         node again; if its log is damaged it will say so",
        path.display()
    )]
    Unsynced { path: PathBuf, source: io::Error },
    #[error("another process uses {}", path.display())]
    Locked { path: PathBuf },
    #[error(
        "{} is corrupt at byte {offset}: batch {lsn} had reached the disk and is damaged or missing. This is not a torn write; \
         restore the file, or, {JOIN_OR_SALVAGE}",
        path.display()
    )]
    Corrupt { path: PathBuf, offset: u64, lsn: u64 },
    #[error(
        "{} holds a batch at byte {offset} that matches its checksum but makes no sense: it was written by another version or a faulty one. Start the \
         version that wrote it, or, {JOIN_OR_SALVAGE}",
        path.display()
    )]
    Undecodable { path: PathBuf, offset: u64 },
    #[error(
        "log segments before {} are missing: it needs entries up to {index} of group {group}. Restore them, or, {JOIN_OR_SALVAGE}",
        path.display()
    )]
    Missing { path: PathBuf, group: u32, index: u64 },
    #[error("{} is corrupt at byte 0: it does not begin as a log segment does. Restore the file, or, {JOIN_OR_SALVAGE}", path.display())]
    Foreign { path: PathBuf },
    #[error("{}", newer_format(path, *version, VERSION))]
    Version { path: PathBuf, version: u32 },
    #[error("the log's thread has panicked")]
    Panicked,
    #[error("the replica was removed from this node")]
    Removed,
    #[error("the log is closed")]
    Closed,
}

impl LogError {
    /// Wraps an I/O error. A full disk gets its own variant, by the error's kind, because the operator can fix it.
    pub fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full { action, path },
            _ if is_crowded(&source) => Self::Crowded { action, path, source },
            _ => Self::Io { action, path, source },
        }
    }

    pub fn unsynced(path: &Path, source: io::Error) -> Self {
        Self::Unsynced { path: path.to_owned(), source }
    }

    /// Converts to the error type of openraft's storage traits.
    pub fn to_io(&self) -> io::Error {
        let kind = match self {
            Self::Full { .. } => io::ErrorKind::StorageFull,
            Self::Io { source, .. } | Self::Crowded { source, .. } | Self::Unsynced { source, .. } => source.kind(),
            Self::Locked { .. }
            | Self::Corrupt { .. }
            | Self::Undecodable { .. }
            | Self::Missing { .. }
            | Self::Foreign { .. }
            | Self::Version { .. }
            | Self::Panicked
            | Self::Removed
            | Self::Closed => io::ErrorKind::Other,
        };
        io::Error::new(kind, self.to_string())
    }
}
