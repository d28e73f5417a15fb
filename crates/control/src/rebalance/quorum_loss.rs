//! Decides whether a group has lost its quorum for good, and whether it is safe to replace the group. Pure.
//!
//! The topology holds only the membership that a group should have. The memberships that it does have are in its
//! replicas' logs, so the judgement rests on what the replicas report. A replica that is missing from the topology no
//! longer exists. A replica that does not report is *silent*: it may be anywhere in its log, and vote for anyone.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_raft::LogId;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{GroupInfo, NodeId, ReplicaId, Topology};

use crate::plane::ReplicaReport;

/// What is known about one group's replicas at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survey {
    pub info: GroupInfo,
    running: SortedMap<ReplicaId, Log>,
    /// Replicas that did not report, except those on nodes that an operator has written off.
    silent: BTreeSet<ReplicaId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Log {
    last: Option<LogId>,
    voters: Vec<BTreeSet<ReplicaId>>,
}

impl Survey {
    pub fn new(topology: &Topology, info: &GroupInfo, reports: &BTreeMap<ReplicaId, ReplicaReport>) -> Self {
        let mut survey = Self { info: info.clone(), running: SortedMap::new(), silent: BTreeSet::new() };
        for (replica, home) in info.replicas.iter().chain(&info.departing) {
            let log = match reports.get(replica) {
                // A founding replica with an empty log may still initialize the group.
                Some(ReplicaReport::Running { last: None, .. }) if info.founding.contains_key(replica) => {
                    Log { last: None, voters: vec![info.founding.keys().copied().collect_tree()] }
                }
                Some(ReplicaReport::Running { last, voters }) => Log { last: *last, voters: voters.clone() },
                None if !topology.is_written_off(*home) => {
                    survey.silent.insert(*replica);
                    continue;
                }
                Some(ReplicaReport::Stopped) | None => continue,
            };
            survey.running.insert(*replica, log);
        }
        survey
    }

    /// The survey as it would be if these nodes were written off.
    pub fn without(mut self, dead: &BTreeSet<NodeId>) -> Self {
        self.silent.retain(|replica| self.info.home_of(*replica).is_none_or(|home| !dead.contains(&home)));
        self
    }

    /// § True only if no replica can be elected, whatever the silent replicas hold. The reports are taken at different
    /// times, so the result may be trusted only if [`Self::has_no_data`] is true, or if a second survey equals the
    /// first.
    pub fn has_lost_quorum(&self) -> bool {
        let silent_may_win = !self.silent.is_empty() && self.possible_voter_count() >= self.quorum_min();
        !silent_may_win && !self.running.iter().any(|(replica, log)| self.may_win(*replica, log))
    }

    /// Whether only new replicas are left, which no leader has ever reached.
    pub fn has_no_data(&self) -> bool {
        self.possible_voter_count() == 0
    }

    /// § For a fenced group: whether the replicas that have not yet confirmed the fence are too few to form any quorum.
    pub fn denies_every_quorum(&self) -> bool {
        self.silent.len() + self.running.len() < self.quorum_min()
    }

    /// For a fenced group: whether no replica is left that could hold a lease.
    pub fn is_fully_stopped(&self) -> bool {
        self.silent.is_empty() && self.running.is_empty()
    }

    /// Raft's rule: a voter wins with the votes of replicas whose logs are no newer than its own. § A replica that
    /// lacks its keys reports no voters, and so never wins.
    fn may_win(&self, candidate: ReplicaId, own: &Log) -> bool {
        let may_grant = |voter: &&ReplicaId| {
            self.silent.contains(voter) || self.running.get(voter).is_some_and(|log| log.last <= own.last)
        };
        own.voters.iter().any(|voters| voters.contains(&candidate))
            && own.voters.iter().all(|voters| 2 * voters.iter().filter(may_grant).count() > voters.len())
    }

    /// The number of replicas that could be voters. A replica becomes a voter only by founding the group, or after it
    /// has been sent the log.
    fn possible_voter_count(&self) -> usize {
        let may_vote =
            |(replica, log): &(&ReplicaId, &Log)| log.last.is_some() || self.info.founding.contains_key(replica);
        self.silent.len() + self.running.iter().filter(may_vote).count()
    }

    /// § The smallest quorum that the group can have. The scheduler adds a replica only to a group whose other replicas
    /// are all in place (`placement.rs`), so the group has at most one voter fewer than the topology lists.
    fn quorum_min(&self) -> usize {
        (self.info.replicas.len() - 1) / 2 + 1
    }
}

/// The nodes for the group that replaces `old`. They are the nodes of `old`, with the best choice for leader first. A
/// node that is written off is replaced by the connected node with the fewest replicas in the best zone.
pub fn new_homes(topology: &Topology, old: &GroupInfo, connected: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let mut homes: Vec<NodeId> =
        old.replicas.values().copied().filter(|home| !topology.is_written_off(*home)).collect();
    let is_spare = |node: &NodeId| connected.contains(node) && !homes.contains(node);
    let mut spares: Vec<NodeId> = topology.staying().filter(is_spare).collect();
    spares.sort_by_cached_key(|node| topology.replicas_on(*node).count());
    topology.zones().fill(&mut homes, spares.into_iter(), old.replicas.len());
    homes.sort_by_key(|home| (!connected.contains(home), *home != old.replicas[&old.preferred]));
    homes
}

