//! The file `last-settings` in the data directory: the cluster-wide settings that this node was last given.
//!
//! § A flag changes a cluster-wide setting only if it differs from this record. Otherwise every restart would undo what
//! CONFIG SET has changed since the flag was written.
//!
//! ```text
//! "KVFLAG01" | line feed | JSON of FlagRecord
//! ```
//!
//! The two digits are the format version.

use std::fs;
use std::io;
use std::path::Path;

use kvorum_raft::{named, newer_format, replace_file, version_in_magic};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::ConfigValues;
use serde::{Deserialize, Serialize};

const FILE_NAME: &str = "last-settings";
const MAGIC: &[u8] = b"KVFLAG01\n";
const VERSION: u16 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlagRecord {
    /// The cluster's id. The record does not count after the node has joined another cluster.
    pub cluster: String,
    /// Values from the command line or the environment, which override the config file.
    pub flags: ConfigValues,
    /// Values that the node took from its config file, or wrote there by CONFIG REWRITE.
    pub file: ConfigValues,
}

impl FlagRecord {
    /// `None` if there is no record. Blocks.
    pub fn read(directory: &Path) -> io::Result<Option<Self>> {
        let path = directory.join(FILE_NAME);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(named(&path, &error)),
        };
        if let Some(version) = version_in_magic(&bytes, b"KVFLAG").filter(|version| *version > VERSION) {
            let text = newer_format(&path, version.into(), VERSION.into());
            return Err(io::Error::new(io::ErrorKind::Unsupported, text));
        }
        let record = bytes.strip_prefix(MAGIC).and_then(|json| serde_json::from_slice(json).ok());
        if record.is_none() {
            let path = path.display();
            tracing::warn!(%path, "this file is damaged, so this start's flags change no cluster-wide setting");
        }
        Ok(record)
    }

    /// Returns once the record is durable. Blocks.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        replace_file(&directory.join(FILE_NAME), &[MAGIC, &serde_json::to_vec(self)?])
    }

    /// Every value that the record has, with flags overriding the file.
    pub fn values(&self) -> ConfigValues {
        self.file.clone().into_iter().chain(self.flags.clone()).collect_tree()
    }

    /// The values that the `earlier` record does not have.
    pub fn changed_since(&self, earlier: &Self) -> ConfigValues {
        let mut values = self.values();
        values.retain(|name, value| ![&earlier.flags, &earlier.file].iter().any(|had| had.get(name) == Some(value)));
        values
    }

    /// Adds values that CONFIG REWRITE has written to the config file. Blocks.
    pub fn note_rewrite(directory: &Path, written: ConfigValues) -> io::Result<()> {
        // Without a record, the next start's flags change nothing anyway.
        let Some(mut record) = Self::read(directory)?.filter(|_| !written.is_empty()) else { return Ok(()) };
        record.file.extend(written);
        record.write(directory)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(value: &str) -> ConfigValues {
        (!value.is_empty()).then(|| ("name".to_owned(), value.to_owned())).into_iter().collect()
    }

    fn record(flag: &str, file: &str) -> FlagRecord {
        FlagRecord { cluster: "c".to_owned(), flags: values(flag), file: values(file) }
    }

    #[test]
    fn a_value_is_new_unless_the_node_last_started_with_it_or_rewrote_it() {
        let directory = tempfile::tempdir().unwrap();
        // The first start, what is rewritten, the second start, and what that start changes.
        for (first, rewritten, second, changed) in [
            (record("1", ""), "", record("1", ""), ""),
            (record("1", ""), "", record("", "1"), ""),
            (record("1", ""), "", record("", ""), ""),
            (record("1", ""), "", record("2", ""), "2"),
            (record("", ""), "", record("", "2"), "2"),
            (record("", "1"), "2", record("", "2"), ""),
            (record("", "1"), "2", record("", "1"), "1"),
            (record("1", ""), "2", record("1", ""), ""),
            (record("1", ""), "2", record("", "2"), ""),
        ] {
            first.write(directory.path()).unwrap();
            FlagRecord::note_rewrite(directory.path(), values(rewritten)).unwrap();
            let earlier = FlagRecord::read(directory.path()).unwrap().unwrap();
            assert_eq!(second.changed_since(&earlier), values(changed), "{first:?} {rewritten} {second:?}");
        }
    }

    #[test]
    fn a_damaged_record_counts_as_none_and_a_newer_one_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            fs::write(directory.path().join(FILE_NAME), text).unwrap();
            FlagRecord::read(directory.path())
        };
        assert_eq!(read("KVFLAG01\n{").unwrap(), None);
        assert!(read("KVFLAG02\n").unwrap_err().to_string().contains("written by a newer Kvorum"));
    }
}
