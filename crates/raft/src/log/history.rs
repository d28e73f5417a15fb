//! `--history`: log segments and snapshots that the node no longer needs, kept for `kvorum backup --until`.
//!
//! ```text
//! log/history/<time>-wal-<first LSN>.log
//! groups/history/<time>-<group>-<replica>-snapshot-<index>.kvs
//! groups/history/since                                            how far back the history reaches
//! groups/history/span                                             the last `--history`, in seconds
//! ```
//! Times are Unix milliseconds. While these folders exist, a file is *retired* into one of them instead of being
//! deleted, and its name says when. There are two because the log may have a file system of its own.
//!
//! § Files are deleted in the order of their retirement. So every file that the directory has held since the time in
//! `since` still exists, and the node's state can be rebuilt for any later time. A file that cannot be
//! retired is deleted out of turn. `since` is then removed, which needs no space, and the history begins anew. If
//! another program deletes a file under a running node, `since` moves to the time of that file's retirement.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::platform;
use parking_lot::Mutex;

use crate::disk::{GROUPS_DIRECTORY, LOG_DIRECTORY, create_directory, named, replace_file};
use crate::log::needed::KEEP_INTERVAL;
use crate::log::removal::{is_marked_open, remove, remove_directory};

pub const HISTORY_DIRECTORY: &str = "history";
const SINCE_FILE: &str = "since";
const SPAN_FILE: &str = "span";
/// For a history whose span is not stored. No setting is longer, so only a short disk deletes a file early.
const UNKNOWN_SPAN: Duration = Duration::from_hours(365 * 24);
/// Space left free for the writes between two checks. On a small disk, the margin is a quarter of the disk.
const MARGIN_BYTES_MAX: u64 = 1 << 30;

/// Held while `since` is removed or stored, so that a store cannot undo a removal that it has not seen.
static SINCE_LOCK: Mutex<()> = Mutex::new(());
/// The files that the history folders should have. A file is forgotten once `since` accounts for its absence.
static EXPECTED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

pub struct History {
    /// The history folder of the segments, and that of the snapshots.
    folders: [PathBuf; 2],
    span: Duration,
    is_span_stored: bool,
    since: Timestamp,
    /// The earliest time at which a file can become old enough to delete.
    due: Timestamp,
    /// When `note_missing` last ran.
    checked: Timestamp,
}

/// Moves a segment or a snapshot into the history, or deletes it if there is none.
pub fn retire(path: &Path) -> io::Result<()> {
    let retired = retired_path(path, Timestamp::wall_now());
    let Some(retired) = retired.filter(|retired| retired.parent().is_some_and(Path::is_dir)) else {
        return remove(path);
    };
    match fs::rename(path, &retired) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            let _locked = SINCE_LOCK.lock();
            // A segment lies in `log/`, and a snapshot in a folder of `groups/`.
            let depth = if path.extension().is_some_and(|extension| extension == "log") { 2 } else { 3 };
            let since = path.ancestors().nth(depth).map(|directory| folders_in(directory)[1].join(SINCE_FILE));
            if since.is_some_and(|since| fs::remove_file(since).is_ok()) {
                tracing::warn!(%error, file = %path.display(), "cannot keep a file, so the history begins anew");
            }
            remove(path)
        }
        // A file that another program has just deleted leaves a gap in the history too.
        renamed => {
            EXPECTED.lock().insert(retired);
            renamed
        }
    }
}

/// Retires the snapshots of a replica that has left this node, and removes its directory.
pub fn retire_replica(directory: &Path) -> io::Result<()> {
    for file in fs::read_dir(directory).into_iter().flatten().flatten() {
        // An error is ignored here because the removal below reports it.
        let _ = retire(&file.path());
    }
    remove_directory(directory)
}

/// When a file of the history was retired, and the rest of its name.
pub fn parse_retired(path: &Path) -> Option<(Timestamp, &str)> {
    let (time, name) = path.file_name()?.to_str()?.split_once('-')?;
    Some((Timestamp(time.parse().ok()?), name))
}

fn retired_path(path: &Path, Timestamp(now): Timestamp) -> Option<PathBuf> {
    let folder = path.parent()?;
    let name = path.file_name()?.display();
    match path.extension()?.to_str()? {
        "log" => Some(folder.join(HISTORY_DIRECTORY).join(format!("{now}-{name}"))),
        "kvs" => {
            let replica = folder.file_name()?.display();
            Some(folder.with_file_name(HISTORY_DIRECTORY).join(format!("{now}-{replica}-{name}")))
        }
        _ => None,
    }
}

