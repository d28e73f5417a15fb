//! Reports changes of leadership as cluster events: a group is led by another node, has no leader, or is back with its
//! preferred node. Changes are reported once the leaders have been stable for a while. Pure.
//!
//! The events are only informational. A new meta leader assumes that every group is led by its preferred node, so it
//! reports the exceptions again.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{GroupId, Hints, MetaOp, NodeId, Topology};
use tokio::time::Instant;

/// How long the leaders must be stable before changes are reported. When a node dies or returns, several groups change
/// leader in quick succession, and they are reported together.
const QUIET: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct Leaders {
    seen: SortedMap<GroupId, Option<NodeId>>,
    preferred: Vec<Option<NodeId>>,
    changed: Option<Instant>,
    /// The leader last reported for each group. A group without an entry is assumed to be led by its preferred node.
    told: SortedMap<GroupId, Option<NodeId>>,
}

impl Leaders {
    /// The next op to report, if any. One op covers either groups that have no leader, or groups that are now led by
    /// the same node and of which all or none prefer that node.
    ///
    /// `silent` holds the groups for which no leader with a quorum answers. The hints cannot show this, because a hint
    /// outlasts both the leader and its quorum.
    pub fn look(
        &mut self,
        topology: &Topology,
        hints: &Hints,
        silent: &BTreeSet<GroupId>,
        now: Instant,
    ) -> Option<MetaOp> {
        let leader = |group: &GroupId| {
            if silent.contains(group) {
                return topology.is_in_use(*group).then_some((*group, None));
            }
            let leader = hints.leader(*group).filter(|_| hints.is_current(*group))?;
            // A departing replica leads until it has been moved, and that move has been reported already. Report such a
            // leader only if it has ended an outage.
            let is_departing = topology.group(*group)?.departing.contains_key(&leader.replica);
            if is_departing && self.told.get(group) != Some(&None) {
                return None;
            }
            topology.node(leader.node).map(|_| (*group, Some(leader.node)))
        };
        let seen: SortedMap<GroupId, Option<NodeId>> = topology.groups().keys().filter_map(leader).collect();
        // A change of preferred leader also restarts the wait, so that the group is not reported as led by the wrong
        // node before it has had time to hand over.
        let preferred: Vec<_> = topology.groups().keys().map(|group| topology.preferred_node(*group)).collect();
        if seen != self.seen || preferred != self.preferred {
            self.seen = seen;
            self.preferred = preferred;
            self.changed = Some(now);
        }
        self.told.retain(|group, _| topology.group(*group).is_some());
        if self.changed.is_none_or(|changed| now - changed < QUIET) {
            return None;
        }
        let known = |group: &GroupId| self.told.get(group).copied().unwrap_or_else(|| topology.preferred_node(*group));
        let mut news = self.seen.iter().filter(|(group, node)| known(group) != **node);
        let (first, node) = news.next()?;
        let prefers = |group: &GroupId| topology.preferred_node(*group) == *node;
        let same = news.filter(|(group, other)| *other == node && prefers(group) == prefers(first));
        let groups: BTreeSet<GroupId> =
            std::iter::once(first).chain(same.map(|(group, _)| group)).copied().collect_tree();
        Some(match *node {
            Some(node) => MetaOp::Led { epoch: topology.epoch(), node, groups },
            None => MetaOp::Leaderless { epoch: topology.epoch(), groups },
        })
    }

