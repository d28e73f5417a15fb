//! A directory of backups that are named by their time, such as `kvorum-20260131T120000Z.rdb`, and its retention.
//!
//! § Backups are deleted by count and only after a new one is stored, so failures never use up the good ones.

use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use kvorum_control::files::{PartialFile, is_backup};
use kvorum_runtime::clock::{Timestamp, utc};

use super::destination::is_stream;
use super::error::TransferError;

/// A backup's name, with 0 for each digit.
const NAME_SHAPE: &str = "kvorum-00000000T000000Z.rdb";

pub struct Series<'a> {
    pub directory: &'a Path,
    pub keep_count: NonZeroUsize,
}

impl Series<'_> {
    /// Removes what killed commands have left, and returns the path for a new backup.
    pub fn prepare(&self) -> Result<PathBuf, TransferError> {
        if is_stream(self.directory) || !self.directory.is_dir() {
            return Err(TransferError::NoDirectory(self.directory.to_owned()));
        }
        for partial in self.files_shaped(&format!("{NAME_SHAPE}.partial"))? {
            // This takes the file over and removes it, unless another command is still writing it.
            drop(PartialFile::create(partial.with_extension("")));
        }
        Ok(self.directory.join(format!("kvorum-{}.rdb", utc(Timestamp::wall_now()).replace(['-', ':'], ""))))
    }

    /// Deletes the oldest backups, and returns their paths. § `new` stays even if the clock was turned back.
    pub fn trim(&self, new: &Path) -> Result<Vec<PathBuf>, TransferError> {
        let mut old = self.files_shaped(NAME_SHAPE)?;
        old.retain(|path| path != new && is_backup(path));
        old.sort();
        old.truncate((old.len() + 1).saturating_sub(self.keep_count.get()));
        old.iter().try_for_each(|path| fs::remove_file(path).map_err(TransferError::of_file(path)))?;
        Ok(old)
    }

    fn files_shaped(&self, shape: &str) -> Result<Vec<PathBuf>, TransferError> {
        let mut paths = Vec::new();
        let failed = TransferError::of_file(self.directory);
        for entry in self.directory.read_dir().map_err(&failed)? {
            let entry = entry.map_err(&failed)?;
            if shape_of(&entry.file_name().to_string_lossy()) == shape {
                paths.push(entry.path());
            }
        }
        Ok(paths)
    }
}

pub(crate) fn is_backup_name(name: &str) -> bool {
    shape_of(name) == NAME_SHAPE
}

fn shape_of(name: &str) -> String {
    name.replace(|letter: char| letter.is_ascii_digit(), "0")
}
