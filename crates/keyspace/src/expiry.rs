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
/// The most key slots without due keys that one step passes.
const KEY_SLOTS_PER_STEP: usize = 1024;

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

/// A search for the keys that are due at one time. It goes once around the key slots, in short steps.
#[derive(Debug)]
pub struct DueSearch {
    clock: Timestamp,
    count_max: usize,
    key_slot: KeySlot,
    /// `None` until the search has entered that key slot.
    place: Option<Resume>,
    /// The key slots that are still to be searched.
    left_count: usize,
    key_bytes: usize,
    pub found: Vec<DueKey>,
}

/// Where in a bucket the search goes on.
#[derive(Debug, Clone, Copy, Default)]
struct Resume {
    database: u8,
    hash: u32,
}

impl DueSearch {
    pub fn new(clock: Timestamp, count_max: usize, key_slot: KeySlot) -> Self {
        Self { clock, count_max, key_slot, place: None, left_count: KEY_SLOT_COUNT, key_bytes: 0, found: Vec::new() }
    }

    /// Whether it has found as many keys as it may, so that more may be due.
    pub fn is_full(&self) -> bool {
        self.found.len() >= self.count_max || self.key_bytes >= DUE_KEY_BYTES_MAX
    }

    /// Forgets the keys that were found, so that a full search can go on and find as many others.
    pub fn forget_found(&mut self) {
        self.found.clear();
        self.key_bytes = 0;
    }

    /// Where the next search should begin. § That is behind a key slot which this search has entered, or one busy hash
    /// tag would keep all other keys from expiring.
    pub fn next_start(&self) -> KeySlot {
        if self.place.is_some() { self.key_slot.wrapping_next() } else { self.key_slot }
    }

    fn pass_key_slot(&mut self) {
        self.key_slot = self.key_slot.wrapping_next();
        self.place = None;
        self.left_count -= 1;
    }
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

    /// Whether any key is due at `clock`. When none is, this is one relaxed load per bucket, and none if no key
    /// expires.
    pub fn has_due_key(&self, clock: Timestamp) -> bool {
        let mut search = DueSearch::new(clock, 1, KeySlot::HOME);
        while self.search_due(&mut search) {}
        !search.found.is_empty()
    }

    /// Takes one short step of the search. Returns false if the search has ended, or is full.
    pub fn search_due(&self, search: &mut DueSearch) -> bool {
        if search.left_count == KEY_SLOT_COUNT {
            self.set_access_clock(search.clock);
            if self.counters().keys_with_ttl == 0 && !self.context.has_expiring_elements.load(Relaxed) {
                return false;
            }
        }
        for _ in 0..search.left_count.min(KEY_SLOTS_PER_STEP) {
            if self.may_have_due(search.key_slot, search.clock) {
                let known_count = search.found.len();
                let rest = self.collect_from(search).break_value();
                search.key_bytes += search.found[known_count..].iter().map(|due| due.key.len()).sum::<usize>();
                match rest {
                    Some(place) => search.place = Some(place),
                    None => search.pass_key_slot(),
                }
                break;
            }
            search.pass_key_slot();
        }
        search.left_count > 0 && !search.is_full()
    }

    #[inline]
    pub(super) fn may_have_due(&self, key_slot: KeySlot, time: Timestamp) -> bool {
        self.cells.get(key_slot).is_some_and(|cell| cell.next_expiry.load(Relaxed) <= time.0)
    }

    fn collect_from(&self, search: &mut DueSearch) -> ControlFlow<Resume> {
        let DueSearch { key_slot, place, clock, count_max: end, found: ref mut out, .. } = *search;
        let from = place.unwrap_or_default();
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
            for (table, reference) in bucket.tables.iter().enumerate().skip(bucket.table_of(hash)) {
                if reference.next_expiry.load(Relaxed) > clock.0 {
                    continue;
                }
                if searched == TABLES_PER_LOCK || key_bytes >= KEY_BYTES_PER_LOCK || out.len() >= end {
                    return ControlFlow::Break(Resume { database, hash: reference.first });
                }
                searched += 1;
                let bound = reference.table.find_due(bucket.range(table), clock, |record| {
                    // What is passed over for its size is found the next time around.
                    if out.len() < end && key_bytes < KEY_BYTES_PER_LOCK {
                        key_bytes += record.key().len();
                        out.push(DueKey { key_slot, database, key: record.shared_key() });
                    }
                });
                // Writers are shut out by the read lock, so the bound cannot be raised past an expiry set meanwhile.
                reference.next_expiry.store(bound, Relaxed);
            }
        }
        cell.next_expiry.store(outer.databases().map(Bucket::next_expiry).fold(i64::MAX, i64::min), Relaxed);
        ControlFlow::Continue(())
    }
}
