//! The files that recovery leaves when it cuts an unreadable end off the log, and cannot rule out that the end had been
//! acknowledged.
//!
//! § The marker is durable before the end is cut, because nothing else tells a later start that something was there.
//! While the marker exists, the node runs no replica (`bootstrap/damaged_tail/`). The cut bytes are kept for an
//! operator.

use std::io;
use std::ops::Range;
use std::path::Path;

use crate::log::disk::Disk;
use crate::log::error::LogError;
use crate::log::window::{READ_BYTES, Window};

pub const MARKER_FILE: &str = "in-doubt";
/// Holds the bytes that were cut when the latest doubt began.
pub const CUT_FILE: &str = "cut-tail";

/// Saves the range `cut` of a segment, and creates the marker durably. A log that is in doubt already has acknowledged
/// nothing since its first cut, so that cut's bytes stay.
pub fn record(disk: &dyn Disk, directory: &Path, segment: &mut Window<'_>, cut: Range<usize>) -> Result<(), LogError> {
    let sync = || {
        disk.sync_directory(directory).map_err(|error| LogError::io("sync the mark of a doubt in", directory, error))
    };
    if !is_marked(disk, directory)? {
        match save(disk, &directory.join(CUT_FILE), segment, cut) {
            // A node must be able to start on a full disk, and nothing reads these bytes again.
            Err(error @ LogError::Full { .. }) => tracing::warn!(%error, "the end of the log is cut without a copy"),
            saved => saved.and_then(|()| sync())?,
        }
        let marker = directory.join(MARKER_FILE);
        disk.create(&marker).map_err(|error| LogError::io("create", &marker, error))?;
    }
    sync()
}

fn save(disk: &dyn Disk, path: &Path, segment: &mut Window<'_>, cut: Range<usize>) -> Result<(), LogError> {
    let failed = |error| LogError::io("write", path, error);
    let file = disk.open_or_create(path).map_err(failed)?;
    for offset in cut.clone().step_by(READ_BYTES) {
        let bytes = segment.read(offset, READ_BYTES.min(cut.end - offset))?;
        file.write_at(bytes, (offset - cut.start) as u64).map_err(failed)?;
    }
    file.cut(cut.len() as u64).map_err(failed)
}

pub fn is_marked(disk: &dyn Disk, directory: &Path) -> Result<bool, LogError> {
    let files = disk.list(directory).map_err(|error| LogError::io("list", directory, error))?;
    Ok(files.contains(&directory.join(MARKER_FILE)))
}

pub fn clear(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    disk.remove_durably(&directory.join(MARKER_FILE))
}
