//! What a replica's indexer shares with its searches and its proposer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use kvorum_runtime::collections::SortedMap;
use kvorum_search::Definition;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::indexing::cut::{Definitions, IndexId};
use crate::indexing::indexes::Indexes;
use crate::indexing::suspensions::Phase;

/// The proposer waits while this many bytes are dirty.
const BACKLOG_BYTES_MAX: u64 = 8 << 20;
/// With a memory limit, the backlog and one cut's backfill are each at most this part of the limit.
const STEP_PART: u64 = 64;
/// Searches that run at once in all indexes of one replica. Each takes a thread.
const SEARCHES_MAX: usize = 48;

#[derive(Debug)]
pub struct Indexing {
    pub indexes: Indexes,
    /// The indexes that should exist, and the version of that list.
    pub definitions: Mutex<(u64, Arc<Definitions>)>,
    /// The id of the newest index that the replica has started and caught up with.
    pub inherited_id: Mutex<Option<u64>>,
    /// The indexes that were created under this replica's present leadership, until they are whole for the first time.
    pub first_scans: Mutex<BTreeSet<IndexId>>,
    /// The indexes that were suspended, until they are whole again.
    pub suspended: Mutex<SortedMap<IndexId, Phase>>,
    /// Asks for a cut without delay.
    pub cut_wanted: Notify,
    /// Wakes the searches when a cut has entered the indexes.
    pub cut_entered: Notify,
    pub searches: Arc<Semaphore>,
    pub cut_taken: Notify,
    pub upkeep_due: Notify,
    /// The indexes that a slow query keeps so far behind that the writes of their keys wait.
    overdue: Mutex<Vec<Arc<Definition>>>,
    has_overdue: AtomicBool,
}

impl Indexing {
    pub fn set_overdue(&self, definitions: Vec<Arc<Definition>>) {
        self.has_overdue.store(!definitions.is_empty(), Relaxed);
        *self.overdue.lock() = definitions;
    }

    /// Hot path.
    #[inline]
    pub fn overdue(&self) -> Vec<Arc<Definition>> {
        if self.has_overdue.load(Relaxed) { self.overdue.lock().clone() } else { Vec::new() }
    }
}

impl Default for Indexing {
    fn default() -> Self {
        Self {
            indexes: Indexes::default(),
            definitions: Mutex::default(),
            inherited_id: Mutex::default(),
            first_scans: Mutex::default(),
            suspended: Mutex::default(),
            cut_wanted: Notify::new(),
            cut_entered: Notify::new(),
            searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
            cut_taken: Notify::new(),
            upkeep_due: Notify::new(),
            overdue: Mutex::default(),
            has_overdue: AtomicBool::new(false),
        }
    }
}

pub fn backlog_bytes_max(limit_bytes: u64) -> u64 {
    step_bytes(limit_bytes).min(BACKLOG_BYTES_MAX)
}

pub fn step_bytes(limit_bytes: u64) -> u64 {
    if limit_bytes == 0 { u64::MAX } else { limit_bytes.div_ceil(STEP_PART) }
}
