//! Carries out `replicaof` in a node's configuration.

use std::sync::atomic::Ordering;

use kvorum_control::replication::{FollowChange, FollowError};
use kvorum_protocol::OwnedArgs;
use kvorum_server::{Shared, parse_replica_of};

use crate::node::NodeError;

/// Waits for a leader, and has the cluster follow unless it has done so before. § An error stops the node, which would
/// otherwise take writes although it is configured as a replica.
pub async fn start_as_configured(shared: &Shared) -> Result<(), NodeError> {
    let Some(words) = shared.config.replica_of() else { return Ok(()) };
    let words = OwnedArgs::from_words(&words.split(' ').collect::<Vec<_>>());
    let parsed = parse_replica_of(&words.args(), shared).map_err(|error| format!("replicaof: {error}"))?;
    let FollowChange::Start(source) = parsed else { return Err("replicaof: give a host and a port".into()) };
    let change = FollowChange::StartOnce(source);
    while let Err(error) = shared.replication.settings.change_following(&change).await {
        if error != FollowError::Unknown.into() {
            return Err(format!("replicaof: {error}").into());
        }
    }
    shared.is_loading.store(false, Ordering::Release);
    if shared.replication.settings.follow_status().await.is_none() {
        tracing::warn!("replicaof is ignored, because this cluster has been cut over; remove the line");
    }
    Ok(())
}
