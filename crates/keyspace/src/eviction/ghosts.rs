//! The ghost table: fingerprints of keys that were evicted lately, so that a key that returns keeps its count.
//!
//! It has about one 16-bit entry per resident key, in first-in-first-out buckets of four:
//! ```text
//! 1 | count / 2, 3 bits | fingerprint, 12 bits
//! ```
//! A false match only gives a new key a head start. Every replica keeps its own table, and none is stored.
//!
//! § The table is allocated at the first eviction, when the node is full. So it counts as data before that.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kvorum_runtime::meter;
use parking_lot::Mutex;

const ENTRIES_PER_BUCKET: u64 = 4;
const USED: u16 = 0x8000;
const FINGERPRINT_MASK: u16 = 0xFFF;
const COUNT_SHIFT: u32 = 12;

#[derive(Debug, Default)]
pub struct Ghosts {
    /// Empty until a key is evicted.
    buckets: Mutex<Vec<[u16; ENTRIES_PER_BUCKET as usize]>>,
    /// How many buckets the table has, or will have.
    bucket_count: AtomicU64,
}

impl Ghosts {
    pub fn bytes(&self) -> u64 {
        self.bucket_count.load(Relaxed) * size_of::<[u16; ENTRIES_PER_BUCKET as usize]>() as u64
    }

    /// Sizes the table for so many resident keys. A table whose size is off by more than half is dropped.
    pub fn fit(&self, keys: u64) {
        let wanted = keys.div_ceil(ENTRIES_PER_BUCKET);
        let present = self.bucket_count.load(Relaxed);
        let mut buckets = self.buckets.lock();
        if buckets.is_empty() || 2 * present > 3 * wanted || 3 * present < 2 * wanted {
            *buckets = Vec::new();
            self.bucket_count.store(wanted, Relaxed);
        }
    }

    pub fn insert(&self, hash: u32, count: u8) {
        let mut buckets = self.buckets.lock();
        if buckets.is_empty() {
            *buckets = meter::set_aside(|| vec![Default::default(); self.bucket_count.load(Relaxed) as usize]);
        }
        let index = index(hash, buckets.len());
        if let Some(bucket) = buckets.get_mut(index) {
            bucket.rotate_right(1);
            bucket[0] = tag(hash) | u16::from(count.min(15) / 2) << COUNT_SHIFT;
        }
    }

    /// The count, rounded down to an even number, that the key had when it was evicted. The entry is removed.
    pub fn take(&self, hash: u32) -> Option<u8> {
        let mut buckets = self.buckets.lock();
        let index = index(hash, buckets.len());
        let bucket = buckets.get_mut(index)?;
        let place = bucket.iter().position(|entry| entry & (USED | FINGERPRINT_MASK) == tag(hash))?;
        let entry = std::mem::take(&mut bucket[place]);
        bucket[place..].rotate_left(1);
        Some(((entry & !USED) >> COUNT_SHIFT) as u8 * 2)
    }
}

/// From the upper bits of the hash; the fingerprint has the lower ones.
fn index(hash: u32, buckets: usize) -> usize {
    ((u64::from(hash) * buckets as u64) >> 32) as usize
}

fn tag(hash: u32) -> u16 {
    USED | hash as u16 & FINGERPRINT_MASK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_remembers_its_last_four_keys_once_each() {
        let ghosts = Ghosts::default();
        ghosts.fit(4);
        (0..5).for_each(|hash| ghosts.insert(hash, 3 * hash as u8));
        assert_eq!([0, 1, 4, 4].map(|hash| ghosts.take(hash)), [None, Some(2), Some(12), None]);
    }

    #[test]
    fn the_table_takes_two_bytes_per_key_that_count_before_a_key_is_evicted() {
        let ghosts = Ghosts::default();
        ghosts.fit(1000);
        assert_eq!((ghosts.bytes(), ghosts.buckets.lock().len()), (2000, 0));
        let span = meter::Span::begin();
        ghosts.insert(7, 0);
        assert_eq!((span.bounded_bytes(), ghosts.buckets.lock().len()), (0, 250));
        ghosts.fit(1200);
        assert_eq!(ghosts.bytes(), 2000);
        ghosts.fit(0);
        ghosts.insert(7, 0);
        assert_eq!((ghosts.bytes(), ghosts.take(7)), (0, None));
    }
}
