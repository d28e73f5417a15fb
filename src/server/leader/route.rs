//! Waiting until a key slot has a route, and the MOVED error for a key slot that another node serves.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cluster::NodeId;
use crate::command::WireError;
use crate::raft::{Group, Route};
use crate::server::leader::deadline::Deadline;
use crate::server::state::{Client, Shared};
use crate::server::stats::LatencyEvent;
use crate::slot::KeySlot;

/// Where a request that could not be routed goes in the end.
#[derive(Debug)]
pub enum Routed {
    Local(Arc<Group>),
    /// Another node leads it, and this node forwards.
    Forward(NodeId),
    /// Another node leads it, and this node answers MOVED.
    Elsewhere(WireError),
    /// No leader was found in time, or too much waits already.
    Down,
}

/// What becomes of a request for a key slot that another node leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detour {
    Redirect,
    Forward,
}

impl Detour {
    pub fn of_client(client: &Client, shared: &Shared) -> Self {
        if client.switches.never_redirected.load(Ordering::Relaxed) { Self::Forward } else { Self::of_node(shared) }
    }

    fn of_node(shared: &Shared) -> Self {
        if shared.config.cluster_enabled { Self::Redirect } else { Self::Forward }
    }
}

/// Parks a request until its key slot has a route, or its deadline ends.
pub async fn wait_for_route(key_slot: KeySlot, bytes: usize, shared: &Shared, deadline: &mut Deadline) -> Routed {
    wait_for_route_with(Detour::of_node(shared), key_slot, bytes, shared, deadline).await
}

/// Like [`wait_for_route`], for a client whose detour may differ from its node's.
pub async fn wait_for_route_with(
    detour: Detour,
    key_slot: KeySlot,
    bytes: usize,
    shared: &Shared,
    deadline: &mut Deadline,
) -> Routed {
    // Subscribed before the route is looked at, so no change in between is missed.
    let mut changes = shared.replication.changes();
    let mut parked = None;
    let routed = loop {
        match shared.replication.route(key_slot) {
            Route::Local(group) => break Routed::Local(group),
            Route::Moved(address) if detour == Detour::Redirect => {
                break Routed::Elsewhere(moved(key_slot, &address));
            }
            Route::Moved(_) if let Some(node) = shared.replication.leader_of(key_slot) => break Routed::Forward(node),
            Route::Down => break Routed::Down,
            Route::Moved(_) | Route::Park => (),
        }
        let parked = parked.get_or_insert_with(|| shared.parking.enter(bytes, &shared.stats.node));
        let group = shared.replication.topology().group_of(key_slot.slot());
        let change = Box::pin(deadline.await_change(group, &mut changes, shared));
        let has_changed = match parked.shed_at(shared.config.park_time_max()) {
            Some(shed) => tokio::time::timeout_at(shed, change).await.unwrap_or(false),
            None => change.await,
        };
        if !has_changed {
            break Routed::Down;
        }
    };
    if let Some(parked) = parked {
        if !matches!(routed, Routed::Down) {
            parked.note_routed();
        }
        shared.note_latency(LatencyEvent::Parked, parked.waited_ms());
    }
    routed
}

/// `address` is `host:port`.
pub fn moved(key_slot: KeySlot, address: &str) -> WireError {
    match address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?))) {
        Some((host, port)) => WireError::Moved { key_slot: key_slot.get(), host: host.to_string(), port },
        None => WireError::ClusterDown,
    }
}
