//! The keyspace: 16384 buckets behind their locks, and their counters.
//!
//! Hot path. `apply` is the only way to change keys; it is called from `group/` alone.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};

use kvorum_protocol::slot::{KeySlot, SLOT_COUNT, Slot, SlotSet};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::hash_secret::HashSecret;

use crate::cells::{Cell, Cells};
use crate::storage::{Bucket, Context, DATABASE_COUNT, Size};
use crate::terms::{Applied, Position, SlotState};
use crate::types::time_series::TimeSeries;

#[derive(Debug)]
pub struct Keyspace {
    pub(super) cells: Cells,
    pub(super) context: Arc<Context>,
    /// What a reader sees of a database that has no keys in a bucket.
    pub(super) empty: Bucket,
    /// One bit per slot, for those that route requests: what counts is the buckets' state, under their locks.
    pub(super) owned: [AtomicU64; SLOT_COUNT / 64],
    /// This is a scratch copy, which owns all slots, of a keyspace that does not.
    pub(super) is_copy_of_part: AtomicBool,
    /// Of owned buckets, by database.
    totals: [Totals; DATABASE_COUNT],
    /// The sum of [`Cell::keys`] for each slot.
    pub(super) slot_keys: Box<[AtomicU32; SLOT_COUNT]>,
    /// The bytes of all databases.
    pub(super) bytes: AtomicI64,
    bytes_with_ttl: AtomicI64,
    moving_bytes: AtomicI64,
    /// The op under way holds its locks for milliseconds; see `locked.rs`.
    pub(super) is_in_bulk_write: AtomicBool,
    /// See [`Self::is_in_wide_entry`].
    pub(super) is_in_wide_entry: AtomicBool,
    /// See [`Self::spare_bytes`].
    spare_bytes: AtomicU64,
    pub(super) is_expiry_suspended: AtomicBool,
    pub(super) computed_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct Totals {
    keys: AtomicI64,
    keys_with_ttl: AtomicI64,
}

/// A relaxed reading of the counters; after writes have stopped they are exact.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    pub keys: u64,
    pub keys_with_ttl: u64,
    /// What keys, values and their records take, at the allocator's size classes, and the ghost table.
    pub bytes: u64,
    pub expired: u64,
    pub evicted: u64,
    /// The part of `bytes` that the keys with an expiry take.
    pub bytes_with_ttl: u64,
}

/// How many keys one database has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct KeyCounts {
    pub keys: u64,
    pub keys_with_ttl: u64,
}

impl Keyspace {
    pub fn new(secret: HashSecret) -> Self {
        Self::of_context(Context::new(secret), SlotState::Absent)
    }

    /// All slots begin in this `state`.
    pub(super) fn of_context(context: Context, state: SlotState) -> Self {
        let context = Arc::new(context);
        let owned_bits = if state == SlotState::Owned { u64::MAX } else { 0 };
        Self {
            cells: Cells::new(&context, state),
            empty: Bucket::new(context.clone(), KeySlot::of_key(b""), 0),
            context,
            owned: std::array::from_fn(|_| owned_bits.into()),
            is_copy_of_part: AtomicBool::new(false),
            totals: Default::default(),
            slot_keys: Box::new([const { AtomicU32::new(0) }; SLOT_COUNT]),
            bytes: AtomicI64::new(0),
            bytes_with_ttl: AtomicI64::new(0),
            moving_bytes: AtomicI64::new(0),
            is_in_bulk_write: AtomicBool::new(false),
            is_in_wide_entry: AtomicBool::new(false),
            spare_bytes: AtomicU64::new(u64::MAX),
            is_expiry_suspended: AtomicBool::new(false),
            computed_bytes: AtomicU64::new(0),
        }
    }

