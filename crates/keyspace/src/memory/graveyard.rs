//! Holds memory that has left the keyspace and is not freed yet.
//!
//! § Nothing large is freed under a bucket's lock, and a delete frees nothing huge in one go: unmapping 512 MB takes
//! milliseconds, and freeing millions of keys takes seconds.
//!
//! § Freeing keeps pace with writing. While the graveyard holds more than [`GARBAGE_BYTES_MAX`], the ops free at least
//! as much as they have allocated. So data and garbage together never exceed the data's own peak by more than that
//! bound, even in a replay, where no background task runs.
//!
//! § The ops free at most one step more than that. Otherwise a flush, which changes every bucket, or the small writes
//! behind it would free millions of keys while other clients wait.
//!
//! The meter counts as freed what waits here, within that bound, and what another holder keeps (`versions.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use kvorum_runtime::meter;
use parking_lot::Mutex;

use crate::storage::{Discarded, Record, SubTable};
use crate::tree::Tree;

/// A larger tree is freed subtree by subtree.
const TREE_BYTES_AT_ONCE: usize = 4 << 20;
/// The garbage that one replica may hold before its ops have to free some. An old version of a collection counts in
/// full, even where it shares nodes with the new version.
const GARBAGE_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
pub struct Graveyard {
    graves: Mutex<Graves>,
    is_occupied: AtomicBool,
    /// The sum of [`Discarded::sliced_bytes`] so far.
    sliced_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct Graves {
    /// Discarded values. They are taken apart as soon as the op that discarded them has released its lock.
    values: Vec<Discarded>,
    /// Sub-tables, which are freed one per step, like the trees. Each is paired with an equal share of its bucket's
    /// bytes.
    tables: Vec<(Arc<SubTable>, usize)>,
    trees: Vec<Tree>,
    /// The total size of `tables` and `trees`.
    bytes: usize,
    /// What the ops have yet to free for their allocations. It is negative if their last step has freed more.
    owed_bytes: i64,
    /// How many values, and keys of sub-tables, have been taken out to be freed.
    freed_count: u64,
}

impl Graveyard {
    /// Frees a small value at once, and keeps a value that is slow to free for later.
    #[inline]
    pub fn bury(&self, discarded: Discarded) {
        if discarded.is_slow_to_free() {
            if let bytes @ 1.. = discarded.sliced_bytes() {
                self.sliced_bytes.fetch_add(bytes as u64, Relaxed);
            }
            self.edit(|graves| graves.values.push(discarded));
        } else {
            meter::note_unfreed(discarded.unfreed_bytes());
        }
    }

    /// Keeps sub-tables to be freed later. `bytes` is the total size of their records.
    pub fn bury_tables(&self, tables: impl ExactSizeIterator<Item = Arc<SubTable>>, bytes: usize) {
        meter::note_unfreed(bytes);
        let share = bytes / tables.len().max(1);
        self.edit(|graves| {
            graves.bytes += share * tables.len();
            graves.tables.extend(tables.map(|table| (table, share)));
        });
    }

    #[inline]
    pub fn is_occupied(&self) -> bool {
        self.is_occupied.load(Relaxed)
    }

    /// Whether ops that allocate have to free as well.
    pub fn is_over_bound(&self) -> bool {
        self.is_occupied() && self.bytes() > GARBAGE_BYTES_MAX
    }

    /// Frees garbage in step with an op that has changed the size of the data by `growth_bytes`. The caller holds no
    /// bucket's lock.
    pub fn keep_pace(&self, growth_bytes: i64) {
        let kept_bytes = self.free_values();
        // A flush has shrunk the data by what it has buried, and has freed nothing.
        let mut owed_bytes = (growth_bytes + kept_bytes as i64).max(0);
        while self.edit(|graves| graves.owes_after(owed_bytes)) {
            owed_bytes = -(self.free_table_or_tree() as i64);
        }
    }

    /// Frees all single values, and one sub-table or a few megabytes of a tree. The caller holds no bucket's lock.
    pub fn free_step(&self) {
        self.free_values();
        self.free_table_or_tree();
    }

