//! Marks that tell the search indexes what has changed in database 0. Hot path while there is an index.
//!
//! A changed key with an indexed prefix is *dirty*. A bucket is *stale* as a whole after a flush, a swap or a change of
//! ownership, or when too many keys are dirty. `group/indexing/` takes the marks and reads the keys (`kept.rs`). Marks
//! are not replicated, and nothing that is replicated depends on them.
//!
//! § Marking is switched on in each bucket, not in the shared context. A detached bucket (`Entry::detach`) has the same
//! context, and its changes are not changes of the keyspace.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use bytes::Bytes;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::planted::{self, Bug};
use parking_lot::Mutex;

use crate::storage::{Bucket, INDEXED, Record};
use crate::store::Keyspace;
use crate::terms::Key;
use crate::terms::SlotState;

/// Beyond either limit, a change makes its bucket stale instead of its key dirty.
pub const DIRTY_KEYS_MAX: usize = 32 << 10;
const DIRTY_BYTES_MAX: usize = 64 << 20;
/// A value counts for at most this many bytes, since the versions of a large value share most of their memory.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// Its lock is taken after the buckets' locks.
#[derive(Debug)]
pub(super) struct IndexMarks {
    marked: Mutex<Marked>,
    count: AtomicU64,
    dirty_count: AtomicUsize,
    dirty_bytes: AtomicUsize,
    backlog_bytes_max: AtomicUsize,
    overdue_count: AtomicUsize,
    pub schemas: Arc<Schemas>,
}

/// The indexes' definitions, in a type of a higher layer. A scratch keyspace shares those of its source.
#[derive(Debug, Default)]
pub(super) struct Schemas {
    are_set: AtomicBool,
    list: Mutex<Option<Arc<dyn Any + Send + Sync>>>,
}

#[derive(Debug)]
struct Marked {
    /// Sorted, and none starts with another.
    prefixes: Vec<Bytes>,
    /// A tree, since a hash table would take megabytes in the one write that doubles it, beyond that write's bound.
    dirty: BTreeMap<Key, KeySlot>,
    stale: BTreeSet<KeySlot>,
}

/// The marks that were set since they were last taken.
#[derive(Debug)]
pub struct TakenMarks {
    /// [`Keyspace::mark_count`] after the last of these marks.
    pub count: u64,
    pub dirty: Vec<(Key, KeySlot)>,
    pub stale: BTreeSet<KeySlot>,
    /// The size of the dirty keys when they were marked.
    pub bytes: usize,
}

/// The dirty keys that wait to be taken.
#[derive(Debug, Clone, Copy)]
pub struct Backlog {
    pub key_count: usize,
    /// Their size when they were marked.
    pub bytes: usize,
    /// What the node's memory allows. Writes wait at this size.
    pub bytes_max: usize,
    /// The indexes that a slow query keeps a whole backlog behind.
    overdue_count: usize,
}

impl IndexMarks {
    pub fn new() -> Self {
        let marked = Marked { prefixes: Vec::new(), dirty: BTreeMap::new(), stale: BTreeSet::new() };
        Self {
            marked: Mutex::new(marked),
            count: 0.into(),
            dirty_count: 0.into(),
            dirty_bytes: 0.into(),
            backlog_bytes_max: (DIRTY_BYTES_MAX / 8).into(),
            overdue_count: 0.into(),
            schemas: Arc::default(),
        }
    }

    pub fn covers(&self, key: &[u8]) -> bool {
        self.marked.lock().covers(key)
    }

    /// § The caller holds the bucket's lock.
    pub fn mark_dirty(&self, record: &Record, key_slot: KeySlot) {
        let mut marked = self.marked.lock();
        let key = record.key();
        if !marked.covers(key) {
            return;
        }
        if !marked.dirty.contains_key(key) {
            let bytes = self.dirty_bytes.load(Relaxed);
            if marked.dirty.len() < DIRTY_KEYS_MAX && bytes < DIRTY_BYTES_MAX {
                marked.dirty.insert(Key::from(key), key_slot);
                self.dirty_count.store(marked.dirty.len(), Relaxed);
                self.dirty_bytes.store(bytes + record.memory_bytes().min(key.len() + VALUE_BYTES_MAX), Relaxed);
            } else {
                marked.stale.insert(key_slot);
            }
        }
        self.count.fetch_add(1, Release);
    }
}

impl Backlog {
    /// Whether the indexer has to catch up before defragmentation marks more keys. These limits are above those at
    /// which writes wait, so that writes cannot starve a pass, and well below those at which buckets turn stale.
    pub fn holds_up_defragmentation(self) -> bool {
        self.key_count >= DIRTY_KEYS_MAX / 4 || self.bytes >= self.bytes_max / 3 * 4 || self.overdue_count > 0
    }
}

