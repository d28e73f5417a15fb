//! What to change next in one group's membership. Pure.
//!
//! One step at a time, each safe by itself and idempotent: whoever leads the group next continues where the last leader
//! stopped. A replica is replaced by adding the new one as a learner first, so that the group never has fewer voters that
//! hold the log than before.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::{NodeId, ReplicaId};
use crate::raft::MembershipStatus;

/// A learner this close to the leader's log is ready to vote.
const PROMOTION_LAG_ENTRIES_MAX: u64 = 64;

/// A connection outlives a silent node by less than this.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// For a voter that is connected and silent. § Longer: where another can have its vote, that is wished before.
const ANSWER_WAIT_MAX: Duration = SILENCE_MAX.saturating_add(Duration::from_secs(1));
/// Of the answers by which a change goes on after that.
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
    /// Members that nobody wants any more.
    RemoveLearners(BTreeSet<ReplicaId>),
}

/// `reachable`: nodes that the leader is connected to, and its own.
pub fn next_step(desired: &Desired, status: &MembershipStatus, reachable: &BTreeSet<NodeId>) -> Step {
    let wanted = desired.voters.iter().chain(&desired.learners);
    if let Some((replica, node)) = wanted.clone().filter(|(replica, _)| !status.members.contains_key(replica)).min() {
        // § Ids are given out in order and never again: one below a member's was taken away, and is being deleted, by a topology newer than ours.
        // So they are added in that order, whether they are to vote or not.
        let is_newest = status.members.last_key_value().is_none_or(|(newest, _)| replica > newest);
        return if is_newest { Step::AddLearner(*replica, *node) } else { Step::Wait };
    }
    let voters: BTreeSet<ReplicaId> = desired.voters.keys().copied().collect();
    if status.voters != voters || status.joint {
        let caught_up = |replica: &&ReplicaId| {
            let matched = status.matched.get(replica).copied();
            matched.is_some_and(|matched| matched + PROMOTION_LAG_ENTRIES_MAX >= status.last_log_index)
        };
        let here = |replica: &&ReplicaId| desired.voters.get(*replica).is_some_and(|node| reachable.contains(node));
        let new: Vec<&ReplicaId> = voters.difference(&status.voters).collect();
        // § A change to voters of which too few are there could not be committed, nor taken back: the group would stand still that has a majority
        // of its old voters.
        let is_safe = new.iter().all(|replica| caught_up(replica) && here(replica))
            && 2 * voters.iter().filter(here).count() > voters.len();
        return if is_safe { Step::ChangeVoters(voters) } else { Step::Wait };
    }
    let known: BTreeSet<ReplicaId> = wanted.map(|(replica, _)| *replica).collect();
    let gone: BTreeSet<ReplicaId> = status.members.keys().filter(|replica| !known.contains(replica)).copied().collect();
    if gone.is_empty() { Step::Done } else { Step::RemoveLearners(gone) }
}

/// § Whether those of `voters` that are connected (true) have answered in the time for which the change to them has been `wished`. A connection outlives a machine
/// that loses power by seconds: its replica would get or keep a vote instead of one that is there, and a change to voters of which most are silent could be
/// neither committed nor taken back. One that stays connected and silent is not waited for for ever if it has a vote, and gets none.
pub fn have_answered(voters: &BTreeMap<ReplicaId, bool>, status: &MembershipStatus, wished: Duration) -> bool {
    let is_late = wished > ANSWER_WAIT_MAX;
    let within = if is_late { ANSWER_AGE_MAX } else { wished };
    let has_answered = |voter: &ReplicaId| status.heard.get(voter).is_some_and(|ago| *ago <= within);
    let is_passed = |voter: &ReplicaId| !voters[voter] || is_late && status.voters.contains(voter);
    2 * voters.keys().filter(|voter| has_answered(voter)).count() > voters.len()
        && voters.keys().all(|voter| has_answered(voter) || is_passed(voter))
}

/// Members that have never answered this leader, and since when it has seen that.
#[derive(Debug, Default)]
pub struct Unheard(BTreeMap<ReplicaId, Instant>);

impl Unheard {
    /// Those of `connected` but for nodes whose member has long been silent all the same, as with a disk that hangs: since its last answer, or, if it fell
    /// silent under another leader, since this one looks. To be asked again and again.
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
        connected - &silent.map(|(_, node)| *node).collect()
    }
}

/// § Whether the change to the desired voters gives up one that is there for one that the leader reaches and another voter does not: the group would
/// outlive no loss of its leader. One that is away anyway may go. `cuts`: see `Replication::cuts`.
pub fn weakens(
    desired: &Desired,
    status: &MembershipStatus,
    reachable: &BTreeSet<NodeId>,
    cuts: &BTreeSet<(NodeId, NodeId)>,
) -> bool {
    let going = status.voters.iter().filter(|replica| !desired.voters.contains_key(replica));
    let gives_up_one = going.filter_map(|replica| status.members.get(replica)).any(|node| reachable.contains(node));
    let is_cut = |new: &NodeId| desired.voters.values().any(|other| cuts.contains(&(*new.min(other), *new.max(other))));
    // Half a change is finished in any case.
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
        // Fewer voters of whom most are away: those that are there are a majority of the old ones only.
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
        let (mut unheard, all, now) = (Unheard::default(), nodes(&[1, 2, 3, 4]), Instant::now());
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
