//! The indexer: the task that keeps a replica's search indexes (`raft/indexing/`), and the proposer's wait for it.
//!
//! Every replica has one, so that a new leader can answer searches at once. Without an index it sleeps.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::clock::until_tick;
use crate::keyspace::DIRTY_KEYS_MAX;
use crate::raft::blocking::blocking;
use crate::raft::failpoints;
use crate::raft::group::handle::Group;
use crate::raft::group::proposer::Proposer;
use crate::raft::indexing::{Cut, Cutter, Definitions, Indexes, Room, Sizes};

const TICK: Duration = Duration::from_millis(100);
/// How long writes gather for one cut, unless a search or the proposer waits for them.
const GATHERING: Duration = Duration::from_millis(5);
/// The proposer waits while this many keys or bytes are dirty. The margin to the keyspace's limit is for the entries in
/// flight, and for followers, which never wait.
const BACKLOG_KEYS_MAX: usize = DIRTY_KEYS_MAX / 8;
const BACKLOG_BYTES_MAX: u64 = 8 << 20;
/// With a memory limit, the backlog and one cut's backfill are each at most this part of the limit.
const STEP_PART: u64 = 64;
/// A backfill goes on until the node is above its limit by this part plus these bytes. A node that was full before a
/// restart is a little above its limit, takes some writes before its backfills begin, and must be able to finish them.
const EXCESS_PART: u64 = 32;
const EXCESS_BYTES: u64 = 16 << 20;
/// A backfill counts as paused when evictions have made no room for this long.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(1);
/// Searches that run at once in one replica. Each takes a thread.
const SEARCHES_MAX: usize = 16;

/// What the indexer shares with the replica's searches and its proposer.
#[derive(Debug)]
pub(super) struct Indexing {
    pub indexes: Indexes,
    /// The indexes that should exist, and the version of that list.
    pub definitions: Mutex<(u64, Arc<Definitions>)>,
    /// Asks for a cut without delay.
    pub cut_wanted: Notify,
    /// Wakes the searches when a cut has entered the indexes.
    pub cut_entered: Notify,
    pub searches: Arc<Semaphore>,
    cut_taken: Notify,
    upkeep_due: Notify,
}

struct Indexer {
    group: Arc<Group>,
    cutter: Cutter,
    /// Since when the node has had no room for backfills.
    full_since: Option<Instant>,
}

impl Default for Indexing {
    fn default() -> Self {
        Self {
            indexes: Indexes::default(),
            definitions: Mutex::default(),
            cut_wanted: Notify::new(),
            cut_entered: Notify::new(),
            searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
            cut_taken: Notify::new(),
            upkeep_due: Notify::new(),
        }
    }
}

/// Runs until it is aborted with its group, or the runtime shuts down.
pub(super) async fn keep_indexes(group: Arc<Group>) {
    let indexing = group.indexing.clone();
    tokio::select! {
        biased;
        _ = Indexer { group, cutter: Cutter::default(), full_since: None }.run() => (),
        () = keep_graphs(indexing) => (),
    }
}

/// Links and sweeps vectors beside the cuts, so that neither can starve the other.
async fn keep_graphs(indexing: Arc<Indexing>) {
    loop {
        let shared = indexing.clone();
        indexing.upkeep_due.notified().await;
        match blocking(move || shared.indexes.keep_up()).await {
            Ok(true) => indexing.upkeep_due.notify_one(),
            Ok(false) => (),
            Err(_) => return,
        }
    }
}

