//! One replica of one data group: what the rest of the node calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kvorum_command::{OpCode, Target, plan_expire_due};
use kvorum_keyspace::{Keyspace, Time};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, Protocol};
use kvorum_raft::election::won;
use kvorum_raft::log::GroupLog;
use kvorum_raft::{Acks, LeaseGuard, LogId};
use kvorum_runtime::clock::{Boottime, Timestamp};
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{DiskSpace, GroupId, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::indexing::Indexing;
use crate::memory::{Account, MemoryAccounts};
use crate::proposal::{Chunk, ChunkOutcome, Submissions, TrackingNotice};
use crate::replica::liveness::Liveness;
use crate::replica::read_rounds::ReadRounds;
use crate::replica::standby_cursors::StandbyCursors;
#[cfg(debug_assertions)]
use crate::state_machine::Witnessed;
use crate::state_machine::{EventPlace, GroupRaft, GroupState};

const STAMP_WAIT_MAX: Duration = Duration::from_millis(500);
/// How often to check whether the heartbeats of a ReadIndex have been answered.
const CONFIRMATION_POLL: Duration = Duration::from_millis(1);
/// A replica that is at most this many entries behind its leader counts as caught up.
pub const LAG_ENTRIES_MAX: u64 = 64;

/// This replica cannot answer for the group: there is no leader, or the leader is on another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this replica does not lead its group")]
pub struct NoLeader;

/// Why a transfer of leadership failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    #[error("this replica does not lead its group")]
    NotLeader,
    #[error("the target is not a voter of the group")]
    NotVoter,
    #[error("the target did not catch up in time")]
    Lagging,
    #[error("the target did not take over in time")]
    TimedOut,
}

/// Asks the leadership task for a transfer.
#[derive(Debug)]
pub struct TransferRequest {
    pub target: ReplicaId,
    pub done: oneshot::Sender<Result<(), TransferError>>,
}

#[derive(Debug)]
pub struct Group {
    pub(crate) state: Arc<GroupState>,
    pub(super) raft: GroupRaft,
    pub log: GroupLog,
    pub(crate) queue: Submissions,
    pub(super) transfers: mpsc::Sender<TransferRequest>,
    pub(crate) leads: watch::Receiver<bool>,
    pub acks: Arc<Acks>,
    pub(super) liveness: Arc<Liveness>,
    pub(super) memory: Arc<MemoryAccounts>,
    pub account: Arc<Account>,
    pub(super) indexing: Arc<Indexing>,
    pub(super) read_index_wait: Duration,
    pub(super) read_rounds: ReadRounds,
    pub(super) standby_cursors: StandbyCursors,
    /// See `has_caught_up`.
    pub(super) caught_up: AtomicBool,
    /// The entry that a requested snapshot must cover; see `request_snapshot`.
    pub(super) snapshot_wanted: AtomicU64,
    /// The worker that applies this replica's entries.
    pub runtime: tokio::runtime::Handle,
}

impl Group {
    pub fn id(&self) -> GroupId {
        self.state.id
    }

    pub fn replica(&self) -> ReplicaId {
        self.state.replica
    }

    /// Call this before a read that waits for its buckets' locks.
    pub async fn await_wide_entry(&self) {
        self.state.await_wide_entry().await;
    }

    pub fn keyspace(&self) -> &Keyspace {
        &self.state.keyspace
    }

    pub fn state(&self) -> &Arc<GroupState> {
        &self.state
    }

    /// (term, replica) of the leadership that this replica knows of.
    #[cfg(debug_assertions)]
    pub fn elected(&self) -> Option<(u64, u64)> {
        let metrics = self.raft.server_metrics();
        let vote = metrics.borrow_watched().vote;
        vote.committed.then_some((vote.leader_id.term, vote.leader_id.node_id))
    }

    /// openraft's metrics, as text.
    #[cfg(debug_assertions)]
    pub fn metrics(&self) -> String {
        self.raft.metrics().borrow_watched().to_string()
    }

