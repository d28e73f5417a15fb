//! What a replica knows about its group's current leader, read from openraft's metrics.

use kvorum_topology::{GroupId, ReplicaId};
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::storage::RaftStateMachine;

use crate::types::{LeaderId, TypeConfig};

/// What this replica knows of its group's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderSighting {
    pub group: GroupId,
    /// The replica that made this sighting.
    pub replica: ReplicaId,
    pub term: u64,
    /// `None` during an election.
    pub leader: Option<ReplicaId>,
    /// This replica led `term` before its process restarted. A node that still names it as that term's leader is out of
    /// date.
    pub led_before: bool,
    /// This replica leads, with its first entry applied.
    pub leads_here: bool,
}

/// The changes of a replica's role, vote, leader and members. Hot path.
///
/// openraft's server metrics also hold the time of the last message from the leader, so on a follower they change with
/// every append. Those changes are skipped.
pub struct RoleChanges {
    metrics: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    seen: RaftServerMetrics<TypeConfig>,
}

impl RoleChanges {
    pub fn new<SM: RaftStateMachine<TypeConfig>>(raft: &openraft::Raft<TypeConfig, SM>) -> Self {
        let mut metrics = raft.server_metrics();
        let seen = metrics.borrow_and_update().clone();
        Self { metrics, seen }
    }

    /// The metrics as of the last change.
    pub fn seen(&self) -> &RaftServerMetrics<TypeConfig> {
        &self.seen
    }

    /// Waits for the next change. Returns false when openraft's core has ended. Cancel-safe.
    pub async fn next(&mut self) -> bool {
        while self.metrics.changed().await.is_ok() {
            let now = self.metrics.borrow_and_update();
            self.seen.last_leader_contact = now.last_leader_contact;
            if self.seen != *now {
                self.seen = now.clone();
                return true;
            }
        }
        false
    }
}

/// Returns the leadership that this replica has won since its process started. `found_term` is the term of the vote
/// that the log held at the start, or 0 if there was no vote.
///
/// § The stored vote alone does not show a leader, because after a restart it belongs to an earlier leadership. The
/// snapshot may end with entries of that term, and this replica may have been the only voter then. So the replica must
/// win an election in a higher term before it leads.
pub fn won<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    found_term: u64,
) -> Option<LeaderId> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.vote.leader_id;
    let is_stored = metrics.vote.committed && leader.node_id == metrics.id;
    let is_running = leader.term > found_term && metrics.state.is_leader();
    (is_stored && is_running).then_some(leader)
}

/// Returns the current term and its leader, as far as this replica knows. Leaders elected before this replica started
/// are ignored: when all nodes restart together there is no leader, and commands over all keys must not assume that a
/// group is led elsewhere. If such a leader is still alive, its node announces it (`News`).
pub fn sighted<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    found_term: u64,
) -> (u64, Option<ReplicaId>) {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let term = metrics.vote.leader_id.term;
    (term, metrics.current_leader.map(ReplicaId).filter(|_| term > found_term))
}

/// Whether the term is still the one found at the start, and this replica led in it.
pub fn led_before<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    own: ReplicaId,
    found_term: u64,
) -> bool {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    metrics.vote.leader_id.term == found_term && metrics.current_leader == Some(own.0)
}
