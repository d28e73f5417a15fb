//! Waits until a key slot or a group has a leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_command::WireError;
use kvorum_control::plane::{ControlPlane, Route};
use kvorum_group::Group;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{GroupId, NodeId};

use crate::clients::Client;
use crate::forward::deadline::Deadline;
use crate::forward::forwarder::Forwarder;
use crate::local_node::{LocalNode, moved};
use crate::stats::LatencyEvent;

#[derive(Debug)]
pub enum Leader {
    Local(Arc<Group>),
    /// Another node, to which this one forwards.
    Remote(NodeId),
}

/// What a call was routed by.
#[derive(Debug, Clone, Copy)]
pub enum Subject {
    KeySlot(KeySlot),
    Group(GroupId),
}

/// What becomes of a request for a key slot that another node leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detour {
    Redirect,
    Forward,
}

impl PartialEq for Leader {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Local(group), Self::Local(other)) => Arc::ptr_eq(group, other),
            (Self::Remote(node), Self::Remote(other)) => node == other,
            (Self::Local(_), Self::Remote(_)) | (Self::Remote(_), Self::Local(_)) => false,
        }
    }
}

impl Subject {
    /// Whether a node other than `leader` is known to lead by now.
    pub fn has_left(self, leader: NodeId, local: &LocalNode) -> bool {
        let (route, known) = match self {
            Self::KeySlot(key_slot) => (local.control.routes.route(key_slot), local.control.routes.leader_of(key_slot)),
            Self::Group(group) => {
                (local.control.routes.route_group(group), local.control.routes.leader_of_group(group))
            }
        };
        match route {
            Route::Local(_) | Route::Down => true,
            Route::Moved(_) | Route::Park => known.is_some_and(|known| known != leader),
        }
    }

    /// Waits until all subjects have left `leader`.
    pub async fn all_left(subjects: impl Iterator<Item = Self> + Clone, leader: NodeId, local: &LocalNode) {
        let mut changes = local.control.routes.changes();
        while !subjects.clone().all(|subject| subject.has_left(leader, local))
            || planted::is(Bug::SilentLeaderIsAwaited)
        {
            changes.changed().await.expect("the routes hold the sender");
        }
    }
}

impl Detour {
    pub fn of_client(client: &Client, local: &LocalNode) -> Self {
        let follows_moved = local.config.cluster_enabled && !client.switches.never_redirected.load(Ordering::Relaxed);
        if follows_moved { Self::Redirect } else { Self::Forward }
    }
}

/// Parks a request of `bytes` until its subject has a leader. Fails with MOVED if a key slot is to be redirected, and
/// with CLUSTERDOWN if the deadline passes or too many bytes are parked already.
pub async fn find_leader(
    subject: Subject,
    detour: Detour,
    bytes: usize,
    forwarder: &Forwarder<'_>,
    deadline: &mut Deadline,
) -> Result<Leader, WireError> {
    // Subscribed before the route is looked at, so no change in between is missed.
    let mut changes = forwarder.local.control.routes.changes();
    let mut parked = None;
    let found = loop {
        if let Some(found) = leader_now(subject, detour, &forwarder.local.control) {
            break found;
        }
        let parked = parked.get_or_insert_with(|| forwarder.parking.enter(bytes, &forwarder.stats.node));
        let group = match subject {
            Subject::KeySlot(key_slot) => forwarder.local.control.replicas.topology().group_of(key_slot.slot()),
            Subject::Group(group) => group,
        };
        let change = Box::pin(deadline.await_change(group, &mut changes, forwarder.local));
        let has_changed = match parked.shed_at(forwarder.local.config.park_time_max()) {
            Some(shed) => tokio::time::timeout_at(shed, change).await.unwrap_or(false),
            None => change.await,
        };
        if !has_changed {
            break Err(WireError::ClusterDown);
        }
    };
    if let Some(parked) = parked {
        if !matches!(found, Err(WireError::ClusterDown)) {
            parked.note_routed();
        }
        forwarder.latency.note(LatencyEvent::Parked, parked.waited_ms(), &forwarder.local.parameters);
    }
    found
}

/// `None` if the request has to wait.
pub fn leader_now(subject: Subject, detour: Detour, control: &ControlPlane) -> Option<Result<Leader, WireError>> {
    let route = match subject {
        Subject::KeySlot(key_slot) => control.routes.route(key_slot),
        Subject::Group(group) => control.routes.route_group(group),
    };
    Some(match (route, subject) {
        (Route::Local(group), _) => Ok(Leader::Local(group)),
        (Route::Moved(to), Subject::KeySlot(key_slot)) if detour == Detour::Redirect => Err(moved(key_slot, &to)),
        (Route::Moved(_), Subject::KeySlot(key_slot)) => Ok(Leader::Remote(control.routes.leader_of(key_slot)?)),
        (Route::Moved(_), Subject::Group(group)) => Ok(Leader::Remote(control.routes.leader_of_group(group)?)),
        (Route::Down, _) => Err(WireError::ClusterDown),
        (Route::Park, _) => return None,
    })
}
