//! Removing a victim when its op is applied.

use std::sync::atomic::Ordering::Relaxed;

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::planted::{self, Bug};

use crate::event::Event;
use crate::memory::access;
use crate::storage::Bucket;

/// What an eviction op says.
#[derive(Debug, Clone, Copy)]
pub struct Eviction<'a> {
    pub key: &'a [u8],
    /// See `Victim::count`.
    pub count: u8,
    pub exemption: Exemption,
}

/// The keys that an eviction op leaves alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exemption {
    None,
    /// All keys without an expiry.
    PersistentKeys,
    /// Sets and sorted sets without an expiry.
    PersistentSets,
}

impl Bucket {
    /// A key that is due at the stamp counts as expired, not as evicted.
    pub fn apply_eviction(&mut self, eviction: Eviction<'_>, stamp: Timestamp) {
        let Eviction { key, count, exemption } = eviction;
        let hash = self.hash(key);
        let Ok(index) = self.find_live(hash, key, stamp) else { return };
        let record = self.record(index);
        // § The key may have been made persistent, or replaced, since the leader picked it.
        let is_exempt = match exemption {
            Exemption::None => false,
            Exemption::PersistentKeys => record.expire_at().is_none(),
            Exemption::PersistentSets => record.is_persistent_set(),
        };
        if is_exempt {
            return;
        }
        if planted::is(Bug::EvictionAsksOwnMark) && access::count(record.mark.bits()) > 1 {
            return;
        }
        self.context.marks.note_evicted(hash, count, record.memory_bytes());
        self.context.evicted.fetch_add(1, Relaxed);
        self.context.activity.count_eviction(key);
        self.remove_at(index);
        self.notify(Event::Evicted, key);
    }
}
