//! The tracking table: which clients may have cached which keys. As in Redis it knows keys by name, in any database.
//!
//! The ids of clients that have left stay until their keys go. The limit on the table's bytes counts them too.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use smallvec::SmallVec;

/// The most memory of the table, whatever `tracking-table-max-keys` says.
const TABLE_BYTES_MAX: usize = 256 << 20;
/// The same, as a part of the node's memory limit. The table lasts, so it counts as overhead and takes no reservation.
const LIMIT_PART: u64 = 32;
/// What a key takes in the table beside its name, and what each of its readers takes.
const KEY_BYTES: usize = 96;
const READER_BYTES: usize = size_of::<u64>();

/// Client ids, ascending.
pub type Readers = SmallVec<u64, 2>;

#[derive(Debug, Default)]
pub struct TrackedKeys {
    readers: BTreeMap<Bytes, Readers>,
    /// The pairs of a key and a reader.
    item_count: usize,
    name_bytes: usize,
    /// The key that was evicted last. Eviction goes round the table, so that it does not always hit the same keys.
    hand: Bytes,
}

impl TrackedKeys {
    pub fn key_count(&self) -> usize {
        self.readers.len()
    }

    pub fn item_count(&self) -> usize {
        self.item_count
    }

    pub fn add(&mut self, key: Bytes, client: u64) {
        let name_bytes = key.len();
        let readers = self.readers.entry(key).or_default();
        if readers.is_empty() {
            self.name_bytes += name_bytes;
        }
        if let Err(index) = readers.binary_search(&client) {
            readers.insert(index, client);
            self.item_count += 1;
        }
    }

    /// Forgets the key, and returns who has read it.
    pub fn remove(&mut self, key: &[u8]) -> Readers {
        let Some(readers) = self.readers.remove(key) else { return Readers::new() };
        self.name_bytes -= key.len();
        self.item_count -= readers.len();
        readers
    }

    /// A key that has to go because the table is too large. `key_count_max` of 0 means any number.
    pub fn next_victim(&mut self, key_count_max: usize, limit_bytes: u64) -> Option<Bytes> {
        let bytes = self.name_bytes + self.key_count() * KEY_BYTES + self.item_count * READER_BYTES;
        let bytes_max = TABLE_BYTES_MAX.min((limit_bytes / LIMIT_PART) as usize);
        if bytes <= bytes_max && (key_count_max == 0 || self.key_count() <= key_count_max) {
            return None;
        }
        let mut later = self.readers.range::<[u8], _>((Bound::Excluded(&self.hand[..]), Bound::Unbounded));
        self.hand = later.next().or(self.readers.first_key_value())?.0.clone();
        Some(self.hand.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn victims_are_taken_in_turn_and_only_beyond_a_limit() {
        let mut table = TrackedKeys::default();
        for (key, client) in [("a", 2), ("a", 1), ("a", 2), ("b", 1), ("c", 1)] {
            table.add(Bytes::from(key), client);
        }
        assert_eq!((table.key_count(), table.item_count()), (3, 4));
        assert_eq!([table.next_victim(0, u64::MAX), table.next_victim(3, u64::MAX)], [None, None]);
        assert_eq!([(); 4].map(|()| table.next_victim(2, u64::MAX).unwrap()), ["a", "b", "c", "a"]);
        assert_eq!(table.remove(b"a")[..], [1, 2]);
        assert_eq!((table.next_victim(2, u64::MAX), table.item_count()), (None, 2));
    }

    #[test]
    fn long_keys_fill_the_table_before_their_number_does() {
        let mut table = TrackedKeys::default();
        let long = Bytes::from(vec![0; TABLE_BYTES_MAX]);
        table.add(long.clone(), 1);
        assert!(table.next_victim(0, u64::MAX).is_some());
        table.remove(&long);
        assert!(table.next_victim(0, u64::MAX).is_none());
    }
}
