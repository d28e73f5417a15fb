//! One replica of one data group: what the rest of the node calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::clock::{Boottime, Timestamp};
use crate::cluster::{DiskSpace, GroupId, ReplicaId};
use crate::command::{OpCode, plan_expire_due};
use crate::keyspace::{Keyspace, Time};
use crate::planted::{self, Bug};
use crate::protocol::Protocol;
use crate::raft::group::election::won;
use crate::raft::group::liveness::Liveness;
use crate::raft::group::read_rounds::ReadRounds;
use crate::raft::lease::{Acks, LeaseGuard};
use crate::raft::log::GroupLog;
use crate::raft::memory::{Account, MemoryAccounts};
use crate::raft::proposal::{Chunk, ChunkOutcome, Cue, Submissions};
#[cfg(test)]
use crate::raft::state_machine::Witnessed;
use crate::raft::state_machine::{GroupRaft, GroupState};
use crate::raft::types::LogId;
use crate::slot::KeySlot;

const STAMP_WAIT_MAX: Duration = Duration::from_millis(500);
/// Between looks for answers to heartbeats, which are on their way.
const CONFIRMATION_POLL: Duration = Duration::from_millis(1);
/// A replica this close to its leader's log catches up in no time.
pub const LAG_ENTRIES_MAX: u64 = 64;

/// The group cannot answer here: it has no leader, or leads elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this replica does not lead its group")]
pub struct NoLeader;

/// What a transfer of leadership came to.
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

/// Asks the lease task for a transfer.
#[derive(Debug)]
pub struct TransferRequest {
    pub target: ReplicaId,
    pub done: oneshot::Sender<Result<(), TransferError>>,
}

#[derive(Debug)]
pub struct Group {
    pub(in crate::raft) state: Arc<GroupState>,
    pub(in crate::raft) raft: GroupRaft,
    pub(in crate::raft) log: GroupLog,
    pub(in crate::raft) queue: Submissions,
    pub(super) transfers: mpsc::Sender<TransferRequest>,
    pub(in crate::raft) leads: watch::Receiver<bool>,
    pub(in crate::raft) acks: Arc<Acks>,
    pub(super) liveness: Arc<Liveness>,
    pub(super) memory: Arc<MemoryAccounts>,
    pub(in crate::raft) account: Arc<Account>,
    pub(super) read_index_wait: Duration,
    pub(super) read_rounds: ReadRounds,
    /// See `has_caught_up`.
    pub(super) caught_up: AtomicBool,
    /// The worker that applies its entries.
    pub runtime: tokio::runtime::Handle,
}

impl Group {
    pub fn id(&self) -> GroupId {
        self.state.id
    }

    pub fn replica(&self) -> ReplicaId {
        self.state.replica
    }

    pub fn keyspace(&self) -> &Keyspace {
        &self.state.keyspace
    }

    pub(in crate::raft) fn state(&self) -> &Arc<GroupState> {
        &self.state
    }

    /// (term, replica) of the leadership that this replica knows of.
    #[cfg(test)]
    pub fn elected(&self) -> Option<(u64, u64)> {
        let metrics = self.raft.server_metrics();
        let vote = metrics.borrow_watched().vote;
        vote.committed.then_some((vote.leader_id.term, vote.leader_id.node_id))
    }

    /// What openraft says of itself.
    #[cfg(test)]
    pub fn metrics(&self) -> String {
        self.raft.metrics().borrow_watched().to_string()
    }

    /// Whom a leader sends entries to first.
    #[cfg(test)]
    pub fn front(&self) -> Vec<ReplicaId> {
        self.acks.front()
    }

    /// The last entry that the replica's own snapshot covers.
    #[cfg(test)]
    pub fn snapshot_index(&self) -> u64 {
        self.log.snapshot().map_or(0, |log_id| log_id.index)
    }

    /// What was applied since the last call.
    #[cfg(test)]
    pub fn take_witnessed(&self) -> Vec<Witnessed> {
        std::mem::take(&mut *self.state.witnessed.lock())
    }

    pub(in crate::raft) fn raft(&self) -> &GroupRaft {
        &self.raft
    }

    /// True while this replica leads and takes proposals.
    pub fn leads(&self) -> bool {
        *self.leads.borrow()
    }

    /// Changes with every slot that begins or ends to be served; `None` while one waits for a move's outcome, and whoever reads all
    /// slots has to wait too.
    pub fn slot_version(&self) -> Option<u64> {
        self.state.slot_version()
    }

