//! The proxies that the topology lists, and the tags that keep client ids unique among servers and proxies.
//!
//! § Proxies are kept apart from [`Topology::nodes`]. Placement, quorums and the views of cluster clients read only
//! that map, so none of them can count a proxy or give it a replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_runtime::feature::Formerly;
use serde::{Deserialize, Serialize};

use super::{MetaError, MetaOutcome, NodeId, ReplicaId, Topology};

/// The most proxies in one cluster. Each pair exchanges subscription counts, so the servers' work grows quadratically.
pub(crate) const PROXY_COUNT_MAX: usize = 64;

/// The part of a client id that names the client's node. Never 0.
pub type ClientTag = u16;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Proxies {
    listed: BTreeMap<NodeId, ProxyInfo>,
    /// The tag drawn last. Proxies draw their tags downwards from the top, so a tag recurs only after 65,535 starts.
    last_tag: ClientTag,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyInfo {
    pub tag: ClientTag,
    /// For operators only: nobody connects to a proxy.
    pub address: String,
}

impl Topology {
    pub fn proxies(&self) -> &BTreeMap<NodeId, ProxyInfo> {
        &self.proxies.listed
    }

    /// Whether the cluster is a single server without proxies.
    pub fn is_one_process(&self) -> bool {
        self.nodes.len() == 1 && self.proxies().is_empty()
    }

    /// Every server and proxy, with its tag.
    fn client_tags(&self) -> impl Iterator<Item = (NodeId, ClientTag)> {
        let servers = self.meta.iter().map(|(replica, node)| (*node, tag_of(*replica)));
        servers.chain(self.proxies().iter().map(|(node, info)| (*node, info.tag)))
    }

    pub fn client_tag(&self, node: NodeId) -> Option<ClientTag> {
        self.client_tags().find(|(other, _)| *other == node).map(|(_, tag)| tag)
    }

    pub fn node_with_tag(&self, tag: ClientTag) -> Option<NodeId> {
        self.client_tags().find(|(_, other)| *other == tag).map(|(node, _)| node)
    }

    /// This topology without its large parts, which change only with the version of [`Self::config`].
    pub fn without_large_parts(&self) -> Self {
        Self { users: Arc::default(), libraries: Arc::default(), indexes: Arc::default(), ..self.clone() }
    }

    pub fn with_large_parts_of(self, other: &Self) -> Self {
        Self { users: other.users.clone(), libraries: other.libraries.clone(), indexes: other.indexes.clone(), ..self }
    }

    /// Draws the meta replica id for a new server. § Ids whose tags are in use are skipped, except where an entry
    /// of release 0.2 must draw the id that it first drew.
    pub(super) fn draw_meta_replica_id(&mut self) -> ReplicaId {
        loop {
            let replica = self.draw_replica_id();
            if Formerly::NoProxies.holds_at(self.level) || self.node_with_tag(tag_of(replica)).is_none() {
                return replica;
            }
        }
    }

    /// A proxy that returns asks for its former `tag`, which is in the ids of its clients.
    pub(super) fn add_proxy(
        &mut self,
        node: NodeId,
        address: &str,
        tag: Option<ClientTag>,
    ) -> Result<MetaOutcome, MetaError> {
        if self.proxies().contains_key(&node) {
            return Ok(MetaOutcome::Unchanged);
        }
        self.check_new_proxy(tag)?;
        let tag = tag.unwrap_or_else(|| self.draw_proxy_tag());
        self.proxies.listed.insert(node, ProxyInfo { tag, address: address.to_owned() });
        Ok(MetaOutcome::Changed)
    }

    pub fn check_new_proxy(&self, tag: Option<ClientTag>) -> Result<(), MetaError> {
        if tag.is_some_and(|tag| !self.is_free(tag)) {
            Err(MetaError::TagTaken)
        } else if self.proxies().len() >= PROXY_COUNT_MAX {
            Err(MetaError::ProxyCount)
        } else {
            self.check_one_address()
        }
    }

    pub(super) fn forget_proxies(&mut self, nodes: &BTreeSet<NodeId>) -> MetaOutcome {
        match self.proxies.listed.extract_if(.., |node, _| nodes.contains(node)).count() {
            0 => MetaOutcome::Unchanged,
            _ => MetaOutcome::Changed,
        }
    }

    fn draw_proxy_tag(&mut self) -> ClientTag {
        loop {
            self.proxies.last_tag = self.proxies.last_tag.wrapping_sub(1);
            if self.is_free(self.proxies.last_tag) {
                return self.proxies.last_tag;
            }
        }
    }

    fn is_free(&self, tag: ClientTag) -> bool {
        tag != 0 && self.node_with_tag(tag).is_none()
    }
}

/// The tag of the server that has this replica of the meta group.
fn tag_of(replica: ReplicaId) -> ClientTag {
    (replica.0.wrapping_sub(1) % u64::from(ClientTag::MAX)) as ClientTag + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MetaOp, fixture_topology};

    fn at_level(level: u16) -> Topology {
        Topology { level, ..fixture_topology(3, 3, 3) }
    }

    fn add(topology: &mut Topology, tag: Option<ClientTag>) -> Result<ClientTag, MetaError> {
        let node = NodeId::random_proxy();
        let op = MetaOp::AddProxy { node, address: "10.0.0.9:6379".to_owned(), tag };
        topology.apply(&op)?;
        assert_eq!(topology.apply(&op), Ok(MetaOutcome::Unchanged));
        Ok(topology.client_tag(node).unwrap())
    }

    #[test]
    fn proxies_are_limited_in_number_and_change_nothing_else() {
        let mut topology = at_level(crate::LATEST_LEVEL);
        let before = topology.clone();
        assert!((0..PROXY_COUNT_MAX).all(|_| add(&mut topology, None).is_ok()));
        assert_eq!(add(&mut topology, None), Err(MetaError::ProxyCount));
        assert_eq!(Topology::decode(&topology.encode()).unwrap(), topology);
        assert_eq!(Topology { epoch: before.epoch, proxies: Proxies::default(), ..topology.clone() }, before);
        topology.apply(&MetaOp::ForgetProxies { nodes: topology.proxies().keys().copied().collect() }).unwrap();
        assert!(topology.proxies().is_empty() && topology.forgotten.is_empty());
    }

    #[test]
    fn tags_stay_unique_when_either_counter_wraps() {
        let mut topology = at_level(crate::LATEST_LEVEL);
        assert_eq!(add(&mut topology, None), Ok(65_535));
        topology.proxies.last_tag = 5;
        assert_eq!([add(&mut topology, None), add(&mut topology, None)], [Ok(4), Ok(65_534)]);
        topology.next_replica_id = ReplicaId(65_534);
        assert_eq!(tag_of(topology.draw_meta_replica_id()), 5);
    }

    #[test]
    fn a_returning_proxy_gets_its_tag_only_if_that_is_free() {
        let mut topology = at_level(crate::LATEST_LEVEL);
        assert_eq!(add(&mut topology, Some(900)), Ok(900));
        for tag in [0, 1, 900] {
            assert_eq!(add(&mut topology, Some(tag)), Err(MetaError::TagTaken));
        }
    }

    #[test]
    fn level_2_draws_ids_as_release_0_2_does() {
        let mut topology = Topology { next_replica_id: ReplicaId(65_536), ..at_level(2) };
        assert_eq!(topology.draw_meta_replica_id(), ReplicaId(65_536));
    }
}
