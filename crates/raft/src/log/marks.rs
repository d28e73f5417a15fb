//! What the log has recorded of each replica, and which old segments that leaves unneeded. `segments.rs` has the files.

use std::path::PathBuf;
use std::sync::Arc;

use kvorum_runtime::collections::SortedMap;
use parking_lot::Mutex;

use crate::log::format::LogKey;
use crate::log::needed::NeededFile;
use crate::types::{LogId, Vote};

/// One replica's state according to the records written so far. Each new segment starts with every replica's mark.
///
/// § A mark is updated as records are written, and is not copied from the replica's memory, which runs ahead of the
/// queue. A segment header built from memory could be followed by an older vote, or could claim a purge that the
/// records after it do not reflect yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Mark {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    pub snapshot: Option<LogId>,
    pub last: Option<LogId>,
}

impl Mark {
    pub fn purge(&mut self, log_id: LogId) {
        if self.purged.is_none_or(|purged| purged.index <= log_id.index) {
            self.purged = Some(log_id);
        }
        if self.last.is_none_or(|last| last.index <= log_id.index) {
            self.last = Some(log_id);
        }
    }
}

pub type Marks = SortedMap<LogKey, Mark>;

/// A segment that is not written any more.
#[derive(Debug)]
pub struct OldSegment {
    pub path: PathBuf,
    pub bytes: u64,
    pub highest: Arc<Highest>,
    pub needed: Option<NeededFile>,
}

impl OldSegment {
    pub fn is_needed(&self, marks: &Marks) -> bool {
        self.highest.iter().any(|(key, highest)| {
            marks.get(key).is_some_and(|mark| mark.purged.is_none_or(|purged| purged.index < *highest))
        })
    }

    pub fn drop_from(&mut self, key: LogKey, from: u64) {
        if self.highest.get(&key).is_some_and(|highest| *highest >= from) {
            drop_from(Arc::make_mut(&mut self.highest), key, from);
        }
    }
}

/// For each replica, the highest index of the entries that lie at least partly in a segment.
pub type Highest = SortedMap<LogKey, u64>;

/// Lowers a replica's highest index after a truncation. § Truncated entries must not keep a segment alive. A leader
/// that was cut off may have logged many entries that no other replica has. They would pin their segments, and all
/// later ones, until the group's log reached the same index again.
pub fn drop_from(highest: &mut Highest, key: LogKey, from: u64) {
    match (highest.get_mut(&key), from.checked_sub(1)) {
        (Some(index), Some(last)) => *index = last.min(*index),
        (Some(_), None) => drop(highest.remove(&key)),
        (None, _) => (),
    }
}

/// The highest indexes in each old segment, oldest first. `NodeLog::pins` uses them to find what blocks deletion.
pub type OldContents = Arc<Mutex<Vec<Arc<Highest>>>>;