fn folders_in(data_directory: &Path) -> [PathBuf; 2] {
    [LOG_DIRECTORY, GROUPS_DIRECTORY].map(|parent| data_directory.join(parent).join(HISTORY_DIRECTORY))
}

/// The retired files, oldest first.
fn list_retired(folders: &[PathBuf; 2]) -> io::Result<Vec<(Timestamp, PathBuf)>> {
    let mut files = Vec::new();
    for folder in folders {
        let paths = fs::read_dir(folder)?.flatten().map(|file| file.path());
        files.extend(paths.filter_map(|path| Some((parse_retired(&path)?.0, path))));
    }
    files.sort();
    Ok(files)
}

fn read_span(folders: &[PathBuf; 2]) -> Option<Duration> {
    fs::read_to_string(folders[1].join(SPAN_FILE)).ok()?.parse().ok().map(Duration::from_secs)
}

impl History {
    /// Begins a history, or continues the one in the directory.
    pub fn open(data_directory: &Path, span: Duration, now: Timestamp) -> io::Result<Self> {
        let folders = folders_in(data_directory);
        let is_span_stored = read_span(&folders) == Some(span);
        let mut history = Self { folders, span, is_span_stored, since: now, due: now, checked: now };
        let stored = fs::read_to_string(history.since_path()).ok().filter(|_| history.folders[0].is_dir());
        match stored.and_then(|text| text.parse().ok()) {
            Some(since) => history.since = Timestamp(since),
            // `trim` stores the new time, after it has freed space on a full disk.
            None if history.since_path().exists() => fs::remove_file(history.since_path())?,
            None => (),
        }
        for folder in &history.folders {
            create_directory(folder).map_err(|error| named(folder, &error))?;
        }
        let found = list_retired(&history.folders)?;
        EXPECTED.lock().extend(found.into_iter().map(|(_, path)| path));
        Ok(history)
    }

    /// The span with which the directory's history was last kept. `None` if the directory has no history.
    pub fn span_in(data_directory: &Path) -> Option<Duration> {
        let folders = folders_in(data_directory);
        folders.iter().any(|folder| folder.is_dir()).then(|| read_span(&folders).unwrap_or(UNKNOWN_SPAN))
    }

    pub fn discard(data_directory: &Path) -> io::Result<()> {
        folders_in(data_directory).iter().rev().try_for_each(|folder| remove_directory(folder))
    }

    /// The earliest time that the directory's files are known to cover.
    pub fn since(&self) -> Timestamp {
        self.since
    }

    /// Deletes the files that are too old. § It also deletes younger ones until `free_bytes_min` and a margin are free,
    /// so that the history never makes a node refuse writes.
    ///
    /// Deleting a file that an offline recovery has open frees no space, so trimming would continue until the whole
    /// history was gone. Such files are therefore kept as long as a quarter of the margin is free.
    pub fn trim(&mut self, now: Timestamp, free_bytes_min: u64) -> io::Result<()> {
        let since = self.since;
        if !(self.checked..self.checked.saturating_add(KEEP_INTERVAL)).contains(&now) {
            self.note_missing()?;
            self.checked = now;
        }
        self.delete_old(now, free_bytes_min)?;
        if !self.is_span_stored {
            replace_file(&self.folders[1].join(SPAN_FILE), &[self.span.as_secs().to_string().as_bytes()])?;
            self.is_span_stored = true;
        }
        let _locked = SINCE_LOCK.lock();
        if !self.since_path().exists() {
            self.since = Timestamp::wall_now();
        } else if self.since == since {
            return Ok(());
        }
        replace_file(&self.since_path(), &[self.since.as_ms().to_string().as_bytes()])
    }

    /// Moves `since` past the files that are gone, whoever has deleted them.
    fn note_missing(&mut self) -> io::Result<()> {
        // § The folders are listed second, so that a file that is retired meanwhile does not count as missing.
        let mut missing = EXPECTED.lock().clone();
        missing.retain(|path| self.folders.iter().any(|folder| path.starts_with(folder)));
        for (_, path) in list_retired(&self.folders)? {
            missing.remove(&path);
        }
        let stored_since = self.since;
        for path in missing {
            match parse_retired(&path) {
                // The file is forgotten only by the next check, because storing the new time may fail.
                Some((retired, _)) if retired > stored_since => self.since = self.since.max(retired),
                Some(_) | None => drop(EXPECTED.lock().remove(&path)),
            }
        }
        Ok(())
    }

