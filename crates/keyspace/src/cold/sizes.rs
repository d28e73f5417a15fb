//! Counts the strings of a keyspace that are cold, and those that could spill. The node's capacity depends on both. Hot
//! path.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

use kvorum_protocol::slot::Slot;
use parking_lot::Mutex;

use crate::Counters;
use crate::cold::hand::Hands;
use crate::cold::swap::Returns;
use crate::storage::{Bucket, Record};
use crate::store::Keyspace;

/// The length of the shortest string that spills. A stub would save too little memory for a shorter string.
pub const SPILLED_BYTES_MIN: usize = 512;
/// The length of the longest string that spills. Appending one byte to a cold string has to fetch all of it.
pub const SPILLED_BYTES_MAX: usize = 1 << 20;
/// A string with a longer key does not spill, because the key stays in memory and each clone of the stub copies it.
pub(crate) const SPILLED_KEY_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ColdSize {
    pub keys: u64,
    /// The part of the keyspace's bytes that is not in memory.
    pub bytes: u64,
    /// By how much `bytes` would grow if every string that can spill did so.
    pub spillable_bytes: u64,
    /// The number of strings that are cold or can spill.
    pub string_count: u64,
    /// How many of those strings have an expiry.
    pub volatile_count: u64,
    /// The memory that the stubs of those strings take, or would take after spilling.
    pub stub_bytes: u64,
    /// The whole size of those strings that have an expiry.
    pub volatile_bytes: u64,
}

/// The cold sizes of one database of a bucket.
#[derive(Debug, Default)]
pub(crate) struct BucketSizes {
    pub now: ColdSize,
    /// The value of `now` that was last added to the keyspace's totals.
    reported: ColdSize,
}

/// The state of spilling that all buckets of a keyspace share.
#[derive(Debug, Default)]
pub(crate) struct ColdContext {
    /// The length of the shortest string that spills; 0 if none does.
    pub(super) bytes_min: AtomicUsize,
    does_any_replica_spill: AtomicBool,
    /// See [`Keyspace::set_spares_strings`].
    spares_strings: AtomicBool,
    /// The fields of a [`ColdSize`], summed over all buckets, whether or not the group owns their slots.
    totals: [AtomicU64; 7],
    /// The key hash, with bit 32 set, of the string to which a loading snapshot has last appended a part; 0 if there is
    /// none.
    pub growing: AtomicU64,
    pub(super) hands: Mutex<Hands>,
    pub(super) returns: Mutex<Returns>,
}

impl ColdSize {
    pub(super) fn of(record: &Record, bytes_min: usize) -> Self {
        let is_cold = record.place().is_some();
        if !is_cold && !record.can_spill(bytes_min) {
            return Self::default();
        }
        let saved_bytes = record.saved_bytes();
        Self {
            keys: is_cold.into(),
            bytes: if is_cold { saved_bytes } else { 0 },
            spillable_bytes: if is_cold { 0 } else { saved_bytes },
            string_count: 1,
            volatile_count: record.expire_at().is_some().into(),
            stub_bytes: record.memory_bytes() as u64 - saved_bytes,
            volatile_bytes: record.expire_at().map_or(0, |_| record.memory_bytes() as u64),
        }
    }

    pub fn combine(self, other: Self, operator: fn(u64, u64) -> u64) -> Self {
        Self::from_fields(std::array::from_fn(|index| operator(self.fields()[index], other.fields()[index])))
    }

    /// The part of the data that need not be in memory.
    pub(crate) fn movable_bytes(self) -> u64 {
        self.bytes + self.spillable_bytes
    }

    fn fields(self) -> [u64; 7] {
        let Self { keys, bytes, spillable_bytes, string_count, volatile_count, stub_bytes, volatile_bytes } = self;
        [keys, bytes, spillable_bytes, string_count, volatile_count, stub_bytes, volatile_bytes]
    }