    /// The followers to which this leader sends entries first.
    #[cfg(debug_assertions)]
    pub fn front(&self) -> Vec<ReplicaId> {
        self.acks.front()
    }

    /// The last entry that the replica's own snapshot covers.
    #[cfg(debug_assertions)]
    pub fn snapshot_index(&self) -> u64 {
        self.log.snapshot().map_or(0, |log_id| log_id.index)
    }

    /// Returns the entries that were applied since the last call.
    #[cfg(debug_assertions)]
    pub fn take_witnessed(&self) -> Vec<Witnessed> {
        std::mem::take(&mut *self.state.witnessed.lock())
    }

    pub(super) fn raft(&self) -> &GroupRaft {
        &self.raft
    }

    /// True while this replica leads and takes proposals.
    pub fn leads(&self) -> bool {
        *self.leads.borrow()
    }

    /// A number that changes whenever the group starts or stops serving a slot. `None` while a slot waits for a move's
    /// outcome; a caller that reads all slots must then wait too.
    pub fn slot_version(&self) -> Option<u64> {
        self.state.slot_version()
    }

    /// The fewest followers that have an entry when it is committed.
    pub fn quorum_follower_count(&self) -> usize {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let voter_sets = metrics.membership_config.membership().get_joint_config();
        voter_sets.iter().map(|voters| voters.len() / 2).max().unwrap_or(0)
    }

    /// Whether writes are refused because too many of the group's nodes are short of disk space; see
    /// `raft/log/space.rs`. Meaningful only on a leader.
    pub fn refuses_writes(&self) -> bool {
        self.state.is_short_of_space()
    }

    /// Whether a command must be answered with OOM before anything is logged. `bytes` returns how much the command may
    /// add, or `None` if it is allowed when memory is full. `bytes` is not called while no limit is near.
    /// Meaningful only on a leader.
    pub fn lacks_memory(&self, bytes: impl FnOnce() -> Option<u64>) -> bool {
        let memory = &self.memory;
        let limit_bytes = self.memory.limit_bytes();
        let is_nearly_full = self.account.is_nearly_full.load(Ordering::Relaxed);
        let is_refused = |bytes| {
            (limit_bytes > 0
                && (memory.refuses(self.id(), bytes, limit_bytes) || memory.stays_exhausted(&self.account)))
                || (is_nearly_full && memory.headroom(self.id()).is_full())
        };
        (limit_bytes > 0 || is_nearly_full) && bytes().is_some_and(is_refused)
    }

    /// Whether the group will evict keys even if nothing more is written to it, as far as this node knows.
    pub fn is_evicting(&self) -> bool {
        self.memory.demand(self.id(), 0).is_pressed || Arc::strong_count(&self.account.eviction_token) > 1
    }

    /// Whether a snapshot is being installed. The data is then cleared or partial, whatever the applied index says.
    #[cfg(debug_assertions)]
    pub fn is_installing(&self) -> bool {
        self.state.progress.read_outside_installs(|| ()).is_none()
    }

    /// Whether so many nodes are out of disk space that even a read that finds an expired key proposes no deletion.
    /// Meaningful only on a leader.
    pub fn refuses_expiry(&self) -> bool {
        self.state.has_no_space()
    }

    /// Combines `refuses_writes` and `refuses_expiry` into one value for the scheduler. Meaningful only on a leader.
    pub fn space(&self) -> DiskSpace {
        match (self.refuses_writes(), self.refuses_expiry()) {
            (false, false) => DiskSpace::Enough,
            (true, false) => DiskSpace::Low,
            (_, true) => DiskSpace::Ended,
        }
    }

