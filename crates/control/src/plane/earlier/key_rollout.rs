//! Gives a cluster that was upgraded from release 0.1 its key. `topology/key.rs` has the rules.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_raft::Ask;
use kvorum_runtime::random;
use kvorum_topology::{ClusterKey, KeyRollout, MetaOp, NodeId, Topology};

use crate::plane::parts::ControlPlane;

const STEP_INTERVAL: Duration = Duration::from_millis(100);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// Takes the next step whenever this node leads the meta group. Returns once the key is required.
pub async fn roll_out_key(control: Arc<ControlPlane>) {
    while !control.replicas.newest_topology().requires_key() {
        if control.meta.leads()
            && let Some(op) = next_key_step(&control, &control.replicas.newest_topology()).await
            && let Err(error) = control.meta.propose(&op).await
        {
            tracing::debug!(%error, "a step towards the cluster key was not logged");
        }
        tokio::time::sleep(STEP_INTERVAL).await;
    }
}

async fn next_key_step(control: &ControlPlane, topology: &Topology) -> Option<MetaOp> {
    match topology.key_rollout()? {
        KeyRollout::Needed => Some(MetaOp::OfferKey(ClusterKey(random::draw()))),
        KeyRollout::Offered(_) => {
            let stored = join_all(topology.nodes().keys().map(|node| has_stored_key(control, *node))).await;
            (!stored.contains(&false)).then_some(MetaOp::RequireKey { epoch: topology.epoch() })
        }
    }
}

async fn has_stored_key(control: &ControlPlane, node: NodeId) -> bool {
    if node == control.replicas.node() {
        return control.peers.key_state().key().is_some();
    }
    let answer = control.peers.ask(node, Ask::HasKey, &[], ANSWER_WAIT_MAX).await;
    answer.is_ok_and(|answer| postcard::from_bytes::<Result<bool, String>>(&answer) == Ok(Ok(true)))
}
