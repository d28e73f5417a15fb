//! The graphs of one replica's large vector sets. They are local, and apply neither reads nor changes them.
//!
//! The first search of a large set asks for a graph. A task of the replica (`group/replica/graph_keeper.rs`) then calls
//! [`VectorGraphs::keep_up`], which builds the graph in short steps, follows the set's changes, and drops the graph
//! when the key is gone. Searches do not wait for it to catch up (`graph.rs`). A keyspace without that task, such as
//! the copy on which a transaction runs, has no graphs.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_keyspace::types::vector_set::VectorSet;
use kvorum_keyspace::{Keyspace, Lookup, Time, ValueType};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;
use kvorum_search::Allowance;
use parking_lot::{Mutex, RwLock};

use super::graph::SetGraph;
use super::nearest::{Hit, Query};

/// A smaller set is scanned about as fast as a graph is walked. A set keeps its graph down to half of this.
const LEN_MIN: usize = 8192;
/// How many vectors one step takes into a graph, and how many it links.
const STEP_VECTORS: usize = 64;

/// A database and a key.
type Address = (u8, Vec<u8>);

pub struct VectorGraphs {
    graphs: Mutex<BTreeMap<Address, Arc<RwLock<SetGraph>>>>,
    /// Called when a graph is asked for.
    wake: Box<dyn Fn() + Send + Sync>,
    /// `LEN_MIN`, which tests lower.
    pub(super) len_min: usize,
}

/// What one call of [`VectorGraphs::keep_up`] has found.
#[derive(Debug, Default)]
pub struct GraphProgress {
    pub has_worked: bool,
    /// The memory of all graphs.
    pub bytes: u64,
}

impl VectorGraphs {
    pub fn new(wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self { graphs: Mutex::default(), wake: Box::new(wake), len_min: LEN_MIN }
    }

    pub fn is_empty(&self) -> bool {
        self.graphs.lock().is_empty()
    }

    /// Blocks. Does one step of each graph's upkeep. Only one caller may do so at a time.
    ///
    /// § A graph is optional, so it must not take the last memory. It grows only while all that it still lacks would
    /// fit into half of `available_bytes`.
    pub fn keep_up(&self, keyspace: &Keyspace, mut available_bytes: u64, memory: &dyn Allowance) -> GraphProgress {
        let graphs = self.graphs.lock().clone();
        let mut progress = GraphProgress::default();
        for (address, graph) in graphs {
            let Some(set) = stored_set(keyspace, &address).filter(|set| set.len() >= self.len_min / 2) else {
                self.graphs.lock().remove(&address);
                continue;
            };
            let lacking_bytes = graph.read().lacking_bytes(&set);
            let fits = lacking_bytes <= available_bytes / 2;
            available_bytes -= if fits { lacking_bytes } else { 0 };
            let is_ready = graph.read().index.unlinked_count() < STEP_VECTORS;
            progress.has_worked |= follow(&graph, set, if fits && is_ready { STEP_VECTORS } else { 0 }, memory);
            for _ in 0..STEP_VECTORS {
                let Some(mut upkeep) = graph.read().index.plan_upkeep() else { break };
                let is_paid = upkeep.pay(memory);
                graph.write().index.apply_upkeep(upkeep);
                if !is_paid {
                    break;
                }
                progress.has_worked = true;
            }
            progress.bytes += graph.read().bytes();
        }
        progress
    }

    /// Blocks. Frees all graphs. Searches scan their sets, and ask for graphs again.
    pub fn clear(&self) {
        let graphs = std::mem::take(&mut *self.graphs.lock());
        drop(graphs);
    }

    /// Searches `set`, which is a clone of this key's value. `None` if the set has to be scanned.
    pub(super) fn search(
        &self,
        (database, key): (u8, &[u8]),
        set: &VectorSet,
        query: Query<'_>,
        effort: usize,
    ) -> Option<Vec<Hit>> {
        let address = (set.len() >= self.len_min / 2).then(|| (database, key.to_vec()))?;
        let known = self.graphs.lock().get(&address).cloned();
        if known.is_none() && set.len() >= self.len_min {
            self.graphs.lock().entry(address).or_insert_with(|| Arc::new(RwLock::new(SetGraph::new(set.settings()))));
            (self.wake)();
        }
        let candidates = known?.read().candidates(set, query, effort)?;
        Some(candidates.rank(set, query))
    }
}

/// Brings the graph up to date with the set, and says whether that has changed it.
///
/// § A graph that has no memory to follow its set is dropped, because it keeps the replaced vectors alive.
fn follow(graph: &RwLock<SetGraph>, set: VectorSet, added_max: usize, memory: &dyn Allowance) -> bool {
    let plan = |added_max| {
        let graph = graph.read();
        graph.plan(&set, added_max).filter(|update| memory.spend(graph.growth_bytes(update)).is_ok())
    };
    let Some(mut update) = plan(added_max).or_else(|| plan(0)) else {
        let old = std::mem::replace(&mut *graph.write(), SetGraph::new(set.settings()));
        drop(old);
        return true;
    };
    // A writer holds up all searches until the slowest has ended.
    if !update.is_idle {
        graph.write().apply(&mut update);
    }
    update.is_change()
}

/// The key's set as it is now, even if the key is due.
fn stored_set(keyspace: &Keyspace, (database, key): &Address) -> Option<VectorSet> {
    let collection = keyspace.read_owned(KeySlot::of_key(key), *database, |bucket| {
        match bucket.peek(key, Time::new(Timestamp(0), Timestamp(0))) {
            Lookup::Hit(entry) => entry.collection(),
            Lookup::Miss | Lookup::Due => None,
        }
    });
    collection?.filter(|collection| collection.value_type() == ValueType::VectorSet).map(VectorSet::from)
}