    fn from_fields(fields: [u64; 7]) -> Self {
        let [keys, bytes, spillable_bytes, string_count, volatile_count, stub_bytes, volatile_bytes] = fields;
        Self { keys, bytes, spillable_bytes, string_count, volatile_count, stub_bytes, volatile_bytes }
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

    #[inline]
    pub fn is_spared(&self, record: &Record) -> bool {
        self.spares_strings.load(Relaxed) && self.size_of(record).string_count > 0
    }

    /// Whether a loading snapshot may still append to this string. § Such a string must not spill: appending the next
    /// part would have to read the string back, on a worker.
    pub(super) fn is_growing(&self, record: &Record) -> bool {
        self.growing.load(Relaxed) == 1 << 32 | u64::from(record.hash)
    }

    pub(super) fn total(&self) -> ColdSize {
        ColdSize::from_fields(self.totals.each_ref().map(|total| total.load(Relaxed)))
    }

    /// Brings the totals up to date with a bucket.
    #[inline(never)]
    pub fn report(&self, sizes: &mut BucketSizes) {
        if sizes.now != sizes.reported {
            let change = sizes.now.combine(std::mem::replace(&mut sizes.reported, sizes.now), u64::wrapping_sub);
            for (total, change) in self.totals.iter().zip(change.fields()).filter(|(_, change)| *change != 0) {
                total.fetch_add(change, Relaxed);
            }
        }
    }
}

impl Keyspace {
    /// Lets strings of at least `bytes_min` spill. The keyspace must still be empty.
    pub fn allow_spilling(&self, bytes_min: usize) {
        assert_eq!(self.counters().keys + self.moving_bytes(), 0, "keys were stored without being counted");
        self.context.cold.bytes_min.store(bytes_min, Relaxed);
        self.context.has_side_counts.store(true, Relaxed);
        self.set_any_replica_spills(true);
    }

    #[inline]
    pub fn does_any_replica_spill(&self) -> bool {
        self.context.cold.does_any_replica_spill.load(Relaxed)
    }

    pub fn set_any_replica_spills(&self, spills: bool) {
        self.context.cold.does_any_replica_spill.store(spills, Relaxed);
    }

    /// Whether any string is cold. Always false for a scratch copy, which keeps no such counts.
    #[inline]
    pub fn has_stubs(&self) -> bool {
        self.context.cold.totals[0].load(Relaxed) > 0
    }

    pub fn cold_size(&self) -> ColdSize {
        self.context.cold.total()
    }

    /// The size of the data, and of the part that cannot spill. Each of the two has its own limit.
    pub fn whole_and_fixed_bytes(&self) -> [u64; 2] {
        [self.bytes(), self.bytes().saturating_sub(self.cold_size().movable_bytes())]
    }

    /// See [`ColdSize::movable_bytes`].
    pub fn movable_bytes_of(&self, slot: Slot) -> u64 {
        let of_bucket = |outer: &Bucket| outer.databases().map(|one| one.cold_size().movable_bytes()).sum::<u64>();
        slot.key_slots().map(|key_slot| self.read(key_slot, of_bucket)).sum()
    }

    /// While this is set, no string that is cold or can spill is picked for eviction.
    pub fn set_spares_strings(&self, spares: bool) {
        self.context.cold.spares_strings.store(spares && self.context.cold.spills(), Relaxed);
    }

    /// The counters without the strings that [`Self::set_spares_strings`] exempts from eviction.
    pub fn unspared_counters(&self) -> Counters {
        let all = self.counters();
        if !self.context.cold.spares_strings.load(Relaxed) {
            return all;
        }
        // The string counts include moving slots, unlike `all`. Subtracting them must not give 0 while another key may
        // be left.
        let strings = self.cold_size();
        let moving_bytes = self.moving_bytes();
        let others = |count: u64, spared| count.saturating_sub(spared).max(count.min(moving_bytes).min(1));
        Counters {
            keys: others(all.keys, strings.string_count),
            keys_with_ttl: others(all.keys_with_ttl, strings.volatile_count),
            bytes: (all.bytes + moving_bytes)
                .saturating_sub(strings.movable_bytes() + strings.stub_bytes)
                .min(all.bytes),
            bytes_with_ttl: all.bytes_with_ttl.saturating_sub(strings.volatile_bytes),
            ..all
        }
    }

    /// Like [`Self::unspared_counters`], for the cache keys. § Protected strings spill too, so only the cache's own
    /// strings are subtracted.
    pub fn unspared_cache_counters(&self) -> Counters {
        let all = self.cache_counters();
        if !self.context.cold.spares_strings.load(Relaxed) {
            return all;
        }
        let strings = self.cache_string_counters();
        Counters {
            keys: all.keys.saturating_sub(strings.keys),
            keys_with_ttl: all.keys_with_ttl.saturating_sub(strings.keys_with_ttl),
            bytes: all.bytes.saturating_sub(strings.bytes),
            bytes_with_ttl: all.bytes_with_ttl.saturating_sub(strings.bytes_with_ttl),
            ..all
        }
    }
}

impl Bucket {
    pub(super) fn cold_size(&self) -> ColdSize {
        self.cold.as_ref().map(|sizes| sizes.now).unwrap_or_default()
    }
}
