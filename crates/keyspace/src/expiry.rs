//! Finding keys past due, for the leader to propose.
//!
//! § Nothing is deleted here: only an op in the log deletes a due key.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot};
use kvorum_runtime::clock::Timestamp;

use crate::scan::KEY_BYTES_PER_LOCK;
use crate::storage::Bucket;
use crate::store::Keyspace;
use crate::terms::SlotState;

/// § Tables searched per hold of a read lock.
const TABLES_PER_LOCK: usize = 4;

/// § A search ends once it has found keys of so many bytes, because their deletion copies them into one entry.
pub const DUE_KEY_BYTES_MAX: usize = 256 << 10;

/// Every stored expiry time is later than this.
pub const NOTHING_DUE: Timestamp = Timestamp(0);

/// A key that is past due, or that has an element which is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueKey {
    pub key_slot: KeySlot,
    pub database: u8,
    pub key: Bytes,
}

/// Where in a bucket the search goes on.
#[derive(Debug, Clone, Copy, Default)]
struct Resume {
    database: u8,
    hash: u32,
}

impl Keyspace {
    /// While expiry is suspended, ops find nothing due. That is how the writes of another server are replayed.
    pub fn set_expiry_suspended(&self, is_suspended: bool) {
        self.is_expiry_suspended.store(is_suspended, Relaxed);
    }

    #[inline]
    pub fn is_expiry_suspended(&self) -> bool {
        self.is_expiry_suspended.load(Relaxed)
    }

    /// The time at or before which an op with this stamp finds keys and fields due.
    #[inline]
    pub fn due_at(&self, stamp: Timestamp) -> Timestamp {
        if self.is_expiry_suspended() { NOTHING_DUE } else { stamp }
    }

    /// Like [`Self::collect_due_keys`], keeping only the keys of database 0.
    pub fn collect_due(&self, clock: Timestamp, budget: usize, resume: &mut KeySlot, out: &mut Vec<(KeySlot, Bytes)>) {
        let mut due = Vec::new();
        self.collect_due_keys(clock, budget, resume, &mut due);
        out.extend(due.into_iter().filter(|due| due.database == 0).map(|due| (due.key_slot, due.key)));
    }

    /// Adds up to `budget` keys due at `clock` to `out`, from `resume` on and once around; `resume` is left where to go
    /// on. It stops early at keys of 256 KiB in all. When nothing is due this is one relaxed load per bucket, and none
    /// if no key expires.
    pub fn collect_due_keys(&self, clock: Timestamp, budget: usize, resume: &mut KeySlot, out: &mut Vec<DueKey>) {
        self.set_access_clock(clock);
        if self.counters().keys_with_ttl == 0 && !self.context.has_expiring_elements.load(Relaxed) {
            return;
        }
        let end = out.len() + budget;
        let start = resume.index();
        let mut key_bytes = 0;
        for step in 0..KEY_SLOT_COUNT {
            let key_slot = KeySlot::new(((start + step) % KEY_SLOT_COUNT) as u16).expect("reduced modulo the count");
            *resume = key_slot;
            if !self.may_have_due(key_slot, clock) {
                continue;
            }
            let mut from = Some(Resume::default());
            while let Some(place) = from {
                let known_count = out.len();
                from = self.collect_from(key_slot, place, clock, end, out).break_value();
                key_bytes += out[known_count..].iter().map(|due| due.key.len()).sum::<usize>();
                if out.len() >= end || key_bytes >= DUE_KEY_BYTES_MAX {
                    return;
                }
            }
        }
    }

    #[inline]
    pub(super) fn may_have_due(&self, key_slot: KeySlot, time: Timestamp) -> bool {
        self.cells.get(key_slot).is_some_and(|cell| cell.next_expiry.load(Relaxed) <= time.0)
    }

    fn collect_from(
        &self,
        key_slot: KeySlot,
        from: Resume,
        clock: Timestamp,
        end: usize,
        out: &mut Vec<DueKey>,
    ) -> ControlFlow<Resume> {
        let cell = self.cells.get_or_make(key_slot);
        let outer = cell.bucket.read();
        // What is not served expires where it is.
        if outer.state != SlotState::Owned {
            return ControlFlow::Continue(());
        }
        let mut searched = 0;
        let mut key_bytes = 0;
        for bucket in outer.databases().filter(|bucket| bucket.database >= from.database) {
            let database = bucket.database;
            let hash = if bucket.database == from.database { from.hash } else { 0 };
            for reference in bucket.tables.iter().skip(bucket.table_of(hash)) {
                if reference.next_expiry.load(Relaxed) > clock.0 {
                    continue;
                }
                if searched == TABLES_PER_LOCK || key_bytes >= KEY_BYTES_PER_LOCK || out.len() >= end {
                    return ControlFlow::Break(Resume { database, hash: reference.first });
                }
                searched += 1;
                for record in reference.table.records() {
                    // What is passed over for its size is found the next time around.
                    let has_capacity = out.len() < end && key_bytes < KEY_BYTES_PER_LOCK;
                    if has_capacity && record.next_expiry().is_some_and(|at| at <= clock) {
                        key_bytes += record.key().len();
                        out.push(DueKey { key_slot, database, key: record.shared_key() });
                    }
                }
                // Writers are shut out by the read lock, so the bound cannot be raised past an expiry set meanwhile.
                reference.next_expiry.store(reference.table.next_expiry(), Relaxed);
            }
        }
        cell.next_expiry.store(outer.databases().map(Bucket::next_expiry).fold(i64::MAX, i64::min), Relaxed);
        if out.len() >= end { ControlFlow::Break(Resume::default()) } else { ControlFlow::Continue(()) }
    }
}
