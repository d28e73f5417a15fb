//! A keyspace's buckets behind their locks. Hot path.
//!
//! The cells of all key slots take 3 MB, and a group holds only some of the slots. So a slot's sixteen cells are made
//! together, when the slot first arrives, and stay from then on. Until then the slot is *vacant*: its buckets are
//! empty, and have no position.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicUsize};
use std::sync::{Arc, OnceLock};

use kvorum_protocol::slot::{KEY_SLOTS_PER_SLOT, KeySlot, SLOT_COUNT};
use kvorum_runtime::meter;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::storage::{Bucket, Context, INDEXED};
use crate::terms::SlotState;

type Block = [Cell; KEY_SLOTS_PER_SLOT];

/// The memory of one slot's cells. The allocator's size classes add at most a quarter.
const BLOCK_BYTES_MAX: usize = size_of::<Block>() / 4 * 5;

#[derive(Debug)]
pub struct Cells {
    /// In the order of the key slots.
    blocks: Box<[OnceLock<Box<Block>>; SLOT_COUNT]>,
    block_count: AtomicUsize,
    /// Stands in for one vacant bucket at a time. § Cells are made under this lock, so a vacant bucket stays empty
    /// while it is read, as any bucket stays the same under its lock.
    stand_in: RwLock<Bucket>,
    /// The state of vacant buckets.
    vacant_state: SlotState,
}

/// A bucket with what can be asked about it without its lock.
#[derive(Debug)]
pub struct Cell {
    pub bucket: RwLock<Bucket>,
    /// Of all databases; 0 while the bucket is not owned.
    pub keys: AtomicU32,
    /// Those of `keys` that are counted as cache keys.
    pub cache_keys: AtomicU32,
    /// Lower bound of the bucket's earliest expiry.
    pub next_expiry: AtomicI64,
}

impl Cells {
    pub fn new(context: &Arc<Context>, vacant_state: SlotState) -> Self {
        let mut stand_in = Bucket::new(context.clone(), KeySlot::HOME, 0);
        stand_in.state = vacant_state;
        Self {
            blocks: Box::new([const { OnceLock::new() }; SLOT_COUNT]),
            block_count: AtomicUsize::new(0),
            stand_in: RwLock::new(stand_in),
            vacant_state,
        }
    }

    /// `None` if the key slot is vacant.
    #[inline]
    pub fn get(&self, key_slot: KeySlot) -> Option<&Cell> {
        let block = self.blocks[key_slot.index() / KEY_SLOTS_PER_SLOT].get()?;
        Some(&block[key_slot.index() % KEY_SLOTS_PER_SLOT])
    }

    #[inline]
    pub fn get_or_make(&self, key_slot: KeySlot) -> &Cell {
        self.get(key_slot).unwrap_or_else(|| self.make(key_slot))
    }

    /// The cell for an op or a client's read. `None` if the key slot is vacant and therefore not owned.
    #[inline]
    pub fn get_for_use(&self, key_slot: KeySlot) -> Option<&Cell> {
        self.get(key_slot).or_else(|| (self.vacant_state == SlotState::Owned).then(|| self.make(key_slot)))
    }

