//! openraft's state machine for a data group. It applies entries (`group/state_machine/apply.rs`), and builds, sends
//! and installs snapshots. Hot path.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::Stream;
use kvorum_raft::log::{Committed, GroupLog, ReplicaMarks};
use kvorum_raft::snapshot::{EntriesBehind, GroupSnapshot, SnapshotFile};
use kvorum_raft::{Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig, blocking, failpoints};
use kvorum_runtime::planted::{self, Bug};
use openraft::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};

use crate::state_machine::apply::{APPLIED_AT_ONCE, apply_entry, extra_ops_max};
use crate::state_machine::apply_memory::Thread;
use crate::state_machine::catch_up::GrowthGate;
use crate::state_machine::group_state::{Applied, GroupState};
use crate::state_machine::live_snapshot;
use crate::state_machine::snapshot::{GroupSnapshotBuilder, SnapshotStore};

/// A debug build is up to ten times slower, so it yields that much sooner. On a busy machine, a replica that replays
/// its log would otherwise keep the links on its thread silent until the peers drop them.
const BUILD_SLOWNESS: usize = if cfg!(debug_assertions) { 10 } else { 1 };

/// An entry with much extra work is *wide* from this size on, at which it can name about 50,000 keys.
const WIDE_BYTES_MIN: usize = 512 << 10;

pub type GroupRaft = openraft::Raft<TypeConfig, GroupMachine>;

#[derive(Debug)]
pub struct GroupMachine {
    pub state: Arc<GroupState>,
    pub log: GroupLog,
    /// `None` with `--storage memory`; see `live_snapshot.rs`.
    pub snapshots: Option<SnapshotStore>,
    pub gate: GrowthGate,
}

#[derive(Debug)]
pub enum SnapshotBuilder {
    File(Box<GroupSnapshotBuilder>),
    Live(Box<GroupSnapshot>, GroupLog),
}

impl GroupState {
    /// § A task on a worker calls this before it takes buckets' locks, and does not yield in between. Otherwise the
    /// worker would sleep on a lock until the wide entry ends, and send no heartbeat.
    pub(crate) async fn await_wide_entry(&self) {
        if self.keyspace.is_in_wide_entry() {
            drop(Box::pin(self.apply_turn.acquire()).await);
        }
    }
}

/// Applies a long entry on another thread. The caller holds the turn to apply.
async fn apply_elsewhere(state: &Arc<GroupState>, entry: Entry) -> io::Result<usize> {
    let is_wide = matches!(&entry.payload, EntryPayload::Normal(batch) if batch.0.len() >= WIDE_BYTES_MIN);
    let shared = state.clone();
    state.marks.iter().for_each(ReplicaMarks::expect_long_entry);
    state.keyspace.set_in_wide_entry(is_wide);
    state.is_applying_elsewhere.store(true, Relaxed);
    let applied = blocking(move || apply_entry(&shared, &entry)).await;
    state.is_applying_elsewhere.store(false, Relaxed);
    state.keyspace.set_in_wide_entry(false);
    applied?
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<GroupSnapshot> {
        match self {
            Self::File(builder) => builder.build_snapshot().await,
            Self::Live(snapshot, log) => {
                snapshot.meta.last_log_id.into_iter().for_each(|log_id| log.snapshot_saved(log_id));
                Ok(GroupSnapshot::clone(snapshot))
            }
        }
    }
}

impl GroupMachine {
    /// Attaches all entries that were applied here since the snapshot, so that it ends with the last of them.
    ///
    /// § A snapshot's buckets may be newer than its index. The replica that built it has the entries in between. A
    /// receiver without them would skip the different entries that a later leader, which never had them either, writes
    /// at the same indexes.
    fn with_entries(&self, snapshot: GroupSnapshot) -> GroupSnapshot {
        let GroupSnapshot { mut meta, mut snapshot } = snapshot;
        let Applied { log_id, membership, .. } = self.state.applied();
        if let Some(last) = log_id.filter(|_| log_id > meta.last_log_id && !planted::is(Bug::SnapshotSentAlone)) {
            snapshot.behind = Some(EntriesBehind::new(self.log.clone(), meta.last_log_id, last));
            meta = SnapshotMeta { last_log_id: log_id, last_membership: membership };
        }
        GroupSnapshot { meta, snapshot }
    }
}

