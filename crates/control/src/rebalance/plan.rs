//! Plans the next change of one group's membership. Pure.
//!
//! Each step is idempotent and safe on its own, so a new leader continues where the previous leader stopped. To replace
//! a replica, the new replica is first added as a learner, so the number of voters that hold the log never drops.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_raft::MembershipStatus;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{NodeId, ReplicaId};
use tokio::time::Instant;

/// A learner at most this many entries behind the leader is ready to become a voter. So is one that keeps pace at
/// a greater distance; see `rounds.rs`.
const PROMOTION_LAG_ENTRIES_MAX: u64 = 64;

/// A member that has not answered for this long counts as unresponsive. The connection to a dead node times out sooner.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long a change of voters waits for a voter that is connected but does not answer. § This must exceed
/// `SILENCE_MAX`, so that the voter is first replaced in the desired membership if another node can take its vote.
const ANSWER_WAIT_MAX: Duration = SILENCE_MAX.saturating_add(Duration::from_secs(1));
/// Once `ANSWER_WAIT_MAX` has passed, only answers at most this old count towards the change.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(1);

/// The membership the topology wants.
#[derive(Debug, Clone, Default)]
pub struct Desired {
    pub voters: BTreeMap<ReplicaId, NodeId>,
    pub learners: BTreeMap<ReplicaId, NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing to change.
    Done,
    /// New replicas exist but have not caught up.
    Wait,
    AddLearner(ReplicaId, NodeId),
    ChangeVoters(BTreeSet<ReplicaId>),
    /// Removes members that are no longer in the desired membership.
    RemoveLearners(BTreeSet<ReplicaId>),
}

/// The next step from the current membership towards `desired`. `reachable` holds the leader's node and the nodes that
/// it is connected to.
pub fn next_step(desired: &Desired, status: &MembershipStatus, reachable: &BTreeSet<NodeId>) -> Step {
    debug_assert!(
        desired.learners.keys().all(|replica| !desired.voters.contains_key(replica)),
        "a replica has one role"
    );
    let wanted = desired.voters.iter().chain(&desired.learners);
    if let Some((replica, node)) = wanted.clone().filter(|(replica, _)| !status.members.contains_key(replica)).min() {
        // § Replica ids are issued in order and never reused. If a missing replica's id is below a member's, a topology
        // newer than ours has removed that replica and it is being deleted, so it must not be added again. For this
        // test to hold, replicas are added in id order, whether they are to be voters or learners.
        let is_newest = status.members.last_key_value().is_none_or(|(newest, _)| replica > newest);
        return if is_newest { Step::AddLearner(*replica, *node) } else { Step::Wait };
    }
    let voters: BTreeSet<ReplicaId> = desired.voters.keys().copied().collect_tree();
    if status.voters != voters || status.joint {
        let caught_up = |replica: &&ReplicaId| {
            let matched = status.matched.get(replica).copied();
            matched.is_some_and(|matched| matched + PROMOTION_LAG_ENTRIES_MAX >= status.last_log_index)
        };
        let here = |replica: &&ReplicaId| desired.voters.get(*replica).is_some_and(|node| reachable.contains(node));
        let new: Vec<&ReplicaId> = voters.difference(&status.voters).collect();
        // § A majority of the new voter set must be reachable. Otherwise the change could be neither committed nor
        // undone, and the group would stall although a majority of its old voters is up.
        let is_safe = new.iter().all(|replica| caught_up(replica) && here(replica))
            && 2 * voters.iter().filter(here).count() > voters.len();
        return if is_safe { Step::ChangeVoters(voters) } else { Step::Wait };
    }
    let known: BTreeSet<ReplicaId> = wanted.map(|(replica, _)| *replica).collect_tree();
    let gone: BTreeSet<ReplicaId> =
        status.members.keys().filter(|replica| !known.contains(replica)).copied().collect_tree();
    if gone.is_empty() { Step::Done } else { Step::RemoveLearners(gone) }
}

/// Whether enough of the proposed `voters` have answered for the change to go ahead. Each voter maps to whether its
/// node is connected. `wished` is how long the change has been pending.
///
/// § A majority of the voters, and every connected voter, must have answered since the change became pending. Being
/// connected is not enough, because a connection survives a machine's power loss by seconds. The dead replica would get
/// or keep a vote in place of a live one, and a change to a mostly dead voter set could be neither committed nor
/// undone.
///
/// A replica that stays connected but unresponsive is never promoted. If it is a voter already, the change stops
/// waiting for it after `ANSWER_WAIT_MAX`.
pub fn have_answered(voters: &SortedMap<ReplicaId, bool>, status: &MembershipStatus, wished: Duration) -> bool {
    let is_late = wished > ANSWER_WAIT_MAX;
    let within = if is_late { ANSWER_AGE_MAX } else { wished };
    let has_answered = |voter: &ReplicaId| status.heard.get(voter).is_some_and(|ago| *ago <= within);
    let is_passed = |voter: &ReplicaId| !voters[voter] || is_late && status.voters.contains(voter);
    2 * voters.keys().filter(|voter| has_answered(voter)).count() > voters.len()
        && voters.keys().all(|voter| has_answered(voter) || is_passed(voter))
}

