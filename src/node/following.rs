//! Carries out `replicaof` in a node's configuration.

use std::sync::atomic::Ordering;

use kvorum_control::plane::{FollowChange, FollowError, PartialLoad};
use kvorum_protocol::OwnedArgs;
use kvorum_server::{LocalNode, parse_replica_of};

use crate::node::NodeError;

/// Waits for a leader, and has the cluster follow unless it has done so before. § An error stops the node, which would
/// otherwise take writes although it is configured as a replica.
pub async fn start_as_configured(local: &LocalNode) -> Result<(), NodeError> {
    let Some(words) = local.config.replica_of() else { return Ok(()) };
    let words = OwnedArgs::from_words(&words.split(' ').collect::<Vec<_>>());
    let parsed = parse_replica_of(&words.args(), local).map_err(|error| format!("replicaof: {error}"))?;
    let (FollowChange::Start(source), _) = parsed else { return Err("replicaof: give a host and a port".into()) };
    let change = FollowChange::StartOnce(source);
    while let Err(error) = local.control.settings.change_following(&change, PartialLoad::Refuse).await {
        if error != FollowError::Unknown.into() {
            return Err(format!("replicaof: {error}").into());
        }
    }
    local.is_loading.store(false, Ordering::Release);
    if local.control.settings.follow_status().await.is_none() {
        tracing::warn!("replicaof is ignored, because this cluster has been cut over; remove the line");
    }
    Ok(())
}