    /// The fewest followers that have an entry when it is committed.
    pub(crate) fn quorum_follower_count(&self) -> usize {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let voter_sets = metrics.membership_config.membership().get_joint_config();
        voter_sets.iter().map(|voters| voters.len() / 2).max().unwrap_or(0)
    }

    /// Too many of the group's nodes are short of disk space; see `raft/log/space.rs`. Meant for a leader.
    pub fn refuses_writes(&self) -> bool {
        self.state.is_short_of_space()
    }

    /// Whether a command must be answered with OOM before anything is logged. `bytes` returns how much the command may
    /// add, or `None` if it is allowed when memory is full. It is not called without a limit. Meant for a leader.
    pub fn lacks_memory(&self, bytes: impl FnOnce() -> Option<u64>) -> bool {
        let limit_bytes = self.memory.limit_bytes();
        limit_bytes > 0 && bytes().is_some_and(|bytes| self.memory.refuses(self.id(), bytes, limit_bytes))
    }

    /// Whether a snapshot is being installed. The data is then cleared or partial, whatever the applied index says.
    #[cfg(test)]
    pub fn is_installing(&self) -> bool {
        self.state.progress.read_outside_installs(|| ()).is_none()
    }

    /// So many cannot write that nothing is proposed for reads either that find a key past due. Meant for a leader.
    pub fn refuses_expiry(&self) -> bool {
        self.state.has_no_space()
    }

    /// What both come to, for whoever plans around the group. Meant for a leader.
    pub fn space(&self) -> DiskSpace {
        match (self.refuses_writes(), self.refuses_expiry()) {
            (false, false) => DiskSpace::Enough,
            (true, false) => DiskSpace::Low,
            (_, true) => DiskSpace::Ended,
        }
    }

