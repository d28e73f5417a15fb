//! Decides whether this node is cut off, so that its clients are better served by another node.

use std::collections::BTreeSet;

use kvorum_runtime::collections::CollectTree;
use kvorum_topology::NodeId;

/// What this node knows about one data group.
pub struct GroupNodes {
    /// `None` during an election.
    pub leader: Option<NodeId>,
    pub replicas: BTreeSet<NodeId>,
}

/// `reached` holds this node and the peers that it hears.
///
/// An election among reached nodes does not count, however long it takes. Neither does one group among several that has
/// lost its quorum while this node reaches half of the cluster, since no other node could serve that group.
pub fn is_cut_off(groups: &[GroupNodes], reached: &BTreeSet<NodeId>) -> bool {
    let is_lost = |group: &GroupNodes| match group.leader {
        Some(leader) => !reached.contains(&leader),
        None => 2 * group.replicas.intersection(reached).count() <= group.replicas.len(),
    };
    let holders: BTreeSet<NodeId> = groups.iter().flat_map(|group| &group.replicas).copied().collect_tree();
    let is_in_minority = 2 * holders.intersection(reached).count() < holders.len();
    groups.iter().all(is_lost) || (is_in_minority && groups.iter().any(is_lost))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_cut_off_unless_it_reaches_leaders_or_their_voters() {
        let [a, b, c, d, e] = [(); 5].map(|()| NodeId::random());
        let group = |leader, replicas: [NodeId; 3]| GroupNodes { leader, replicas: replicas.into() };
        let two_groups = || vec![group(Some(a), [a, b, c]), group(None, [c, d, e])];
        for (case, groups, reached, expected) in [
            ("a follower is away", vec![group(Some(b), [a, b, c])], vec![a, b], false),
            ("an election", vec![group(None, [a, b, c])], vec![a, b], false),
            ("alone", vec![group(None, [a, b, c])], vec![a], true),
            ("only others reach the leader", vec![group(Some(c), [a, b, c])], vec![a, b], true),
            ("one group is down, seen from the majority", two_groups(), vec![a, b, c], false),
            ("one group is down, seen from the minority", two_groups(), vec![a, b], true),
        ] {
            assert_eq!(is_cut_off(&groups, &reached.into_iter().collect()), expected, "{case}");
        }
    }
}