impl Keyspace {
    /// From now on, marks the changes of the keys with these prefixes. No prefixes switch marking off.
    pub fn set_indexed_prefixes(&self, mut prefixes: Vec<Bytes>) {
        prefixes.sort();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        let is_on = !prefixes.is_empty();
        let was_on = !std::mem::replace(&mut self.context.index_marks.marked.lock().prefixes, prefixes).is_empty();
        if is_on == was_on {
            return;
        }
        // § A bucket that is still vacant at its turn passes the hook on to its cell.
        for key_slot in KeySlot::all() {
            self.read(key_slot, |bucket| {
                if is_on { bucket.hooks.fetch_or(INDEXED, Relaxed) } else { bucket.hooks.fetch_and(!INDEXED, Relaxed) }
            });
        }
    }

    pub fn set_schemas(&self, list: Option<Arc<dyn Any + Send + Sync>>) {
        let schemas = &self.context.index_marks.schemas;
        schemas.are_set.store(list.is_some(), Relaxed);
        *schemas.list.lock() = list;
    }

    #[inline]
    pub fn has_schemas(&self) -> bool {
        self.context.index_marks.schemas.are_set.load(Relaxed)
    }

    /// § Only for the bounds of writes. They differ between replicas, so apply must not read them.
    pub fn schemas<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.context.index_marks.schemas.list.lock().clone()?.downcast().ok()
    }

    /// The number of marks so far. § Each mark raises it under the bucket's lock, so it covers every change that a
    /// client may know of. The applied index does not: a chunk is answered before its entry counts as applied.
    pub fn mark_count(&self) -> u64 {
        self.context.index_marks.count.load(Acquire)
    }

    #[inline]
    pub fn index_backlog(&self) -> Backlog {
        let marks = &self.context.index_marks;
        Backlog {
            key_count: marks.dirty_count.load(Relaxed),
            bytes: marks.dirty_bytes.load(Relaxed),
            bytes_max: marks.backlog_bytes_max.load(Relaxed),
            overdue_count: marks.overdue_count.load(Relaxed),
        }
    }

    pub fn limit_index_backlog(&self, bytes_max: usize) {
        self.context.index_marks.backlog_bytes_max.store(bytes_max.min(DIRTY_BYTES_MAX / 8), Relaxed);
    }

    /// Such an index would keep each record that defragmentation moves, beside its copy.
    pub fn note_overdue_indexes(&self, count: usize) {
        self.context.index_marks.overdue_count.store(count, Relaxed);
    }

    /// Has the indexes read every key again.
    pub fn mark_all_stale(&self) {
        KeySlot::all().for_each(|key_slot| self.read(key_slot, Bucket::mark_stale));
    }

    /// No op may be applied until the caller has read the marked keys.
    pub fn take_marks(&self) -> TakenMarks {
        let marks = &self.context.index_marks;
        let mut marked = marks.marked.lock();
        marks.dirty_count.store(0, Relaxed);
        let bytes = marks.dirty_bytes.swap(0, Relaxed);
        let dirty = std::mem::take(&mut marked.dirty).into_iter().collect();
        TakenMarks { count: marks.count.load(Relaxed), dirty, stale: std::mem::take(&mut marked.stale), bytes }
    }
}

impl Bucket {
    /// § A change of ownership makes even an empty bucket stale, so that a search waits for a cut that knows of it.
    pub(super) fn set_state(&mut self, state: SlotState) {
        if std::mem::replace(&mut self.state, state) != state && !planted::is(Bug::OwnershipLeavesNoMark) {
            self.mark_stale();
        }
    }

    /// § To be called whenever this database's keys are replaced without `before_change`.
    pub(super) fn mark_stale(&self) {
        if self.hooks.load(Relaxed) & INDEXED != 0 {
            let marks = &self.context.index_marks;
            let mut marked = marks.marked.lock();
            marked.stale.insert(self.key_slot);
            marks.count.fetch_add(1, Release);
        }
    }

    /// A bucket that is not owned needs no marks, because it turns stale when it becomes owned.
    pub(super) fn mark_dirty(&self, record: &Record) {
        if self.state == SlotState::Owned {
            self.context.index_marks.mark_dirty(record, self.key_slot);
        }
    }
}

impl Marked {
    fn covers(&self, key: &[u8]) -> bool {
        let candidates = &self.prefixes[..self.prefixes.partition_point(|prefix| **prefix <= *key)];
        candidates.last().is_some_and(|prefix| key.starts_with(prefix))
    }
}
