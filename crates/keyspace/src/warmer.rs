//! Fetches the memory of keys that are about to be looked up, so that their cache misses overlap. Hot path.
//!
//! A lookup is mostly waiting for memory: bucket, sub-table, records and body are at different addresses, and each
//! address is known only when the previous fetch has completed. So each of those steps is taken for many keys, before
//! the next step is taken for the first. Nothing depends on the result: a wrong key or a busy bucket only costs time.

use kvorum_protocol::slot::KeySlot;
use smallvec::SmallVec;

use crate::cells::Cell;
use crate::storage::{HashRange, Record, SubTable, prefetch, prefetch_shared};
use crate::store::Keyspace;

/// Keys whose memory is fetched together. One step over so many takes about as long as a fetch.
pub const WARMED_AT_ONCE: usize = 32;
/// The memory of more keys would leave the processor's cache before its turn.
pub const WARMED_KEYS_MAX: usize = 1024;
/// Hashing a longer key takes longer than what it would save.
const KEY_BYTES_MAX: usize = 256;
const CELL_LINES: usize = 3;
const WINDOW_LINES: usize = 3;

/// Collects keys, and fetches their memory whenever it has enough. [`Self::finish`] fetches the rest.
#[derive(Debug, Default)]
pub struct Warmer<'a> {
    places: SmallVec<Place<'a>, WARMED_AT_ONCE>,
    key_count: usize,
}

#[derive(Debug, Clone, Copy)]
struct Place<'a> {
    cell: &'a Cell,
    database: u8,
    hash: u32,
}

impl<'a> Warmer<'a> {
    /// How many keys have been added.
    pub fn key_count(&self) -> usize {
        self.key_count
    }

    #[inline]
    pub fn add(&mut self, keyspace: &'a Keyspace, key_slot: KeySlot, database: u8, key: &[u8]) {
        self.key_count += 1;
        let Some(cell) = keyspace.cells.get(key_slot).filter(|_| key.len() <= KEY_BYTES_MAX) else { return };
        let hash = keyspace.context.hash(key);
        if self.places.last().is_some_and(|last| last.hash == hash) {
            return;
        }
        prefetch(cell, CELL_LINES);
        self.places.push(Place { cell, database, hash });
        if self.places.len() == WARMED_AT_ONCE {
            fetch(&self.places);
            self.places.clear();
        }
    }

    #[inline]
    pub fn finish(&mut self) {
        // A single key has nothing to overlap with.
        if self.places.len() > 1 {
            fetch(&self.places);
        }
    }
}

/// A prefetch does not stall the processor but taking a lock does, so all locks are taken first.
fn fetch(places: &[Place<'_>]) {
    // § Only try the locks: a thread that holds a bucket's lock must not wait for another bucket, or for the same
    // bucket again behind a writer.
    let mut buckets = SmallVec::<_, WARMED_AT_ONCE>::new();
    for place in places {
        buckets.push(place.cell.bucket.try_read());
    }
    let mut searches = SmallVec::<(&SubTable, HashRange, u32), WARMED_AT_ONCE>::new();
    for (Place { database, hash, .. }, outer) in places.iter().zip(&buckets) {
        let Some(bucket) = outer.as_ref().and_then(|outer| outer.database(*database)) else { continue };
        let index = bucket.table_of(*hash);
        let Some(reference) = bucket.tables.get(index) else { continue };
        prefetch_shared(&reference.table);
        searches.push((&reference.table, bucket.range(index), *hash));
    }
    for (table, range, hash) in &searches {
        if let Some(record) = table.records().get(table.guess(*range, *hash)) {
            prefetch(record, 1);
        }
    }
    for (table, range, hash) in &searches {
        prefetch(&table.records()[table.window(*range, *hash)], WINDOW_LINES);
    }
    let mut large = SmallVec::<&Record, WARMED_AT_ONCE>::new();
    for (table, range, hash) in &searches {
        let record = table.records().get(table.lower_bound(*range, *hash));
        let Some(record) = record.filter(|record| record.hash == *hash) else { continue };
        record.warm();
        if record.can_be_shared() {
            large.push(record);
        }
    }
    for record in &large {
        record.warm_content();
    }
}
