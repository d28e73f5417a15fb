//! The indexer: the task that keeps a replica's search indexes (`group/indexing/`).
//!
//! Every replica has one, so that a new leader can answer searches at once. Without an index it sleeps.

use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::{blocking, failpoints};
use kvorum_runtime::clock::until_tick;

use crate::indexing::{
    CachePart, Cut, Cutter, Definitions, Evictable, MemoryBudget, Sizes, Space, Upkept, backlog_bytes_max,
};
use crate::replica::handle::Group;
use crate::replica::index_memory::IndexMemory;

const TICK: Duration = Duration::from_millis(100);
/// How long writes gather for one cut, unless a search or the proposer waits for them.
const GATHERING: Duration = Duration::from_millis(5);
/// What a cut extracts ahead takes at most this part of the free memory. The rest is for the indexes' entries.
const AHEAD_PART: usize = 4;

struct Indexer {
    group: Arc<Group>,
    cutter: Cutter,
    memory: IndexMemory,
}

/// Runs until it is aborted with its group, or the runtime shuts down.
pub(super) async fn keep_indexes(group: Arc<Group>, memory: IndexMemory) {
    let indexer = Indexer { group: group.clone(), cutter: Cutter::default(), memory };
    tokio::select! {
        biased;
        _ = indexer.run() => (),
        () = keep_graphs(&group) => (),
    }
}

/// Links and sweeps vectors beside the cuts, so that neither can starve the other.
async fn keep_graphs(group: &Group) {
    loop {
        group.indexing.upkeep_due.notified().await;
        let shared = group.indexing.clone();
        let memory = MemoryBudget::empty(&group.memory.ledger);
        let Ok(Upkept { has_worked, lacks_memory }) = blocking(move || shared.indexes.keep_up(&memory)).await else {
            return;
        };
        if lacks_memory && !has_worked {
            tokio::time::sleep(TICK).await;
        }
        if has_worked || lacks_memory {
            group.indexing.upkeep_due.notify_one();
        }
    }
}

impl Indexer {
    async fn run(mut self) -> Option<()> {
        let state = self.group.state.clone();
        let indexing = self.group.indexing.clone();
        loop {
            while self.cutter.is_idle() && self.memory.is_idle() && indexing.definitions.lock().1.is_empty() {
                indexing.cut_wanted.notified().await;
            }
            let applied = state.progress.next_applied();
            let space = self.group.index_space();
            state.keyspace.limit_index_backlog(space.backlog_bytes_max() as usize);
            let cut = self.take_cut(&space).await?;
            indexing.set_overdue(self.cutter.overdue(state.keyspace.index_backlog().bytes_max));
            indexing.cut_taken.notify_one();
            self.memory.store().await;
            let has_more = cut.has_more;
            let data_bytes = cut.data_bytes;
            let is_change = indexing.indexes.is_changed_by(&cut);
            let is_starved = cut.is_starved;
            let mut shortfalls = Vec::new();
            if is_change {
                failpoints::before("index", self.group.id().0).await;
                let shared = indexing.clone();
                let memory = MemoryBudget::new(&self.group.memory.ledger);
                let ahead_bytes = usize::try_from(space.balance.free_bytes).unwrap_or(0) / AHEAD_PART;
                let entered = blocking(move || shared.indexes.enter(cut, &memory, ahead_bytes)).await.ok()?;
                if entered.has_news {
                    indexing.cut_entered.notify_waiters();
                    indexing.upkeep_due.notify_one();
                }
                shortfalls = self.cutter.note_entered(entered);
            }
            self.group.end_first_scans();
            // Defragmentation marks keys without an entry, and waits for the cuts.
            let may_be_marked = is_change && shortfalls.is_empty();
            let has_more = has_more && shortfalls.is_empty();
            if !is_starved || !shortfalls.is_empty() {
                self.memory.note_attempt(shortfalls, &space);
            }
            state.index_footprint.note(self.sizes(data_bytes, &space));
            if is_change && self.group.memory.is_active() {
                self.group.memory.refresh();
            }
            if has_more {
                tokio::task::yield_now().await;
                continue;
            }
            let gathered = async {
                if !may_be_marked {
                    let _ = tokio::time::timeout(until_tick(TICK), applied).await;
                }
                tokio::time::sleep(GATHERING).await;
            };
            tokio::select! {
                biased;
                () = indexing.cut_wanted.notified() => (),
                () = gathered => (),
            }
        }
    }

    /// § A cut is taken between two entries, and outside the install of a snapshot. During an install, and during the
    /// replay at the start, the buckets are of different ages. The replica then has no indexes, which also frees the
    /// records that an install replaces.
    async fn take_cut(&mut self, space: &Space) -> Option<Cut> {
        let state = &self.group.state;
        let _turn = state.apply_turn.acquire().await.ok()?;
        let (definitions, allowance) = self.memory.plan(&self.cutter, space);
        let mut take =
            |definitions: &Definitions| self.cutter.take(&state.keyspace, definitions, state.stamp(), allowance);
        let cut = state.has_replayed().then(|| state.progress.read_outside_installs(|| take(&definitions))).flatten();
        Some(cut.unwrap_or_else(|| take(&Definitions::new())))
    }

    /// § An index counts as protected unless it can cover only cache keys. Indexes cover database 0.
    fn cache_part(&self) -> Option<CachePart> {
        let list = Some(self.group.memory.policy_and_list().1).filter(|list| !list.is_empty())?;
        let definitions = self.group.indexing.definitions.lock().1.clone();
        let of_cache =
            definitions.iter().filter(|(_, one)| one.prefixes.iter().all(|prefix| list.is_all_cache(0, prefix)));
        let index_bytes =
            of_cache.filter_map(|(id, _)| self.group.indexing.indexes.status(*id)).map(|one| one.bytes).sum();
        Some(CachePart { index_bytes, data_bytes: self.group.keyspace().cache_counters().bytes })
    }

    /// § Unless any key may be evicted, the memory that a backfill still needs counts as used. Writes would take it
    /// otherwise, and the index of a full node could never be built again. No memory is set aside for an index on
    /// trial.
    fn sizes(&self, data_bytes: u64, space: &Space) -> Sizes {
        let indexes = &self.group.indexing.indexes;
        let suspended = self.group.indexing.suspended.lock().clone();
        let backlog_bytes_max = backlog_bytes_max(space.limit_bytes);
        let cache = self.cache_part();
        let sizes = Sizes { index_bytes: indexes.bytes(), reserved_bytes: 0, data_bytes, backlog_bytes_max, cache };
        let may_refuse = space.evictable != Evictable::All && (space.limit_bytes > 0 || space.is_tight());
        if may_refuse {
            sizes.reserving(indexes.bytes_to_come(|id| !self.group.is_on_trial(*id, &suspended)))
        } else {
            sizes
        }
    }
}
