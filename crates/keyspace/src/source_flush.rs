//! Removes the keys that one shard of a Redis Cluster has sent.
//!
//! § With `--spread`, all shards write to the home key slot and the one beside it. A new copy of one shard must not
//! erase the others' keys, so those two buckets are searched key by key.

use kvorum_protocol::slot::{KeySlot, Spread};
use parking_lot::RwLockWriteGuard;

use super::{Bucket, DATABASE_COUNT, Keyspace, Position, SlotState};

impl Keyspace {
    /// Like [`Self::flush`], for the keys whose key slot in a Redis Cluster `is_flushed` accepts. It may take seconds.
    pub fn flush_by_hash(&self, is_flushed: &dyn Fn(KeySlot) -> bool, database: Option<u8>, position: Position) {
        let has_all = KeySlot::all().all(is_flushed);
        for key_slot in KeySlot::all() {
            if key_slot <= KeySlot::BESIDE_HOME && Spread::is_on() && !has_all {
                for number in database.map_or(0..DATABASE_COUNT as u8, |only| only..only + 1) {
                    self.remove_by_hash(key_slot, is_flushed, number, position);
                }
                let _ = self.apply(key_slot, position, |_| ());
            } else if is_flushed(key_slot) {
                self.flush_in(key_slot, database, position);
            }
        }
    }

    /// § The lock is released after each sub-table, and the position stays. So a snapshot that is taken meanwhile is
    /// followed by a replay of this op, which removes the rest.
    fn remove_by_hash(
        &self,
        key_slot: KeySlot,
        is_flushed: &dyn Fn(KeySlot) -> bool,
        database: u8,
        position: Position,
    ) {
        let Some(cell) = self.cells.get(key_slot) else { return };
        let mut next = Some(0);
        while let Some(hash) = next {
            let mut outer = cell.bucket.write();
            if outer.position >= position
                || outer.state != SlotState::Owned
                || outer.database(database).is_none_or(Bucket::is_empty)
            {
                return;
            }
            let bucket = outer.database_mut(database);
            let table = bucket.table_of(hash);
            next = bucket.range(table).last.checked_add(1);
            let records = bucket.tables[table].table.records().iter();
            let flushed = records.filter(|record| is_flushed(KeySlot::by_hash(record.key())));
            for (hash, key) in flushed.map(|record| (record.hash, record.shared_key())).rev().collect::<Vec<_>>() {
                bucket.remove_at(bucket.find(hash, &key).expect("it was found under this lock"));
            }
            self.settle(cell, &mut outer);
            RwLockWriteGuard::unlock_fair(outer);
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::slot::Slot;

    use super::*;
    use crate::{HashSecret, ScanCursor, Value};

    fn check(keyspace: &Keyspace, expected: [&[String]; 2]) {
        for (database, keys) in (0..).zip(expected) {
            let mut found = Vec::new();
            keyspace.scan_database(database, ScanCursor::default(), |_| true, usize::MAX, &mut |key, _| {
                found.push(String::from_utf8_lossy(key).into_owned());
            });
            found.sort_unstable();
            assert_eq!(found, keys, "database {database}");
            assert_eq!(keyspace.key_counts(database).keys, keys.len() as u64);
        }
    }

    #[test]
    fn the_flush_of_one_stream_keeps_the_home_keys_of_the_others() {
        Spread::isolate_thread();
        Spread::new(&["cache:".to_owned()]).put_into_force().unwrap();
        let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
        let at = |index| Position { index, op: 0 };
        Slot::all().for_each(|slot| keyspace.set_state(slot, SlotState::Owned));
        let mut all: Vec<String> = (0..5000).map(|number| format!("home:{number}")).collect();
        // The last key hashes to the home key slot, and lies beside it.
        all.extend((0..100).map(|number| format!("cache:{number}")).chain(["cache:{3560}".to_owned()]));
        all.sort_unstable();
        for (index, key) in (1..).zip(all.iter().map(String::as_bytes)) {
            let _ = keyspace.apply(KeySlot::of_key(key), at(index), |bucket| {
                (0..2).for_each(|database| bucket.database_mut(database).insert(key, Value::Slice(b"v"), None));
            });
        }
        assert!(keyspace.read(KeySlot::HOME, |bucket| bucket.tables.len()) > 2);
        // So many keys go that sub-tables merge meanwhile.
        let is_flushed = |key_slot: KeySlot| key_slot.get() % 16 != 1;
        let kept: Vec<String> =
            all.iter().filter(|key| !is_flushed(KeySlot::by_hash(key.as_bytes()))).cloned().collect();

        keyspace.flush_by_hash(&is_flushed, Some(1), at(10_000));
        check(&keyspace, [&all[..], &kept[..]]);
        // An op at the same position is a replay.
        keyspace.flush_by_hash(&is_flushed, None, at(10_000));
        check(&keyspace, [&all[..], &kept[..]]);
        keyspace.flush_by_hash(&is_flushed, None, at(10_001));
        check(&keyspace, [&kept[..], &kept[..]]);
        keyspace.flush_by_hash(&|_| true, None, at(10_002));
        assert_eq!(keyspace.counters().keys, 0);
    }
}
