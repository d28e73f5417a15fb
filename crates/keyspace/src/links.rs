//! Compaction rules whose two series lie in different key slots.
//!
//! A command on one series reads and changes the other without naming it. So it first looks its links up here, and then
//! holds the locks of all those buckets, as a command with keys of several key slots does (`locked.rs`).
//!
//! § Such links count only while the keyspace owns all slots. Ownership is replicated, so all replicas agree on that.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use kvorum_protocol::slot::KeySlot;

use crate::entry::Entry;
use crate::locked::ReadBuckets;
use crate::storage::{Bucket, DATABASE_COUNT};
use crate::store::Keyspace;
use crate::terms::Position;
use crate::types::time_series::TimeSeries;

impl Keyspace {
    pub fn links_across_slots(&self) -> bool {
        self.owned.iter().all(|word| word.load(Relaxed) == u64::MAX) && !self.is_copy_of_part.load(Relaxed)
    }

    /// The other key slots that the op at `position` reaches through this key.
    ///
    /// § A replay finds the same ones, unless the key's bucket is past the op. Then the op is skipped, and the snapshot
    /// has its other buckets from after the op too (`capture.rs`).
    pub fn linked_key_slots(&self, key: &[u8], database: u8, position: Position) -> Vec<KeySlot> {
        self.read(KeySlot::of_key(key), |outer| {
            let bucket = outer.database(database).filter(|_| outer.position < position);
            bucket.map_or_else(Vec::new, |bucket| self.key_slots_linked_to(key, bucket))
        })
    }

    /// Like [`Self::read_together`], for the buckets of a key and of the keys that it is linked to.
    pub fn read_linked<R>(&self, key: &[u8], database: u8, mut read: impl FnMut(&ReadBuckets<'_>) -> R) -> Option<R> {
        let mut key_slots = vec![KeySlot::of_key(key)];
        loop {
            let attempt = self.read_together(&key_slots, database, |buckets| {
                let linked = self.key_slots_linked_to(key, buckets.of(key));
                if linked.iter().all(|other| key_slots.contains(other)) { Ok(read(buckets)) } else { Err(linked) }
            });
            match attempt? {
                Ok(result) => return Some(result),
                Err(linked) => key_slots.extend(linked),
            }
            key_slots.sort_unstable();
            key_slots.dedup();
        }
    }

    /// The key slots that hold time series.
    pub fn key_slots_with_series(&self) -> impl Iterator<Item = KeySlot> {
        let has_series = |outer: &Bucket| outer.databases().any(Bucket::has_series);
        KeySlot::all().filter(move |key_slot| self.keys_in_slot(*key_slot) > 0 && self.read(*key_slot, has_series))
    }

    /// The sources and destinations of the first rules across key slots. § This may visit every series.
    pub fn rules_across_slots(&self, count_max: usize) -> Vec<[Bytes; 2]> {
        let mut rules = Vec::new();
        let in_databases = |key_slot| (0..DATABASE_COUNT as u8).map(move |database| (key_slot, database));
        for (key_slot, database) in self.key_slots_with_series().flat_map(in_databases) {
            let mut next = Some(0);
            while let Some(from) = next.filter(|_| rules.len() < count_max) {
                let mut halves = Vec::new();
                let visit = |entry: Entry<'_>| {
                    let series = TimeSeries::of_entry(entry);
                    let source = series.as_ref().and_then(TimeSeries::source);
                    let far = source.filter(|source| KeySlot::of_key(source) != key_slot);
                    halves.extend(far.map(|source| [Bytes::copy_from_slice(source), entry.shared_key()]));
                };
                next =
                    self.read_owned(key_slot, database, |bucket| bucket.walk_series(from, |_| true, visit)).flatten();
                rules.extend(halves.into_iter().filter(|[source, destination]| {
                    self.stored_series(source, database).is_some_and(|series| series.rule_for(destination).is_some())
                }));
            }
        }
        rules.truncate(count_max);
        rules
    }

    fn key_slots_linked_to(&self, key: &[u8], bucket: &Bucket) -> Vec<KeySlot> {
        let series = self.links_across_slots().then(|| bucket.stored_series(key)).flatten();
        let linked = series.iter().flat_map(TimeSeries::linked_keys).map(KeySlot::of_key);
        linked.filter(|other| *other != bucket.key_slot).collect()
    }
}
