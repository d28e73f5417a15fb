//! A server's mode in its cluster: a node that has joined takes the cluster's mode, and no node serves in plain mode
//! over groups that nobody has asked for. The rules are in `topology/group_count.rs`.

use std::sync::Arc;
use std::time::Duration;

use kvorum_config::{Config, ConfigTable};
use kvorum_control::plane::ControlPlane;
use kvorum_raft::NodeFile;
use kvorum_topology::{MetaError, Topology};

/// How long a starting node waits to hear of a `set-groups` that it has missed. Longer than an election.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// Gives a node that has joined its cluster's mode, unless it was told a mode. A founding node keeps its own.
pub(super) fn take_from_cluster(config: &mut Config, parameters: &ConfigTable, file: &NodeFile, topology: &Topology) {
    if config.is_mode_open && file.plan().is_none() && topology.suggests_plain_mode(file.record.node) {
        tracing::info!("this node takes plain mode from its cluster; --cluster-enabled chooses the mode");
        config.cluster_enabled = false;
        parameters.show_plain_mode();
    }
}

/// § Call this before the first client. The stored topology is not enough to refuse the start, because the operator
/// may have run `set-groups` since this node last exited with the error.
pub(super) async fn check_at_start(config: &Config, control: &ControlPlane) -> Result<(), MetaError> {
    if config.cluster_enabled {
        return Ok(());
    }
    let mut topologies = control.replicas.newest_topologies();
    drop(tokio::time::timeout(CATCH_UP_MAX, topologies.wait_for(|known| refusal(known.as_ref()).is_none())).await);
    control.replicas.newest_topology().check_one_address()
}

/// Resolves if a node in plain mode learns that the default has divided its group, which can happen until the node's
/// mode is logged. Cancel-safe.
pub(super) async fn refused(config: &Config, control: &ControlPlane) -> Option<MetaError> {
    let mut topologies = (!config.cluster_enabled).then(|| control.replicas.newest_topologies())?;
    let known = topologies.wait_for(|known| refusal(known.as_ref()).is_some()).await.ok()?;
    refusal(known.as_ref())
}

fn refusal(topology: Option<&Arc<Topology>>) -> Option<MetaError> {
    topology?.check_one_address().err()
}
