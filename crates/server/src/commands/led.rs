//! Finds the groups that this node leads. In cluster mode, the reads of all keys cover exactly those.
//!
//! While a group with a replica on this node has no leader, or the replica is still starting, these commands wait.
//! Otherwise the group's keys would be missing from every node's answer.

use std::sync::Arc;

use kvorum_command::WireError;
use kvorum_control::plane::Route;
use kvorum_group::Group;
use kvorum_protocol::slot::KeySlot;
use kvorum_topology::GroupId;

use crate::forward::{Deadline, Detour, Forwarder, Leader, Retry, Subject, find_leader};
use crate::local_node::LocalNode;
use crate::per_group::ReadAllError;

/// The group that this node leads for a key slot; `None` if another node does. Waits for a leader, within bounds.
pub async fn route_in_time(key_slot: KeySlot, forwarder: &Forwarder<'_>) -> Result<Option<Arc<Group>>, WireError> {
    match find_leader(Subject::KeySlot(key_slot), Detour::Forward, 0, forwarder, &mut Deadline::default()).await? {
        Leader::Local(group) => Ok(Some(group)),
        Leader::Remote(_) => Ok(None),
    }
}

/// The groups that this node leads, in the order of their ids. Waits until every group with a replica here has a
/// leader, within bounds.
pub async fn led_groups(local: &LocalNode, deadline: &mut Deadline) -> Result<Vec<Arc<Group>>, WireError> {
    let control = &local.control;
    let mut led = Vec::new();
    // § The list comes from the topology, because a replica that is still starting is not among the running groups yet.
    // A group that has no slots and is getting none has no keys to wait for.
    let is_led = |group: GroupId| control.replicas.group(group).is_some_and(|group| group.leads());
    // Reads the topology again for each group, because waiting for the one before may have taken long.
    let is_in_use = |group: GroupId| control.replicas.topology().is_in_use(group) || is_led(group);
    let topology = control.replicas.topology();
    let here = topology.replicas_on(control.replicas.node()).map(|(group, _)| group);
    for group in here.filter(|group| is_in_use(*group)) {
        led.extend(led_until(group, local, deadline).await?);
    }
    Ok(led)
}

/// Runs `read` on the groups that this node leads, again while one of them loses its leader, within bounds.
pub async fn read_all<T, F>(local: &LocalNode, read: impl Fn(Vec<Arc<Group>>) -> F) -> Result<T, WireError>
where
    F: Future<Output = Result<T, ReadAllError>>,
{
    let mut retry = Retry::new(local);
    loop {
        match read(led_groups(local, &mut retry.deadline).await?).await {
            Ok(value) => return Ok(value),
            Err(ReadAllError::Refused(error)) => return Err(error),
            Err(ReadAllError::NoLeader) => retry.pause().await?,
        }
    }
}

/// The group if this node leads it, once it has a leader and none of its slots waits for a move's outcome.
async fn led_until(id: GroupId, local: &LocalNode, deadline: &mut Deadline) -> Result<Option<Arc<Group>>, WireError> {
    let mut changes = local.control.routes.changes();
    loop {
        match local.control.routes.route_group(id) {
            Route::Local(group) if group.slot_version().is_some() => return Ok(Some(group)),
            // `Down` means that the group was dissolved, so it has no keys.
            Route::Moved(_) | Route::Down => return Ok(None),
            Route::Local(_) | Route::Park => (),
        }
        if !deadline.await_change(id, &mut changes, local).await {
            return Err(WireError::ClusterDown);
        }
    }
}