    fn delete_old(&mut self, now: Timestamp, free_bytes_min: u64) -> io::Result<()> {
        let mut lacking_bytes = 0;
        let mut can_wait = true;
        for folder in &self.folders {
            let disk = rustix::fs::statvfs(folder).map_err(|error| named(folder, &error.into()))?;
            let size = disk.f_blocks.saturating_mul(disk.f_frsize);
            let free = platform::free_disk_bytes(folder).map_err(|error| named(folder, &error))?;
            let margin = MARGIN_BYTES_MAX.min(size / 4);
            lacking_bytes = lacking_bytes.max((free_bytes_min + margin).saturating_sub(free));
            can_wait &= free >= free_bytes_min + margin / 4;
        }
        if lacking_bytes == 0 && now < self.due {
            return Ok(());
        }
        let files = list_retired(&self.folders)?;
        self.due = now.saturating_add(self.span);
        for (retired, path) in files {
            if lacking_bytes > 0 && can_wait && is_marked_open(&path) {
                self.due = now;
                break;
            } else if lacking_bytes > 0 {
                lacking_bytes = lacking_bytes.saturating_sub(path.metadata()?.len());
                // Free the space at once, not gradually, so that the next check sees it.
                fs::remove_file(&path)?;
            } else if retired.saturating_add(self.span) <= now {
                remove(&path)?;
            } else {
                self.due = retired.saturating_add(self.span);
                break;
            }
            self.since = self.since.max(retired);
        }
        Ok(())
    }

    fn since_path(&self) -> PathBuf {
        self.folders[1].join(SINCE_FILE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_kept_makes_the_history_begin_anew() {
        // The time in front makes these names too long, so the rename fails.
        let long = "0".repeat(245);
        for (name, is_kept) in [
            ("log/wal-1.log".to_owned(), true),
            (format!("log/{long}.log"), false),
            (format!("groups/1-2/{long}.kvs"), false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let (directory, path) = (directory.path(), directory.path().join(&name));
            let open = || History::open(directory, Duration::from_secs(3600), Timestamp::wall_now()).unwrap();
            fs::write(open().since_path(), "1000").unwrap();
            let mut running = open();
            let before = Timestamp::wall_now();
            create_directory(path.parent().unwrap()).unwrap();
            fs::write(&path, "data").unwrap();
            retire(&path).unwrap();
            assert!(!path.exists());
            let restarted = open();
            running.trim(before, 0).unwrap();
            for history in [restarted, running, open()] {
                assert_eq!(history.since() < before, is_kept, "{name}");
            }
        }
    }

    #[test]
    fn the_history_ends_at_a_file_that_another_program_has_deleted() {
        // The file is deleted before it is retired, before the history has seen it, or afterwards.
        for step in 0..3 {
            let directory = tempfile::tempdir().unwrap();
            let open = || History::open(directory.path(), Duration::from_hours(1), Timestamp::wall_now()).unwrap();
            fs::write(open().since_path(), "1000").unwrap();
            let mut history = open();
            let before = Timestamp::wall_now();
            let segment = directory.path().join("log/wal-1.log");
            if step > 0 {
                fs::write(&segment, "data").unwrap();
            }
            assert_eq!(retire(&segment).is_ok(), step > 0);
            if step > 1 {
                history.trim(before.saturating_add(KEEP_INTERVAL), 0).unwrap();
                assert_eq!(history.since(), Timestamp(1000));
            }
            for file in fs::read_dir(&history.folders[0]).unwrap() {
                fs::remove_file(file.unwrap().path()).unwrap();
            }
            history.trim(before.saturating_add(2 * KEEP_INTERVAL), 0).unwrap();
            assert!(history.since() >= before && open().since() == history.since(), "step {step}");
        }
    }

    #[test]
    fn the_deletion_of_an_earlier_starts_file_leaves_the_history_behind_that_file() {
        let directory = tempfile::tempdir().unwrap();
        let open = || History::open(directory.path(), Duration::from_hours(1), Timestamp(4000)).unwrap();
        fs::write(open().since_path(), "1000").unwrap();
        let paths = ["2000-wal-1.log", "3000-wal-2.log"].map(|name| open().folders[0].join(name));
        for path in &paths {
            fs::write(path, "data").unwrap();
        }
        let mut history = open();
        fs::remove_file(&paths[0]).unwrap();
        history.trim(Timestamp(5000), 0).unwrap();
        assert_eq!(history.since(), Timestamp(2000));
    }
}
