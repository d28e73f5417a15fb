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
    /// Who saw it.
    pub replica: ReplicaId,
    pub term: u64,
    /// `None` while an election is on.
    pub leader: Option<ReplicaId>,
    /// The vote that the log had at the start is this replica's own: whoever still names it as the leader of that term is wrong.
    pub led_before: bool,
    /// This replica leads, with its first entry applied.
    pub leads_here: bool,
}

/// The leadership that this replica has won since its process started. `found_term`: of the vote that the log had then, 0 if none.
///
/// § openraft's `as_leader` looks at the stored vote alone, and after a restart that is the one of a leadership before: of a term whose entries the snapshot
/// may well end with, and of a time when this replica may have been the only voter. It must win an election, in a term above, before it leads.
pub fn won<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    found_term: u64,
) -> Option<LeaderId> {
    let leader = raft.as_leader().ok()?.to_committed_leader_id();
    (leader.term > found_term || planted::is(Bug::FormerLeadershipOpens)).then_some(leader)
}

/// The term, and who leads in it as far as this replica has seen. Leaderships that were before it was started are none: when all nodes are started at once
/// there is no leader, and commands over all keys must not take groups for led elsewhere. Of one that lives its node tells (`News`).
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