    /// Records that `op` has been logged.
    pub fn note(&mut self, op: &MetaOp) {
        if let MetaOp::Led { node, groups, .. } = op {
            self.told.extend(groups.iter().map(|group| (*group, Some(*node))));
        } else if let MetaOp::Leaderless { groups, .. } = op {
            self.told.extend(groups.iter().map(|group| (*group, None)));
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::clock::Timestamp;
    use kvorum_topology::{LeaderHint, apply_meta, fixture_node, fixture_topology};

    use super::*;

    struct Story {
        state: Option<Topology>,
        hints: Hints,
        silent: BTreeSet<GroupId>,
        leaders: Leaders,
        now: Instant,
        term: u64,
    }

    impl Story {
        fn new() -> Self {
            let state = Some(fixture_topology(3, 6, 3));
            let hints = Hints::default();
            let leaders = Leaders::default();
            Self { state, hints, silent: BTreeSet::new(), leaders, now: Instant::now(), term: 1 }
        }

        fn lead(&mut self, group: u32, number: u8) {
            let group = GroupId(group);
            let node = fixture_node(number);
            let info = self.state.as_ref().unwrap().group(group).unwrap();
            let (replica, _) = info.replicas.iter().find(|(_, home)| **home == node).unwrap();
            self.term += 1;
            self.hints.learn(group, LeaderHint { term: self.term, replica: *replica, node });
        }

        /// Advances the time by `seconds`, and returns the events that were reported meanwhile.
        fn pass(&mut self, seconds: u64) -> Vec<String> {
            let before = self.state.as_ref().unwrap().events().len();
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                let topology = self.state.clone().unwrap();
                if let Some(op) = self.leaders.look(&topology, &self.hints, &self.silent, self.now) {
                    apply_meta(&mut self.state, &op, Timestamp(0)).expect("applies");
                    let again = apply_meta(&mut self.state, &op, Timestamp(0)).unwrap_err().to_string();
                    assert!(again.starts_with("planned for epoch"), "a late duplicate: {again}");
                    self.leaders.note(&op);
                }
            }
            let events = self.state.as_ref().unwrap().events();
            events.iter().skip(before).map(|event| event.what.clone()).collect()
        }
    }

    #[test]
    fn a_hand_over_that_was_planned_is_not_told_again() {
        let mut story = Story::new();
        story.lead(1, 1);
        story.pass(20);
        let topology = story.state.as_ref().unwrap();
        let group = GroupId(1);
        let (_, replica) = topology.replicas_on(fixture_node(2)).find(|(of, _)| *of == group).unwrap();
        let op = MetaOp::Prefer { epoch: topology.epoch(), group, replica, why: String::new() };
        apply_meta(&mut story.state, &op, Timestamp(0)).expect("applies");
        assert_eq!(story.pass(1), [""; 0]);
        story.lead(1, 2);
        assert_eq!(story.pass(20), [""; 0]);
    }

    #[test]
    fn a_leader_whose_replica_moves_is_told_of_only_after_an_outage() {
        let mut story = Story::new();
        story.lead(1, 1);
        let topology = story.state.as_ref().unwrap();
        let group = GroupId(1);
        let remove = topology.group(group).map(|info| info.preferred);
        let op = MetaOp::Place { epoch: topology.epoch(), group, remove, add: None, why: String::new() };
        apply_meta(&mut story.state, &op, Timestamp(0)).expect("applies");
        assert_eq!(story.pass(20), [""; 0]);
        story.silent.insert(group);
        assert_eq!(story.pass(20), ["group 1 is NOT SERVED"]);
        story.silent.clear();
        assert_eq!(story.pass(20), ["group 1 is led by 127.0.0.1:7001 for now"]);
    }

    #[test]
    fn groups_whose_leaders_are_silent_are_told_of_and_so_is_that_they_are_led_again() {
        let mut story = Story::new();
        (1..=6).for_each(|group| story.lead(group, (group as u8 - 1) % 3 + 1));
        story.silent = [1, 5].map(GroupId).into();
        assert_eq!(story.pass(20), ["groups 1, 5 are NOT SERVED"]);
        story.silent.remove(&GroupId(1));
        assert_eq!(story.pass(20), ["group 1 is led by 127.0.0.1:7001, as it should be"]);
    }

    #[test]
    fn leaderships_that_go_elsewhere_and_back_are_told_once_and_together() {
        let mut story = Story::new();
        (1..=6).for_each(|group| story.lead(group, (group as u8 - 1) % 3 + 1));
        assert!(story.pass(20).is_empty(), "all is as it should be");
        story.lead(3, 1);
        assert!(story.pass(3).is_empty());
        story.lead(6, 1);
        assert_eq!(story.pass(20), ["groups 3, 6 are led by 127.0.0.1:7001 for now"]);
        story.lead(3, 3);
        assert_eq!(story.pass(20), ["group 3 is led by 127.0.0.1:7003, as it should be"]);
        // A new meta leader does not know what was reported before.
        story.leaders = Leaders::default();
        story.lead(6, 2);
        assert_eq!(story.pass(20), ["group 6 is led by 127.0.0.1:7002 for now"]);
    }
}