    /// Reads one database of a bucket; `None` if the bucket is not owned. § Ownership is checked under the same lock.
    pub fn read_owned<R>(&self, key_slot: KeySlot, database: u8, read: impl FnOnce(&Bucket) -> R) -> Option<R> {
        self.read(key_slot, |bucket| {
            (bucket.state == SlotState::Owned).then(|| read(bucket.database(database).unwrap_or(&self.empty)))
        })
    }

    /// Like [`Self::read_owned`], for a client's read of keys: also `None` while the bucket is busy with a transaction
    /// or a bulk write.
    #[inline]
    pub fn read_isolated<R>(&self, key_slot: KeySlot, database: u8, read: impl FnOnce(&Bucket) -> R) -> Option<R> {
        let bucket = self.lock_for_client(key_slot)?;
        Some(read(bucket.database(database).unwrap_or(&self.empty)))
    }

    pub fn read<R>(&self, key_slot: KeySlot, read: impl FnOnce(&Bucket) -> R) -> R {
        read(&self.cells.read(key_slot))
    }

    /// Runs one op on a bucket. § Replay skips an op at or below the bucket's position, and the position is set under
    /// the same lock as the op's effect, so that an export can never show one without the other.
    pub fn apply<R>(&self, key_slot: KeySlot, position: Position, run: impl FnOnce(&mut Bucket) -> R) -> Applied<R> {
        let Some(cell) = self.cells.get_for_use(key_slot) else { return Applied::NotOwned };
        self.change_cell(cell, |bucket| {
            if bucket.position >= position {
                return Applied::Skipped;
            }
            match bucket.state {
                SlotState::Absent => Applied::NotOwned,
                SlotState::Owned => {
                    let result = run(bucket);
                    bucket.position = position;
                    Applied::Done(result)
                }
            }
        })
    }

    /// FLUSHALL's step on one bucket, skipped like any op. The emptied bucket keeps its position as a tombstone.
    pub fn flush(&self, key_slot: KeySlot, position: Position) {
        self.flush_in(key_slot, None, position);
    }

    /// The same for FLUSHDB.
    pub fn flush_database(&self, key_slot: KeySlot, database: u8, position: Position) {
        self.flush_in(key_slot, Some(database), position);
    }

    /// Empties one database of a bucket, or all.
    pub fn flush_in(&self, key_slot: KeySlot, database: Option<u8>, position: Position) {
        if self.cells.get(key_slot).is_none() {
            return;
        }
        let _ = self.apply(key_slot, position, |bucket| match database {
            None => bucket.clear(),
            Some(database) if bucket.database(database).is_some() => bucket.database_mut(database).clear_database(),
            Some(_) => (),
        });
    }

    /// Empties everything before a snapshot is installed: no keys, no positions, nothing owned.
    pub fn clear_for_import(&self) {
        for key_slot in KeySlot::all() {
            self.change_unless_vacant(key_slot, |bucket| {
                bucket.clear();
                bucket.position = Position::default();
                bucket.set_state(SlotState::Absent);
            });
        }
        self.owned.iter().for_each(|word| word.store(0, Release));
    }

    pub fn set_state(&self, slot: Slot, state: SlotState) {
        for key_slot in slot.key_slots() {
            if self.read(key_slot, Bucket::state) != state {
                self.change(key_slot, |bucket| bucket.set_state(state));
            }
        }
        let word = &self.owned[slot.index() / 64];
        let bit = 1 << (slot.index() % 64);
        match state {
            SlotState::Owned => word.fetch_or(bit, Release),
            SlotState::Absent => word.fetch_and(!bit, Release),
        };
        // A snapshot ends with this call, so its last string is whole.
        self.context.cold.growing.store(0, Relaxed);
    }

    /// Makes a slot's buckets absent until the next [`Self::set_state`], although its requests still come here.
    pub fn hide(&self, slot: Slot) {
        slot.key_slots().for_each(|key_slot| self.change(key_slot, |bucket| bucket.set_state(SlotState::Absent)));
        self.owned[slot.index() / 64].fetch_or(1 << (slot.index() % 64), Release);
    }