    /// The bucket under its read lock, vacant or not. § The holder must not wait for another bucket.
    #[inline]
    pub fn read(&self, key_slot: KeySlot) -> RwLockReadGuard<'_, Bucket> {
        match self.get(key_slot) {
            Some(cell) => cell.bucket.read(),
            None => self.read_vacant(key_slot),
        }
    }

    /// The first cell whose key slot has this index or a higher one, with that index.
    pub fn first_from(&self, mut index: usize) -> Option<(usize, &Cell)> {
        loop {
            match self.blocks.get(index / KEY_SLOTS_PER_SLOT)?.get() {
                Some(block) => return Some((index, &block[index % KEY_SLOTS_PER_SLOT])),
                None => index = (index + 1).next_multiple_of(KEY_SLOTS_PER_SLOT),
            }
        }
    }

    /// The most memory that making the cells of so many key slots takes.
    pub fn making_bytes_max(&self, key_slot_count: usize) -> usize {
        key_slot_count.min(SLOT_COUNT - self.block_count.load(Relaxed)) * BLOCK_BYTES_MAX
    }

    #[cold]
    fn read_vacant(&self, key_slot: KeySlot) -> RwLockReadGuard<'_, Bucket> {
        let mut stand_in = self.stand_in.write();
        if let Some(cell) = self.get(key_slot) {
            drop(stand_in);
            return cell.bucket.read();
        }
        stand_in.key_slot = key_slot;
        RwLockWriteGuard::downgrade(stand_in)
    }

    /// New buckets take the hooks that were set while they were vacant.
    #[cold]
    fn make(&self, key_slot: KeySlot) -> &Cell {
        let stand_in = self.stand_in.write();
        let mut key_slots = key_slot.slot().key_slots();
        let make_cell = |_| {
            let key_slot = key_slots.next().expect("a slot has a key slot for each cell");
            let mut bucket = Bucket::new(stand_in.context.clone(), key_slot, 0);
            bucket.state = self.vacant_state;
            *bucket.hooks.get_mut() = stand_in.hooks.load(Relaxed) & INDEXED;
            Cell { bucket: RwLock::new(bucket), keys: 0.into(), cache_keys: 0.into(), next_expiry: i64::MAX.into() }
        };
        let block = self.blocks[key_slot.index() / KEY_SLOTS_PER_SLOT].get_or_init(|| {
            self.block_count.fetch_add(1, Relaxed);
            // A slot is in one group at a time, so the overhead that every node's capacity allows for covers its cells.
            meter::set_aside(|| Box::new(std::array::from_fn(make_cell)))
        });
        &block[key_slot.index() % KEY_SLOTS_PER_SLOT]
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kvorum_protocol::slot::KEY_SLOT_COUNT;

    use super::*;
    use crate::{Applied, HashSecret, Keyspace, Position, Scratch, Value};

    const POSITION: Position = Position { index: 1, op: 0 };

    fn block_count(keyspace: &Keyspace) -> usize {
        keyspace.cells.block_count.load(Relaxed)
    }

    #[test]
    fn only_slots_that_have_arrived_take_cells() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let own = KeySlot::of_key(b"own");
        keyspace.clear_for_import();
        keyspace.set_state(own.slot(), SlotState::Owned);
        let all: Vec<KeySlot> = KeySlot::all().collect();
        assert!(matches!(keyspace.apply_together(&all, POSITION, |_| ()), Applied::NotOwned));
        for key_slot in all {
            keyspace.flush(key_slot, POSITION);
            assert_eq!(keyspace.read_isolated(key_slot, 0, |_| ()).is_some(), key_slot.slot() == own.slot());
        }
        let exported = keyspace.begin_snapshot().map(|export| export.key_slot());
        assert!(exported.eq(KeySlot::all()));
        assert_eq!(block_count(&keyspace), 1);
        assert_eq!(keyspace.cells.first_from(0).map(|(index, _)| index), Some(own.index() & !15));
        assert!(keyspace.cells.first_from(KEY_SLOT_COUNT).is_none());

        let mut scratch = Scratch::new(&keyspace);
        scratch.load(&keyspace, b"own").unwrap();
        KeySlot::all().for_each(|key_slot| scratch.keyspace().flush(key_slot, POSITION));
        assert_eq!(block_count(scratch.keyspace()), 1);
    }

    #[test]
    fn a_slot_that_arrives_later_marks_its_changes_for_the_indexes() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let key_slot = KeySlot::of_key(b"doc:1");
        keyspace.set_indexed_prefixes(vec![Bytes::from("doc:")]);
        keyspace.set_state(key_slot.slot(), SlotState::Owned);
        assert!(keyspace.take_marks().stale.contains(&key_slot));
        let _ = keyspace.apply(key_slot, POSITION, |bucket| bucket.insert(b"doc:1", Value::Slice(b"v"), None));
        assert_eq!(keyspace.take_marks().dirty.len(), 1);
    }
}
