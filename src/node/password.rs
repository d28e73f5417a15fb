//! Checks at startup that a node has not lost its password. `files/password_record.rs` keeps the record.

use futures_util::future::join_all;
use kvorum_config::LoadedConfig;
use kvorum_control::bootstrap::demands_password;
use kvorum_control::files::{forget_password, had_password, record_password};
use kvorum_raft::{Membership, NodeRecord};
use kvorum_server::Shared;
use kvorum_topology::{FIRST_LEVEL, Topology};

use crate::node::NodeError;

const ADVICE: &str = "was started without one: set --requirepass or KVORUM_REQUIREPASS. To remove the password on \
                      purpose, take it out of the environment and the config file, and start once with --requirepass \"\"";

/// Refuses to start a node that has peers and whose password is missing by accident, and records a password.
/// Call it with the data directory locked, before the node talks to anybody.
pub async fn check(loaded: &LoadedConfig, record: &NodeRecord) -> Result<(), NodeError> {
    let directory = &loaded.config.data_dir;
    if !loaded.config.requirepass.0.is_empty() {
        return match record_password(directory) {
            // A node with a full disk must still start, to serve reads and to free space.
            Err(error) if kvorum_raft::is_full(&error) => {
                tracing::warn!(%error, "cannot record that this node has a password; a restart without it will not be refused");
                Ok(())
            }
            recorded => Ok(recorded?),
        };
    }
    let had_password = had_password(directory)?;
    if let Some(topology) = topology_with_peers(record).filter(|_| !loaded.removes_password) {
        if had_password {
            return Err(format!("this node is a member of a cluster and had a password, but {ADVICE}").into());
        }
        // Release 0.1 kept no record, so until the upgrade is complete the peers have to tell.
        if topology.level() == FIRST_LEVEL && any_peer_has_password(topology, record).await {
            return Err(format!("this node's peers have a password, but it {ADVICE}").into());
        }
    }
    Ok(())
}

/// Forgets a password that is no longer set. Call it once the users are in force, before clients are accepted.
///
/// § Also a node without peers refuses to start if a line may have dropped out of its config file, and left it open.
pub fn settle_removal(loaded: &LoadedConfig, shared: &Shared) -> Result<(), NodeError> {
    let directory = &loaded.config.data_dir;
    if !loaded.config.requirepass.0.is_empty() || !had_password(directory)? {
        return Ok(());
    }
    if loaded.file.is_some() && !loaded.removes_password && !shared.access().has_password() {
        return Err(format!("this node had a password, but {ADVICE}").into());
    }
    tracing::warn!("this node had a password and now runs without one");
    Ok(forget_password(directory)?)
}

fn topology_with_peers(record: &NodeRecord) -> Option<&Topology> {
    let topology: &Topology = match &record.membership {
        Membership::Empty => return None,
        Membership::Planned(plan) => plan.topology(),
        Membership::Member { topology, .. } => topology,
    };
    // § A standby's source counts as a peer, because the standby has keys that the source may guard.
    (topology.nodes().len() > 1 || topology.pairing().source().is_some()).then_some(topology)
}

async fn any_peer_has_password(topology: &Topology, record: &NodeRecord) -> bool {
    let peers = topology.nodes().iter().filter(|(node, _)| **node != record.node);
    join_all(peers.map(|(_, info)| demands_password(info.address()))).await.contains(&true)
}