    /// § Whether the group can do without another voter, as far as this one goes: since its process started, what is applied here has once come close to what a quorum
    /// has committed. How far that is, a voter hears with each heartbeat, and not before the first one. A learner counts in no quorum.
    pub(in crate::raft) fn has_caught_up(&self) -> bool {
        let applied = self.state.applied();
        let is_close = || {
            let committed = self.raft.metrics().borrow_watched().cluster_committed.max(*self.state.heard_commit.lock());
            let index = applied.log_id.map_or(0, |log_id| log_id.index);
            committed.is_some_and(|committed| committed.index <= index + LAG_ENTRIES_MAX)
        };
        let is_voter = applied.membership.voter_ids().any(|voter| voter == self.state.replica.0);
        // One that others commit without may be behind now and then under load.
        if is_voter && !self.caught_up.load(Ordering::Relaxed) && is_close() {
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

    /// (term, replica) of this replica's own leadership, if it has one. § Not its vote's: it may have voted for a successor that it knows nothing of yet.
    pub fn leadership(&self) -> Option<(u64, u64)> {
        let leader = won(&self.raft, self.state.found_term)?;
        Some((leader.term, leader.node_id))
    }

    /// It has its founding slots, as far as this replica has applied.
    pub fn is_founded(&self) -> bool {
        self.state.is_founded()
    }

    /// Bytes of the log's entries that are not purged.
    pub fn log_bytes(&self) -> u64 {
        self.log.bytes()
    }

    /// Those of them that the newest snapshot covers.
    pub fn covered_log_bytes(&self) -> u64 {
        self.log.bytes().saturating_sub(self.log.bytes_since_snapshot())
    }

    /// Some if reads may be answered here now, subject to `LeaseGuard::confirm` afterwards.
    pub fn lease(&self) -> Option<LeaseGuard<'_>> {
        self.state.lease.get()
    }

    /// The times a read is answered at: what the log has passed, and the group clock.
    pub fn time(&self) -> Time {
        self.time_at(Boottime::now())
    }

    /// Like [`Self::time`], for requests that had all arrived by `now`. The stamp is still the newest.
    pub(crate) fn time_at(&self, now: Boottime) -> Time {
        let stamp = self.state.stamp();
        if planted::is(Bug::ExpiryByLocalClock) {
            let wall = Timestamp::wall_now().max(stamp);
            return Time::new(wall, wall);
        }
        Time::new(stamp, self.state.clock.now(now).max(stamp))
    }

    /// § For a node whose observer has just become interested: every change from now on is reported.
    pub fn observe_at_once(&self) {
        self.state.reporter.listen(self.keyspace());
    }

    /// Tells the node's observer of a read that is about to be answered without the log.
    pub fn report_cue(&self, cue: Cue) {
        self.state.reporter.report_cue(cue, self.keyspace(), self.time());
    }

    /// An empty chunk that takes the ops of the cluster's present feature level. The level never falls, so the entry
    /// that carries the chunk has at least that level.
    pub fn new_chunk(&self, protocol: Protocol) -> Chunk {
        Chunk::at_level(protocol, self.state.level.load(Ordering::Relaxed))
    }

    /// Afterwards the local state covers everything acknowledged before the call (Raft section 6.4, ReadIndex).
    pub async fn read_index(&self) -> Result<(), NoLeader> {
        let begun = self.confirm_by_quorum().await?;
        self.liveness.in_time(Instant::now(), self.state.progress.reach(begun)).await.ok_or(NoLeader)
    }

    /// Confirms the leadership by a round of heartbeats, and returns the last entry that a client may know of.
    ///
    /// § Reads may follow at once, as under a lease. The leader has applied an entry of its own, and no client learns of
    /// a later op before the leader has applied it (`raft/lease/progress.rs`).
    ///
    /// § openraft counts an answer as of the newest request that ends at the same entry, also of one that was not answered, or not even sent, yet: two answers
    /// that sat in sockets while this leader stood still would confirm it after another was elected. What counts is what `raft/lease/acks.rs` has heard.
    pub(in crate::raft) async fn confirm_by_quorum(&self) -> Result<Option<LogId>, NoLeader> {
        let asked = Boottime::now();
        let read = async {
            while planted::leadership_goes_on() && !self.state.has_replayed() {
                tokio::time::sleep(CONFIRMATION_POLL).await;
            }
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

    /// For a client's read that the lease did not cover: confirms the leadership, and counts the miss unless this node has no leases.
    pub async fn read_past_lease(&self) -> Result<(), NoLeader> {
        self.confirm_by_quorum().await?;
        if self.state.lease.is_given() {
            self.state.metrics.lease_misses.increment(1);
        }
        Ok(())
    }

    /// True if this replica led at some time during the call, by its lease or, where it has none, by a ReadIndex: one that is cut off does not know.
    pub async fn confirms_leadership(&self) -> bool {
        let is_leased = self.lease().is_some_and(|lease| lease.confirm());
        is_leased || self.confirm_by_quorum().await.is_ok()
    }

    /// Sets the gauges of this replica. `is_led`: the group has a leader that hears from its quorum.
    pub fn sample_metrics(&self, term: u64, is_led: bool) {
        let (metrics, counters) = (&self.state.metrics, self.state.keyspace.counters());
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
    /// the future abandons the reply, and of the ops those that were not proposed yet.
    pub async fn submit(&self, chunk: Chunk) -> ChunkOutcome {
        let since = Instant::now();
        let enqueued = match self.queue.try_enqueue(chunk) {
            Ok(outcome) => Some(outcome),
            // Boxed, because its state holds the chunk several times and would be copied with every caller's.
            Err(chunk) => Box::pin(self.liveness.in_time(since, self.queue.enqueue(*chunk))).await.flatten(),
        };
        // What found no room, or no proposer, did not happen.
        let Some(outcome) = enqueued else { return ChunkOutcome::Reroute };
        self.liveness.in_time(since, outcome).await.and_then(Result::ok).unwrap_or(ChunkOutcome::Unknown)
    }

    /// See [`Liveness::is_at_long_work`].
    pub(crate) fn is_at_long_work(&self) -> bool {
        self.liveness.is_at_long_work()
    }

    /// Logs the group's time: an op without effect. Whatever becomes of it, it does not take long. Whether it was committed for certain.
    pub(in crate::raft) async fn stamp(&self) -> bool {
        let outcome = tokio::time::timeout(STAMP_WAIT_MAX, self.submit(chunk_without_effect())).await;
        matches!(outcome, Ok(ChunkOutcome::Replied { .. }))
    }

    /// Commits an entry that is synced in every fsync mode. A replica that has acknowledged it has all earlier entries on
    /// its disk.
    pub async fn sync_log(&self) -> Result<(), NoLeader> {
        let mut chunk = chunk_without_effect();
        chunk.durable = true;
        if matches!(self.submit(chunk).await, ChunkOutcome::Replied { .. }) { Ok(()) } else { Err(NoLeader) }
    }

    /// Hands leadership to `target`; returns when the target leads or the transfer has failed.
    pub async fn transfer(&self, target: ReplicaId) -> Result<(), TransferError> {
        // A target that was away knows the group's time only from an entry that it gets in time.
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
