//! The buckets of one command under their locks: usually one, or several while the cluster has a single group.
//!
//! § Readers see all of an op or none of it: the op holds the write locks of all its buckets, and a reader holds its
//! read locks together. Both take them in ascending order.
//!
//! § A bulk write changes its value in place, and so holds its locks for milliseconds. A client's read does not wait
//! for them, since its thread also answers heartbeats: it goes through the log, as it does behind a transaction.

use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kvorum_protocol::slot::KeySlot;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use smallvec::SmallVec;

use crate::storage::Bucket;
use crate::store::Keyspace;
use crate::terms::{Applied, Position, SlotState};

/// How often a read that waits for a lock checks whether the holder has turned out to be a bulk write.
pub(super) const LOCK_POLL: Duration = Duration::from_micros(500);

thread_local! {
    /// See [`Keyspace::read_between_ops`].
    static IS_BETWEEN_OPS: Cell<bool> = const { Cell::new(false) };
}

/// An op's buckets under their write locks.
#[derive(Debug)]
pub struct LockedBuckets<'a> {
    keyspace: &'a Keyspace,
    key_slots: &'a [KeySlot],
    guards: SmallVec<RwLockWriteGuard<'a, Bucket>, 1>,
}

/// One database of a read's buckets, under their read locks.
#[derive(Debug)]
pub struct ReadBuckets<'a> {
    keyspace: &'a Keyspace,
    key_slots: &'a [KeySlot],
    database: u8,
    guards: Vec<RwLockReadGuard<'a, Bucket>>,
}

impl Keyspace {
    /// Runs one op on the buckets of `key_slots`, which are ascending and distinct.
    ///
    /// § It runs only if all are owned, and sets the position of all, also of those that it only reads. Replay skips it
    /// if any bucket has reached its position: `capture.rs` makes sure that all have then, unless it never ran.
    pub fn apply_together<R>(
        &self,
        key_slots: &[KeySlot],
        position: Position,
        run: impl FnOnce(&mut LockedBuckets<'_>) -> R,
    ) -> Applied<R> {
        let mut locked = LockedBuckets { keyspace: self, key_slots, guards: SmallVec::new() };
        locked.lock();
        if locked.guards.iter().any(|bucket| bucket.position >= position) {
            return Applied::Skipped;
        }
        let is_any_vacant = locked.guards.len() < key_slots.len();
        if is_any_vacant || locked.guards.iter().any(|bucket| bucket.state == SlotState::Absent) {
            return Applied::NotOwned;
        }
        let result = run(&mut locked);
        let bytes_before = self.bytes.load(Relaxed);
        for bucket in &mut locked.guards {
            bucket.position = position;
            self.settle(self.cells.get_or_make(bucket.key_slot), bucket);
        }
        drop(locked);
        self.is_in_bulk_write.store(false, Relaxed);
        self.free_garbage(bytes_before);
        Applied::Done(result)
    }

    /// Reads one database of the buckets of `key_slots`, which are ascending and distinct; `None` unless all are
    /// owned and none is busy.
    pub fn read_together<R>(
        &self,
        key_slots: &[KeySlot],
        database: u8,
        read: impl FnOnce(&ReadBuckets<'_>) -> R,
    ) -> Option<R> {
        let mut guards = Vec::with_capacity(key_slots.len());
        for key_slot in key_slots {
            guards.push(self.lock_for_client(*key_slot)?);
        }
        Some(read(&ReadBuckets { keyspace: self, key_slots, database, guards }))
    }

    /// For the op under way in [`Self::apply_together`]: until it ends, reads of its buckets go through the log.
    pub fn begin_bulk_write(&self) {
        self.is_in_bulk_write.store(true, Relaxed);
    }

    /// Whether an entry is being applied that may lock all buckets for a second, as a DEL of a million keys does.
    #[inline]
    pub fn is_in_wide_entry(&self) -> bool {
        self.is_in_wide_entry.load(Relaxed)
    }

    pub fn set_in_wide_entry(&self, is_in: bool) {
        self.is_in_wide_entry.store(is_in, Relaxed);
    }

    /// Runs a read that has gone through the log, on the thread that applies its entry. § Such a read waits for every
    /// lock, also in a wide entry. If it gave up, it would be sent again and see the later writes of its own pipeline.
    #[inline]
    pub fn read_between_ops<R>(read: impl FnOnce() -> R) -> R {
        IS_BETWEEN_OPS.set(true);
        let result = read();
        IS_BETWEEN_OPS.set(false);
        result
    }

    /// The bucket under its read lock; `None` if clients may not read it now.
    #[inline]
    pub(super) fn lock_for_client(&self, key_slot: KeySlot) -> Option<RwLockReadGuard<'_, Bucket>> {
        let lock = &self.cells.get_for_use(key_slot)?.bucket;
        lock.try_read().or_else(|| self.await_lock(lock)).filter(|bucket| bucket.is_readable())
    }

    #[cold]
    fn await_lock<'l>(&self, lock: &'l RwLock<Bucket>) -> Option<RwLockReadGuard<'l, Bucket>> {
        let mut guard = None;
        let may_be_held_long = || self.is_in_bulk_write.load(Relaxed) || self.is_in_wide_entry();
        while guard.is_none() && (IS_BETWEEN_OPS.get() || !may_be_held_long()) {
            guard = lock.try_read_for(LOCK_POLL);
        }
        guard
    }
}

