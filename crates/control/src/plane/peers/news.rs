//! The news that nodes send each other at every change and twice a second, and what this node keeps of its peers' news.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_raft::known_level;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{Hints, News, NodeId, Postscript, Topology};
use tokio::time::Instant;

use crate::plane::peers::handle::Peers;

const LEVEL_POLL: Duration = Duration::from_millis(10);

impl Peers {
    pub(in crate::plane) fn announce(&self) {
        let topology = self.replicas.newest_topology();
        let peers = self.states().into_iter().chain(self.transport.proxies());
        let news = News {
            hints: Hints::clone(&self.routes.hints()),
            space: self.replicas.space().own(),
            level: known_level(),
            wall: Timestamp::wall_now(),
            leaving: self.routes.is_leaving(),
            connected: peers.filter(|peer| peer.lost_for.is_none()).map(|peer| peer.node).collect_tree(),
            late: self.routes.late_here(),
        };
        let mut ips = self.transport.proved_ips();
        ips.retain(|node, _| news.connected.contains(node));
        let bytes = news.encode(&Postscript { epoch: topology.epoch(), ips });
        let fits = self.transport.broadcast_hint(bytes.into());
        debug_assert!(fits, "hints of every group fit a frame");
    }

    /// Tells the peers that this node is about to stop, so that they transfer no leaderships to it.
    pub fn announce_departure(&self) {
        self.routes.mark_leaving();
        self.announce();
    }

    /// Announces an election without starting one, like a candidate whose vote requests reach no voter.
    #[cfg(debug_assertions)]
    pub fn announce_election(&self, group: kvorum_topology::GroupId) {
        use kvorum_topology::{Ballot, ReplicaId};

        let mut hints = Hints::clone(&self.routes.hints());
        let term = hints.leader(group).map_or(0, |leader| leader.term) + 1;
        hints.learn_election(group, Ballot { term, replica: ReplicaId(0) });
        self.routes.plant_hints(hints);
        self.announce();
    }

    /// Records the links that `server` has reported. Returns true if they have changed.
    pub(in crate::plane) fn note_links(&self, server: NodeId, links: BTreeSet<NodeId>) -> bool {
        self.connected.lock().insert(server, links.clone()) != Some(links)
    }

    /// Forgets the links that servers outside `linked` have reported.
    pub(in crate::plane) fn keep_links_of(&self, linked: &BTreeSet<NodeId>) {
        self.connected.lock().retain(|server, _| linked.contains(server));
    }

    /// Records the highest feature level that `node` supports.
    pub(in crate::plane) fn note_level(&self, node: NodeId, level: u16) {
        self.levels.lock().insert(node, level);
    }

    /// Forgets what a peer has reported, because its connection is lost.
    pub(in crate::plane) fn forget_news(&self, node: NodeId) {
        self.connected.lock().remove(&node);
        self.replicas.space().forget(node);
        self.replicas.walls().forget(node);
        // The peer may come back with another release.
        self.levels.lock().remove(&node);
        self.routes.note_departure(node, false);
        self.routes.note_late(node, BTreeSet::new());
    }

    /// A feature level above the current one that every node supports, if there is one.
    pub fn next_level(&self) -> Option<u16> {
        let topology = self.replicas.newest_topology();
        Some(self.level_known_to_all(&topology)).filter(|level| *level > topology.level())
    }

    /// § Only a connected node counts. A node that is away may come back with the older release. Proxies count too,
    /// because a proxy stops at a level that it does not know. Only servers are connected to them.
    fn level_known_to_all(&self, topology: &Topology) -> u16 {
        let levels = self.levels.lock().clone();
        let known = |node: &NodeId| levels.get(node).copied().filter(|level| self.transport.carries(*node, *level));
        let peers = topology.nodes().keys().filter(|node| **node != self.replicas.node());
        let carried = |proxy: &NodeId| (0..=known_level()).rfind(|level| self.transport.carries(*proxy, *level));
        let proxies = topology.proxies().keys().filter(|_| !self.replicas.is_proxy());
        peers.map(known).chain(proxies.map(carried)).map(Option::unwrap_or_default).fold(known_level(), u16::min)
    }

    /// Waits, at most until `deadline`, while every node knows a higher feature level than this node writes with. The
    /// meta leader is then about to raise the level, or has done so and this node is about to learn of it.
    pub async fn wait_for_level_rise(&self, deadline: Instant) {
        let is_due = || self.level_known_to_all(&self.replicas.newest_topology()) > self.replicas.level();
        while is_due() && Instant::now() < deadline {
            tokio::time::sleep(LEVEL_POLL).await;
        }
    }
}
