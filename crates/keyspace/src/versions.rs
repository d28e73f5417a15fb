//! Who else holds a value, so that a write to it has to copy. `group/state_machine/copies.rs` waits for them.
//!
//! § No write's bound includes the copies of shared nodes, nor the old versions that their holders keep from being
//! freed. Apply claims memory for them in `copies.rs`, unless the node has that much to spare, and each holder reserves
//! what it keeps. So the code that copies or drops a shared node sets those bytes aside in the meter.

use std::sync::Arc;

use crate::storage::Record;
use crate::store::Keyspace;
use crate::terms::KeyAddress;

impl Keyspace {
    /// Whether a capture, a move or much garbage exists, each of which may hold values. Reads and search indexes hold
    /// them too, and are not known here.
    pub fn has_old_versions(&self) -> bool {
        !self.context.captures.is_empty() || !self.context.backlogs.is_empty() || self.has_much_garbage()
    }

    /// Has each capture pass the value on as soon as it can, and a move send it anew, instead of its changes.
    /// § No op may be applied during this call.
    pub fn ask_to_release(&self, KeyAddress { key_slot, database, hash }: KeyAddress) {
        self.read(key_slot, |outer| self.context.captures.save_now(outer, database, hash));
        self.context.backlogs.release(key_slot, database, hash);
    }

    /// How much of the value another version shares now. This visits each node that is not shared.
    pub fn shared_bytes_at(&self, KeyAddress { key_slot, database, hash }: KeyAddress) -> u64 {
        let shared = self.read_owned(key_slot, database, |bucket| {
            // § A write to a shared sub-table first clones its records, which then share all of their values.
            let is_table_shared =
                bucket.tables.get(bucket.table_of(hash)).is_some_and(|one| Arc::strong_count(&one.table) > 1);
            let bytes_of = if is_table_shared { Record::memory_bytes } else { Record::shared_bytes };
            bucket.records_with(hash).iter().map(bytes_of).sum::<usize>()
        });
        shared.unwrap_or(0) as u64
    }

    /// What this thread has copied of shared sub-tables, in any keyspace.
    #[cfg(debug_assertions)]
    pub fn copied_table_bytes(&self) -> u64 {
        crate::storage::COPIED_TABLE_BYTES.get()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::slot::KeySlot;
    use kvorum_runtime::clock::Timestamp;

    use super::*;
    use crate::{HashSecret, Position, SlotState, ValueType};

    #[test]
    fn a_capture_that_is_asked_to_release_a_value_yields_it_first_and_only_once() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let key_slot = KeySlot::of_key(b"k");
        keyspace.set_state(key_slot.slot(), SlotState::Owned);
        let _ = keyspace.apply(key_slot, Position { index: 1, op: 0 }, |bucket| {
            bucket.update_collection(b"k", Timestamp(0), ValueType::List, &mut |mut list| {
                (0..100).for_each(|_| list.part_mut(0).push(&[1; 1000]));
                list
            })
        });
        let address = KeyAddress { key_slot, database: 0, hash: keyspace.context.hash(b"k") };
        assert!(!keyspace.has_old_versions());
        for mut capture in [keyspace.begin_snapshot(), keyspace.begin_snapshot_of_now()].into_iter().rev() {
            assert!(keyspace.has_old_versions());
            keyspace.ask_to_release(address);
            let first = capture.next().unwrap();
            assert!(first.key_count() == 1 && keyspace.shared_bytes_at(address) > 100_000);
            drop(first);
            assert_eq!(capture.map(|export| export.key_count()).sum::<usize>(), 0);
        }
        assert_eq!((keyspace.shared_bytes_at(address), keyspace.has_old_versions()), (0, false));
    }
}