impl Indexer {
    async fn run(mut self) -> Option<()> {
        let (state, indexing) = (self.group.state.clone(), self.group.indexing.clone());
        loop {
            while self.cutter.is_idle() && indexing.definitions.lock().1.is_empty() {
                indexing.cut_wanted.notified().await;
            }
            let applied = state.progress.next_applied();
            let cut = self.take_cut().await?;
            indexing.cut_taken.notify_one();
            let (has_more, data_bytes, is_change) =
                (cut.has_more, cut.data_bytes, indexing.indexes.is_changed_by(&cut));
            if is_change {
                failpoints::before("index", self.group.id().0).await;
                let shared = indexing.clone();
                blocking(move || shared.indexes.enter(cut)).await.ok()?;
                indexing.cut_entered.notify_waiters();
                indexing.upkeep_due.notify_one();
            }
            state.index_footprint.note(self.sizes(data_bytes));
            if is_change && self.group.memory.is_active() {
                self.group.memory.refresh();
            }
            if has_more {
                tokio::task::yield_now().await;
                continue;
            }
            let gathered = async {
                let _ = tokio::time::timeout(until_tick(TICK), applied).await;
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
    async fn take_cut(&mut self) -> Option<Cut> {
        let (room, state) = (self.room(), &self.group.state);
        let _turn = state.apply_turn.acquire().await.ok()?;
        let definitions = self.group.indexing.definitions.lock().1.clone();
        let mut take = |definitions: &Definitions| self.cutter.take(&state.keyspace, definitions, state.stamp(), room);
        let cut = state.has_replayed().then(|| state.progress.read_outside_installs(|| take(&definitions))).flatten();
        Some(cut.unwrap_or_else(|| take(&Definitions::new())))
    }

    /// § Unless any key may be evicted, the room that a backfill still needs counts as used. Writes would take it
    /// otherwise, and the index of a full node could never be built again.
    fn sizes(&self, data_bytes: u64) -> Sizes {
        let (memory, indexes) = (&self.group.memory, &self.group.indexing.indexes);
        let backlog_bytes_max = backlog_bytes_max(memory.limit_bytes());
        let sizes = Sizes { index_bytes: indexes.bytes(), reserved_bytes: 0, data_bytes, backlog_bytes_max };
        let may_refuse = memory.limit_bytes() > 0 && memory.policy().is_none_or(|policy| policy.is_volatile);
        if may_refuse { sizes.reserving(indexes.bytes_to_come()) } else { sizes }
    }

    fn room(&mut self) -> Room {
        let (memory, limit_bytes) = (&self.group.memory, self.group.memory.limit_bytes());
        let excess_bytes = || memory.used_bytes().saturating_sub(memory.reserved_bytes().saturating_add(limit_bytes));
        if limit_bytes == 0 || excess_bytes() <= limit_bytes / EXCESS_PART + EXCESS_BYTES {
            self.full_since = None;
            return Room::Bytes(step_bytes(limit_bytes));
        }
        let waited = self.full_since.get_or_insert_with(Instant::now).elapsed();
        if waited < ROOM_WAIT_MAX { Room::Awaited } else { Room::Lacking }
    }
}

impl Proposer {
    #[inline]
    pub(super) fn outruns_indexer(&self) -> bool {
        let backlog = self.state.keyspace.index_backlog();
        backlog.key_count > 0
            && (backlog.key_count >= BACKLOG_KEYS_MAX
                || backlog.bytes as u64 >= backlog_bytes_max(self.evictor.memory.limit_bytes()))
    }

    /// Waits until the indexer has taken the dirty keys, or the leadership changes.
    pub(super) async fn await_indexer(&mut self) {
        self.close_entry().await;
        while self.outruns_indexer() && *self.evictor.account.leads.borrow() {
            self.indexing.cut_wanted.notify_one();
            tokio::select! {
                biased;
                _ = self.intake.changed() => return,
                () = self.indexing.cut_taken.notified() => (),
            }
        }
    }
}

fn backlog_bytes_max(limit_bytes: u64) -> u64 {
    step_bytes(limit_bytes).min(BACKLOG_BYTES_MAX)
}

fn step_bytes(limit_bytes: u64) -> u64 {
    if limit_bytes == 0 { u64::MAX } else { limit_bytes.div_ceil(STEP_PART) }
}
