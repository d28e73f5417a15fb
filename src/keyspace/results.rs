//! The records that an evaluation has left in its scratch keyspace (`scratch.rs`). Hot path.
//!
//! The leader installs them when it applies the entry, instead of running the entry's ops a second time. § Its keyspace
//! must then be what the ops make of it on the followers: the same records, and the same position in every bucket.
//! Installing records no events, so it is only for a keyspace whose journal is off.

use std::sync::atomic::Ordering::Relaxed;

use smallvec::SmallVec;

use crate::clock::Timestamp;
use crate::keyspace::storage::{Bucket, Record};
use crate::keyspace::store::Keyspace;
use crate::keyspace::terms::Position;
use crate::keyspace::transfer::Restored;
use crate::slot::KeySlot;

/// Short keys take no allocation each.
pub(crate) type Key = SmallVec<[u8; 40]>;
/// A key's record in each database that has one.
type Records = SmallVec<[(u8, Record); 1]>;

#[derive(Debug)]
pub(crate) struct Results {
    /// The buckets that ops have run on, in ascending order.
    key_slots: Vec<KeySlot>,
    /// For each of them, the number of its last op, and how many of `keys` it has.
    buckets: Vec<(u32, usize)>,
    keys: Vec<(Key, Records)>,
    has_joint_op: bool,
    counts: Counts,
}

/// What the ops have added to the keyspace's statistics.
#[derive(Debug)]
pub(super) struct Counts {
    expired: u64,
    expired_fields: u64,
    computed_bytes: u64,
}

impl Results {
    pub(super) fn new(scratch: &Keyspace, has_joint_op: bool) -> Self {
        let counts = scratch.take_counts();
        Self { key_slots: Vec::new(), buckets: Vec::new(), keys: Vec::new(), has_joint_op, counts }
    }

    /// Adds a bucket of the scratch keyspace, with the keys that the entry may have changed in it.
    pub(super) fn add<'k>(&mut self, outer: &Bucket, keys: impl Iterator<Item = &'k Key>) {
        let count_before = self.keys.len();
        for key in keys {
            let hash = outer.hash(key);
            let record_in =
                |bucket: &Bucket| Some((bucket.database, bucket.record(bucket.find(hash, key).ok()?).clone()));
            self.keys.push((Key::from_slice(key), outer.databases().filter_map(record_in).collect()));
        }
        self.key_slots.push(outer.key_slot);
        self.buckets.push((outer.position.op, self.keys.len() - count_before));
    }
}

impl Keyspace {
    /// Has the effect of the evaluated ops, which are the first of the entry with this index and stamp.
    pub(crate) fn install(&self, results: Results, index: u64, stamp: Timestamp) {
        let Results { key_slots, buckets, keys, has_joint_op, counts } = results;
        self.context.marks.advance_clock(stamp);
        // § A snapshot must have all buckets of a joint op from before it, or all from after it.
        let together = if has_joint_op { key_slots.len().max(1) } else { 1 };
        let mut keys = keys.into_iter();
        for (key_slots, buckets) in key_slots.chunks(together).zip(buckets.chunks(together)) {
            let mut keys = keys.by_ref().take(buckets.iter().map(|(_, key_count)| key_count).sum());
            let position_of = |at: usize| Position { index, op: buckets[at].0 };
            let _ = self.apply_together_at(key_slots, position_of, |locked| {
                for (outer, (_, key_count)) in locked.iter_mut().zip(buckets) {
                    keys.by_ref().take(*key_count).for_each(|(key, records)| outer.install(&key, records, stamp));
                }
            });
            keys.for_each(drop);
        }
        self.context.expired.fetch_add(counts.expired, Relaxed);
        self.context.expired_fields.fetch_add(counts.expired_fields, Relaxed);
        self.count_computed(counts.computed_bytes);
    }

    pub(super) fn take_counts(&self) -> Counts {
        Counts {
            expired: self.context.expired.swap(0, Relaxed),
            expired_fields: self.context.expired_fields.swap(0, Relaxed),
            computed_bytes: self.computed_bytes.swap(0, Relaxed),
        }
    }
}

impl Bucket {
    /// Gives the key exactly these records. Its access marks change as for one write.
    fn install(&mut self, key: &[u8], records: Records, stamp: Timestamp) {
        self.for_each_database(|bucket| {
            if !records.iter().any(|(database, _)| *database == bucket.database) {
                Restored::Removed(key).make(bucket);
            }
        });
        for (database, mut record) in records {
            let bucket = self.database_mut(database);
            match bucket.find(record.hash, key) {
                Ok(index) => {
                    record.mark = bucket.record(index).mark.clone();
                    bucket.context.marks.note_write(&record.mark, stamp);
                    bucket.change(index, |old| Some(std::mem::replace(old, record).discard()));
                }
                Err(index) => bucket.insert_new(index, record),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::scratch::Scratch;
    use crate::keyspace::terms::{HashSecret, SlotState, Value};
    use crate::slot::Slot;

    /// Each has a key, a database, and the value that it sets or else removes.
    type Write = (&'static [u8], u8, Option<&'static [u8]>);

    const STAMP: Timestamp = Timestamp(1000);
    const BEFORE: [Write; 4] =
        [(b"{t}a", 0, Some(b"old")), (b"{t}a", 1, Some(b"old")), (b"{t}b", 0, Some(b"old")), (b"far", 2, Some(b"old"))];
    const EVALUATED: [Write; 6] = [
        (b"{t}a", 0, Some(b"first")),
        (b"far", 2, None),
        (b"{t}a", 1, None),
        (b"new", 3, Some(b"new")),
        (b"{t}a", 0, Some(b"last")),
        (b"none", 0, None),
    ];

    fn run(writes: &[Write], index: u64, keyspace: &Keyspace) {
        for (op, (key, database, value)) in (0..).zip(writes) {
            let _ = keyspace.apply(KeySlot::of_key(key), Position { index, op }, |bucket| match value {
                Some(value) => bucket.database_mut(*database).insert(key, Value::Slice(value), None),
                None => drop(bucket.database_mut(*database).remove(key, STAMP)),
            });
        }
    }

    fn replica() -> Keyspace {
        let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
        Slot::all().for_each(|slot| keyspace.set_state(slot, SlotState::Owned));
        run(&BEFORE, 1, &keyspace);
        keyspace
    }

    fn state_of(keyspace: &Keyspace) -> impl PartialEq + std::fmt::Debug + use<> {
        let of_write = |(key, database, _): &Write| {
            keyspace.read(KeySlot::of_key(key), |outer| {
                let record_in = |bucket: &Bucket| {
                    let index = bucket.find(bucket.hash(key), key).ok()?;
                    Some(bucket.record(index).value().as_slice()?.to_vec())
                };
                (outer.position(), outer.database(*database).and_then(record_in))
            })
        };
        (BEFORE.iter().chain(&EVALUATED).map(of_write).collect::<Vec<_>>(), keyspace.counters())
    }

    #[test]
    fn installing_leaves_the_records_positions_and_counters_that_the_ops_leave() {
        for has_joint_op in [false, true] {
            let (leader, follower) = (replica(), replica());
            let mut scratch = Scratch::new(&leader);
            scratch.begin_entry(77);
            EVALUATED.iter().for_each(|(key, _, _)| scratch.load(&leader, key).unwrap());
            run(&EVALUATED, 77, scratch.keyspace());
            leader.install(scratch.results(has_joint_op), 5, STAMP);
            run(&EVALUATED, 5, &follower);
            assert_eq!(state_of(&leader), state_of(&follower));
        }
    }
}
