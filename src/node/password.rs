//! Checks at startup that a member has not lost its password. `admin/password_record.rs` keeps the record.

use crate::admin::{self, NodeError};
use crate::config::LoadedConfig;
use crate::raft::{self, Membership, NodeRecord};

/// Refuses to start a node that has peers and whose password is missing by accident; otherwise updates the record.
/// Call it with the data directory locked, before the node talks to anybody.
pub fn check(loaded: &LoadedConfig, record: &NodeRecord) -> Result<(), NodeError> {
    let directory = &loaded.config.data_dir;
    if !loaded.config.requirepass.0.is_empty() {
        return match admin::record_password(directory) {
            // A node with a full disk must still start, to serve reads and to free space.
            Err(error) if raft::is_full(&error) => {
                tracing::warn!(%error, "cannot record that this node has a password; a restart without it will not be refused");
                Ok(())
            }
            recorded => Ok(recorded?),
        };
    }
    if !admin::had_password(directory)? {
        return Ok(());
    }
    if has_peers(record) && !loaded.removes_password {
        return Err(
            "this node is a member of a cluster and had a password, but was started without one: set --requirepass or \
             KVORUM_REQUIREPASS. To remove the password on purpose, start it once with --requirepass \"\""
                .into(),
        );
    }
    tracing::warn!("this node had a password and now runs without one");
    Ok(admin::forget_password(directory)?)
}

fn has_peers(record: &NodeRecord) -> bool {
    match &record.membership {
        Membership::Empty => false,
        Membership::Planned(plan) => plan.topology().nodes().len() > 1,
        Membership::Member { topology, .. } => topology.nodes().len() > 1,
    }
}
