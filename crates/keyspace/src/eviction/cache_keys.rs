//! Counts the keys that `evict-only` makes the cache, and marks them in their sub-tables (`storage/cache_bits.rs`).
//!
//! A key is classified when it is inserted, and again when it becomes a persistent set or ceases to be one. After the
//! list has changed, or databases were swapped, a *recount* passes over the other keys in steps. Until it has reached a
//! key, that key counts as protected and is not sampled.
//!
//! § None of this is replicated, and no op's result depends on it. The marks only guide the search for victims:
//! `picker.rs` checks each victim against the list.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot};
use kvorum_runtime::evict_only::{EntrySet, EvictOnly};
use parking_lot::{Mutex, RwLock};

use crate::cells::Cell;
use crate::storage::{Bucket, RECORDS_MAX, Record, RecordIndex, Sign, Size};
use crate::store::{Counters, Keyspace};
use crate::terms::{KeyAddress, SlotState};

/// One step of a recount looks at about this many records and buckets, which takes under a millisecond.
const STEP_COST: usize = 4 * RECORDS_MAX;
const WORD_BITS: usize = u64::BITS as usize;

/// What all buckets of a keyspace share.
#[derive(Debug, Default)]
pub(crate) struct CacheContext {
    /// `None` for an empty list.
    list: RwLock<Option<Arc<EvictOnly>>>,
    /// The entries that have matched a key since the list was set.
    matched: AtomicU64,
    /// `None` once every key is counted. § Nothing else is locked while this is held.
    recount: Mutex<Option<Recount>>,
    is_recounting: AtomicBool,
    /// The fields of [`CacheSize`], summed over the owned buckets.
    totals: [[AtomicU64; 4]; 2],
    occupied: Occupied,
}

/// One bit for each key slot whose cell counts cache keys. A small cache is found without a look at every cell.
#[derive(Debug)]
struct Occupied([AtomicU64; KEY_SLOT_COUNT / WORD_BITS]);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Recount {
    /// Rises when the recount has to cover more, so that a step which began before that does not end it.
    round: u64,
    /// The key slots whose marks belong to an earlier list, counted from the last one. They are cleared first.
    stale_count: usize,
    /// The packed address at which the recount goes on. It wraps around.
    at: u64,
    remaining_slots: usize,
}

/// The cache keys of one database of a bucket.
#[derive(Debug, Default)]
pub(crate) struct BucketCache {
    now: CacheSize,
    /// What the keyspace's totals include of this bucket.
    reported: CacheSize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct CacheSize {
    all: Size,
    /// The strings among them that are cold or can spill.
    strings: Size,
}

impl Keyspace {
    /// Sets the list by which keys are counted. After a change, [`Self::recount`] has work to do.
    pub fn set_evict_only(&self, list: &Arc<EvictOnly>) {
        let cache = &self.context.cache;
        let list = Some(list).filter(|list| !list.is_empty());
        if cache.list.read().as_ref() == list {
            return;
        }
        self.context.has_side_counts.store(true, Relaxed);
        let mut current = cache.list.write();
        *current = list.cloned();
        cache.matched.store(0, Relaxed);
        cache.extend_recount(KEY_SLOT_COUNT);
    }

    /// Whether [`Self::cache_counters`] may still lack some cache keys.
    pub fn is_recounting(&self) -> bool {
        self.context.cache.is_recounting.load(Relaxed)
    }

    /// Whether there is a list, and all its keys are counted.
    pub fn has_counted_cache(&self) -> bool {
        self.has_evict_only() && !self.is_recounting()
    }

    /// Takes one step of the recount. It holds a bucket's lock for one sub-table at a time.
    pub fn recount(&self) {
        let cache = &self.context.cache;
        let Some(mut recount) = *cache.recount.lock() else { return };
        let list = cache.list.read().clone();
        let mut cost = 0;
        while cost < STEP_COST && recount.remaining_slots > 0 {
            cost += match recount.stale_count.checked_sub(1) {
                Some(index) => {
                    recount.stale_count = index;
                    let key_slot = KeySlot::new(index as u16).expect("no more key slots are stale than exist");
                    self.change_unless_vacant(key_slot, |outer| outer.for_each_database(Bucket::forget_cache_keys));
                    1
                }
                None => self.recount_table(&mut recount, list.as_deref()),
            };
        }
        let mut current = cache.recount.lock();
        if current.is_some_and(|current| current.round == recount.round) {
            *current = Some(recount).filter(|recount| recount.remaining_slots > 0);
            cache.is_recounting.store(current.is_some(), Relaxed);
        } else if let Some(current) = current.as_mut().filter(|current| current.stale_count == 0) {
            // Only a swap has happened meanwhile. Frequent swaps must not keep the recount at one place.
            current.at = recount.at;
        }
    }