    /// Whether requests for the slot may be tried here.
    #[inline]
    pub fn owns(&self, slot: Slot) -> bool {
        self.owned[slot.index() / 64].load(Acquire) & 1 << (slot.index() % 64) != 0
    }

    /// The slots that `owns` is true for.
    pub fn owned(&self) -> SlotSet {
        SlotSet::of_words(std::array::from_fn(|word| self.owned[word].load(Acquire)))
    }

    /// Empties a slot that is not owned. Each bucket is one step, which replay skips like any op. The buckets keep
    /// their positions.
    pub fn clear_slot(&self, slot: Slot, position: Position) {
        for key_slot in slot.key_slots() {
            self.change(key_slot, |bucket| {
                if bucket.position < position {
                    bucket.clear();
                    bucket.position = position;
                }
            });
        }
    }

    /// Keys and bytes of a slot, owned or not.
    pub fn slot_size(&self, slot: Slot) -> (u64, u64) {
        slot.key_slots().fold((0, 0), |(keys, bytes), key_slot| {
            self.read(key_slot, |bucket| {
                let sizes = bucket.databases().map(|database| database.size);
                sizes.fold((keys, bytes), |(keys, bytes), size| (keys + u64::from(size.keys), bytes + size.bytes))
            })
        })
    }

    /// With `--spread`: the keys and bytes at home, if that bucket is owned, and those of the other owned buckets.
    pub fn home_and_spread_sizes(&self) -> (Option<(u64, u64)>, (u64, u64)) {
        // The totals are read under the lock, so that no write at home counts as spread.
        self.read(KeySlot::HOME, |bucket| {
            let is_owned = bucket.state == SlotState::Owned;
            let sizes = bucket.databases().filter(|_| is_owned).map(|database| database.size);
            let home = sizes.fold((0, 0), |(keys, bytes), size| (keys + u64::from(size.keys), bytes + size.bytes));
            let spread = (self.counters().keys.saturating_sub(home.0), count_of(&self.bytes).saturating_sub(home.1));
            (is_owned.then_some(home), spread)
        })
    }

    /// The state of a slot's first bucket; all 16 change together but for a moment.
    pub fn slot_state(&self, slot: Slot) -> SlotState {
        let first = slot.key_slots().next().expect("a slot has sixteen key slots");
        self.read(first, Bucket::state)
    }

    /// Advances the seconds given to the access marks of new entries.
    pub fn set_access_clock(&self, now: Timestamp) {
        self.context.marks.advance_clock(now);
    }

    /// Like [`Self::set_access_clock`], after the group's clock has been set back.
    pub fn rewind_access_clock(&self, now: Timestamp) {
        self.context.marks.rewind_clock(now);
    }

    /// Of all databases.
    pub fn counters(&self) -> Counters {
        Counters {
            keys: self.totals.iter().map(|totals| count_of(&totals.keys)).sum(),
            keys_with_ttl: self.totals.iter().map(|totals| count_of(&totals.keys_with_ttl)).sum(),
            bytes: self.bytes(),
            bytes_with_ttl: count_of(&self.bytes_with_ttl),
            expired: self.context.expired.load(Relaxed),
            evicted: self.context.evicted.load(Relaxed),
        }
    }

    /// Flushed keys, large values and parts of them that wait to be freed.
    pub fn unfreed_count(&self) -> u64 {
        self.context.graveyard.waiting_count()
    }

    /// Flushed keys and large values that have been freed since the process started.
    pub fn freed_count(&self) -> u64 {
        self.context.graveyard.freed_count()
    }

    /// [`Counters::bytes`] alone.
    pub fn bytes(&self) -> u64 {
        count_of(&self.bytes) + self.context.marks.ghosts.bytes()
    }

    /// The memory of slots that are arriving or frozen, which [`Self::bytes`] leaves out.
    pub fn moving_bytes(&self) -> u64 {
        count_of(&self.moving_bytes)
    }

