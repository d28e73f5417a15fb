//! The state that the tasks of a proxy share.

use std::sync::Arc;
use std::time::Duration;

use crate::plane::long_messages::LongMessages;
use crate::plane::meta::Meta;
use crate::plane::peers::Peers;
use crate::plane::polling::wait_until;
use crate::plane::proxy::topology_copies::TopologyCopies;
use crate::plane::replicas::Replicas;

/// How long a starting proxy waits for servers that may be down.
const LINKS_WAIT_MAX: Duration = Duration::from_millis(500);

/// How a proxy stays a part of its cluster. A server uses only the copies of the topology.
pub struct Proxy {
    pub(super) replicas: Arc<Replicas>,
    pub(super) peers: Arc<Peers>,
    pub(super) meta: Arc<Meta>,
    pub(super) topology_copies: TopologyCopies,
    /// The copy that this node is receiving.
    pub(super) long_topology: LongMessages<()>,
}

impl Proxy {
    pub(in crate::plane) fn new(replicas: &Arc<Replicas>, peers: &Arc<Peers>, meta: &Arc<Meta>) -> Self {
        Self {
            replicas: replicas.clone(),
            peers: peers.clone(),
            meta: meta.clone(),
            topology_copies: TopologyCopies::default(),
            long_topology: LongMessages::new(),
        }
    }

    /// Gives a starting proxy a moment to hear from every server, so that its first subscriptions reach them all.
    pub async fn wait_for_servers(&self) {
        let count = || {
            self.peers
                .read_links(|reports| reports.values().filter(|peers| peers.contains(&self.replicas.node())).count())
        };
        wait_until(LINKS_WAIT_MAX, || count() >= self.replicas.topology().nodes().len()).await;
    }
}
