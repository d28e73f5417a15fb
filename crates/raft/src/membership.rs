//! Who belongs to a Raft group, as its leader sees it, and the two steps that change it (Raft section 6, joint
//! consensus). Used for data groups and the meta group alike; what to change is decided in `rebalance/`.
//!
//! openraft refuses every change until the leader has committed an entry of its own term, and while no quorum answers
//! it. Nothing is retried here, because the wish may be out of date by then: `rebalance/driver.rs` plans again and
//! retries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{NodeId, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, Membership, Precondition};

use crate::lease::Acks;
use crate::types::{Member, StoredMembership, TypeConfig};

/// How long a change of voters waits for the previous change to be applied.
const APPLY_WAIT_MAX: Duration = Duration::from_millis(100);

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
pub fn status<SM: RaftStateMachine<TypeConfig>>(raft: &openraft::Raft<TypeConfig, SM>) -> MembershipStatus {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let matched = metrics.replication.iter().flatten();
    MembershipStatus {
        voters: membership.voter_ids().map(ReplicaId).collect_tree(),
        members: membership.nodes().map(|(id, member)| (ReplicaId(*id), member.node)).collect_tree(),
        matched: matched.filter_map(|(id, log_id)| Some((ReplicaId(*id), log_id.as_ref()?.index))).collect_tree(),
        heard: [(ReplicaId(metrics.id), Duration::ZERO)].into(),
        last_log_index: metrics.last_log_index.unwrap_or(0),
        joint: membership.get_joint_config().len() > 1,
    }
}

/// Like [`status`], with the other members in `heard`. § The times come from `raft/lease/acks.rs`, because openraft's
/// times also count the promises of a member whose disk hangs.
pub fn status_with_answers<SM: RaftStateMachine<TypeConfig>>(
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
pub fn voter_sets(membership: &StoredMembership) -> Vec<BTreeSet<ReplicaId>> {
    let ids = |voters: &BTreeSet<u64>| voters.iter().copied().map(ReplicaId).collect_tree();
    membership.membership().get_joint_config().iter().map(ids).collect()
}

pub async fn accept_loss<SM: RaftStateMachine<TypeConfig>>(raft: &openraft::Raft<TypeConfig, SM>, follower: ReplicaId) {
    // Refused only if this replica no longer leads. A new leader expects nothing of the follower.
    let _ = raft.trigger().allow_next_revert(&follower.0, true).await;
}

/// The voters, if there are no learners and no change is under way. Otherwise the set is empty.
pub fn members_at_rest(membership: &StoredMembership) -> BTreeSet<ReplicaId> {
    let membership = membership.membership();
    let voters: BTreeSet<ReplicaId> = membership.voter_ids().map(ReplicaId).collect_tree();
    let at_rest = membership.get_joint_config().len() == 1 && membership.nodes().count() == voters.len();
    if at_rest { voters } else { BTreeSet::new() }
}

pub async fn add_learner<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    replica: ReplicaId,
    node: NodeId,
) -> Result<(), ChangeError> {
    let added = raft.add_learner(replica.0, Member { node }, false).await;
    added.map(|_| ()).map_err(|error| ChangeError(error.to_string()))
}

/// Replaces the voters. Former voters become learners if `learners_stay`, and otherwise leave the group.
///
/// § The lease rests on a quorum of the applied membership, which must share a voter with every quorum that can elect a
/// leader. So each step is proposed only when the step before it is applied here. openraft's `change_membership` would
/// wait only for the commit, and would leave out the joint step for a small change.
pub async fn change_voters<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    voters: &BTreeSet<ReplicaId>,
    learners_stay: bool,
) -> Result<(), ChangeError> {
    let voters: BTreeSet<u64> = voters.iter().map(|replica| replica.0).collect_tree();
    let is_applied =
        |metrics: &openraft::RaftMetrics<TypeConfig>| *metrics.membership_config.log_id() <= metrics.last_applied;
    let metrics = raft.wait(Some(APPLY_WAIT_MAX)).metrics(is_applied, "the membership is applied").await;
    let mut current =
        metrics.map_err(|_| ChangeError("the last change is not applied yet".to_owned()))?.membership_config;
    loop {
        let sets = next_voter_sets(current.get_joint_config(), &voters);
        let has_vote = |sets: &[BTreeSet<u64>], id: &u64| sets.iter().any(|set| set.contains(id));
        let stays = |id: &u64| learners_stay || has_vote(&sets, id) || !has_vote(current.get_joint_config(), id);
        let members: BTreeMap<u64, Member> =
            current.nodes().filter(|(id, _)| stays(id)).map(|(id, member)| (*id, *member)).collect_tree();
        let is_last = sets.len() == 1;
        let next = Membership::new(sets, members).map_err(|error| ChangeError(error.to_string()))?;
        let is_unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *current.log_id() };
        // The answer comes when the entry is applied here.
        let applied = raft.append_membership(next.clone(), EntryPayload::Blank, [is_unchanged]).await;
        let log_id = applied.map_err(|error| ChangeError(error.to_string()))?.log_id;
        if is_last {
            return Ok(());
        }
        current = Arc::new(StoredMembership::new(Some(log_id), next));
    }
}

/// The step from the voter `sets` towards `voters`: `voters` alone if they are among the sets, and otherwise a joint
/// membership with the newest set.
fn next_voter_sets(sets: &[BTreeSet<u64>], voters: &BTreeSet<u64>) -> Vec<BTreeSet<u64>> {
    let kept = sets.last().filter(|_| !sets.contains(voters));
    kept.into_iter().chain([voters]).cloned().collect()
}

pub async fn remove_learners<SM: RaftStateMachine<TypeConfig>>(
    raft: &openraft::Raft<TypeConfig, SM>,
    gone: &BTreeSet<ReplicaId>,
) -> Result<(), ChangeError> {
    let gone: BTreeSet<u64> = gone.iter().map(|replica| replica.0).collect_tree();
    let changed = raft.change_membership(openraft::ChangeMembers::RemoveNodes(gone), true).await;
    changed.map(|_| ()).map_err(|error| ChangeError(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_keeps_one_set_of_voters() {
        let [old, new, other] =
            [&[1, 2, 3][..], &[1, 2, 3, 4], &[1, 5]].map(|ids| ids.iter().copied().collect::<BTreeSet<u64>>());
        let sets = |sets: &[&BTreeSet<u64>]| sets.iter().copied().cloned().collect::<Vec<_>>();
        for (before, wished, after) in [
            (sets(&[&old]), &new, sets(&[&old, &new])),
            (sets(&[&old, &new]), &new, sets(&[&new])),
            (sets(&[&old, &new]), &old, sets(&[&old])),
            (sets(&[&old, &new]), &other, sets(&[&new, &other])),
            (sets(&[&old]), &old, sets(&[&old])),
        ] {
            assert_eq!(next_voter_sets(&before, wished), after);
        }
    }
}