    /// Returns the size of the values' large trees, which are kept for later steps.
    fn free_values(&self) -> usize {
        let values = self.edit(|graves| {
            graves.freed_count += graves.values.len() as u64;
            std::mem::take(&mut graves.values)
        });
        let unfreed_bytes = |tree: &Tree| if is_large(tree) { tree.memory_bytes() } else { tree.shared_bytes() };
        let mut trees = Vec::new();
        for value in values {
            meter::note_unfreed(value.unfreed_bytes());
            if let Some(collection) = value.into_collection() {
                meter::note_unfreed(collection.parts().iter().map(unfreed_bytes).sum());
                trees.extend(collection.into_parts().filter(is_large));
            }
        }
        self.keep(trees)
    }

    /// Returns by how much the garbage has shrunk.
    fn free_table_or_tree(&self) -> usize {
        let (tree, table, bytes) = self.edit(|graves| {
            let tree = graves.trees.pop();
            let (table, table_bytes) = if tree.is_none() { graves.tables.pop().unzip() } else { (None, None) };
            let bytes = tree.as_ref().map_or(0, Tree::memory_bytes) + table_bytes.unwrap_or(0);
            graves.bytes -= bytes;
            graves.freed_count += table.as_ref().map_or(0, |table| table.len()) as u64;
            (tree, table, bytes)
        });
        let records = table.and_then(Arc::into_inner).into_iter().flat_map(SubTable::into_records);
        let mut trees = tree.filter(is_large).map_or_else(Vec::new, Tree::into_subtrees);
        // A sub-table may have a thousand collections, each of which is just small enough to be freed at once.
        let mut seen_bytes = 0;
        for collection in records.map(Record::discard).filter_map(Discarded::into_collection) {
            for tree in collection.into_parts() {
                seen_bytes += tree.memory_bytes();
                if seen_bytes > TREE_BYTES_AT_ONCE {
                    trees.push(tree);
                }
            }
        }
        bytes.saturating_sub(self.keep(trees))
    }

    /// Keeps trees for later steps, and returns their size.
    fn keep(&self, trees: Vec<Tree>) -> usize {
        let bytes = trees.iter().map(Tree::memory_bytes).sum();
        if !trees.is_empty() {
            self.edit(|graves| {
                graves.bytes += bytes;
                graves.trees.extend(trees);
            });
        }
        bytes
    }

    pub fn waiting_count(&self) -> u64 {
        let Graves { values, tables, trees, .. } = &*self.graves.lock();
        (values.len() + trees.len() + tables.iter().map(|(table, _)| table.len()).sum::<usize>()) as u64
    }

    pub fn freed_count(&self) -> u64 {
        self.graves.lock().freed_count
    }

    /// How much memory the edits of strings have allocated in place of pieces that took none.
    pub fn sliced_bytes(&self) -> u64 {
        self.sliced_bytes.load(Relaxed)
    }

    fn bytes(&self) -> usize {
        self.graves.lock().bytes
    }

    fn edit<R>(&self, edit: impl FnOnce(&mut Graves) -> R) -> R {
        let mut graves = self.graves.lock();
        let result = edit(&mut graves);
        let is_empty = graves.values.is_empty() && graves.tables.is_empty() && graves.trees.is_empty();
        debug_assert!(!is_empty || graves.bytes == 0, "an empty graveyard counts bytes");
        self.is_occupied.store(!is_empty, Relaxed);
        result
    }
}

impl Graves {
    /// Adds `bytes` to what the ops owe, and returns whether they have to free some garbage now.
    fn owes_after(&mut self, bytes: i64) -> bool {
        self.owed_bytes = if self.bytes > GARBAGE_BYTES_MAX { self.owed_bytes + bytes } else { 0 };
        self.owed_bytes > 0
    }
}

fn is_large(tree: &Tree) -> bool {
    tree.memory_bytes() > TREE_BYTES_AT_ONCE
}
