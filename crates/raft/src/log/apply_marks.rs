//! A file beside the segments that tells the next start which entries were being applied when the process died.
//!
//! The kernel's OOM killer gives no warning, so a mark is written before its entry is applied and erased afterwards.
//! That takes two writes to the page cache and no sync. Small writes must not pay for them, so only these are marked:
//! * entries that are large, or that are applied on a thread of their own because they may take long;
//! * the last entries that a replica finds in its log at a start, and those that its leader has committed meanwhile;
//! * all entries of the log, if the last process died before it had replayed them.
//!
//! § An ordinary kill leaves a mark too. So an entry is reported only after two deaths in it, and its count is
//! forgotten once it has been applied. The marks only inform the operator: no entry is ever skipped because of them,
//! and I/O errors are ignored.
//!
//! ```text
//! file: cell ...                                              one per suspected entry, then one per replica
//! cell: length u16 | crc u32 | postcard(Cell) | padding       1024 bytes; little-endian; the length 0 means empty
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::CollectTree;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::disk::private_file;
use crate::log::format::LogKey;
use crate::log::node_log::Recovered;

const FILE: &str = "applying";
const CELL_BYTES: usize = 1024;
const COMMAND_BYTES_MAX: usize = 900;
/// An entry of this size is always marked.
const LARGE_ENTRY_BYTES: usize = 1 << 20;
/// How many of a log's last entries are marked at every start. An entry that has just killed the node is among them.
const LAST_ENTRY_COUNT: u64 = 4096;
const REPORTED_DEATHS_MIN: u32 = 2;

/// An entry in which a process has died.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspect {
    pub key: LogKey,
    pub index: u64,
    pub stamp: Timestamp,
    pub death_count: u32,
    /// The command and key of the op that was being applied. Recorded from the second death on.
    pub command: String,
}

/// The marks of one node.
pub struct ApplyMarks {
    file: File,
    /// What the start found. A suspect's position is the number of its cell.
    suspects: Vec<Suspect>,
    /// The last process died before its replicas had replayed their logs.
    died_in_replay: bool,
    next_cell: AtomicU64,
    /// § Held while a suspect is applied, so that a slow entry of another group is not blamed for the same two deaths.
    turn: Mutex<()>,
}

/// One replica's part of the marks.
pub struct ReplicaMarks {
    node: Arc<ApplyMarks>,
    key: LogKey,
    cell: u64,
    /// Entries are marked from this index on.
    from_index: AtomicU64,
    /// A suspect is being applied, so each op is marked.
    is_tracing: AtomicBool,
    watch: Mutex<Watch>,
}

/// An entry that is marked until [`Marked::end`] is called.
pub struct Marked<'a> {
    marks: &'a ReplicaMarks,
    index: u64,
    _turn: Option<MutexGuard<'a, ()>>,
}

#[derive(Serialize, Deserialize)]
enum Cell {
    /// The replica is replaying its log, and is between two marked entries.
    Replaying,
    /// The entry is being applied. Its count already includes the death of this process.
    Applying(Suspect),
    /// An earlier process died in the entry, and this process has not reached it.
    Waiting(Suspect),
}

struct Watch {
    replay: Replay,
    /// The cells of this replica's suspects that it has not passed yet, by their entries' indexes.
    suspects: BTreeMap<u64, u64>,
    /// The suspect that is being applied, and its cell.
    traced: Option<(u64, Suspect)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Replay {
    /// The entries that were in the log at the start.
    Found {
        from_index: u64,
        last_index: u64,
    },
    /// The entries that had been committed when those were applied. The node may have died in such an entry before its
    /// own log had it.
    Missed {
        last_index: u64,
    },
    Over,
}

impl ApplyMarks {
    /// Reads the last process's marks. Call this with the log locked. `None` if the file cannot be opened.
    pub(super) fn open(directory: &Path, recovered: &Recovered) -> Option<Self> {
        let path = directory.join(FILE);
        let bytes = fs::read(&path).unwrap_or_default();
        let mut suspects = Vec::new();
        let mut died_in_replay = false;
        for cell in bytes.chunks(CELL_BYTES).filter_map(Cell::decode) {
            match cell {
                Cell::Replaying => died_in_replay |= !recovered.stopped_cleanly,
                // § A stop does not wait for a long entry, and is no death.
                Cell::Applying(suspect) if recovered.stopped_cleanly => {
                    suspects.push(Suspect { death_count: suspect.death_count.saturating_sub(1), ..suspect });
                }
                Cell::Applying(suspect) | Cell::Waiting(suspect) => suspects.push(suspect),
            }
        }
        suspects.retain(|suspect| suspect.death_count > 0 && recovered.replicas.contains_key(&suspect.key));
        let file = private_file().create(true).truncate(false).open(&path).ok()?;
        let next_cell = AtomicU64::new(suspects.len() as u64);
        let marks = Self { file, suspects, died_in_replay, next_cell, turn: Mutex::default() };
        for (cell, suspect) in (0..).zip(&marks.suspects) {
            marks.write(cell, Some(&Cell::Waiting(suspect.clone())));
        }
        let kept_bytes = marks.suspects.len() * CELL_BYTES;
        if bytes.len() > kept_bytes {
            let _ = marks.file.set_len(kept_bytes as u64);
        }
        Some(marks)
    }

