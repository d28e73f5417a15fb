//! Opens the segments and snapshots of a data directory, those of its history included.
//!
//! § A running node deletes and retires files, but leaves an open file readable. All files are therefore opened at
//! once: snapshots before the log that continues them, and current files before the history that they move to.

use std::fs::{self, File};
use std::io::{self, Seek};
use std::path::{Path, PathBuf};

use kvorum_raft::log::{HISTORY_DIRECTORY, LogKey, StoredSegment, first_lsn, mark_open, parse_retired};
use kvorum_raft::snapshot::SnapshotReader;
use kvorum_raft::{GROUPS_DIRECTORY, LOG_DIRECTORY, named};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::SortedMap;

use crate::retention::replica_of;

/// How many times a folder is listed again if its files keep disappearing.
const LISTINGS_MAX: usize = 8;

pub struct StoredSnapshot {
    pub key: LogKey,
    /// The last entry that the snapshot covers in full.
    pub index: u64,
    path: PathBuf,
    file: File,
}

impl StoredSnapshot {
    /// Readers of one snapshot share a file position, so only the most recently created reader can be used.
    pub fn reader(&self) -> io::Result<SnapshotReader> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        SnapshotReader::for_salvage(Box::new(file), &self.path)
    }
}

/// Whether the directory's history has files that were retired before `since`.
pub fn has_history_before(directory: &Path, since: Timestamp) -> bool {
    let folders = [LOG_DIRECTORY, GROUPS_DIRECTORY].map(|parent| directory.join(parent).join(HISTORY_DIRECTORY));
    let mut files = folders.iter().flat_map(|folder| list(folder).unwrap_or_default());
    files.any(|path| parse_retired(&path).is_some_and(|(retired, _)| retired < since))
}

/// Opens the directory's snapshots, except those that were retired before `since`.
pub fn open_snapshots(directory: &Path, since: Timestamp) -> io::Result<Vec<StoredSnapshot>> {
    let groups = directory.join(GROUPS_DIRECTORY);
    let mut opened = SortedMap::new();
    let index_of = |name: &str| name.strip_prefix("snapshot-")?.strip_suffix(".kvs")?.parse::<u64>().ok();
    for folder in list(&groups)? {
        if let Some(key) = replica_of(&folder) {
            open_all(&folder, &mut opened, |path| Some((key, index_of(path.file_name()?.to_str()?)?)))?;
        }
    }
    open_all(&groups.join(HISTORY_DIRECTORY), &mut opened, |path| {
        let name = retired_name(path, since)?;
        let (replica, name) = name.split_at(name.find("-snapshot")?);
        replica_of(Path::new(replica)).zip(index_of(&name[1..]))
    })?;
    Ok(opened.into_iter().map(|((key, index), (path, file))| StoredSnapshot { key, index, path, file }).collect())
}

/// Opens the directory's segments, oldest first, except those that were retired before `since`.
pub fn open_segments(directory: &Path, since: Timestamp) -> io::Result<Vec<StoredSegment>> {
    let log = directory.join(LOG_DIRECTORY);
    let mut opened = SortedMap::new();
    open_all(&log, &mut opened, first_lsn)?;
    open_all(&log.join(HISTORY_DIRECTORY), &mut opened, |path| first_lsn(Path::new(retired_name(path, since)?)))?;
    opened.into_iter().map(|(lsn, (path, file))| StoredSegment::new(file, path, lsn)).collect()
}

fn retired_name(path: &Path, since: Timestamp) -> Option<&str> {
    parse_retired(path).filter(|(retired, _)| *retired >= since).map(|(_, name)| name)
}

/// Opens the folder's files whose names `identify` knows.
fn open_all<K: Ord>(
    folder: &Path,
    opened: &mut SortedMap<K, (PathBuf, File)>,
    identify: impl Fn(&Path) -> Option<K>,
) -> io::Result<()> {
    for _ in 0..LISTINGS_MAX {
        let mut has_changed = false;
        for (key, path) in list(folder)?.into_iter().filter_map(|path| Some((identify(&path)?, path))) {
            match File::open(&path).and_then(mark_open) {
                // § A segment may have been reused before it was marked.
                Ok(_) if !path.exists() => has_changed = true,
                Ok(file) => drop(opened.insert(key, (path, file))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => has_changed = true,
                Err(error) => return Err(named(&path, &error)),
            }
        }
        if !has_changed {
            break;
        }
    }
    Ok(())
}

fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(folder).and_then(|files| files.map(|file| Ok(file?.path())).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|error| named(folder, &error)),
    }
}
