//! Removing a hash's due fields in short steps, when very many expire at once.
//!
//! A write finds its key without the fields that are due at its stamp, and reads skip them, so no command can tell how
//! many steps have been taken. § The steps depend only on the hash and the stamp, which keeps replicas equal.

use std::sync::atomic::Ordering::Relaxed;

use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;
use parking_lot::RwLockWriteGuard;

use crate::event::Event;
use crate::storage::Bucket;
use crate::store::Keyspace;
use crate::terms::{Position, SlotState};
use crate::types::hash;

/// The most fields that are removed in one hold of a lock. Only a large hash has more. § Replicas must agree on it.
pub const FIELDS_PER_STEP: usize = 1024;
/// Removing a field takes about as long as copying this many bytes.
pub const FIELD_REMOVAL_BYTES: usize = 1024;

impl Keyspace {
    /// False if no hash has ever had a field with an expiry.
    #[inline]
    pub fn has_expiring_fields(&self) -> bool {
        self.context.has_expiring_elements.load(Relaxed)
    }

    /// How many fields have expired since the process started.
    pub fn expired_field_count(&self) -> u64 {
        self.context.expired_fields.load(Relaxed)
    }

    /// How many fields a write to the key at `stamp` has to remove one by one.
    pub fn due_field_count(&self, key: &[u8], database: u8, stamp: Timestamp) -> usize {
        let key_slot = KeySlot::of_key(key);
        if !self.may_have_due(key_slot, stamp) {
            return 0;
        }
        self.read_owned(key_slot, database, |bucket| bucket.due_field_count(key, stamp)).unwrap_or(0)
    }

    /// Ahead of the op at `position`: removes the key's due fields but for the last step, which the op takes itself and
    /// records the event for. A snapshot may be taken between two steps, since a replay takes the remaining ones.
    pub fn thin_due_fields(&self, key: &[u8], database: u8, stamp: Timestamp, position: Position) {
        while self.due_field_count(key, database, stamp) > FIELDS_PER_STEP {
            let cell = self.cells.get_or_make(KeySlot::of_key(key));
            let mut bucket = cell.bucket.write();
            if bucket.position >= position || bucket.state != SlotState::Owned {
                return;
            }
            self.begin_bulk_write();
            bucket.database_mut(database).remove_earliest_fields(key);
            self.settle(cell, &mut bucket);
            RwLockWriteGuard::unlock_fair(bucket);
            self.is_in_bulk_write.store(false, Relaxed);
        }
    }
}

impl Bucket {
    /// Removes the key if it is due, or else one step of its due fields.
    pub fn expire_step(&mut self, key: &[u8], stamp: Timestamp) {
        if self.due_field_count(key, stamp) > FIELDS_PER_STEP {
            self.remove_earliest_fields(key);
            self.notify(Event::Hexpired, key);
        } else {
            self.live(key, stamp);
        }
    }

    /// 0 for a key that is due as a whole, which goes to the graveyard in one piece.
    fn due_field_count(&self, key: &[u8], stamp: Timestamp) -> usize {
        let record = self.find(self.hash(key), key).ok().map(|index| self.record(index));
        let alive = record.filter(|record| record.gone_at().is_none_or(|at| at > stamp));
        alive.and_then(|record| record.big_collection()).map_or(0, |collection| collection.due_count(stamp))
    }

    fn remove_earliest_fields(&mut self, key: &[u8]) {
        let index = self.find(self.hash(key), key).expect("the key has due fields");
        self.context.expired_fields.fetch_add(FIELDS_PER_STEP as u64, Relaxed);
        self.update_collection_at(index, &mut |mut collection| {
            hash::remove_earliest(&mut collection, FIELDS_PER_STEP);
            collection
        });
    }
}