impl<'a> LockedBuckets<'a> {
    /// One database of the key's bucket.
    #[inline]
    pub fn of(&mut self, key: &[u8], database: u8) -> &mut Bucket {
        self.guards[index_of(key, self.key_slots)].database_mut(database)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Bucket> {
        self.guards.iter_mut().map(|guard| &mut **guard)
    }

    /// The first of the buckets, for what all of them share.
    pub fn first(&self) -> &Bucket {
        &self.guards[0]
    }

    pub fn count(&self) -> usize {
        self.guards.len()
    }

    pub fn keyspace(&self) -> &'a Keyspace {
        self.keyspace
    }

    /// Runs `work` with the locks released. § Only before the op's first change: the position is set at the op's end,
    /// so a snapshot taken meanwhile must find the buckets as they were. Removing what is due at the op's stamp is no
    /// such change, since the op does the same when it is replayed.
    pub fn unlocked<T>(&mut self, work: impl FnOnce() -> T) -> T {
        self.guards.drain(..).for_each(RwLockWriteGuard::unlock_fair);
        let result = work();
        self.lock();
        result
    }

    #[inline]
    fn lock(&mut self) {
        let cells = &self.keyspace.cells;
        for cell in self.key_slots.iter().filter_map(|key_slot| cells.get_for_use(*key_slot)) {
            self.guards.push(cell.bucket.write());
        }
        // No snapshot can capture these buckets from here on, until the locks are released.
        if self.guards.len() > 1 {
            self.keyspace.context.captures.before_joint_change(self.guards.iter().map(|guard| &**guard));
        }
    }
}

impl ReadBuckets<'_> {
    pub fn has_bucket_of(&self, key: &[u8]) -> bool {
        self.key_slots.binary_search(&KeySlot::of_key(key)).is_ok()
    }

    /// The key's bucket.
    pub fn of(&self, key: &[u8]) -> &Bucket {
        self.guards[index_of(key, self.key_slots)].database(self.database).unwrap_or(&self.keyspace.empty)
    }
}

/// The index of the key's slot. A command with one key slot has had its keys checked already.
#[inline]
fn index_of(key: &[u8], key_slots: &[KeySlot]) -> usize {
    match key_slots {
        [_] => 0,
        _ => key_slots.binary_search(&KeySlot::of_key(key)).expect("a command names the key slots of all its keys"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DefragmentCursor, HashSecret, Relocation};

    #[test]
    fn neither_a_read_nor_defragmentation_waits_for_a_wide_entry() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let key_slots = [0, 1].map(|at| KeySlot::new(at).unwrap());
        key_slots.iter().for_each(|key_slot| keyspace.set_state(key_slot.slot(), SlotState::Owned));
        keyspace.set_in_wide_entry(true);
        let applied = keyspace.apply_together(&key_slots[..1], Position { index: 1, op: 0 }, |_| {
            assert!(keyspace.defragment(&mut DefragmentCursor::default(), &mut Relocation::default()));
            key_slots.map(|key_slot| keyspace.read_isolated(key_slot, 0, |_| ()).is_some())
        });
        assert!(matches!(applied, Applied::Done([false, true])));
    }
}
