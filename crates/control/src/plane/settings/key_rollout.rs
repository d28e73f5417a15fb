//! Gives a cluster that was upgraded from release 0.1 its key. `topology/key.rs` has the rules.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_raft::Ask;
use kvorum_runtime::random;
use kvorum_topology::{ClusterKey, KeyRollout, MetaOp, NodeId, Topology};

use crate::plane::settings::cluster_config::ClusterSettings;

const STEP_INTERVAL: Duration = Duration::from_millis(100);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

impl ClusterSettings {
    /// Takes the next step whenever this node leads the meta group. Returns once the key is required.
    pub async fn roll_out_key(self: Arc<Self>) {
        while !self.replicas.newest_topology().requires_key() {
            if self.meta.leads()
                && let Some(op) = self.next_key_step(&self.replicas.newest_topology()).await
                && let Err(error) = self.meta.propose(&op).await
            {
                tracing::debug!(%error, "a step towards the cluster key was not logged");
            }
            tokio::time::sleep(STEP_INTERVAL).await;
        }
    }

    async fn next_key_step(&self, topology: &Topology) -> Option<MetaOp> {
        match topology.key_rollout()? {
            KeyRollout::Needed => Some(MetaOp::OfferKey(ClusterKey(random::draw()))),
            KeyRollout::Offered(_) => {
                let stored = join_all(topology.nodes().keys().map(|node| self.has_stored_key(*node))).await;
                (!stored.contains(&false)).then_some(MetaOp::RequireKey { epoch: topology.epoch() })
            }
        }
    }

    async fn has_stored_key(&self, node: NodeId) -> bool {
        if node == self.replicas.node() {
            return self.peers.key_state().key().is_some();
        }
        let answer = self.peers.ask(node, Ask::HasKey, &[], ANSWER_WAIT_MAX).await;
        answer.is_ok_and(|answer| postcard::from_bytes::<Result<bool, String>>(&answer) == Ok(Ok(true)))
    }
}
