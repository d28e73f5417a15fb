//! The file `password-required` in the data directory: it records that the node has a password, but not which.
//!
//! § A member that is restarted without its password would rejoin, become a leader and serve the cluster's data to
//! everybody. The record lets it refuse to start instead.
//!
//! ```text
//! "KVPASS01" | line feed
//! ```
//!
//! The two digits are the format version. In version 1 the file's existence is all that counts, so a damaged file still
//! protects the node.

use std::fs;
use std::io;
use std::path::Path;

use kvorum_raft::{named, newer_format, replace_file, sync_directory, version_in_magic};

const FILE_NAME: &str = "password-required";
const CONTENT: &str = "KVPASS01\n";
const VERSION: u16 = 1;

/// True if the directory records a password. Blocks.
pub fn had_password(directory: &Path) -> io::Result<bool> {
    let path = directory.join(FILE_NAME);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(named(&path, &error)),
    };
    match version_in_magic(&bytes, b"KVPASS").filter(|version| *version > VERSION) {
        Some(version) => {
            Err(io::Error::new(io::ErrorKind::Unsupported, newer_format(&path, version.into(), VERSION.into())))
        }
        None => Ok(true),
    }
}

/// Records durably that the node has a password. Blocks.
pub fn record_password(directory: &Path) -> io::Result<()> {
    if had_password(directory)? {
        return Ok(());
    }
    replace_file(&directory.join(FILE_NAME), &[CONTENT.as_bytes()])
}

/// Records durably that the node has no password. Blocks.
pub fn forget_password(directory: &Path) -> io::Result<()> {
    if !had_password(directory)? {
        return Ok(());
    }
    let path = directory.join(FILE_NAME);
    fs::remove_file(&path).and_then(|()| sync_directory(directory)).map_err(|error| named(&path, &error))
}
