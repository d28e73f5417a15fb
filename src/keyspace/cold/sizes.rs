//! Counts what is cold in a keyspace, and what could be. The node's capacity rests on both. Hot path.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;

use crate::keyspace::cold::hand::Hands;
use crate::keyspace::cold::swap::Returns;
use crate::keyspace::storage::{Bucket, Record};
use crate::keyspace::store::Keyspace;

/// A stub saves too little of a shorter string, and one appended byte would have to fetch all of a longer one.
pub(crate) const SPILLED_BYTES_MIN: usize = 512;
pub(crate) const SPILLED_BYTES_MAX: usize = 1 << 20;
/// The key stays in memory, and each clone of its stub copies it.
pub(crate) const SPILLED_KEY_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ColdSize {
    pub keys: u64,
    /// The part of the keyspace's bytes that is not in memory.
    pub bytes: u64,
    /// What spilling all other strings would add to that.
    pub spillable_bytes: u64,
}

/// Of one database of a bucket.
#[derive(Debug, Default)]
pub(in crate::keyspace) struct BucketSizes {
    pub now: ColdSize,
    /// What the keyspace's totals include.
    reported: ColdSize,
}

/// What all buckets of a keyspace share.
#[derive(Debug, Default)]
pub(in crate::keyspace) struct ColdContext {
    /// The length of the shortest string that spills; 0 if none does.
    pub(super) bytes_min: AtomicUsize,
    does_any_replica_spill: AtomicBool,
    /// The fields of a [`ColdSize`], of owned and other buckets alike.
    totals: [AtomicU64; 3],
    /// The hash of the string that has last received a part of a snapshot, with bit 32 set.
    pub growing: AtomicU64,
    pub(super) hands: Mutex<Hands>,
    pub(super) returns: Mutex<Returns>,
}

impl ColdSize {
    pub(super) fn of(record: &Record, bytes_min: usize) -> Self {
        match record.place() {
            Some(_) => Self { keys: 1, bytes: record.saved_bytes(), spillable_bytes: 0 },
            None if record.can_spill(bytes_min) => Self { keys: 0, bytes: 0, spillable_bytes: record.saved_bytes() },
            None => Self::default(),
        }
    }

    pub fn combine(self, other: Self, operator: fn(u64, u64) -> u64) -> Self {
        Self {
            keys: operator(self.keys, other.keys),
            bytes: operator(self.bytes, other.bytes),
            spillable_bytes: operator(self.spillable_bytes, other.spillable_bytes),
        }
    }
}

impl ColdContext {
    #[inline]
    pub fn spills(&self) -> bool {
        self.bytes_min.load(Relaxed) != 0
    }

    pub fn size_of(&self, record: &Record) -> ColdSize {
        ColdSize::of(record, self.bytes_min.load(Relaxed))
    }

    /// § Such a string must not spill: the snapshot's next part would have to read it back, on a worker.
    pub(super) fn is_growing(&self, record: &Record) -> bool {
        self.growing.load(Relaxed) == 1 << 32 | u64::from(record.hash)
    }

    pub(super) fn total(&self) -> ColdSize {
        let [keys, bytes, spillable_bytes] = self.totals.each_ref().map(|total| total.load(Relaxed));
        ColdSize { keys, bytes, spillable_bytes }
    }

    /// Brings the totals up to date with a bucket.
    #[inline(never)]
    pub fn report(&self, sizes: &mut BucketSizes) {
        if sizes.now != sizes.reported {
            let change = sizes.now.combine(std::mem::replace(&mut sizes.reported, sizes.now), u64::wrapping_sub);
            for (total, change) in self.totals.iter().zip([change.keys, change.bytes, change.spillable_bytes]) {
                total.fetch_add(change, Relaxed);
            }
        }
    }
}

impl Keyspace {
    /// Lets strings of at least `bytes_min` spill. The keyspace must still be empty.
    pub(crate) fn allow_spilling(&self, bytes_min: usize) {
        assert_eq!(self.counters().keys + self.moving_bytes(), 0, "keys were stored without being counted");
        self.context.cold.bytes_min.store(bytes_min, Relaxed);
        self.set_any_replica_spills(true);
    }

    #[inline]
    pub(crate) fn does_any_replica_spill(&self) -> bool {
        self.context.cold.does_any_replica_spill.load(Relaxed)
    }

    pub(crate) fn set_any_replica_spills(&self, spills: bool) {
        self.context.cold.does_any_replica_spill.store(spills, Relaxed);
    }

    /// Always false for a scratch copy, which counts nothing.
    #[inline]
    pub(crate) fn has_stubs(&self) -> bool {
        self.context.cold.totals[0].load(Relaxed) > 0
    }

    pub(crate) fn cold_size(&self) -> ColdSize {
        self.context.cold.total()
    }
}

impl Bucket {
    pub(super) fn cold_size(&self) -> ColdSize {
        self.cold.as_ref().map(|sizes| sizes.now).unwrap_or_default()
    }
}