    /// The cache keys that are counted, in the slots that this group owns.
    pub fn cache_counters(&self) -> Counters {
        self.context.cache.total(0)
    }

    /// The part of [`Self::cache_counters`] that is cold or can spill.
    pub(crate) fn cache_string_counters(&self) -> Counters {
        self.context.cache.total(1)
    }

    /// The entries of the list that have matched a key of this replica since the list was set.
    pub fn matched_entries(&self) -> EntrySet {
        self.context.cache.matched.load(Relaxed)
    }

    pub fn has_evict_only(&self) -> bool {
        self.context.cache.list.read().is_some()
    }

    /// Counts the sub-table at the recount's address, and moves on. Returns the cost.
    fn recount_table(&self, recount: &mut Recount, list: Option<&EvictOnly>) -> usize {
        let from = KeyAddress::unpack(recount.at).expect("the recount wraps around");
        let counted = list.and_then(|list| self.change_unless_vacant(from.key_slot, |outer| outer.recount(from, list)));
        let (next, cost) = counted.unwrap_or((None, 0));
        let next = next.unwrap_or_else(|| {
            recount.remaining_slots -= 1;
            let key_slot = KeySlot::new(((from.key_slot.index() + 1) % KEY_SLOT_COUNT) as u16);
            KeyAddress { key_slot: key_slot.expect("the number is below the count"), database: 0, hash: 0 }
        });
        recount.at = next.packed();
        cost + 1
    }
}

impl CacheContext {
    /// § To be called after keys have entered a database without being inserted.
    pub fn note_uncounted(&self) {
        if self.list.read().is_some() {
            self.extend_recount(0);
        }
    }

    /// Brings the totals and the cell up to date with one database of a bucket.
    #[inline(never)]
    pub fn report(&self, cell: &Cell, key_slot: KeySlot, counts: &mut Option<Box<BucketCache>>, state: SlotState) {
        let Some(BucketCache { now, reported }) = counts.as_deref_mut() else { return };
        let size = if state == SlotState::Owned { *now } else { CacheSize::default() };
        let before = std::mem::replace(reported, size);
        let old_count = cell.cache_keys.load(Relaxed);
        let new_count = old_count - before.all.keys + size.all.keys;
        cell.cache_keys.store(new_count, Relaxed);
        if (old_count == 0) != (new_count == 0) {
            self.occupied.0[key_slot.index() / WORD_BITS].fetch_xor(1 << (key_slot.index() % WORD_BITS), Relaxed);
        }
        for (totals, sizes) in self.totals.iter().zip([[size.all, before.all], [size.strings, before.strings]]) {
            let [new, old] =
                sizes.map(|size| [size.keys.into(), size.keys_with_ttl.into(), size.bytes, size.bytes_with_ttl]);
            for (index, total) in totals.iter().enumerate().filter(|(index, _)| new[*index] != old[*index]) {
                total.fetch_add(new[index].wrapping_sub(old[index]), Relaxed);
            }
        }
        if now.all.keys == 0 {
            *counts = None;
        }
    }

    /// The index of the first key slot at `index` or behind it that has cache keys, or else `KEY_SLOT_COUNT`.
    pub fn next_occupied(&self, mut index: usize) -> usize {
        while let Some(word) = self.occupied.0.get(index / WORD_BITS) {
            match word.load(Relaxed) >> (index % WORD_BITS) {
                0 => index = (index + 1).next_multiple_of(WORD_BITS),
                bits => return index + bits.trailing_zeros() as usize,
            }
        }
        KEY_SLOT_COUNT
    }

