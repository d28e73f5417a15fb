//! The marks that one index has missed while a slow query kept its part of a cut from entering.
//!
//! The index keeps the old versions of these keys alive, and the cut that makes up for them runs on the worker. So
//! they are bounded. First the clients that write such keys wait. Too many keys then turn their buckets stale, and too
//! many bytes make the indexer wait.

use std::collections::{BTreeMap, BTreeSet};

use crate::keyspace::{DIRTY_KEYS_MAX, Key, TakenMarks};
use crate::search::Definition;
use crate::slot::KeySlot;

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
    /// Also counts the keys that `stale` has taken over.
    key_count: usize,
    bytes: usize,
}

impl Missed {
    pub fn add(&mut self, marks: &TakenMarks, definition: &Definition) {
        let count_before = self.dirty.len();
        self.dirty.extend(marks.dirty.iter().filter(|(key, _)| definition.covers(key)).cloned());
        self.stale.extend(&marks.stale);
        let added_count = self.dirty.len() - count_before;
        self.key_count += added_count;
        self.bytes += marks.bytes / marks.dirty.len().max(1) * added_count;
        if self.dirty.len() > BACKLOGS_MAX * BACKLOG_KEYS_MAX {
            self.stale.extend(std::mem::take(&mut self.dirty).values());
        }
    }

    /// `bytes_max` is the limit on one backlog.
    pub fn holds_up_writers(&self, bytes_max: usize) -> bool {
        self.key_count >= BACKLOG_KEYS_MAX || self.bytes > bytes_max
    }

    pub fn holds_up_indexer(&self, bytes_max: usize) -> bool {
        self.bytes / BACKLOGS_MAX > bytes_max
    }

    /// The missed marks together with the new ones; `None` if none were missed.
    pub fn take_with(&mut self, marks: &TakenMarks, definition: &Definition) -> Option<TakenMarks> {
        if self.dirty.is_empty() && self.stale.is_empty() {
            return None;
        }
        self.add(marks, definition);
        let Self { dirty, stale, bytes, .. } = std::mem::take(self);
        Some(TakenMarks { count: marks.count, dirty: dirty.into_iter().collect(), stale, bytes })
    }
}
