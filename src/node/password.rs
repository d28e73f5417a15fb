//! Checks at startup that a node has not lost its password. `files/password_record.rs` keeps the record.

use kvorum_config::LoadedConfig;
use kvorum_control::files::{forget_password, had_password, record_password};
use kvorum_raft::{Membership, NodeRecord};
use kvorum_server::Shared;
use kvorum_topology::Topology;

use crate::node::NodeError;

pub(super) const ADVICE: &str = "was started without one: set --requirepass or KVORUM_REQUIREPASS. To remove the \
    password on purpose, take it out of the environment and the config file, and start once with --requirepass \"\"";

/// Refuses to start a node that has peers and whose password is missing by accident, and records a password.
/// Call it with the data directory locked, before the node talks to anybody.
pub fn check(loaded: &LoadedConfig, record: &NodeRecord) -> Result<(), NodeError> {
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
    if had_password && has_peers(record) && !loaded.removes_password {
        return Err(format!("this node is a member of a cluster and had a password, but {ADVICE}").into());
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

fn has_peers(record: &NodeRecord) -> bool {
    let topology: &Topology = match &record.membership {
        Membership::Empty => return false,
        Membership::Planned(plan) => plan.topology(),
        Membership::Member { topology, .. } => topology,
    };
    // § A standby's source counts as a peer, because the standby has keys that the source may guard.
    topology.nodes().len() > 1 || topology.pairing().source().is_some()
}