impl RaftStateMachine<TypeConfig> for GroupMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.state.applied();
        Ok((applied.log_id, applied.membership))
    }

    async fn apply<S>(&mut self, stubs: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + openraft::OptionalSend,
    {
        let mut entries = Committed::new(self.log.clone(), stubs);
        let mut applied = 0;
        let state = &self.state;
        let apply_memory = |log_id, bytes| state.await_memory_to_read(log_id, bytes);
        while let Some((entry, responder)) = entries.next_within_memory(apply_memory).await? {
            if self.state.take_ahead(&entry) || self.state.refilled.takes(entry.log_id) {
                responder.into_iter().for_each(|responder| responder.send(()));
                continue;
            }
            // § An entry that is applied twice would repeat its group-wide ops, which no position guards.
            let last = self.state.applied_id();
            assert!(last.is_none_or(|last| last.index < entry.log_id.index), "{} is not after {last:?}", entry.log_id);
            if applied >= APPLIED_AT_ONCE / BUILD_SLOWNESS {
                tokio::task::yield_now().await;
                applied = 0;
            }
            if matches!(&entry.payload, EntryPayload::Membership(membership) if membership.get_joint_config().len() > 1)
                && self.state.lease.get().is_some()
            {
                failpoints::before("joint", self.state.id.0).await;
            }
            failpoints::before("apply", self.state.id.0).await;
            #[cfg(debug_assertions)]
            if let ms @ 1.. = self.state.progress.delay_ms.load(std::sync::atomic::Ordering::Relaxed) {
                tokio::time::sleep(std::time::Duration::from_millis(ms)).await;
            }
            let is_follower = || self.log.vote().is_some_and(|vote| vote.leader_id.node_id != self.state.replica.0);
            let replays_alone = || !state.has_replayed() && state.applied().membership.voter_ids().count() == 1;
            self.gate.pass(state, || is_follower() || replays_alone()).await;
            let extra_ops = extra_ops_max(state, &entry);
            // § Before the turn is taken, because its other holders may have memory to release.
            let _claim = state.await_memory_to_apply(&entry, extra_ops, Thread::Worker).await?;
            // Tried first, because `acquire` makes a busy task yield even if the permit is free.
            let _turn = match self.state.apply_turn.try_acquire() {
                Ok(turn) => turn,
                Err(_) => self.state.apply_turn.acquire().await.map_err(io::Error::other)?,
            };
            if state.keyspace.has_stubs() {
                Box::pin(state.fetch_for(&entry, extra_ops)).await?;
            }
            let _copy_claim = match state.may_lack_memory_to_copy(extra_ops) {
                true => Some(Box::pin(state.await_memory_to_copy(&entry, extra_ops)).await?),
                false => None,
            };
            // The keys may have been dropped during the waits above.
            applied += if self.state.refilled.takes(entry.log_id) {
                0
            } else if extra_ops > APPLIED_AT_ONCE || state.apply_memory.copies.is_short_of_memory() {
                // § This thread answers heartbeats: seconds of work here would cause an election.
                Box::pin(apply_elsewhere(&self.state, entry)).await?
            } else {
                apply_entry(&self.state, &entry)? + extra_ops
            };
            self.state.entries_applied.notify_one();
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<SnapshotBuilder> {
        // § A copy that openraft has not accepted yet is ahead of the log, and an abandoned install is not whole.
        if self.state.progress.installs().is_multiple_of(2) { Some(self.get_snapshot_builder().await) } else { None }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        // § The snapshot's index S is the applied index at its start. Group-wide state is captured here, between two
        // entries.
        match &self.snapshots {
            Some(store) => SnapshotBuilder::File(Box::new(store.builder(self.state.clone(), self.log.clone()))),
            None => {
                let mut snapshot = live_snapshot::current(&self.state);
                snapshot.meta.last_log_id = self.state.last_handed_over();
                SnapshotBuilder::Live(Box::new(snapshot), self.log.clone())
            }
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        // Rule (e) of `pending.rs`. Apply it before loading, because an entry that comes with the snapshot may have
        // been proposed here.
        if let Some(log_id) = meta.last_log_id {
            self.state.report_if_pending();
            self.state.pending.unknown_through(log_id.leader_id);
        }
        match &self.snapshots {
            Some(store) => {
                let installed =
                    self.state.progress.install(store.install(&self.state, &self.log, meta, snapshot)).await;
                self.state.progress.set_stalled_load(0);
                match installed {
                    // § The file is published, and apply skips every entry until the next install; see `stall.rs`.
                    Err(error) if error.kind() == io::ErrorKind::Interrupted && self.state.is_load_replaced() => {
                        meta.last_log_id.into_iter().for_each(|log_id| self.log.snapshot_saved(log_id));
                        self.log.flush().await?;
                    }
                    installed => installed?,
                }
            }
            // `refill.rs` has loaded it already.
            None => meta.last_log_id.into_iter().for_each(|log_id| self.log.snapshot_saved(log_id)),
        }
        self.state.leader_applied.notify_one();
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<openraft::alias::SnapshotOf<TypeConfig, SnapshotFile>>> {
        Ok(match &self.snapshots {
            Some(store) => store.current().map(|current| self.with_entries(current)),
            None => self.state.applied_id().map(|_| live_snapshot::current(&self.state)),
        })
    }
}
