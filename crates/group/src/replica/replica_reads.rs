//! Reads at a replica that need not lead: the ReadIndex, on the follower's side and on the leader's.
//!
//! One task per replica runs rounds (`read_rounds.rs`). A round asks the leader for its read index, waits until this
//! replica has applied that far, and publishes a [`Confirmation`]. The replica then holds everything that any client
//! knew of when the round began. `lease/progress.rs` explains why it holds nothing that a later read could miss.

use std::sync::Arc;

use kvorum_keyspace::{Keyspace, Time};
use kvorum_raft::{Ask, LogId, Transport};
use kvorum_runtime::clock::{Boottime, Timestamp};
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{GroupId, NodeId, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::replica::handle::Group;
use crate::replica::read_rounds::{Confirmation, Ended, Staleness};

#[derive(Debug, Serialize, Deserialize)]
struct ReadIndex {
    entry: Option<LogId>,
    clock: Timestamp,
}

/// Runs until it is aborted with its replica.
pub async fn run_read_rounds(group: Arc<Group>, transport: Transport, ended: watch::Sender<Ended>) {
    let catch_up = || async {
        let ReadIndex { entry, clock } = group.ask_for_read_index(&transport).await?;
        if !planted::is(Bug::ReplicaReadsBeforeApplying) {
            group.state.progress.reach(entry).await;
        }
        Some(clock)
    };
    group.read_rounds.run(ended, group.read_index_wait, catch_up).await;
}

/// The leader's answer to [`Ask::ReadIndex`].
pub async fn answer_read_index(body: &[u8], find: impl FnOnce(GroupId) -> Option<Arc<Group>>) -> Vec<u8> {
    let answer = async {
        let (group, follower): (GroupId, ReplicaId) = postcard::from_bytes(body).ok()?;
        let group = find(group)?;
        let index = group.own_read_index().await?;
        group.state.progress.note_awaited(follower, index.entry?.index);
        Some(index)
    };
    postcard::to_vec(&answer.await).expect("numbers encode")
}

impl Group {
    /// Confirms that this replica is fresh enough for reads that arrived before the call. § `None` if no confirmation
    /// comes; the reads must then go to the leader.
    pub async fn confirm_replica(&self, staleness: Staleness) -> Option<Confirmation> {
        if !self.leads() {
            return self.read_rounds.confirm(staleness).await;
        }
        let asked = Boottime::now();
        self.own_read_index().await.map(|index| Confirmation { asked, clock: index.clock })
    }

    /// Runs `read` on this replica's data. `None` if a snapshot install overlapped the read, which makes its result
    /// invalid.
    pub fn read_confirmed<R>(&self, confirmation: Confirmation, read: impl FnOnce(&Keyspace, Time) -> R) -> Option<R> {
        self.state.progress.read_outside_installs(|| {
            let stamp = self.state.stamp();
            let time = Time::new(stamp, confirmation.clock_at(Boottime::now()).max(stamp));
            read(self.keyspace(), time.with_offset(self.state.calibration.offset()))
        })
    }

    /// Delays the apply of each later entry by `ms` milliseconds.
    #[cfg(debug_assertions)]
    pub fn delay_applies(&self, ms: u64) {
        self.state.progress.delay_ms.store(ms, std::sync::atomic::Ordering::Relaxed);
    }

    /// `None` unless this replica led at some time during the call.
    async fn own_read_index(&self) -> Option<ReadIndex> {
        let is_leader = self.leads() && self.await_fills().await.is_ok() && self.confirms_leadership().await;
        is_leader.then(|| ReadIndex { entry: self.state.progress.begun(), clock: self.time().clock })
    }

    async fn ask_for_read_index(&self, transport: &Transport) -> Option<ReadIndex> {
        if self.leads() {
            return self.own_read_index().await;
        }
        let question = postcard::to_vec(&(self.id(), self.replica())).expect("numbers encode");
        self.state.metrics.replica_read_rounds.increment(1);
        // This timeout is longer than the round's own, which therefore ends the wait.
        let answer =
            transport.ask(self.leader_node()?, Ask::ReadIndex as u8, &question, 2 * self.read_index_wait).await;
        postcard::from_bytes(&answer.ok()?).ok()?
    }

    fn leader_node(&self) -> Option<NodeId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_node(&metrics.current_leader?).map(|member| member.node)
    }
}
