//! Who belongs to a Raft group, as its leader sees it, and the two steps that change it (Raft section 6; openraft's
//! joint consensus). Used for data groups and the meta group alike; what to change is decided in `rebalance/`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftStateMachine;

use crate::cluster::{NodeId, ReplicaId};
use crate::raft::lease::Acks;
use crate::raft::types::{Member, StoredMembership, TypeConfig};

/// A group's membership and how far each member's log is.
#[derive(Debug, Clone, Default)]
pub struct MembershipStatus {
    pub voters: BTreeSet<ReplicaId>,
    /// Voters and learners, with the node each lives on.
    pub members: BTreeMap<ReplicaId, NodeId>,
    /// Highest log index known to be on the member; only the leader knows.
    pub matched: BTreeMap<ReplicaId, u64>,
    /// For each member, the age of the last request that it has answered. Only the leader knows this; its own age is
    /// zero.
    pub heard: BTreeMap<ReplicaId, Duration>,
    pub last_log_index: u64,
    /// A change is under way: two sets of voters must agree.
    pub joint: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the membership was not changed: {0}")]
pub struct ChangeError(pub String);

/// The membership status, with `heard` filled in only for this replica.
pub(super) fn status<SM: RaftStateMachine<TypeConfig>>(raft: &openraft::Raft<TypeConfig, SM>) -> MembershipStatus {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let matched = metrics.replication.iter().flatten();
    MembershipStatus {
        voters: membership.voter_ids().map(ReplicaId).collect(),
        members: membership.nodes().map(|(id, member)| (ReplicaId(*id), member.node)).collect(),
        matched: matched.filter_map(|(id, log_id)| Some((ReplicaId(*id), log_id.as_ref()?.index))).collect(),
        heard: [(ReplicaId(metrics.id), Duration::ZERO)].into(),
        last_log_index: metrics.last_log_index.unwrap_or(0),
        joint: membership.get_joint_config().len() > 1,
    }
}

/// Like [`status`], with the other members in `heard`. § The times come from `raft/lease/acks.rs`, because openraft's
/// times can be later than a member's last answer.
pub(super) fn status_with_answers<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    acks: &Acks,
) -> MembershipStatus {
    let mut status = status(raft);
    if let Ok(leader) = raft.as_leader() {
        let heard = acks.ages(leader.to_committed_leader_id());
        status.heard.extend(heard.into_iter().filter(|(replica, _)| status.members.contains_key(replica)));
    }
    status
}

/// The sets of voters that must agree: two during a change, and none in an empty log.
pub(super) fn voter_sets(membership: &StoredMembership) -> Vec<BTreeSet<ReplicaId>> {
    let ids = |voters: &BTreeSet<u64>| voters.iter().copied().map(ReplicaId).collect();
    membership.membership().get_joint_config().iter().map(ids).collect()
}

pub(super) async fn accept_loss<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    follower: ReplicaId,
) {
    // Refused only if this replica no longer leads. A new leader expects nothing of the follower.
    let _ = raft.trigger().allow_next_revert(&follower.0, true).await;
}

/// The voters, if there are no learners and no change is under way. Otherwise the set is empty.
pub(super) fn members_at_rest(membership: &StoredMembership) -> BTreeSet<ReplicaId> {
    let membership = membership.membership();
    let voters: BTreeSet<ReplicaId> = membership.voter_ids().map(ReplicaId).collect();
    let at_rest = membership.get_joint_config().len() == 1 && membership.nodes().count() == voters.len();
    if at_rest { voters } else { BTreeSet::new() }
}

pub(super) async fn add_learner<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    replica: ReplicaId,
    node: NodeId,
) -> Result<(), ChangeError> {
    let added = raft.add_learner(replica.0, Member { node }, false).await;
    added.map(|_| ()).map_err(|error| ChangeError(error.to_string()))
}

/// Replaces the voters. Former voters become learners if `learners_stay`, and otherwise leave the group.
pub(super) async fn change_voters<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    voters: &BTreeSet<ReplicaId>,
    learners_stay: bool,
) -> Result<(), ChangeError> {
    let voters: BTreeSet<u64> = voters.iter().map(|replica| replica.0).collect();
    let changed = raft.change_membership(voters, learners_stay).await;
    changed.map(|_| ()).map_err(|error| ChangeError(error.to_string()))
}

pub(super) async fn remove_learners<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    gone: &BTreeSet<ReplicaId>,
) -> Result<(), ChangeError> {
    let gone: BTreeSet<u64> = gone.iter().map(|replica| replica.0).collect();
    let changed = raft.change_membership(openraft::ChangeMembers::RemoveNodes(gone), true).await;
    changed.map(|_| ()).map_err(|error| ChangeError(error.to_string()))
}
