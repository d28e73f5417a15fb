//! Finds nodes that run at a different address from the one in the topology, and updates the topology.
//!
//! While a node has no connection to a peer, it calls other nodes at their client ports, and the two sides exchange
//! their ids and addresses. It calls the peers' registered addresses, its own registered address (where another node
//! may now run), and the addresses that the operator listed. Either side then dials by the usual rules.
//!
//! § An address learned this way is only another place to dial. The peer handshake checks who answers there. Clients
//! are routed by the topology alone, which only the meta group changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{Address, MetaOp, NodeId, NodeInfo, Topology};

use crate::bootstrap::Reporter;
use crate::plane::failure::Failure;
use crate::plane::members::handle::Members;
use crate::plane::peers::{call_with_presence, check_resolvable};

const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection that has been down for less than this will most likely recover without a search.
const MISSING_AFTER: Duration = Duration::from_millis(500);
const SEARCH_PAUSE_MIN: Duration = Duration::from_millis(500);
/// The pause grows to this while the same peers stay missing. A peer that starts announces itself at once.
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(5);
const CALLS_AT_ONCE: usize = 64;

impl Members {
    /// Proposes this node's current address whenever the topology has a different one. Runs until aborted, because
    /// another node may take over the registered address later.
    pub async fn announce_address(self: Arc<Self>) {
        let mut topologies = self.replicas.newest_topologies();
        let node = self.replicas.node();
        let info = self.peers.announced().clone();
        let op = MetaOp::UpdateAddress { node, info: info.clone() };
        let mut reporter = Reporter::default();
        loop {
            let differs = |topology: &Topology| topology.node(node).is_some_and(|known| *known != info);
            // The sender is gone when the node stops.
            if topologies.wait_for(|topology| topology.as_deref().is_some_and(differs)).await.is_err() {
                return;
            }
            let registered = async {
                check_resolvable(&info).await.map_err(|error| Failure(error.to_string()))?;
                self.meta.propose_anywhere(&op).await
            };
            if let Err(error) = registered.await {
                reporter.note(&format!("this node's new address {} is not registered yet: {error}", info.address()));
            }
            tokio::time::sleep(ANNOUNCE_INTERVAL).await;
        }
    }

    /// Exchanges addresses with other nodes while some peers have no connection. `listed` holds the client addresses
    /// that the operator has configured. Runs until aborted.
    pub async fn find_peers(self: Arc<Self>, listed: BTreeSet<Address>) {
        let mut missing = BTreeSet::new();
        let mut pause = SEARCH_PAUSE_MIN;
        loop {
            tokio::time::sleep(pause).await;
            let now = self.missing_peers();
            pause = if now == missing { (pause * 2).min(SEARCH_PAUSE_MAX) } else { SEARCH_PAUSE_MIN };
            missing = now;
            if missing.is_empty() {
                pause = SEARCH_PAUSE_MIN;
                continue;
            }
            let own = self.peers.presence();
            let caller = self.peers.caller();
            let places: Vec<Address> = self.places_to_ask(&missing, &listed).into_iter().collect();
            for some in places.chunks(CALLS_AT_ONCE) {
                let found = join_all(some.iter().map(|address| call_with_presence(&own, &caller, address))).await;
                for (address, presence) in some.iter().zip(found).filter_map(|(address, found)| Some((address, found?)))
                {
                    let is_named =
                        listed.contains(address) || self.replicas.newest_topology().node_at(address).is_some();
                    let is_trusted = is_named || self.peers.trusts_hearsay();
                    self.peers.hear_presence(&presence, is_trusted);
                }
            }
        }
    }

    fn missing_peers(&self) -> BTreeSet<NodeId> {
        let peers = self.peers.states().into_iter();
        peers.filter(|peer| peer.lost_for.is_some_and(|lost| lost > MISSING_AFTER)).map(|peer| peer.node).collect_tree()
    }

    fn places_to_ask(&self, missing: &BTreeSet<NodeId>, listed: &BTreeSet<Address>) -> BTreeSet<Address> {
        let topology = self.replicas.newest_topology();
        let own = self.replicas.node();
        let registered = missing.iter().chain([&own]).filter_map(|node| topology.node(*node));
        let known = registered.filter(|info| info.is_known()).map(NodeInfo::address);
        let mut places: BTreeSet<Address> = known.chain(listed.iter().cloned()).collect_tree();
        places.extend(self.peers.heard_addresses());
        places.remove(&self.peers.announced().address());
        places
    }
}
