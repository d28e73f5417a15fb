//! CLUSTER SLOTS for a READONLY connection: each range names its group's followers behind its leader. Pure.
//!
//! Other connections are shown leaders only, because most clients keep one role per node, and a node that leads one
//! group follows in others. `--cluster-list-replicas` shows followers to all, for clients that ask without READONLY.

use std::collections::BTreeSet;

use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{Absent, ClusterView, GroupId, NodeId};

use crate::clients::ClientNames;

/// Neighbouring key slots, both ends included, that the same nodes serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServedRange {
    pub start: KeySlot,
    pub end: KeySlot,
    /// The leader comes first.
    pub nodes: Vec<NodeId>,
}

#[derive(Debug, Clone, Copy)]
pub enum PortForm {
    Integer,
    LeadingZero,
}

impl PortForm {
    /// node-redis keeps one role for each text `host:port`, and since release 6 fails to connect if one has both. It
    /// takes `host:0port` for a second node, and connects to the same port.
    pub fn of_followers(client: &ClientNames) -> Self {
        if client.library_name.starts_with(b"node-redis") { Self::LeadingZero } else { Self::Integer }
    }
}

/// Ascending, without holes.
///
/// § redis-py and node-redis give a node the role of its first mention, and send SCAN, FLUSHALL and SCRIPT LOAD to
/// primaries only. So a node that leads any range is listed as a follower only after it was listed as a leader.
pub fn ranges_with_followers(view: &ClusterView<'_>, absent: &Absent) -> Vec<ServedRange> {
    let topology = view.topology();
    let is_up = |node: &NodeId| {
        !absent.lost.contains(node)
            && !absent.failed.contains(node)
            && view.node(*node).is_some_and(|info| info.is_known())
    };
    let holders: SortedMap<GroupId, BTreeSet<NodeId>> = (topology.groups().iter())
        .map(|(group, info)| (*group, info.replicas.values().copied().filter(is_up).collect_tree()))
        .collect();
    let mut unlisted_leaders: BTreeSet<NodeId> = view.slots().iter().map(|range| range.node).collect_tree();
    let mut ranges: Vec<ServedRange> = Vec::new();
    for slot in Slot::by_key_slots() {
        let (start, end) = slot.key_slot_bounds();
        let leader = view.owner(start);
        unlisted_leaders.remove(&leader);
        let followers = holders[&topology.group_of(slot)].difference(&unlisted_leaders).filter(|node| **node != leader);
        let nodes: Vec<NodeId> = std::iter::once(leader).chain(followers.copied()).collect();
        match ranges.last_mut() {
            Some(last) if last.nodes == nodes => last.end = end,
            Some(_) | None => ranges.push(ServedRange { start, end, nodes }),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::slot::KEY_SLOT_COUNT;
    use kvorum_topology::{Hints, fixture_node, fixture_topology};

    use super::*;

    #[test]
    fn every_leader_is_first_listed_as_a_leader_and_nearly_all_key_slots_have_all_followers() {
        for (nodes, groups) in [(3, 1), (3, 3), (5, 5), (4, 16)] {
            let topology = fixture_topology(nodes, groups, 3);
            let absent = Absent::default();
            let ranges = ranges_with_followers(&ClusterView::new(&topology, &Hints::default(), &absent), &absent);
            for leader in ranges.iter().map(|range| range.nodes[0]) {
                assert_eq!(ranges.iter().find(|range| range.nodes.contains(&leader)).unwrap().nodes[0], leader);
            }
            let size = |range: &ServedRange| range.end.index() + 1 - range.start.index();
            assert_eq!(ranges.iter().map(size).sum::<usize>(), KEY_SLOT_COUNT);
            let lacking: usize = ranges.iter().filter(|range| range.nodes.len() < 3).map(size).sum();
            assert!(lacking <= KEY_SLOT_COUNT / 50, "{lacking} with {nodes} nodes and {groups} groups");
        }
    }

    #[test]
    fn a_follower_that_is_away_is_not_listed() {
        let topology = fixture_topology(3, 1, 3);
        let absent = Absent { failed: [fixture_node(3)].into(), ..Absent::default() };
        let ranges = ranges_with_followers(&ClusterView::new(&topology, &Hints::default(), &absent), &absent);
        assert_eq!(ranges.into_iter().map(|range| range.nodes).collect::<Vec<_>>(), [[1, 2].map(fixture_node)]);
    }
}
