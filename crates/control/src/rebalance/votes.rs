//! Chooses the meta group's voters while nodes are absent. Pure.
//!
//! The topology names its voters regardless of which nodes are connected (`Topology::meta_members`), so that a restart
//! moves no vote. When votes have to move anyway, this file gives them to nodes that are reachable.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use kvorum_raft::MembershipStatus;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{META_VOTER_COUNT_SAFE, MetaRole, NodeId, ReplicaId, Topology};

use crate::rebalance::plan::Desired;

/// The membership that the meta group should have now. `reachable` holds the leader's node and the connected nodes that
/// answer it.
pub fn desired_of_meta(topology: &Topology, status: &MembershipStatus, reachable: &BTreeSet<NodeId>) -> Desired {
    let members = topology.meta_members();
    let node_of = |replica: &ReplicaId| members[replica].0;
    let is_lost = |replica: &ReplicaId| topology.is_given_up(node_of(replica));
    let is_there = |replica: &ReplicaId| reachable.contains(&node_of(replica)) && !is_lost(replica);
    let stays = |replica: &ReplicaId| topology.draining(node_of(replica)).is_none();
    let votes = |replica: &ReplicaId| status.voters.contains(replica);
    let count_there = |voters: &BTreeSet<ReplicaId>| voters.iter().filter(|voter| is_there(voter)).count();

    let (mut voters, others): (BTreeSet<ReplicaId>, BTreeSet<ReplicaId>) =
        members.keys().partition(|replica| members[*replica].1 == MetaRole::Voter);
    let present: BTreeSet<ReplicaId> = members.keys().copied().filter(votes).collect_tree();
    let mut spare: Vec<ReplicaId> = others.into_iter().filter(|other| is_there(other) && stays(other)).collect();
    let mut away: Vec<ReplicaId> = voters.iter().copied().filter(|it| !is_there(it) && voters != present).collect();
    away.sort_by_key(votes);
    let neighbour_count = |replica: &ReplicaId, voters: &BTreeSet<ReplicaId>| {
        topology.zones().neighbour_count(node_of(replica), voters.iter().map(node_of))
    };
    let one_leaves = !members.keys().all(stays);
    for replica in away {
        // § An absent node's vote goes to a reachable spare. Otherwise, shrinking five voters to three could leave the
        // absent node among the three. Also, an absent node cannot be promoted and would block every other promotion in
        // the same change, so dead nodes would keep their votes while live nodes stay learners.
        if !spare.is_empty() {
            voters.remove(&replica);
            spare.sort_by_key(|spare| (neighbour_count(spare, &voters), !votes(spare), *spare));
            voters.insert(spare.remove(0));
        } else if !votes(&replica) && (count_there(&voters) >= META_VOTER_COUNT_SAFE || one_leaves && is_lost(&replica))
        {
            voters.remove(&replica);
        }
    }
    // Four voters tolerate no more failures than three, and fewer if one of the four is absent.
    if voters.len() == META_VOTER_COUNT_SAFE + 1 {
        let worth =
            |it: &ReplicaId| (is_there(it), stays(it), Reverse(neighbour_count(it, &voters)), votes(it), Reverse(*it));
        let least = voters.iter().copied().min_by_key(worth);
        voters.retain(|voter| Some(*voter) != least);
    }
    // § Keep the present voters if the change would let one more failure stop the group, and the absent node that would
    // prevent this may return shortly. A draining node has to wait for that return.
    let outlasts_one = |voters: &BTreeSet<ReplicaId>| count_there(voters) > voters.len() / 2 + 1;
    let one_is_awaited = voters.iter().any(|voter| !is_there(voter) && !is_lost(voter));
    if one_is_awaited && !status.joint && outlasts_one(&present) && !outlasts_one(&voters) {
        voters = present;
    }
    let homes = members.keys().map(|replica| (*replica, node_of(replica)));
    let (voters, learners) = homes.partition(|(replica, _)| voters.contains(replica));
    Desired { voters, learners }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::{MetaOp, fixture_node, fixture_topology};

    use super::*;
    use crate::rebalance::plan::{Step, next_step};

    /// A scenario in which nodes are named by their numbers, from 1.
    #[derive(Debug, Clone, Copy, Default)]
    struct Case<'a> {
        nodes: u8,
        leaving: &'a [u8],
        away: &'a [u8],
        /// The nodes in `away` that are given up.
        lost: &'a [u8],
    }

    impl Case<'_> {
        /// The scenario's topology, or `None` if the topology refuses one of its ops.
        fn topology(&self) -> Option<Topology> {
            let mut topology = fixture_topology(self.nodes.into(), 1, 1);
            for node in self.leaving.iter().copied().map(fixture_node) {
                topology.apply(&MetaOp::Drain { node, successor: None, gone: false }).ok()?;
            }
            for node in self.lost.iter().copied().map(fixture_node) {
                topology.apply(&MetaOp::Absent { node, counted_ms: 1, given_up: true }).ok()?;
            }
            Some(topology)
        }

        /// Applies steps, starting from the voters `voting`, and returns the voters once they no longer change.
        fn settle(&self, topology: &Topology, voting: &[u8]) -> Vec<u8> {
            let replica = |number: &u8| topology.meta_replica_on(fixture_node(*number)).expect("a member");
            let all = || 1..=self.nodes;
            let mut status = MembershipStatus {
                voters: voting.iter().map(replica).collect(),
                members: all().map(|number| (replica(&number), fixture_node(number))).collect(),
                matched: all().map(|number| (replica(&number), 0)).collect(),
                ..MembershipStatus::default()
            };
            let reachable = all().filter(|number| !self.away.contains(number)).map(fixture_node).collect();
            for _ in 0..3 {
                match next_step(&desired_of_meta(topology, &status, &reachable), &status, &reachable) {
                    Step::ChangeVoters(voters) => status.voters = voters,
                    Step::Done | Step::Wait => {
                        return all().filter(|it| status.voters.contains(&replica(it))).collect();
                    }
                    step => panic!("{step:?} from {voting:?}: {self:?}"),
                }
            }
            panic!("votes move for ever from {voting:?}: {self:?}");
        }

        /// How many more failures these voters tolerate; negative if they have no quorum.
        fn margin(&self, voters: &[u8]) -> isize {
            voters.iter().filter(|voter| !self.away.contains(voter)).count() as isize - (voters.len() as isize / 2 + 1)
        }
    }

    #[test]
    fn votes_stay_with_nodes_that_are_there() {
        let three = &[1, 2, 3][..];
        let five = &[1, 2, 3, 4, 5][..];
        for (nodes, leaving, away, voting, expected, why) in [
            (5, &[1][..], &[][..], five, &[2, 3, 4][..], "as the topology wishes"),
            (5, &[1], &[2], five, &[3, 4, 5], "one that is there instead"),
            (5, &[1], &[], &[3, 4, 5], &[2, 3, 4], "until that one is back"),
            (5, &[1], &[2, 5], five, &[2, 3, 4], "there is no better one, and it is no worse"),
            (4, &[], &[2], three, three, "a restart"),
            (5, &[3], &[2], &[1, 3, 4], &[1, 4, 5], "a learner that is there instead of one that is not"),
            (6, &[1], &[6], five, &[2, 3, 4], "no other is there, and these are enough"),
            (6, &[3], &[5, 6], five, &[1, 2, 4], "not four with one that is away"),
            (5, &[], &[4], three, three, "nor four at all"),
            (4, &[1], &[4], three, three, "two would be too few"),
            (5, &[4, 5], &[2], five, five, "and so would two of three"),
        ] {
            let case = Case { nodes, leaving, away, lost: &[] };
            assert_eq!(case.settle(&case.topology().expect("applies"), voting), expected, "{why}");
        }
    }

    fn subsets(nodes: u8, size_max: usize) -> Vec<Vec<u8>> {
        let subset = |bits: u32| (1..=nodes).filter(|number| bits & 1 << (number - 1) != 0).collect::<Vec<u8>>();
        (0..1 << nodes).map(subset).filter(|subset| subset.len() <= size_max).collect()
    }

    fn check(case: Case<'_>) {
        let Some(topology) = case.topology() else { return };
        let fit = (1..=case.nodes).filter(|node| !case.leaving.contains(node) && !case.away.contains(node)).count();
        for voting in subsets(case.nodes, 5).into_iter().filter(|voting| case.margin(voting) >= 0) {
            let voters = case.settle(&topology, &voting);
            let one_is_awaited = voters.iter().any(|voter| case.away.contains(voter) && !case.lost.contains(voter));
            let least = if fit < META_VOTER_COUNT_SAFE && !one_is_awaited { 0 } else { case.margin(&voting).min(1) };
            assert!(case.margin(&voters) >= least, "{voters:?} from {voting:?}: {case:?}");
            let is_held_up = voters.iter().any(|voter| case.leaving.contains(voter));
            assert!(fit < META_VOTER_COUNT_SAFE || !is_held_up, "{voters:?} from {voting:?}: {case:?}");
        }
    }

    #[test]
    #[ignore = "long"]
    fn from_any_voters_changes_end_cost_no_last_spare_voter_and_wait_for_nobody_where_three_are_there() {
        for nodes in 1..=6 {
            for (leaving, away) in
                subsets(nodes, 2).iter().flat_map(|it| subsets(nodes, 3).into_iter().map(move |away| (it, away)))
            {
                for lost in [&[][..], &away[..away.len().min(1)], &away] {
                    check(Case { nodes, leaving, away: &away, lost });
                }
            }
        }
    }
}
