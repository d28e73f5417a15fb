//! The availability zones of the nodes, and the rule that spreads a group's voters over them.
//!
//! § A voter goes where it has the fewest *neighbours*: other voters of its group in the same zone. That spreads the
//! group as evenly as the zones allow, so no zone's loss stops it if any placement can prevent that.
//!
//! A node that names no zone may be in any zone, and counts as every node's neighbour. So it attracts no voters between
//! joining and naming its zone, and in a cluster without zones the rule prefers no node.

use std::collections::BTreeMap;

use kvorum_config::trim_zone;
use kvorum_runtime::collections::SortedMap;
use serde::{Deserialize, Serialize};

use super::{MetaError, MetaOutcome, NodeId, Topology};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zones(BTreeMap<NodeId, String>);

impl Zones {
    /// Trimmed, because nodes of release 0.3 log their names untrimmed.
    pub fn of(&self, node: NodeId) -> Option<&str> {
        self.as_logged(node).map(trim_zone).filter(|zone| !zone.is_empty())
    }

    /// § Applying an entry uses the untrimmed name, so that all releases end with the same topology.
    fn as_logged(&self, node: NodeId) -> Option<&str> {
        self.0.get(&node).map(String::as_str)
    }

    /// An empty name means no zone.
    pub fn set(&mut self, node: NodeId, zone: &str) {
        match zone {
            "" => self.0.remove(&node),
            _ => self.0.insert(node, zone.to_owned()),
        };
    }

    /// How many of `others` may fail together with `node`.
    pub fn neighbour_count(&self, node: NodeId, others: impl IntoIterator<Item = NodeId>) -> usize {
        let zone = self.of(node);
        others.into_iter().filter(|other| zone.zip(self.of(*other)).is_none_or(|(own, theirs)| own == theirs)).count()
    }

    /// Adds candidates to `homes` until it has `count` nodes. Each time it takes the first candidate with the fewest
    /// neighbours.
    pub fn fill(&self, homes: &mut Vec<NodeId>, candidates: impl Iterator<Item = NodeId> + Clone, count: usize) {
        while homes.len() < count {
            let free = candidates.clone().filter(|node| !homes.contains(node));
            let Some(best) = free.min_by_key(|node| self.neighbour_count(*node, homes.iter().copied())) else { return };
            homes.push(best);
        }
    }

    /// Whether the loss of some named zone would leave these voters without a majority.
    pub(crate) fn depend_on_one(&self, voters: &[NodeId]) -> bool {
        let zones = || voters.iter().filter_map(|voter| self.of(*voter));
        zones().any(|zone| 2 * zones().filter(|other| *other == zone).count() >= voters.len())
    }

    /// The first node of each zone, then the second of each, and so on. The first of `nodes` stays in front.
    pub(crate) fn interleave(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        let mut seen = SortedMap::new();
        let mut keyed = Vec::new();
        for (position, node) in nodes.enumerate() {
            let (round, first_position) = seen.entry(self.of(node)).or_insert((0, position));
            keyed.push((*round, *first_position, node));
            *round += 1;
        }
        keyed.sort_unstable();
        keyed.into_iter().map(|(_, _, node)| node).collect()
    }
}

impl Topology {
    pub fn zones(&self) -> &Zones {
        &self.zones
    }

    pub(super) fn set_zone(&mut self, node: NodeId, zone: &str) -> Result<MetaOutcome, MetaError> {
        self.node(node).ok_or(MetaError::UnknownNode(node))?;
        if self.zones.as_logged(node).unwrap_or_default() == zone {
            return Ok(MetaOutcome::Unchanged);
        }
        self.zones.set(node, zone);
        Ok(MetaOutcome::Changed)
    }

    pub(super) fn zone_text(&self, node: NodeId) -> String {
        match self.zones.as_logged(node) {
            Some(zone) => format!("{} is in zone {zone}", self.name_of(node)),
            None => format!("{} no longer names a zone", self.name_of(node)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MetaOp, fixture_node, fixture_topology};

    #[test]
    fn names_that_were_logged_untrimmed_are_kept_and_count_as_one_zone() {
        let mut topology = fixture_topology(3, 1, 3);
        let nodes = [1, 2, 3].map(fixture_node);
        for (node, zone) in [(0, " "), (1, "b"), (2, "b"), (2, "b ")] {
            let op = MetaOp::SetZone { node: nodes[node], zone: zone.to_owned() };
            assert_eq!(topology.apply(&op), Ok(MetaOutcome::Changed));
            assert_eq!(topology.apply(&op), Ok(MetaOutcome::Unchanged));
        }
        let mut stored = fixture_topology(3, 1, 3);
        stored.decode_trailer(&topology.encode_trailer()).unwrap();
        assert_eq!(stored.zones().as_logged(nodes[2]), Some("b "));
        assert_eq!(nodes.map(|node| stored.zones().of(node)), [None, Some("b"), Some("b")]);
        assert!(stored.zones().depend_on_one(&nodes));
    }
}