    /// The memory that a write may spend on a copy which only shortens the time under a lock. § It differs between
    /// replicas, so no result may depend on it.
    pub fn spare_bytes(&self) -> u64 {
        self.spare_bytes.load(Relaxed)
    }

    /// At most so many of [`Self::bytes`] belong to copies that still share their sources' memory.
    pub fn shared_bytes_max(&self) -> u64 {
        self.context.shared_bytes.load(Relaxed)
    }

    pub fn note_shared(&self, bytes: usize) {
        self.context.shared_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub fn set_spare_bytes(&self, bytes: u64) {
        self.spare_bytes.store(bytes, Relaxed);
    }

    pub fn key_counts(&self, database: u8) -> KeyCounts {
        let totals = &self.totals[usize::from(database)];
        KeyCounts { keys: count_of(&totals.keys), keys_with_ttl: count_of(&totals.keys_with_ttl) }
    }

    /// The counts of each database, in these slots only. Unlike [`Self::key_counts`] it locks the buckets.
    pub fn key_counts_in(&self, slots: impl Iterator<Item = Slot>) -> [KeyCounts; DATABASE_COUNT] {
        let mut counts = [KeyCounts::default(); DATABASE_COUNT];
        for key_slot in slots.flat_map(Slot::key_slots).filter(|key_slot| self.keys_in_slot(*key_slot) > 0) {
            self.read(key_slot, |outer| {
                for bucket in outer.databases() {
                    let counts = &mut counts[usize::from(bucket.database)];
                    counts.keys += u64::from(bucket.size.keys);
                    counts.keys_with_ttl += u64::from(bucket.size.keys_with_ttl);
                }
            });
        }
        counts
    }

    /// Reads that found their key and reads that did not, since the process started.
    pub fn lookups(&self) -> (u64, u64) {
        self.context.lookups.total()
    }

    /// Bytes that ops have computed on since the process started. Replaying those ops would take that work again.
    pub fn computed_bytes(&self) -> u64 {
        self.computed_bytes.load(Relaxed)
    }

    pub fn count_computed(&self, bytes: u64) {
        self.computed_bytes.fetch_add(bytes, Relaxed);
    }

    /// The memory of the key's record, due or not; 0 without one.
    pub fn stored_bytes(&self, key: &[u8], database: u8) -> usize {
        let found = self.read_owned(KeySlot::of_key(key), database, |bucket| {
            bucket.find(bucket.hash(key), key).map_or(0, |index| bucket.record(index).memory_bytes())
        });
        found.unwrap_or(0)
    }

    /// A clone of the key's time series, due or not.
    pub fn stored_series(&self, key: &[u8], database: u8) -> Option<TimeSeries> {
        self.read_owned(KeySlot::of_key(key), database, |bucket| bucket.stored_series(key))?
    }

    pub fn keys_in_slot(&self, key_slot: KeySlot) -> usize {
        self.cells.get(key_slot).map_or(0, |cell| cell.keys.load(Relaxed) as usize)
    }

    /// Takes up to `steps` steps of freeing what was removed, each a sub-table of at most 1,000 keys or a few megabytes
    /// of a collection; true when more remains.
    pub fn reclaim(&self, steps: usize) -> bool {
        let graveyard = &self.context.graveyard;
        (0..steps).take_while(|_| graveyard.is_occupied()).for_each(|_| graveyard.free_step());
        graveyard.is_occupied()
    }

    /// Changes a bucket under its write lock and updates the counters. What it discarded is freed after the lock.
    #[inline]
    pub(super) fn change<R>(&self, key_slot: KeySlot, change: impl FnOnce(&mut Bucket) -> R) -> R {
        self.change_cell(self.cells.get_or_make(key_slot), change)
    }

    pub(super) fn change_unless_vacant<R>(
        &self,
        key_slot: KeySlot,
        change: impl FnOnce(&mut Bucket) -> R,
    ) -> Option<R> {
        Some(self.change_cell(self.cells.get(key_slot)?, change))
    }

    #[inline]
    fn change_cell<R>(&self, cell: &Cell, change: impl FnOnce(&mut Bucket) -> R) -> R {
        let mut bucket = cell.bucket.write();
        let result = change(&mut bucket);
        let bytes_before = self.bytes.load(Relaxed);
        self.settle(cell, &mut bucket);
        drop(bucket);
        self.free_garbage(bytes_before);
        result
    }

    /// Frees what a change owes; see `graveyard.rs`.
    #[inline]
    pub(super) fn free_garbage(&self, bytes_before: i64) {
        if self.context.graveyard.is_occupied() {
            self.context.graveyard.keep_pace(self.bytes.load(Relaxed) - bytes_before);
        }
    }

    /// Whether so much waits to be freed that any write may take long.
    pub fn has_much_garbage(&self) -> bool {
        self.context.graveyard.is_over_bound()
    }

    /// Brings the counters and the cell up to date with a bucket that was changed under its write lock.
    #[inline]
    pub(super) fn settle(&self, cell: &Cell, bucket: &mut Bucket) {
        self.settle_database(cell, bucket, bucket.state);
        if let Some(others) = &mut bucket.others {
            others.retain_mut(|other| {
                self.settle_database(cell, other, bucket.state);
                !other.is_empty()
            });
            bucket.others.take_if(|others| others.is_empty());
        }
    }

    #[inline]
    fn settle_database(&self, cell: &Cell, bucket: &mut Bucket, state: SlotState) {
        if bucket.earliest_noted != i64::MAX {
            cell.next_expiry.store(bucket.earliest_noted.min(cell.next_expiry.load(Relaxed)), Relaxed);
            bucket.earliest_noted = i64::MAX;
        }
        let size = match state {
            SlotState::Owned => bucket.size,
            SlotState::Absent => Size { bytes: bucket.size.bytes, ..Size::default() },
        };
        if let Some(sizes) = &mut bucket.cold {
            self.context.cold.report(sizes);
        }
        if bucket.cache.is_some() {
            self.context.cache.report(cell, bucket.key_slot, &mut bucket.cache, state);
        }
        if size != bucket.reported {
            self.report(cell, bucket, size);
        }
    }

    fn report(&self, cell: &Cell, bucket: &mut Bucket, mut size: Size) {
        let mut before = std::mem::replace(&mut bucket.reported, size);
        // Bytes without keys are those of a bucket that is not owned.
        for (size, sign) in [(&mut size, 1), (&mut before, -1)] {
            if size.keys == 0 && size.bytes > 0 {
                self.moving_bytes.fetch_add(sign * std::mem::take(&mut size.bytes) as i64, Relaxed);
            }
        }
        debug_assert!(cell.keys.load(Relaxed) >= before.keys, "a key slot counts fewer keys than its database");
        debug_assert!(size.keys_with_ttl <= size.keys, "more keys expire than exist");
        if size.keys != before.keys {
            cell.keys.store(cell.keys.load(Relaxed) - before.keys + size.keys, Relaxed);
            self.slot_keys[bucket.key_slot.slot().index()].fetch_add(size.keys.wrapping_sub(before.keys), Relaxed);
        }
        let totals = &self.totals[usize::from(bucket.database)];
        let changes = [
            (&totals.keys, i64::from(size.keys) - i64::from(before.keys)),
            (&totals.keys_with_ttl, i64::from(size.keys_with_ttl) - i64::from(before.keys_with_ttl)),
            (&self.bytes, size.bytes as i64 - before.bytes as i64),
            (&self.bytes_with_ttl, size.bytes_with_ttl as i64 - before.bytes_with_ttl as i64),
        ];
        for (counter, change) in changes {
            if change != 0 {
                counter.fetch_add(change, Relaxed);
            }
        }
    }
}

fn count_of(counter: &AtomicI64) -> u64 {
    counter.load(Relaxed).max(0) as u64
}
