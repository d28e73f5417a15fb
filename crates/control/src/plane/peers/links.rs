//! Which nodes are linked: to this node, and by their own reports to each other.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_raft::PeerState;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{Absent, Leaderless, NodeId};

use crate::plane::peers::handle::Peers;
use crate::plane::polling::wait_until;

/// A node is shown as failed after this long without a connection. This is a fifth of Redis's `cluster-node-timeout`,
/// and long enough to hide a restart or a brief network fault.
const FAILED_AFTER: Duration = Duration::from_secs(3);
/// How long proxies are given to reach a server that has come back. It outlasts the usual DNS cache of 30 s.
const REACH_WAIT_MAX: Duration = Duration::from_secs(40);
/// How long a starting server waits for its links to the running nodes. Those dial it several times a second.
const START_WAIT_MAX: Duration = Duration::from_secs(1);

impl Peers {
    pub fn states(&self) -> Vec<PeerState> {
        self.transport.peers()
    }

    /// Whether a node that is not accepted as a peer has dialled this one.
    pub fn has_refused_node(&self) -> bool {
        self.transport.has_refused_node()
    }

    /// See `Transport::link_number`.
    pub fn link_number(&self, node: NodeId) -> Option<u64> {
        self.transport.link_number(node)
    }

    /// Servers that this node is connected to, and itself.
    pub fn reachable(&self) -> BTreeSet<NodeId> {
        let peers = self.states();
        let connected = peers.iter().filter(|peer| peer.connected_for.is_some()).map(|peer| peer.node);
        connected.chain([self.replicas.node()]).collect_tree()
    }

    /// Whether anything is received from `node` within an election timeout, which shows that it is running and
    /// reachable.
    pub async fn is_responsive(&self, node: NodeId) -> bool {
        self.transport.answers_within(node, self.replicas.election_timeout()).await
    }

    /// Whether `node` is this node, or is connected to it or to one of its peers.
    pub fn has_any_link(&self, node: NodeId) -> bool {
        self.reachable().contains(&node) || self.is_reached_by_peer(node)
    }

    /// How many links this node has had to its present peers, servers and proxies.
    pub fn connect_count(&self) -> u64 {
        self.states().iter().chain(&self.transport.proxies()).map(|peer| peer.connects).sum()
    }

    /// Whether the peers reach a server or proxy that is not in `reachable`.
    pub fn misses_running_node(&self, reachable: &BTreeSet<NodeId>) -> bool {
        let topology = self.replicas.topology();
        let mut nodes = topology.nodes().keys().chain(topology.proxies().keys());
        nodes.any(|node| !reachable.contains(node) && self.is_reached_by_peer(*node))
    }

    /// Call this before a server takes clients. A node without a link to it would miss what those clients publish, and
    /// would have to close its subscribers.
    pub async fn wait_for_running_nodes(&self) {
        // § Only the peers' reports tell which nodes run.
        let has_reported = |node: &NodeId| *node == self.replicas.node() || self.connected.lock().contains_key(node);
        let has_links =
            || self.reachable().iter().all(has_reported) && !self.misses_running_node(&self.reachable_with_proxies());
        wait_until(START_WAIT_MAX, has_links).await;
    }

    /// The pairs of connected members that both report having no connection to each other. The smaller id comes first.
    pub fn cuts(&self) -> BTreeSet<(NodeId, NodeId)> {
        let topology = self.replicas.topology();
        let connected = self.connected.lock();
        let members = || connected.iter().filter(|(node, _)| topology.node(**node).is_some());
        let pairs = members().flat_map(|one| members().map(move |other| (one, other)));
        let cut =
            pairs.filter(|((one, its), (other, theirs))| one < other && !its.contains(other) && !theirs.contains(one));
        cut.map(|((one, _), (other, _))| (*one, *other)).collect_tree()
    }

    /// The absent nodes and leaderless groups, for display to clients. No decision depends on this: each group replaces
    /// a silent leader by its own election.
    pub fn absent(&self) -> Absent {
        let leaderless = self.routes.leaderless();
        let leaderless = leaderless.iter().map(|(group, since)| {
            let long = since.elapsed() > FAILED_AFTER;
            (*group, if long { Leaderless::Long } else { Leaderless::Shortly })
        });
        let leaderless = leaderless.collect_tree();
        Absent { lost: self.routes.lost(), failed: self.failed_nodes(), leaderless }
    }

    /// The peers that have had no connection for `FAILED_AFTER`.
    pub(in crate::plane) fn failed_nodes(&self) -> BTreeSet<NodeId> {
        let failed = |peer: &PeerState| peer.lost_for.is_some_and(|lost_for| lost_for > FAILED_AFTER);
        self.states().iter().filter(|peer| failed(peer)).map(|peer| peer.node).collect_tree()
    }

    /// Whether a connected peer has reported a link to `node`.
    pub(in crate::plane) fn is_reached_by_peer(&self, node: NodeId) -> bool {
        self.connected.lock().values().any(|peers| peers.contains(&node))
    }

    /// Reads the links that each connected peer has last reported.
    pub(in crate::plane) fn read_links<T>(&self, read: impl FnOnce(&SortedMap<NodeId, BTreeSet<NodeId>>) -> T) -> T {
        read(&self.connected.lock())
    }

    /// Whether any server that this node hears has a link to the proxy.
    pub(in crate::plane) fn is_present(&self, proxy: NodeId) -> bool {
        self.transport.is_connected(proxy) || self.is_reached_by_peer(proxy)
    }

    /// How many proxies have a link to some server, but none to `server`.
    pub(in crate::plane) fn unlinked_proxy_count(&self, server: NodeId) -> usize {
        let reaches = |proxy: NodeId| {
            if server == self.replicas.node() {
                return self.transport.is_connected(proxy);
            }
            self.connected.lock().get(&server).is_some_and(|peers| peers.contains(&proxy))
        };
        self.replicas
            .newest_topology()
            .proxies()
            .keys()
            .filter(|proxy| self.is_present(**proxy) && !reaches(**proxy))
            .count()
    }

    /// Whether `server`, which may be this node, has come back recently and a proxy has yet to reach it. The wait is
    /// bounded, so that one proxy that is cut off holds up neither a rolling restart nor the spread of leaders.
    pub fn awaits_proxies(&self, server: NodeId) -> bool {
        let links = self.states().into_iter().filter(|peer| server == self.replicas.node() || peer.node == server);
        let back_for = links.filter_map(|peer| peer.connected_for).max();
        back_for.is_some_and(|time| time < REACH_WAIT_MAX) && self.unlinked_proxy_count(server) > 0
    }

    /// Closes the links of forgotten proxies, whose tags may go to others. A proxy that still runs then joins again.
    pub(in crate::plane) fn drop_forgotten_proxies(&self) {
        for peer in self.transport.proxies() {
            if !self.replicas.newest_topology().proxies().contains_key(&peer.node) {
                self.transport.remove_peer(peer.node);
            }
        }
    }

    /// Whether a majority of the servers is linked to this proxy. A minority may not know that the others have
    /// forgotten it.
    pub(in crate::plane) fn is_joined(&self) -> bool {
        2 * self.linked_server_count() > self.replicas.topology().nodes().len()
    }

    pub(in crate::plane) fn linked_server_count(&self) -> usize {
        self.states().iter().filter(|peer| peer.connected_for.is_some()).count()
    }
}
