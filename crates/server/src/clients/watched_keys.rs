//! What CLIENT LIST and INFO know of a client's watches. The watches themselves are in `server/session/transaction.rs`,
//! which also bounds their number.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use parking_lot::Mutex;

/// A hash of each watched key and its database, which is enough to count distinct keys.
#[derive(Debug, Default)]
pub(crate) struct WatchedKeys(Mutex<HashSet<u64>>);

impl WatchedKeys {
    pub fn add(&self, keys: &[Bytes], database: u8) {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        self.0.lock().extend(keys.iter().map(|key| hasher.hash_one((database, key))));
    }

    pub fn clear(&self) {
        *self.0.lock() = HashSet::new();
    }

    pub fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// The number of keys that at least one of these clients watches.
    pub fn count_distinct<'a>(of_clients: impl Iterator<Item = &'a Self>) -> usize {
        let mut all = Vec::<u64>::new();
        of_clients.for_each(|keys| all.extend(keys.0.lock().iter()));
        all.sort_unstable();
        all.dedup();
        all.len()
    }
}
