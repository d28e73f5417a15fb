//! What a replica knows about its group's current leader, read from openraft's metrics.

use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftStateMachine;

use crate::cluster::{GroupId, ReplicaId};
use crate::planted::{self, Bug};
use crate::raft::types::{LeaderId, TypeConfig};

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

/// Returns the leadership that this replica has won since its process started. `found_term` is the term of the vote
/// that the log held at the start, or 0 if there was no vote.
///
/// § openraft's `as_leader` looks only at the stored vote, which after a restart belongs to an earlier leadership. The
/// snapshot may end with entries of that term, and this replica may have been the only voter then. So the replica must
/// win an election in a higher term before it leads.
pub fn won<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    found_term: u64,
) -> Option<LeaderId> {
    let leader = raft.as_leader().ok()?.to_committed_leader_id();
    (leader.term > found_term || planted::is(Bug::FormerLeadershipOpens)).then_some(leader)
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