    /// The entries that the node keeps dying in.
    pub fn fatal_entries(&self) -> impl Iterator<Item = &Suspect> {
        self.suspects.iter().filter(|suspect| suspect.death_count >= REPORTED_DEATHS_MIN)
    }

    /// `last_index` is that of the last entry in the replica's log, if it has any.
    pub fn of_replica(self: &Arc<Self>, key: LogKey, last_index: Option<u64>) -> ReplicaMarks {
        let own = (0..).zip(&self.suspects).filter(|(_, suspect)| suspect.key == key);
        let suspects: BTreeMap<u64, u64> = own.map(|(cell, suspect)| (suspect.index, cell)).collect_tree();
        let marked_count = if self.died_in_replay || !suspects.is_empty() { u64::MAX } else { LAST_ENTRY_COUNT };
        let found = |last_index: u64| Replay::Found { from_index: last_index.saturating_sub(marked_count), last_index };
        let watch = Watch { replay: last_index.map_or(Replay::Over, found), suspects, traced: None };
        let cell = self.next_cell.fetch_add(1, Relaxed);
        if watch.replay != Replay::Over {
            self.write(cell, Some(&Cell::Replaying));
        }
        let from_index = AtomicU64::new(watch.first_marked_index());
        let is_tracing = AtomicBool::new(false);
        ReplicaMarks { node: self.clone(), key, cell, from_index, is_tracing, watch: Mutex::new(watch) }
    }

    fn write(&self, cell: u64, content: Option<&Cell>) {
        let body = content.map_or_else(Vec::new, |content| postcard::to_vec(content).expect("a cell encodes"));
        let length = u16::try_from(body.len()).expect("the command is shortened").to_le_bytes();
        let bytes = [&length[..], &crc32fast::hash(&body).to_le_bytes(), &body].concat();
        let _ = self.file.write_all_at(&bytes, cell * CELL_BYTES as u64);
    }
}

impl ReplicaMarks {
    /// Has the next entry marked, whatever its size.
    pub fn expect_long_entry(&self) {
        self.from_index.store(0, Relaxed);
    }

    #[inline]
    pub fn wants(&self, index: u64, entry_bytes: usize) -> bool {
        index >= self.from_index.load(Relaxed) || entry_bytes >= LARGE_ENTRY_BYTES
    }

    pub fn begin(&self, index: u64, stamp: Timestamp) -> Marked<'_> {
        let node = &*self.node;
        let mut watch = self.watch.lock();
        let Some(&cell) = watch.suspects.get(&index) else {
            let suspect = Suspect { key: self.key, index, stamp, death_count: 1, command: String::new() };
            node.write(self.cell, Some(&Cell::Applying(suspect)));
            return Marked { marks: self, index, _turn: None };
        };
        let turn = node.turn.lock();
        let mut suspect = node.suspects[cell as usize].clone();
        suspect.death_count = suspect.death_count.saturating_add(1);
        node.write(cell, Some(&Cell::Applying(suspect.clone())));
        watch.traced = Some((cell, suspect));
        self.is_tracing.store(true, Relaxed);
        Marked { marks: self, index, _turn: Some(turn) }
    }

    /// Whether [`Self::note_op`] is to be called before each op of the current entry.
    #[inline]
    pub fn is_tracing(&self) -> bool {
        self.is_tracing.load(Relaxed)
    }

    pub fn note_op(&self, mut command: String) {
        if let Some((cell, suspect)) = &self.watch.lock().traced {
            command.truncate(command.floor_char_boundary(COMMAND_BYTES_MAX));
            self.node.write(*cell, Some(&Cell::Applying(Suspect { command, ..suspect.clone() })));
        }
    }
}

