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
pub(super) type Key = SmallVec<[u8; 40]>;

#[derive(Debug)]
pub(crate) struct Results {
    /// The buckets that ops have run on, in ascending order.
    key_slots: Vec<KeySlot>,
    /// For each of them, the number of its last op, and how many of `keys` it has.
    buckets: Vec<(u32, usize)>,
    /// Each with its record in every database that has one.
    keys: Vec<(Key, SmallVec<[(u8, Record); 1]>)>,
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
    fn install(&mut self, key: &[u8], records: SmallVec<[(u8, Record); 1]>, stamp: Timestamp) {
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
