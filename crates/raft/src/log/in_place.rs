//! Makes btrfs write the log's files in place.
//!
//! § A file system that copies on write needs new space for every write, so the reserve of `segments.rs` would be none.
//! A file can be exempted only while it is empty, so the exemption is set on the directory, whose new files inherit it.
//! Older segments stay as they are: the log never appends to them, and does not reuse them as spares (`removal.rs`).
//!
//! btrfs keeps a tiny file among its metadata, where no exemption holds. The log goes on if it cannot write
//! `durable-lsn` or `applying`. But a note in `long-write` must be erasable, so that file is given a whole block.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use kvorum_runtime::platform;

use crate::disk::replace_file;
use crate::log::direct::BLOCK_BYTES;
use crate::log::long_write;

/// Call this with the log locked, before any of its files is created. Does nothing on other file systems.
pub fn prepare(directory: &Path) -> io::Result<()> {
    if !platform::forbid_copy_on_write(&File::open(directory)?)? {
        return Ok(());
    }
    let path = directory.join(long_write::FILE);
    let mut bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    if bytes.len() as u64 == BLOCK_BYTES && !platform::is_copied_on_write(&File::open(&path)?) {
        return Ok(());
    }
    bytes.resize(BLOCK_BYTES as usize, 0);
    replace_file(&path, &[&bytes])
}