#[cfg(test)]
mod tests {
    use kvorum_raft::log_id_at;
    use kvorum_topology::{GroupId, MetaOp, fixture_memory_topology, fixture_node};

    use super::*;

    /// A cluster whose only group has replicas 4 to 6 on nodes 1 to 3. The `restarted` nodes get new replica ids from 7
    /// on.
    fn after_restarts(replicas: u32, restarted: &[u8]) -> Topology {
        let mut topology = fixture_memory_topology(3, 1, replicas);
        for node in restarted {
            let op = MetaOp::LoseReplicas { node: fixture_node(*node), below: topology.next_replica_id() };
            topology.apply(&op).unwrap();
        }
        topology
    }

    /// Each report is a replica, the length of its log, and its sets of voters.
    fn survey(topology: &Topology, reports: &[(u64, u64, &[&[u64]])]) -> Survey {
        let report = |(replica, length, voters): &(u64, u64, &[&[u64]])| {
            let last = length.checked_sub(1).map(log_id_at);
            let voters = voters.iter().map(|set| set.iter().copied().map(ReplicaId).collect()).collect();
            (ReplicaId(*replica), ReplicaReport::Running { last, voters })
        };
        Survey::new(topology, topology.group(GroupId(1)).unwrap(), &reports.iter().map(report).collect())
    }

    const FIRST: &[&[u64]] = &[&[4, 5, 6]];
    const JOINT: &[&[u64]] = &[&[4, 5, 6], &[4, 6, 7]];
    const SECOND: &[&[u64]] = &[&[4, 6, 7]];

    #[test]
    fn a_group_is_lost_only_if_no_replica_can_be_elected() {
        let check = |case: &str, restarted: &[u8], reports: &[(u64, u64, &[&[u64]])], is_lost: bool| {
            assert_eq!(survey(&after_restarts(3, restarted), reports).has_lost_quorum(), is_lost, "{case}");
        };
        check("not begun yet", &[], &[(4, 0, &[]), (5, 0, &[]), (6, 0, &[])], false);
        check("all silent", &[], &[], false);
        check("one restarted", &[2], &[(4, 9, FIRST), (6, 8, FIRST), (7, 0, &[])], false);
        check("one restarted, one silent", &[2], &[(4, 9, FIRST), (7, 0, &[])], false);
        check("two restarted", &[2, 3], &[(4, 9, FIRST), (7, 0, &[]), (8, 0, &[])], true);
        check("two restarted, one silent", &[2, 3], &[(7, 0, &[]), (8, 0, &[])], true);
        check("the second after the refill", &[2, 3], &[(4, 9, SECOND), (7, 9, SECOND), (8, 0, &[])], false);
        check("the second during the change", &[2, 3], &[(4, 9, JOINT), (7, 9, JOINT), (8, 0, &[])], true);
        check("one lacks its keys and votes", &[2], &[(4, 9, FIRST), (6, 8, &[]), (7, 0, &[])], false);
        check("both survivors lack their keys", &[2], &[(4, 9, &[]), (6, 8, &[]), (7, 0, &[])], true);
        check("the survivor may have finished it", &[2, 3], &[(7, 9, JOINT), (8, 0, &[])], false);
    }

    #[test]
    fn an_old_membership_does_not_save_a_group_whose_newer_log_refuses_the_vote() {
        let reports: &[(u64, u64, &[&[u64]])] = &[(4, 9, &[&[4, 5, 6], &[4, 5, 7]]), (6, 8, FIRST), (8, 0, &[])];
        assert!(survey(&after_restarts(3, &[2, 2]), reports).has_lost_quorum());
    }

    #[test]
    fn a_silent_sole_replica_is_awaited_until_its_node_is_written_off() {
        let mut topology = after_restarts(1, &[]);
        let silent = survey(&topology, &[]);
        let connected = [fixture_node(2), fixture_node(3)].into();
        assert!(!silent.has_lost_quorum() && !silent.denies_every_quorum());
        topology.apply(&MetaOp::WriteOff { node: fixture_node(1) }).unwrap();
        let written_off = survey(&topology, &[]);
        assert!(written_off.has_lost_quorum() && written_off.denies_every_quorum());
        assert_eq!(new_homes(&topology, &written_off.info, &connected), [fixture_node(2)]);
    }

    #[test]
    fn a_connected_node_begins_the_new_group() {
        let topology = after_restarts(3, &[]);
        let connected = [fixture_node(2), fixture_node(3)].into();
        let homes = new_homes(&topology, topology.group(GroupId(1)).unwrap(), &connected);
        assert_eq!(homes, [2, 3, 1].map(fixture_node));
    }
}
