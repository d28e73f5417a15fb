//! A server's part in keeping the list of proxies: it admits them, and the meta leader forgets those that have gone.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{MetaError, MetaOp, NodeId};

use crate::bootstrap::{JoinFailure, ProxyRequest};
use crate::plane::members::handle::Members;
use crate::plane::polling::wait_until;

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// A proxy is forgotten after this many consecutive checks have found it connected to no server. Checks are counted
/// instead of time, because a server that was paused has observed nothing meanwhile.
const ABSENT_LOOKS_MAX: u32 = 10;
/// How long a server waits to apply the entry that lists a proxy.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(2);

impl Members {
    /// Answers a [`ProxyRequest`] from `host` with the encoded topology.
    pub async fn admit_proxy(&self, request: &[u8], host: IpAddr) -> Result<Vec<u8>, JoinFailure> {
        let request = postcard::from_bytes(request).ok().filter(|request: &ProxyRequest| request.node.is_proxy());
        let ProxyRequest { node, port, tag } =
            request.ok_or_else(|| JoinFailure::refused("not the request of a proxy"))?;
        let is_listed = || self.replicas.newest_topology().proxies().contains_key(&node);
        let topology = self.replicas.newest_topology();
        if !topology.proxies().contains_key(&node) {
            // Check before proposing, so that a proxy that waits for a free place adds nothing to the log.
            topology.check_new_proxy(tag).map_err(|error| {
                if error == MetaError::ProxyCount { JoinFailure::later(error) } else { JoinFailure::refused(error) }
            })?;
            if !topology.requires_key() {
                return Err(JoinFailure::Later("the servers are still exchanging the cluster key".to_owned()));
            }
            let host = host.to_canonical();
            let address = if port == 0 { host.to_string() } else { SocketAddr::new(host, port).to_string() };
            self.meta.propose_anywhere(&MetaOp::AddProxy { node, address, tag }).await.map_err(JoinFailure::later)?;
            wait_until(APPLY_WAIT_MAX, is_listed).await;
        }
        let topology = Some(self.replicas.newest_topology()).filter(|topology| topology.proxies().contains_key(&node));
        Ok(topology.ok_or_else(|| JoinFailure::later("this server is behind the meta group"))?.encode())
    }

    /// Runs until aborted, and acts while this node leads the meta group.
    pub async fn forget_absent_proxies(self: Arc<Self>) {
        let mut looks = SortedMap::<NodeId, u32>::new();
        loop {
            tokio::time::sleep(until_tick(LOOK_INTERVAL)).await;
            let topology = self.replicas.newest_topology();
            let absent = topology.proxies().keys().filter(|node| self.meta.leads() && !self.peers.is_present(**node));
            looks = absent.map(|node| (*node, looks.get(node).map_or(1, |count| count.saturating_add(1)))).collect();
            let nodes: BTreeSet<NodeId> =
                looks.iter().filter(|(_, count)| **count >= ABSENT_LOOKS_MAX).map(|(node, _)| *node).collect_tree();
            let count = nodes.len();
            if count > 0 && self.meta.propose(&MetaOp::LoseProxies { nodes }).await.is_ok() {
                tracing::info!(count, "forgot proxies that are connected to no server");
            }
        }
    }
}
