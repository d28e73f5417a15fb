//! Tells the meta group which availability zone this node is in. `topology/zones.rs` has what follows from that.

use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::clock::until_tick;
use kvorum_topology::MetaOp;

use crate::plane::settings::cluster_config::ClusterSettings;

const INTERVAL: Duration = Duration::from_millis(500);

impl ClusterSettings {
    /// Keeps the topology in step with this node's `availability-zone`. Runs until aborted.
    pub async fn record_zone(self: Arc<Self>) {
        loop {
            let topology = self.replicas.newest_topology();
            let zone = self.replicas.parameters().tunables().availability_zone.clone();
            if topology.zones().of(self.replicas.node()).unwrap_or_default() != zone
                && let Err(reason) =
                    self.meta.propose_anywhere(&MetaOp::SetZone { node: self.replicas.node(), zone }).await
            {
                tracing::debug!(%reason, "the meta group has not logged this node's zone yet");
            }
            tokio::time::sleep(until_tick(INTERVAL)).await;
        }
    }
}
