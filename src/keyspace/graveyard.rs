//! What has left the keyspace and is not freed yet.
//!
//! § Nothing large is freed under a bucket's lock, and nothing huge in one go: unmapping 512 MB takes milliseconds, and
//! freeing millions of keys takes seconds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;

use crate::keyspace::record::{Discarded, Record};
use crate::keyspace::table::SubTable;
use crate::keyspace::tree::Tree;

/// A larger tree is freed subtree by subtree.
const TREE_BYTES_AT_ONCE: usize = 4 << 20;

#[derive(Debug, Default)]
pub struct Graveyard {
    graves: Mutex<Graves>,
    is_occupied: AtomicBool,
}

#[derive(Debug, Default)]
struct Graves {
    /// All freed as soon as the op that discarded them has released its lock.
    values: Vec<Discarded>,
    /// Freed one per step, like the trees.
    tables: Vec<Arc<SubTable>>,
    trees: Vec<Tree>,
}

impl Graveyard {
    /// Frees what is small at once, and keeps the rest.
    #[inline]
    pub fn bury(&self, discarded: Discarded) {
        if discarded.is_slow_to_free() {
            self.add(|graves| graves.values.push(discarded));
        }
    }

    pub fn bury_tables(&self, tables: impl Iterator<Item = Arc<SubTable>>) {
        self.add(|graves| graves.tables.extend(tables));
    }

    #[inline]
    pub fn is_occupied(&self) -> bool {
        self.is_occupied.load(Relaxed)
    }

    /// Frees all single values, and one sub-table or a few megabytes of a tree. The caller holds no bucket's lock.
    pub fn free_step(&self) {
        let mut graves = self.graves.lock();
        let (values, tree) = (std::mem::take(&mut graves.values), graves.trees.pop());
        let table = if tree.is_none() { graves.tables.pop() } else { None };
        self.is_occupied.store(!graves.tables.is_empty() || !graves.trees.is_empty(), Relaxed);
        drop(graves);
        let records = table.and_then(Arc::into_inner).into_iter().flat_map(SubTable::into_records);
        let mut trees: Vec<Tree> = Vec::new();
        for collection in values.into_iter().chain(records.map(Record::discard)).filter_map(Discarded::into_collection)
        {
            trees.extend(collection.into_parts().filter(|tree| tree.memory_bytes() > TREE_BYTES_AT_ONCE));
        }
        trees.extend(
            tree.filter(|tree| tree.memory_bytes() > TREE_BYTES_AT_ONCE).map_or_else(Vec::new, Tree::into_subtrees),
        );
        if !trees.is_empty() {
            self.add(|graves| graves.trees.extend(trees));
        }
    }

    fn add(&self, add: impl FnOnce(&mut Graves)) {
        let mut graves = self.graves.lock();
        add(&mut graves);
        self.is_occupied.store(true, Relaxed);
    }
}
