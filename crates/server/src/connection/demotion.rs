//! Closes the clients' connections when their cluster becomes a standby, or is superseded.
//!
//! Clients resolve a name or ask a Sentinel only when they connect. If left connected, they would stay with a cluster
//! that refuses their writes, and subscribers would wait for messages that are now published elsewhere. Connections are
//! closed only once, so that readers and operators can connect again.

use kvorum_topology::{Role, Topology};

use crate::clients::{Clients, Signal};
use crate::local_node::LocalNode;

/// Runs until aborted, on servers and on proxies.
pub async fn close_clients_on_demotion(local: &LocalNode, clients: &Clients) {
    let replicas = &local.control.replicas;
    let mut topologies = replicas.newest_topologies();
    let mut before = replicas.newest_topology();
    while topologies.changed().await.is_ok() {
        let topology = replicas.newest_topology();
        // A cluster that is founded as a standby has never been a source.
        let was_source = before.pairing().version > 0 && !is_demoted(&before);
        if was_source && is_demoted(&topology) {
            tracing::warn!(
                clients = clients.count(),
                "another cluster takes the writes now, so this one disconnects its clients"
            );
            clients.send_all(Signal::Drain);
        }
        before = topology;
    }
}

fn is_demoted(topology: &Topology) -> bool {
    matches!(topology.pairing().role, Role::Standby(_) | Role::Superseded(_))
}