    fn extend_recount(&self, stale_count: usize) {
        let mut current = self.recount.lock();
        let earlier = current.unwrap_or(Recount { round: 0, stale_count: 0, at: 0, remaining_slots: 0 });
        *current = Some(Recount {
            round: earlier.round + 1,
            stale_count: earlier.stale_count.max(stale_count),
            at: earlier.at,
            // The recount may be in the middle of a key slot, so that one is passed twice.
            remaining_slots: KEY_SLOT_COUNT + 1,
        });
        self.is_recounting.store(true, Relaxed);
    }

    fn total(&self, part: usize) -> Counters {
        let [keys, keys_with_ttl, bytes, bytes_with_ttl] =
            self.totals[part].each_ref().map(|total| total.load(Relaxed));
        Counters { keys, keys_with_ttl, bytes, bytes_with_ttl, ..Counters::default() }
    }

    fn note_matched(&self, entries: EntrySet) {
        if entries & !self.matched.load(Relaxed) != 0 {
            self.matched.fetch_or(entries, Relaxed);
        }
    }
}

impl Default for Occupied {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Bucket {
    pub(crate) fn cache_key_count(&self) -> usize {
        self.cache.as_ref().map_or(0, |cache| cache.now.all.keys as usize)
    }

    /// Marks a record that is not counted at present, and leaves it uncounted. Returns whether the list protects it.
    pub(crate) fn classify(&mut self, index: RecordIndex) -> bool {
        let list = self.context.cache.list.read();
        let Some(list) = list.as_deref() else { return false };
        let (is_cache, matching) = classify_record(list, self.database, self.record(index));
        self.context.cache.note_matched(matching);
        if is_cache {
            self.tables[index.table].cache.set(index.record);
        } else {
            self.tables[index.table].cache.clear(index.record);
        }
        !is_cache
    }

    pub(crate) fn count_cache_key(&mut self, index: RecordIndex, sign: Sign) {
        let record = &self.tables[index.table].table.records()[index.record];
        let is_string = self.context.cold.spills() && self.context.cold.size_of(record).string_count > 0;
        let CacheSize { all, strings } = &mut self.cache.get_or_insert_default().now;
        for size in std::iter::once(all).chain(is_string.then_some(strings)) {
            match sign {
                Sign::Plus => size.add(record),
                Sign::Minus => size.subtract(record),
            }
        }
    }

    /// Makes all keys of this database count as protected.
    pub(crate) fn forget_cache_keys(&mut self) {
        let Some(cache) = &mut self.cache else { return };
        cache.now = CacheSize::default();
        for reference in &mut self.tables {
            reference.cache = Default::default();
        }
    }

    /// Marks and counts the cache keys in the first sub-table at or behind `from`. Returns where the next sub-table of
    /// this key slot begins, if there may be one, and the number of records.
    fn recount(&mut self, from: KeyAddress, list: &EvictOnly) -> (Option<KeyAddress>, usize) {
        let next = self.databases().find(|one| one.database >= from.database && !one.is_empty());
        let Some(database) = next.map(Self::database_number) else { return (None, 0) };
        let later_database = self.databases().map(Self::database_number).find(|number| *number > database);
        let bucket = self.database_mut(database);
        let table = bucket.table_of(if database == from.database { from.hash } else { 0 });
        let record_count = bucket.tables[table].table.len();
        for index in (0..record_count).map(|record| RecordIndex { table, record }) {
            let (is_cache, matching) = classify_record(list, database, bucket.record(index));
            bucket.context.cache.note_matched(matching);
            if is_cache && !bucket.tables[table].cache.get(index.record) {
                bucket.tables[table].cache.set(index.record);
                bucket.count_cache_key(index, Sign::Plus);
            }
        }
        let next = match bucket.tables.get(table + 1) {
            Some(next) => Some(KeyAddress { database, hash: next.first, ..from }),
            None => later_database.map(|database| KeyAddress { database, hash: 0, ..from }),
        };
        (next, record_count)
    }
}

/// Whether the record is a cache key, and all entries that match its name or database.
pub(super) fn classify_record(list: &EvictOnly, database: u8, record: &Record) -> (bool, EntrySet) {
    let (is_named, matching) = list.classify(database, record.key());
    (is_named && !(record.is_persistent_set() && list.protects_persistent_sets(database)), matching)
}
