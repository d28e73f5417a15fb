//! A marker file beside the segments, created when a sync fails in a mode that acknowledges writes before syncing them
//! (`appendfsync` everysec or no).
//!
//! § The kernel drops data that it failed to write, so the next start finds a shorter log and no sign that anything is
//! missing. A start that finds the marker therefore suspects a loss, as after a power failure
//! (`bootstrap/power_loss.rs`). The suspicion lasts until the loss is accepted, or until the log is set aside
//! together with the marker.

use std::io;
use std::path::{Path, PathBuf};

use crate::log::disk::Disk;

pub const FILE: &str = "failed-sync";
const TEXT: &[u8] = b"A sync of this log failed, and acknowledged writes may be missing from it.\n";

fn path(directory: &Path) -> PathBuf {
    directory.join(FILE)
}

/// Creates the marker durably. If the disk refuses that too, nothing more can be done and the error is only logged.
pub fn mark(disk: &dyn Disk, directory: &Path) {
    let marked = match disk.create(&path(directory)) {
        Ok(file) => file.write_at(TEXT, 0).and_then(|()| file.sync()),
        // An earlier failure created the marker, but it may not be durable yet.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    };
    // § Only the file's existence matters, so the directory is synced even if writing the text failed.
    if let (Err(error), _) | (Ok(()), Err(error)) = (disk.sync_directory(directory), marked) {
        tracing::error!(%error, "it cannot be noted that a sync of the log has failed: the next start may not know that acknowledged writes are missing");
    }
}

pub fn is_marked(disk: &dyn Disk, directory: &Path) -> io::Result<bool> {
    Ok(disk.list(directory)?.contains(&path(directory)))
}

pub fn clear(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    disk.remove_durably(&path(directory))
}
