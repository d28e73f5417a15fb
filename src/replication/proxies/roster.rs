//! A server's part in keeping the list of proxies: it admits them, and the meta leader forgets those that have gone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::bootstrap::ProxyRequest;
use crate::clock::until_tick;
use crate::cluster::{MetaError, MetaOp, NodeId, ProxyInfo, ProxyStatus};
use crate::replication::cluster_config::wait_until;
use crate::replication::handle::Replication;

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// A proxy is forgotten after this many consecutive checks have found it connected to no server. Checks are counted
/// instead of time, because a server that was paused has observed nothing meanwhile.
const ABSENT_LOOKS_MAX: u32 = 10;
/// How long a server waits to apply the entry that lists a proxy.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long proxies are given to reach a server that has come back. It outlasts the usual DNS cache of 30 s, on which a
/// proxy of release 0.3 depends.
const REACH_WAIT_MAX: Duration = Duration::from_secs(40);

impl Replication {
    /// Answers a [`ProxyRequest`] from `host` with the encoded topology. An error that starts with "refused: " is
    /// final.
    pub(crate) async fn admit_proxy(&self, request: &[u8], host: IpAddr) -> Result<Vec<u8>, String> {
        let request = postcard::from_bytes(request).ok().filter(|request: &ProxyRequest| request.node.is_proxy());
        let ProxyRequest { node, port, tag } = request.ok_or("refused: not the request of a proxy")?;
        let is_listed = || self.newest_topology().proxies().contains_key(&node);
        let topology = self.newest_topology();
        if !topology.proxies().contains_key(&node) {
            // Check before proposing, so that a proxy that waits for a free place adds nothing to the log.
            topology.check_new_proxy(tag).map_err(|error| {
                if error == MetaError::ProxyCount { error.to_string() } else { format!("refused: {error}") }
            })?;
            if !topology.requires_key() {
                return Err("the servers are still exchanging the cluster key".to_owned());
            }
            let host = host.to_canonical();
            let address = if port == 0 { host.to_string() } else { SocketAddr::new(host, port).to_string() };
            self.propose_anywhere(&MetaOp::AddProxy { node, address, tag }).await?;
            wait_until(APPLY_WAIT_MAX, is_listed).await;
        }
        let topology = Some(self.newest_topology()).filter(|topology| topology.proxies().contains_key(&node));
        Ok(topology.ok_or("this server is behind the meta group")?.encode())
    }

    /// Runs until aborted, and acts while this node leads the meta group.
    pub(crate) async fn forget_absent_proxies(self: Arc<Self>) {
        let mut looks = BTreeMap::<NodeId, u32>::new();
        loop {
            tokio::time::sleep(until_tick(LOOK_INTERVAL)).await;
            let topology = self.newest_topology();
            let absent = topology.proxies().keys().filter(|node| self.leads_meta() && !self.is_present(**node));
            looks = absent.map(|node| (*node, looks.get(node).map_or(1, |count| count.saturating_add(1)))).collect();
            let nodes: BTreeSet<NodeId> =
                looks.iter().filter(|(_, count)| **count >= ABSENT_LOOKS_MAX).map(|(node, _)| *node).collect();
            let count = nodes.len();
            if count > 0 && self.propose(&MetaOp::ForgetProxies { nodes }).await.is_ok() {
                tracing::info!(count, "forgot proxies that are connected to no server");
            }
        }
    }

    /// Closes the links of forgotten proxies, whose tags may go to others. A proxy that still runs then joins again.
    pub(in crate::replication) fn drop_forgotten_proxies(&self) {
        for peer in self.transport.proxies() {
            if !self.newest_topology().proxies().contains_key(&peer.node) {
                self.transport.remove_peer(peer.node);
            }
        }
    }

    pub(in crate::replication) fn proxy_statuses(&self) -> Vec<ProxyStatus> {
        let status = |(node, info): (&NodeId, &ProxyInfo)| ProxyStatus {
            id: node.to_string(),
            address: info.address.clone(),
            connected: self.is_present(*node),
        };
        self.newest_topology().proxies().iter().map(status).collect()
    }

    /// How many proxies have a link to some server, but none to `server`.
    pub(in crate::replication) fn unlinked_proxy_count(&self, server: NodeId) -> usize {
        let reaches = |proxy: NodeId| {
            if server == self.node {
                return self.transport.is_connected(proxy);
            }
            self.connected.lock().get(&server).is_some_and(|peers| peers.contains(&proxy))
        };
        self.newest_topology().proxies().keys().filter(|proxy| self.is_present(**proxy) && !reaches(**proxy)).count()
    }

    /// Whether `server`, which may be this node, has come back recently and a proxy has yet to reach it. The wait is
    /// bounded, so that one proxy that is cut off holds up neither a rolling restart nor the spread of leaders.
    pub(crate) fn awaits_proxies(&self, server: NodeId) -> bool {
        let links = self.peers().into_iter().filter(|peer| server == self.node || peer.node == server);
        let back_for = links.filter_map(|peer| peer.connected_for).max();
        back_for.is_some_and(|time| time < REACH_WAIT_MAX) && self.unlinked_proxy_count(server) > 0
    }

    /// Whether any server that this node hears has a link to the proxy.
    fn is_present(&self, proxy: NodeId) -> bool {
        self.transport.is_connected(proxy) || self.connected.lock().values().any(|peers| peers.contains(&proxy))
    }
}
