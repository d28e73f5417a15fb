//! Which nodes serve a shard channel: those with a replica of the group that owns the channel's slot.
//!
//! Clients are sent to the group's leader, as for a key. Messages go to all replicas, so a subscription survives a
//! change of leader. It ends with `sunsubscribe` once this node has no replica of the slot.
//!
//! In plain mode every node serves every shard channel.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_command::{NodeCommand, PubsubCommand, Row, WireError};
use kvorum_control::plane::Route;
use kvorum_protocol::Args;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::until_tick;
use kvorum_topology::{GroupId, NodeId, Topology};

use crate::clients::Client;
use crate::local_node::{LocalNode, moved};
use crate::pubsub::messaging::Messaging;

/// Subscriptions are also checked this often, for one that was made just as its slot left.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Where SSUBSCRIBE, SUNSUBSCRIBE or SPUBLISH is answered.
#[derive(Debug)]
pub enum ShardRoute {
    Here,
    Refused(WireError),
    /// The slot's group has no known leader.
    Park(KeySlot),
}

/// The nodes that get the messages of a slot's shard channels.
pub struct ReplicaNodes {
    topology: Arc<Topology>,
    /// The group that the topology names, and the one that serves the slot here. They differ just after a move.
    groups: [Option<GroupId>; 2],
}

impl ReplicaNodes {
    pub fn of(key_slot: KeySlot, local: &LocalNode) -> Self {
        let topology = local.control.replicas.topology();
        let serving = match local.control.routes.route(key_slot) {
            Route::Local(group) => Some(group.id()),
            Route::Moved(_) | Route::Park | Route::Down => None,
        };
        Self { groups: [Some(topology.group_of(key_slot.slot())), serving], topology }
    }

    pub fn contains(&self, node: NodeId) -> bool {
        let mut groups = self.groups.iter().flatten().filter_map(|group| self.topology.group(*group));
        groups.any(|group| group.replicas.values().chain(group.departing.values()).any(|other| *other == node))
    }
}

pub fn route_shard_command(
    row: &Row,
    command: NodeCommand,
    args: &Args<'_>,
    local: &LocalNode,
    client: &Client,
) -> ShardRoute {
    if !local.config.cluster_enabled {
        return ShardRoute::Here;
    }
    let key_slot = match kvorum_command::key_slot_of(row, args) {
        Ok(Some(key_slot)) => key_slot,
        Ok(None) => return ShardRoute::Here,
        Err(WireError::CrossSlot) if local.has_single_group() => KeySlot::of_key(&args[1]),
        Err(error) => return ShardRoute::Refused(error),
    };
    let is_for_replicas = matches!(command, NodeCommand::Pubsub(PubsubCommand::Unsubscribe(_)))
        || (matches!(command, NodeCommand::Pubsub(_)) && client.switches.readonly.load(Ordering::Relaxed));
    if is_for_replicas && ReplicaNodes::of(key_slot, local).contains(local.control.replicas.node()) {
        return ShardRoute::Here;
    }
    match local.control.routes.route(key_slot) {
        Route::Local(_) => ShardRoute::Here,
        Route::Moved(address) => ShardRoute::Refused(moved(key_slot, &address)),
        Route::Park => ShardRoute::Park(key_slot),
        Route::Down => ShardRoute::Refused(WireError::ClusterDown),
    }
}

/// Ends the subscriptions to shard channels whose messages no longer come to this node. Runs until aborted.
pub async fn end_moved_subscriptions(messaging: &Messaging<'_>) {
    if !messaging.local.config.cluster_enabled {
        return std::future::pending().await;
    }
    let mut changes = messaging.local.control.routes.changes();
    while !matches!(tokio::time::timeout(until_tick(CHECK_INTERVAL), changes.changed()).await, Ok(Err(_))) {
        for slot in messaging.subscriptions.subscribed_slots() {
            if !ReplicaNodes::of(slot.key_slot_bounds().0, messaging.local)
                .contains(messaging.local.control.replicas.node())
            {
                messaging.subscriptions.unsubscribe_slot(slot);
                tokio::task::yield_now().await;
            }
        }
    }
}
