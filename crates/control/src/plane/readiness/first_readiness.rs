//! What a node must have achieved since its start before it first reports that it is ready.
//!
//! § An orchestrator stops the next node as soon as this one is ready, so by then no group may lack its quorum because
//! of this node. The conditions gate only the first readiness. If they applied later too, one unreachable node would
//! take all the others out of service.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{GroupId, NodeId, ReplicaId, Topology};

use crate::plane::readiness::cluster_readiness::Readiness;
use crate::plane::readiness::not_ready::NotReady;

#[derive(Debug)]
pub(super) struct FirstReadiness {
    /// Replicas from this id on were assigned after the start. Their groups do not count on them yet, because a moving
    /// replica keeps its vote until its successor has one.
    first_later_replica: ReplicaId,
    has_votes: AtomicBool,
    has_indexed: AtomicBool,
    has_passed: AtomicBool,
}

impl FirstReadiness {
    pub fn new(at_start: &Topology) -> Self {
        Self {
            first_later_replica: at_start.next_replica_id(),
            has_votes: false.into(),
            has_indexed: false.into(),
            has_passed: false.into(),
        }
    }

    pub fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::Relaxed)
    }

    pub fn pass(&self) {
        self.has_passed.store(true, Ordering::Relaxed);
    }
}

impl Readiness {
    /// The groups that count on a vote that this node cannot cast yet. After the loss of its directory, the node's old
    /// replicas remain voters until the new ones have copied the data.
    pub(super) fn groups_awaiting_vote(&self) -> Vec<GroupId> {
        let first = &self.first_readiness;
        if first.has_votes.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let topology = self.replicas.topology();
        let is_awaited = |(id, replica): &(GroupId, ReplicaId)| {
            let stays = topology.group(*id).is_some_and(|info| info.replicas.contains_key(replica));
            let votes = self.replicas.group(*id).is_some_and(|group| has_vote(&group.applied_voters(), *replica));
            *replica < first.first_later_replica && stays && !votes
        };
        let mut awaited: Vec<GroupId> =
            topology.replicas_on(self.replicas.node()).filter(is_awaited).map(|(id, _)| id).collect();
        awaited.extend((!self.is_meta_whole(&topology)).then_some(GroupId::META));
        if awaited.is_empty() {
            first.has_votes.store(true, Ordering::Relaxed);
        }
        awaited
    }

    /// Whether the meta group has admitted this node, and no vote is left with a node that was replaced. That vote need
    /// not come here: in a larger cluster another node may get it.
    fn is_meta_whole(&self, topology: &Topology) -> bool {
        let Some(meta) = self.meta.group() else { return true };
        meta.settled_voter_nodes().is_some_and(|voters| voters.iter().all(|node| topology.node(*node).is_some()))
    }

    /// Fails while a replica builds its search indexes, whose searches would wait if the next node's leaderships moved
    /// here. § It never fails once it has passed, so that a new index does not make a ready node unready.
    pub(super) fn check_first_indexes(&self) -> Result<(), NotReady> {
        let has_indexed = &self.first_readiness.has_indexed;
        if !has_indexed.load(Ordering::Relaxed)
            && let Some(group) = self.replicas.groups().iter().find(|group| group.has_stale_index())
        {
            return Err(NotReady::Indexing(group.id()));
        }
        has_indexed.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Fails while this node lacks a link that it needs once another node stops: to a live voter of one of its groups,
    /// or from a proxy.
    pub(super) fn check_first_links(&self) -> Result<(), NotReady> {
        if self.replicas.is_proxy() {
            return Ok(());
        }
        let topology = self.replicas.topology();
        let peers = self.peers.states();
        let shared = topology.replicas_on(self.replicas.node()).filter_map(|(group, _)| topology.group(group));
        let mut voters: BTreeSet<NodeId> =
            shared.flat_map(|info| info.replicas.values().chain(info.departing.values())).copied().collect_tree();
        let meta = self.meta.membership();
        if meta.voters.contains(&self.replicas.meta_replica()) {
            voters.extend(meta.voters.iter().filter_map(|voter| meta.members.get(voter)).copied());
        }
        let linked = peers.iter().filter(|peer| peer.connected_for.is_some()).map(|peer| peer.node).collect_tree();
        voters.retain(|node| *node != self.replicas.node() && topology.node(*node).is_some());
        let unlinked = self.peers.read_links(|reports| unlinked_voter(&voters, &linked, reports));
        if let Some(node) = unlinked {
            return Err(NotReady::Unlinked { name: topology.name_of(node) });
        }
        if self.peers.awaits_proxies(self.replicas.node()) {
            return Err(NotReady::AwaitsProxy);
        }
        Ok(())
    }
}

/// During a change of voters, the replica must be among both the old and the new ones.
fn has_vote(voter_sets: &[BTreeSet<ReplicaId>], replica: ReplicaId) -> bool {
    !voter_sets.is_empty() && voter_sets.iter().all(|voters| voters.contains(&replica))
}

/// A voter that is not `linked` to this node although it may be alive. `reports` has the links of each peer. A voter
/// counts as dead only if every linked peer has reported, and none of them reaches it.
fn unlinked_voter(
    voters: &BTreeSet<NodeId>,
    linked: &BTreeSet<NodeId>,
    reports: &SortedMap<NodeId, BTreeSet<NodeId>>,
) -> Option<NodeId> {
    let may_live = |voter: &NodeId| linked.iter().any(|peer| reports.get(peer).is_none_or(|its| its.contains(voter)));
    voters.difference(linked).copied().find(may_live)
}

#[cfg(test)]
mod tests {
    use kvorum_topology::fixture_node;

    use super::*;

    #[test]
    fn a_voter_without_a_link_is_awaited_unless_all_peers_have_lost_it_too() {
        let nodes = |numbers: &[u8]| numbers.iter().copied().map(fixture_node).collect::<BTreeSet<_>>();
        let awaited = |linked: &[u8], reported: Option<&[u8]>| {
            let reports = reported.map(|its| (fixture_node(2), nodes(its))).into_iter().collect();
            unlinked_voter(&nodes(&[2, 3]), &nodes(linked), &reports)
        };
        assert_eq!(awaited(&[2, 3], Some(&[1, 3])), None);
        assert_eq!(awaited(&[2], Some(&[1, 3])), Some(fixture_node(3)));
        assert_eq!(awaited(&[2], None), Some(fixture_node(3)), "the peer has not reported yet");
        assert_eq!(awaited(&[2], Some(&[1, 4])), None, "the voter is dead, and the other node is no voter");
    }
}
