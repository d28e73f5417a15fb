//! One index behind its lock, and how its part of a cut enters it.
//!
//! § A cut never waits for memory. It keeps replaced records alive, and the evictions that could free memory wait for
//! the next cut. So its removals always enter, and the documents that get no memory are deferred.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use kvorum_keyspace::KeptRecord;
use kvorum_protocol::slot::KeySlot;
use kvorum_search::{Index, Prepared, Shortage};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::Semaphore;

use crate::indexing::content::KeyContent;
use crate::indexing::cut::{Attempt, Extent, IndexCut, Shortfall};
use crate::indexing::memory_budget::MemoryBudget;
use crate::indexing::suspensions::Obstacle;

/// How long a cut waits for the queries of one index before it goes on without that index.
const PATIENCE: Duration = Duration::from_millis(2);
/// Searches that run at once in one index. Each takes a thread.
const SEARCHES_MAX: usize = 16;

/// The lock may be held for long, and is taken only on blocking threads.
pub(super) struct Guarded {
    pub held: RwLock<Held>,
    query_count: AtomicUsize,
    pub searches: Arc<Semaphore>,
}

pub(super) struct Held {
    pub index: Index<KeyContent>,
    /// The hashes that a value keeps out of the index, and that have an expiring field. § They stay in the ledger,
    /// because that value may be the one that expires.
    unfit: BTreeMap<Bytes, KeyContent>,
}

/// A query's hold on an index.
pub(super) struct Queried<'a> {
    pub held: RwLockReadGuard<'a, Held>,
    query_count: &'a AtomicUsize,
}

/// `None` for a key that is due.
pub(super) type Document = Option<Prepared<KeyContent>>;

impl Guarded {
    pub fn new(part: &IndexCut) -> Self {
        let held = Held { index: Index::new(part.definition.clone()), unfit: BTreeMap::new() };
        Self { held: RwLock::new(held), query_count: 0.into(), searches: Arc::new(Semaphore::new(SEARCHES_MAX)) }
    }

    pub fn query(&self) -> Queried<'_> {
        let held = self.held.read();
        self.query_count.fetch_add(1, Relaxed);
        Queried { held, query_count: &self.query_count }
    }

    /// `None` if a slow query has the index. Upkeep, whose steps are short, is waited for.
    pub fn lock_for(&self, attempt: Attempt) -> Option<RwLockWriteGuard<'_, Held>> {
        if attempt == Attempt::Last {
            return Some(self.held.write());
        }
        // A simulation has no other threads, so chance stands in for a slow query.
        #[cfg(debug_assertions)]
        if kvorum_runtime::clock::simulated::clocks().is_some() && kvorum_runtime::random::draw_u64().is_multiple_of(8)
        {
            return None;
        }
        loop {
            let held = self.held.try_write_for(PATIENCE);
            if held.is_some() || self.query_count.load(Relaxed) > 0 {
                return held;
            }
        }
    }
}

impl Drop for Queried<'_> {
    fn drop(&mut self) {
        self.query_count.fetch_sub(1, Relaxed);
    }
}

impl Held {
    /// Returns what the index shows afterwards. `ahead` has the documents of the first records. After a failure the
    /// index must not be read.
    pub fn enter(
        &mut self,
        part: &IndexCut,
        ahead: Vec<Document>,
        memory: &MemoryBudget,
        shortfall: &mut Shortfall,
    ) -> Result<Extent, Shortage> {
        self.index.extend(&part.definition, part.extent.filled_count);
        if !part.cleared.is_empty() {
            part.cleared.iter().try_for_each(|key_slot| self.index.remove_key_slot(*key_slot, memory))?;
            self.unfit.retain(|key, _| part.cleared.binary_search(&KeySlot::of_key(key)).is_err());
        }
        part.removed.iter().try_for_each(|key| self.remove(key, memory))?;
        let mut ahead = ahead.into_iter();
        let mut extent = part.extent;
        for record in &part.records {
            let key = record.shared_key();
            let document = ahead.next();
            let spent_bytes = memory.spent_bytes();
            if shortfall.obstacle.is_none() {
                let document = document.map_or_else(|| prepare(part, record, memory), Ok);
                let Err(Shortage(bytes)) = document.and_then(|document| self.put(&key, document, memory)) else {
                    continue;
                };
                shortfall.obstacle = Some(Obstacle {
                    key: Bytes::copy_from_slice(&key),
                    value_type: part.ledger.reader.value_type(),
                    record_bytes: record.memory_bytes(),
                    needed_bytes: (memory.spent_bytes() - spent_bytes + bytes) as u64,
                });
            }
            // § The old version goes, so that it is not kept alive, and searches of its slot wait.
            self.remove(&key, memory)?;
            shortfall.deferred.push(record.address());
            extent.stale.insert(record.address().key_slot.slot());
            extent.stale_bucket_count = part.extent.stale_bucket_count + 1;
        }
        Ok(extent)
    }

    fn put(&mut self, key: &Bytes, document: Document, memory: &MemoryBudget) -> Result<(), Shortage> {
        let Some(document) = document else { return self.remove(key, memory) };
        match document.unfit_content().and_then(KeyContent::copy_if_fields_expire) {
            Some(content) => self.unfit.insert(key.clone(), content),
            None => self.unfit.remove(key),
        };
        self.index.try_put(document, memory)
    }

    fn remove(&mut self, key: &Bytes, memory: &MemoryBudget) -> Result<(), Shortage> {
        self.unfit.remove(key);
        self.index.try_remove(key, memory)
    }
}

pub(super) fn prepare(part: &IndexCut, record: &KeptRecord, memory: &MemoryBudget) -> Result<Document, Shortage> {
    let content = KeyContent::new(record.clone(), part.stamp, &part.ledger);
    content.map(|content| Prepared::within(&part.definition, record.shared_key(), content, memory)).transpose()
}
