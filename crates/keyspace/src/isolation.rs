//! Hiding a transaction from readers while its ops are applied one by one.
//!
//! § Readers see all of a transaction or none of it. All of its buckets are marked busy before the first op, and the
//! marks are cleared after the last. A read that meets a busy bucket goes through the log instead, so no lock is held
//! for the whole transaction. Snapshots and slot moves ignore the marks: they go by each op's own position.

use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::planted::{self, Bug};

use crate::store::Keyspace;

/// The buckets are busy until this is dropped.
#[derive(Debug)]
pub struct Isolation<'a> {
    keyspace: &'a Keyspace,
    key_slots: Vec<KeySlot>,
}

impl Keyspace {
    pub fn isolate(&self, key_slots: Vec<KeySlot>) -> Isolation<'_> {
        let isolation = Isolation { keyspace: self, key_slots };
        isolation.mark(!planted::is(Bug::ReadInsideTransaction));
        isolation
    }
}

impl Isolation<'_> {
    fn mark(&self, is_busy: bool) {
        for cell in self.key_slots.iter().filter_map(|key_slot| self.keyspace.cells.get_for_use(*key_slot)) {
            cell.bucket.write().is_busy = is_busy;
        }
    }
}

impl Drop for Isolation<'_> {
    fn drop(&mut self) {
        self.mark(false);
    }
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::hash_secret::HashSecret;

    use super::*;
    use crate::terms::SlotState;

    #[test]
    fn a_busy_bucket_is_read_neither_alone_nor_with_others() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let mut key_slots = [b"a", b"b"].map(|key| KeySlot::of_key(key));
        key_slots.sort();
        key_slots.iter().for_each(|key_slot| keyspace.set_state(key_slot.slot(), SlotState::Owned));
        let readable = || {
            let [first, second] = key_slots.map(|key_slot| keyspace.read_isolated(key_slot, 0, |_| ()).is_some());
            [first, second, keyspace.read_together(&key_slots, 0, |_| ()).is_some()]
        };
        let isolation = keyspace.isolate(vec![key_slots[1]]);
        assert_eq!(readable(), [true, false, false]);
        drop(isolation);
        assert_eq!(readable(), [true; 3]);
    }
}