    /// § Whether this replica is far enough along for the group to spare another voter. That is so if, at some time
    /// since the process started, its applied index came close to the quorum's commit index. A voter learns the commit
    /// index from heartbeats, so the answer is false before the first heartbeat. It is always true for a learner, which
    /// counts in no quorum. A voter that has dropped its keys has to catch up again.
    pub fn has_caught_up(&self) -> bool {
        let applied = self.state.applied();
        let is_close = || {
            let committed = self.raft.metrics().borrow_watched().cluster_committed.max(*self.state.heard_commit.lock());
            let index = applied.log_id.map_or(0, |log_id| log_id.index);
            committed.is_some_and(|committed| committed.index <= index + LAG_ENTRIES_MAX)
        };
        let is_voter = applied.membership.voter_ids().any(|voter| voter == self.state.replica.0);
        // The result is remembered, because under load a voter that is not needed for commits falls behind now and
        // then.
        if self.state.progress.lacks_keys() {
            self.caught_up.store(false, Ordering::Relaxed);
        } else if is_voter && !self.caught_up.load(Ordering::Relaxed) && is_close() {
            self.caught_up.store(true, Ordering::Relaxed);
        }
        !is_voter || self.caught_up.load(Ordering::Relaxed)
    }

    /// Index of the last entry applied here; covers every write acknowledged here before the call.
    pub fn applied_index(&self) -> u64 {
        self.state.applied_id().map_or(0, |id| id.index)
    }

    /// The current term as this replica knows it.
    pub fn term(&self) -> u64 {
        self.raft.server_metrics().borrow_watched().vote.leader_id.term
    }

    /// The term and replica id of this replica's own leadership, if it leads. § They are not taken from its vote, which
    /// may be for a successor that it does not know of yet.
    pub fn leadership(&self) -> Option<(u64, u64)> {
        let leader = won(&self.raft, self.state.found_term)?;
        Some((leader.term, leader.node_id))
    }

    /// Whether the group has its founding slots, as far as this replica has applied.
    pub fn is_founded(&self) -> bool {
        self.state.is_founded()
    }

    /// Bytes of the log's entries that are not purged.
    pub fn log_bytes(&self) -> u64 {
        self.log.bytes()
    }

    /// The part of `log_bytes` that the newest snapshot covers.
    pub fn covered_log_bytes(&self) -> u64 {
        self.log.bytes().saturating_sub(self.log.bytes_since_snapshot())
    }

