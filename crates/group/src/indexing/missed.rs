//! The marks that one index has missed while a slow query kept its part of a cut from entering.
//!
//! The index keeps the old versions of these keys alive, so they are bounded. First the clients that write such keys
//! wait, and so does defragmentation. Too many bytes make the indexer wait. Cuts run on the worker, so each makes up
//! for only some of the keys. Turning their buckets stale instead would build the whole index again.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_keyspace::{DIRTY_KEYS_MAX, Key, TakenMarks};
use kvorum_protocol::slot::KeySlot;
use kvorum_search::Definition;

/// The proposer waits while this many keys are dirty. The margin to the keyspace's limit is for the entries in
/// flight, and for followers, which never wait.
pub(crate) const BACKLOG_KEYS_MAX: usize = DIRTY_KEYS_MAX / 8;
/// Marks come even while the writers wait: from one large write, expiry, eviction and the undeclared keys of scripts.
/// They may add up to this many backlogs.
const BACKLOGS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Missed {
    dirty: BTreeMap<Key, KeySlot>,
    stale: BTreeSet<KeySlot>,
    bytes: usize,
}

impl Missed {
    pub fn add(&mut self, marks: &TakenMarks, definition: &Definition) {
        let count_before = self.dirty.len();
        self.dirty.extend(marks.dirty.iter().filter(|(key, _)| definition.covers(key)).cloned());
        self.stale.extend(&marks.stale);
        let added_count = self.dirty.len() - count_before;
        self.bytes += marks.bytes / marks.dirty.len().max(1) * added_count;
    }

    /// `bytes_max` is the limit on one backlog.
    pub fn holds_up_writers(&self, bytes_max: usize) -> bool {
        self.dirty.len() >= BACKLOG_KEYS_MAX || self.bytes > bytes_max
    }

    pub fn holds_up_indexer(&self, bytes_max: usize) -> bool {
        self.bytes / BACKLOGS_MAX > bytes_max
    }

    pub fn is_empty(&self) -> bool {
        self.dirty.is_empty() && self.stale.is_empty()
    }

    /// Adds the new marks, and takes a backlog more than that, so that the rest shrinks. `None` if none were missed.
    pub fn take_with(&mut self, marks: &TakenMarks, definition: &Definition) -> Option<TakenMarks> {
        if self.is_empty() {
            return None;
        }
        self.add(marks, definition);
        let key_bytes = self.bytes / self.dirty.len().max(1);
        let dirty = std::iter::from_fn(|| self.dirty.pop_first()).take(marks.dirty.len() + BACKLOG_KEYS_MAX).collect();
        let bytes = self.bytes - key_bytes * self.dirty.len();
        self.bytes -= bytes;
        Some(TakenMarks { count: marks.count, dirty, stale: std::mem::take(&mut self.stale), bytes })
    }
}