/// Members that have never answered this leader, each with the time at which the leader first noticed.
#[derive(Debug, Default)]
pub struct Unheard(SortedMap<ReplicaId, Instant>);

impl Unheard {
    /// Returns `connected` without the nodes whose member has not answered for `SILENCE_MAX` (a hung disk, say).
    /// Silence counts from the member's last answer or, if it has never answered this leader, from when this leader
    /// first noticed. Call this every round.
    pub fn answering(
        &mut self,
        status: &MembershipStatus,
        connected: &BTreeSet<NodeId>,
        now: Instant,
    ) -> BTreeSet<NodeId> {
        let unheard = status.members.keys().filter(|replica| !status.heard.contains_key(replica));
        self.0 = unheard.map(|replica| (*replica, self.0.get(replica).copied().unwrap_or(now))).collect();
        let silence = |replica| status.heard.get(replica).copied().unwrap_or_else(|| now - self.0[replica]);
        let silent = status.members.iter().filter(|(replica, _)| silence(*replica) > SILENCE_MAX);
        connected - &silent.map(|(_, node)| *node).collect_tree()
    }
}

/// § Whether the change would replace a reachable voter with a replica that the leader can reach but another voter
/// cannot. The group could then not survive the loss of its leader. Replacing a voter that is unreachable anyway is
/// allowed. For `cuts`, see `Peers::cuts`.
pub fn weakens(
    desired: &Desired,
    status: &MembershipStatus,
    reachable: &BTreeSet<NodeId>,
    cuts: &BTreeSet<(NodeId, NodeId)>,
) -> bool {
    let going = status.voters.iter().filter(|replica| !desired.voters.contains_key(replica));
    let gives_up_one = going.filter_map(|replica| status.members.get(replica)).any(|node| reachable.contains(node));
    let is_cut = |new: &NodeId| desired.voters.values().any(|other| cuts.contains(&(*new.min(other), *new.max(other))));
    // A change that has reached joint consensus is always completed.
    !status.joint
        && gives_up_one
        && desired.voters.iter().any(|(replica, node)| !status.voters.contains(replica) && is_cut(node))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u64]) -> BTreeMap<ReplicaId, NodeId> {
        ids.iter().map(|id| (ReplicaId(*id), NodeId([*id as u8; 20]))).collect()
    }

    fn status(voters: &[u64], all: &[u64], matched: &[(u64, u64)]) -> MembershipStatus {
        MembershipStatus {
            voters: voters.iter().copied().map(ReplicaId).collect(),
            members: members(all),
            matched: matched.iter().map(|(id, index)| (ReplicaId(*id), *index)).collect(),
            last_log_index: 1000,
            ..MembershipStatus::default()
        }
    }

    fn nodes(ids: &[u8]) -> BTreeSet<NodeId> {
        ids.iter().map(|id| NodeId([*id; 20])).collect()
    }

    #[test]
    fn voters_are_not_changed_to_ones_that_could_not_commit() {
        let desired = Desired { voters: members(&[1, 2, 4]), learners: BTreeMap::new() };
        let ready = status(&[1, 2, 3], &[1, 2, 3, 4], &[(4, 1000)]);
        let change = Step::ChangeVoters(desired.voters.keys().copied().collect());
        for (reachable, step) in
            [(&[1, 2, 4][..], &change), (&[1, 4], &change), (&[1, 2], &Step::Wait), (&[1, 3], &Step::Wait)]
        {
            assert_eq!(next_step(&desired, &ready, &nodes(reachable)), *step, "{reachable:?}");
        }
        // Shrinking from five voters to three: the reachable nodes are a majority of the old set but not of the new
        // set.
        let fewer = Desired { voters: members(&[1, 2, 3]), learners: BTreeMap::new() };
        let five = status(&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], &[]);
        assert_eq!(next_step(&fewer, &five, &nodes(&[3, 4, 5])), Step::Wait);
    }

    #[test]
    fn voters_are_changed_when_those_that_are_connected_have_answered_since_it_was_wished() {
        let all = &[1, 2, 3][..];
        for (seconds_ago, reachable, wished, expected) in [
            ([0, 1, 1], all, 1, true),
            ([0, 1, 2], all, 1, false),
            ([0, 1, 2], &[1, 2], 1, true),
            ([0, 1, 20], all, 11, false),
            ([0, 1, 20], all, 12, true),
            ([0, 5, 20], all, 12, false),
        ] {
            let heard = (1..).map(ReplicaId).zip(seconds_ago.map(Duration::from_secs)).collect();
            let status = MembershipStatus { heard, ..status(&[1, 2, 3], &[1, 2, 3], &[]) };
            let voters = all.iter().map(|id| (ReplicaId(*id), reachable.contains(id))).collect();
            let found = have_answered(&voters, &status, Duration::from_secs(wished));
            assert_eq!(found, expected, "{seconds_ago:?} {reachable:?}");
        }
    }

    #[test]
    fn a_member_that_is_connected_and_has_long_been_silent_gets_no_vote() {
        let heard = (1..).map(ReplicaId).zip([0, 1, 20].map(Duration::from_secs)).collect();
        let status = MembershipStatus { heard, ..status(&[1, 2], &[1, 2, 3, 4], &[]) };
        let voters = [1, 2, 3].map(|id| (ReplicaId(id), true)).into();
        assert!(!have_answered(&voters, &status, Duration::from_secs(12)));
        let mut unheard = Unheard::default();
        let all = nodes(&[1, 2, 3, 4]);
        let now = Instant::now();
        assert_eq!(unheard.answering(&status, &all, now), nodes(&[1, 2, 4]), "the last has only just been asked");
        assert_eq!(unheard.answering(&status, &all, now + ANSWER_WAIT_MAX), nodes(&[1, 2]));
    }

    #[test]
    fn a_voter_that_is_there_is_not_given_up_for_one_that_another_does_not_reach() {
        let desired = Desired { voters: members(&[1, 2, 4]), learners: BTreeMap::new() };
        let ready = status(&[1, 2, 3], &[1, 2, 3, 4], &[(4, 1000)]);
        let all = &[1, 2, 3, 4][..];
        for (reachable, (one, other), expected) in
            [(all, (2, 4), true), (all, (3, 4), false), (all, (2, 3), false), (&[1, 2, 4], (2, 4), false)]
        {
            let cuts = [(NodeId([one; 20]), NodeId([other; 20]))].into();
            assert_eq!(weakens(&desired, &ready, &nodes(reachable), &cuts), expected, "{one} and {other}");
        }
    }

    #[test]
    fn a_replica_that_was_taken_away_is_not_added_again_by_a_leader_that_has_not_heard() {
        let stale = Desired { voters: members(&[1, 2, 3]), learners: BTreeMap::new() };
        let moved = status(&[1, 2, 4], &[1, 2, 4], &[]);
        assert_eq!(next_step(&stale, &moved, &nodes(&[1, 2, 3, 4])), Step::Wait);
    }

    #[test]
    fn a_learner_is_added_before_a_voter_that_came_after_it() {
        let desired = Desired { voters: members(&[1, 3]), learners: members(&[2]) };
        let step = next_step(&desired, &status(&[1], &[1], &[]), &nodes(&[1, 3]));
        assert_eq!(step, Step::AddLearner(ReplicaId(2), NodeId([2; 20])));
    }

    #[test]
    fn a_replica_is_replaced_by_learner_then_voter_then_removal() {
        let desired = Desired { voters: members(&[1, 2, 4]), learners: BTreeMap::new() };
        let before = status(&[1, 2, 3], &[1, 2, 3], &[]);
        assert_eq!(next_step(&desired, &before, &nodes(&[1, 2, 4])), Step::AddLearner(ReplicaId(4), NodeId([4; 20])));
        let lagging = status(&[1, 2, 3], &[1, 2, 3, 4], &[(4, 10)]);
        assert_eq!(next_step(&desired, &lagging, &nodes(&[1, 2, 4])), Step::Wait);
        let ready = status(&[1, 2, 3], &[1, 2, 3, 4], &[(4, 990)]);
        assert_eq!(
            next_step(&desired, &ready, &nodes(&[1, 4])),
            Step::ChangeVoters(desired.voters.keys().copied().collect())
        );
        let leftover = status(&[1, 2, 4], &[1, 2, 3, 4], &[]);
        assert_eq!(next_step(&desired, &leftover, &nodes(&[])), Step::RemoveLearners([ReplicaId(3)].into()));
        assert_eq!(next_step(&desired, &status(&[1, 2, 4], &[1, 2, 4], &[]), &nodes(&[])), Step::Done);
    }

    #[test]
    fn a_change_that_a_lost_leader_left_half_done_is_finished() {
        let desired = Desired { voters: members(&[1, 2]), learners: BTreeMap::new() };
        let joint = MembershipStatus { joint: true, ..status(&[1, 2], &[1, 2], &[]) };
        assert_eq!(
            next_step(&desired, &joint, &nodes(&[1, 2])),
            Step::ChangeVoters(desired.voters.keys().copied().collect())
        );
    }
}