    /// Returns a guard if the lease allows reads here now. The caller must call `LeaseGuard::confirm` after reading.
    pub fn lease(&self) -> Option<LeaseGuard<'_>> {
        self.state.lease.get()
    }

    /// The times that a read uses: the last applied stamp, and the group clock.
    pub fn time(&self) -> Time {
        self.time_at(Boottime::now())
    }

    /// Like [`Self::time`], for requests that had all arrived by `now`. The stamp is still the newest.
    #[inline]
    pub fn time_at(&self, now: Boottime) -> Time {
        let stamp = self.state.stamp();
        if planted::is(Bug::ExpiryByLocalClock) {
            let wall = Timestamp::wall_now().max(stamp);
            return Time::new(wall, wall);
        }
        Time::new(stamp, self.state.clock.now(now).max(stamp)).with_offset(self.state.calibration.offset())
    }

    /// § Reports every change from now on. Call this when the node's observer has just become interested.
    pub fn observe_at_once(&self) {
        self.state.reporter.listen(self.keyspace());
    }

    /// Where this replica's next range of keyspace events begins.
    pub fn next_event_place(&self) -> EventPlace {
        self.state.reporter.next_place()
    }

    /// Tells the node's observer of a read that is about to be answered without the log.
    pub fn report_notice(&self, notice: TrackingNotice) {
        self.state.reporter.report_notice(notice, self.keyspace(), self.time());
    }

    /// An empty chunk that takes the ops of the cluster's present feature level. The level never falls, so the entry
    /// that carries the chunk has at least that level.
    pub fn new_chunk(&self, protocol: Protocol) -> Chunk {
        Chunk::at_level(protocol, self.state.level.load(Ordering::Relaxed))
    }

    /// Whether the read has to be answered in log order, because it may look at a key whose fill is not applied yet.
    #[inline]
    pub fn awaits_fill(&self, target: Target, args: &Args<'_>) -> bool {
        self.state.fills.delay(target, args)
    }

    /// Waits until the fills that were acknowledged before the call are applied. § Call this before any read that does
    /// not ask [`Self::awaits_fill`].
    pub async fn await_fills(&self) -> Result<(), NoLeader> {
        if self.state.fills.is_empty() || Box::pin(self.await_stamp()).await { Ok(()) } else { Err(NoLeader) }
    }

    /// Waits until the local state includes everything acknowledged before the call (Raft section 6.4, ReadIndex).
    pub async fn read_index(&self) -> Result<(), NoLeader> {
        self.await_fills().await?;
        let begun = self.confirm_by_quorum().await?;
        self.liveness.in_time(Instant::now(), self.state.progress.reach(begun)).await.ok_or(NoLeader)
    }

    /// Confirms the leadership by a round of heartbeats, and returns the last entry that a client may know of.
    ///
    /// § Reads may follow at once, as under a lease. The leader has applied an entry of its own, and no client learns
    /// of a later op before the leader has applied it (`raft/lease/progress.rs`).
    ///
    /// § openraft's ReadIndex sends the heartbeats, but only the answers recorded in `raft/lease/acks.rs` count. Each
    /// is dated by its own request, so answers that sat in sockets while this leader was suspended cannot confirm it
    /// after another leader was elected.
    pub async fn confirm_by_quorum(&self) -> Result<Option<LogId>, NoLeader> {
        let asked = Boottime::now();
        let read = async {
            let leader = won(&self.raft, self.state.found_term).ok_or(NoLeader)?;
            if planted::is(Bug::ReadIndexWithoutQuorum) {
                return Ok(());
            }
            let linearizer =
                self.raft.get_read_linearizer(openraft::ReadPolicy::ReadIndex).await.map_err(|_| NoLeader)?;
            if self.state.applied_id().is_none_or(|applied| applied.leader_id != leader) {
                linearizer.await_ready(&self.raft).await.map_err(|_| NoLeader)?;
            }
            let own = self.state.replica;
            while !self.acks.confirm(leader, own, &self.state.applied().membership, asked) {
                tokio::time::sleep(CONFIRMATION_POLL).await;
                if won(&self.raft, self.state.found_term) != Some(leader) {
                    return Err(NoLeader);
                }
            }
            Ok(())
        };
        tokio::time::timeout(self.read_index_wait, read).await.unwrap_or(Err(NoLeader))?;
        Ok(self.state.progress.begun())
    }

    /// Confirms the leadership for a client's read that the lease did not cover. Counts a lease miss, unless this node
    /// uses no leases.
    pub async fn read_past_lease(&self) -> Result<(), NoLeader> {
        self.confirm_by_quorum().await?;
        if self.state.lease.is_given() {
            self.state.metrics.lease_misses.increment(1);
        }
        Ok(())
    }

    /// True if this replica led at some time during the call. The proof is its lease or else a ReadIndex, because a
    /// leader that is cut off does not know that it was replaced.
    pub async fn confirms_leadership(&self) -> bool {
        let is_leased = self.lease().is_some_and(|lease| lease.confirm());
        is_leased || self.confirm_by_quorum().await.is_ok()
    }

    /// Whether the answers of an `Unlogged` chunk are true. § They are if the leadership that evaluated them is
    /// confirmed afterwards, by its lease or a ReadIndex, since no other leader can have acknowledged a write before
    /// that.
    pub async fn confirms_unlogged(&self, leadership: (u64, u64)) -> bool {
        let is_leased = self.lease().is_some_and(|lease| lease.confirm());
        planted::is(Bug::UnloggedWithoutLease)
            || ((is_leased || Box::pin(self.read_past_lease()).await.is_ok()) && self.leadership() == Some(leadership))
    }

    /// Sets this replica's gauges. `is_led` says that the group has a leader that hears from a quorum.
    pub fn sample_metrics(&self, term: u64, is_led: bool) {
        let metrics = &self.state.metrics;
        let counters = self.state.keyspace.counters();
        metrics.is_leader.set(f64::from(u8::from(self.leads() && is_led)));
        metrics.term.set(term as f64);
        metrics.applied_index.set(self.applied_index() as f64);
        metrics.keys.set(counters.keys as f64);
        metrics.keys_with_ttl.set(counters.keys_with_ttl as f64);
        metrics.keys_expired.absolute(counters.expired);
        metrics.keys_evicted.absolute(counters.evicted);
        let (hits, misses) = self.state.keyspace.lookups();
        metrics.keyspace_hits.absolute(hits);
        metrics.keyspace_misses.absolute(misses);
    }

    /// Proposes the chunk and waits for its outcome, which is unknown only after an outage (`liveness.rs`). Dropping
    /// the future abandons the reply, and any ops that have not been proposed yet.
    pub async fn submit(&self, chunk: Chunk) -> ChunkOutcome {
        let since = Instant::now();
        let enqueued = match self.queue.try_enqueue(chunk) {
            Ok(outcome) => Some(outcome),
            // Boxed, because this future holds the chunk several times and would be copied as part of every caller's
            // future.
            Err(chunk) => Box::pin(self.liveness.in_time(since, self.queue.enqueue(*chunk))).await.flatten(),
        };
        // The chunk was never queued (the queue stayed full, or the proposer has ended), so it had no effect.
        let Some(outcome) = enqueued else { return ChunkOutcome::Reroute };
        self.liveness.in_time(since, outcome).await.and_then(Result::ok).unwrap_or(ChunkOutcome::Unknown)
    }

    /// See [`Liveness::is_at_long_work`].
    pub fn is_at_long_work(&self) -> bool {
        self.liveness.is_at_long_work()
    }

    /// Logs the group's time with an op that has no effect. Waits at most `STAMP_WAIT_MAX`, and returns true if the op
    /// is known to be committed.
    pub async fn stamp(&self) -> bool {
        tokio::time::timeout(STAMP_WAIT_MAX, self.await_stamp()).await.unwrap_or(false)
    }

    /// Like [`Self::stamp`], but waits for the outcome.
    pub async fn await_stamp(&self) -> bool {
        matches!(self.submit(chunk_without_effect()).await, ChunkOutcome::Replied { .. })
    }

    /// Commits an entry that is synced in every fsync mode. A replica that has acknowledged it has all earlier entries
    /// on its disk.
    pub async fn sync_log(&self) -> Result<(), NoLeader> {
        let mut chunk = chunk_without_effect();
        chunk.durable = true;
        if matches!(self.submit(chunk).await, ChunkOutcome::Replied { .. }) { Ok(()) } else { Err(NoLeader) }
    }

    /// Hands leadership to `target`; returns when the target leads or the transfer has failed.
    pub async fn transfer(&self, target: ReplicaId) -> Result<(), TransferError> {
        // Log the time first: a target that was away learns the group's time only from an entry that reaches it
        // promptly.
        self.stamp().await;
        let (done, receiver) = oneshot::channel();
        self.transfers.send(TransferRequest { target, done }).await.map_err(|_| TransferError::NotLeader)?;
        receiver.await.unwrap_or(Err(TransferError::NotLeader))
    }
}

pub(super) fn chunk_without_effect() -> Chunk {
    let mut chunk = Chunk::new(Protocol::Resp2);
    let key_slot = KeySlot::new(0).expect("0 is a key slot");
    chunk.push_silent(OpCode::EXPIRE_DUE, key_slot, |op| plan_expire_due(std::iter::empty::<&[u8]>(), op));
    chunk
}