impl Marked<'_> {
    /// Erases the mark of an entry that has been applied. `committed_index` is the latest that a leader has reported.
    pub fn end(self, committed_index: u64) {
        let Self { marks, index, .. } = &self;
        let mut watch = self.marks.watch.lock();
        // An installed snapshot may have taken the replica past earlier suspects.
        while let Some(passed) = watch.suspects.first_entry().filter(|first| first.key() <= index) {
            marks.node.write(passed.remove(), None);
        }
        watch.traced = None;
        watch.replay = match watch.replay {
            Replay::Found { last_index, .. } | Replay::Missed { last_index } if *index < last_index => watch.replay,
            Replay::Found { .. } if *index < committed_index => Replay::Missed { last_index: committed_index },
            Replay::Found { .. } | Replay::Missed { .. } | Replay::Over => Replay::Over,
        };
        marks.node.write(marks.cell, (watch.replay != Replay::Over).then_some(&Cell::Replaying));
        marks.is_tracing.store(false, Relaxed);
        marks.from_index.store(watch.first_marked_index(), Relaxed);
    }
}

impl Cell {
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk()?;
        let (crc, rest) = rest.split_first_chunk()?;
        let body = rest.get(..usize::from(u16::from_le_bytes(*length)))?;
        postcard::from_bytes(body).ok().filter(|_| crc32fast::hash(body) == u32::from_le_bytes(*crc))
    }
}

impl Watch {
    fn first_marked_index(&self) -> u64 {
        match self.replay {
            Replay::Found { from_index, .. } => from_index,
            Replay::Missed { .. } => 0,
            Replay::Over => self.suspects.keys().next().copied().unwrap_or(u64::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::{GroupId, ReplicaId};

    use super::*;

    const KEY: LogKey = (GroupId(1), ReplicaId(4));
    const LAST_INDEX: u64 = 5000;

    /// Runs one life per word, in which a replica applies small entries from index 1 on. A word is an index and how the
    /// life ends: `!` dies in that entry, `?` dies just before it, and `.` is stopped in it. Returns what the next
    /// start reports, and how many entries the last life has marked.
    fn live(lives: &str, committed_index: u64) -> (String, usize) {
        let directory = tempfile::tempdir().expect("a directory");
        let mut recovered = Recovered { replicas: [(KEY, None)].into(), ..Recovered::default() };
        let open = |recovered: &Recovered| Arc::new(ApplyMarks::open(directory.path(), recovered).expect("opens"));
        let mut marked_count = 0;
        for life in lives.split(' ') {
            let (last, end) = life.split_at(life.len() - 1);
            let last = last.parse().expect("an index");
            let marks = open(&recovered).of_replica(KEY, Some(LAST_INDEX));
            marked_count = 0;
            for index in (1..=last).filter(|index| marks.wants(*index, 100) && (*index < last || end != "?")) {
                let marked = marks.begin(index, Timestamp(7));
                marked_count += 1;
                if marks.is_tracing() {
                    marks.note_op(format!("SET {index}"));
                }
                if index < last {
                    marked.end(committed_index);
                }
            }
            recovered.stopped_cleanly = end == ".";
        }
        let shown = |found: &Suspect| format!("{} deaths in {}", found.death_count, found.command);
        (open(&recovered).fatal_entries().map(shown).collect(), marked_count)
    }

    #[test]
    fn an_entry_is_reported_after_two_deaths_in_it_until_it_has_been_applied() {
        for (lives, expected) in [
            ("4990!", ""),
            ("4990! 4990!", "2 deaths in SET 4990"),
            ("4990! 4990! 4990!", "3 deaths in SET 4990"),
            ("4990! 20! 4990? 30. 4990!", "2 deaths in SET 4990"),
            ("4990! 4990! 20!", "2 deaths in SET 4990"),
            ("4990! 4990! 4991!", ""),
            ("4990! 4991! 4990!", ""),
            ("4990? 4990? 4990?", ""),
            ("4990. 4990. 4990!", ""),
            ("4990! 4990.", ""),
            ("10! 10! 10!", "2 deaths in SET 10"),
            ("5003! 5003!", "2 deaths in SET 5003"),
        ] {
            assert_eq!(live(lives, 5005).0, expected, "{lives}");
        }
    }

    #[test]
    fn small_entries_are_marked_only_during_the_replay() {
        for (lives, committed_index, expected) in
            [("9000?", 0, 4097), ("9000? 9000?", 0, 4097), ("9000?", 5010, 4107), ("10? 9000?", 0, 5000)]
        {
            assert_eq!(live(lives, committed_index).1, expected, "{lives}");
        }
    }

    #[test]
    fn a_large_or_long_entry_is_marked_at_any_time() {
        let directory = tempfile::tempdir().unwrap();
        let marks = Arc::new(ApplyMarks::open(directory.path(), &Recovered::default()).unwrap()).of_replica(KEY, None);
        assert!(!marks.wants(9, 100) && marks.wants(9, LARGE_ENTRY_BYTES));
        marks.expect_long_entry();
        assert!(marks.wants(9, 100));
        marks.begin(9, Timestamp(7)).end(20);
        assert!(!marks.wants(10, 100));
    }
}
