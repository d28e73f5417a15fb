//! The task that keeps the view current, and sends the clients away when this node is cut off.
//!
//! Any live node is a correct master, because nodes forward. The choice follows from the leader hints and the links
//! alone, so the nodes agree without a vote. A server names only servers with a Sentinel port: they are in plain mode,
//! and they close their connections when they are cut off.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_config::HostPort;
use kvorum_control::plane::ControlPlane;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{Address, NodeId, Role, RoleName};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::clients::{Clients, Signal};
use crate::local_node::LocalNode;
use crate::sentinel::directory::Directory;
use crate::sentinel::isolation::{GroupNodes, is_cut_off};
use crate::sentinel::view::{Instance, View};

/// A peer's silence and the source's master cause no event, so they have to be polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Election timeouts for which a node must be cut off before its Sentinel port stops answering.
const SILENT_AFTER_TIMEOUTS: u32 = 2;
/// Election timeouts for which a node must be cut off before its data connections are closed. This comes after
/// `SILENT_AFTER_TIMEOUTS`, to include the last clients that the node sent to itself.
const CLOSE_AFTER_TIMEOUTS: u32 = 3;

/// A proxy names no server of its cluster and lists no other Sentinel, or its clients would drift to servers that can
/// fail.
pub fn proxy_view(local: &LocalNode) -> View {
    let HostPort { host, port } = local.config.announce();
    let master = Instance { node: local.control.replicas.node(), address: Address { host, port }, is_up: true };
    let source_master = local.control.settings.source_master(&local.config.sentinel_name);
    let nodes = if local.config.sentinel_list_replicas { vec![master.clone()] } else { Vec::new() };
    View { role: role(local), nodes, master, epoch: 0, sentinels: Vec::new(), source_master }
}

/// Runs on a proxy until aborted.
pub async fn keep_proxy_view(local: Arc<LocalNode>, views: watch::Sender<Option<View>>) {
    let mut topologies = local.control.replicas.newest_topologies();
    loop {
        let view = proxy_view(&local);
        let is_standby = view.role == RoleName::Standby;
        publish(&local, &views, Some(view));
        tokio::select! {
            // The sender lives as long as `local`.
            _ = topologies.changed() => (),
            () = tokio::time::sleep(until_tick(POLL_INTERVAL)), if is_standby => (),
        }
    }
}

/// Runs on a server until aborted. The view is `None` until the node has reached its cluster, and while it is cut off.
pub async fn keep_view(local: &LocalNode, clients: &Clients, views: watch::Sender<Option<View>>) {
    let control = &local.control;
    let timeout = local.config.election_timeout_max();
    let mut changes = control.routes.changes();
    let mut directory = Directory::default();
    let mut cut_off_since = None;
    let mut may_have_clients = false;
    loop {
        let reached = control.peers.responsive_peers().into_iter().chain([control.replicas.node()]).collect_tree();
        directory.refresh(local).await;
        cut_off_since = is_cut_off(&groups(control), &reached).then(|| cut_off_since.unwrap_or_else(Instant::now));
        let has_lasted = |count: u32| cut_off_since.is_some_and(|since| since.elapsed() >= count * timeout);
        may_have_clients |= cut_off_since.is_none();
        let answers = may_have_clients && !has_lasted(SILENT_AFTER_TIMEOUTS);
        publish(local, &views, current_view(local, &directory, &reached).filter(|_| answers));
        // Many clients ask a Sentinel only when they reconnect. This happens once, so that operators can still connect.
        if may_have_clients && has_lasted(CLOSE_AFTER_TIMEOUTS) {
            let count = clients.count();
            tracing::warn!(
                clients = count,
                "this node is cut off, and disconnects its clients so that they ask another Sentinel"
            );
            clients.send_all(Signal::Kill);
            may_have_clients = false;
        }
        let _ = tokio::time::timeout(until_tick(POLL_INTERVAL), changes.changed()).await;
    }
}

/// Hands the view to the port's connections, and its master to the code that answers a standby.
fn publish(local: &LocalNode, views: &watch::Sender<Option<View>>, view: Option<View>) {
    let own = view.as_ref().filter(|view| view.role == RoleName::Primary);
    *local.control.settings.own_master.lock() = own.and_then(|view| view.named(&local.config.sentinel_name));
    if *views.borrow() != view {
        views.send_replace(view);
    }
}

fn groups(control: &ControlPlane) -> Vec<GroupNodes> {
    let topology = control.replicas.topology();
    let hints = control.routes.hints();
    let nodes_of = |group| {
        let leader = hints.leader(group).filter(|_| control.routes.is_led(group)).map(|leader| leader.node);
        Some(GroupNodes { leader, replicas: topology.group(group)?.replicas.values().copied().collect_tree() })
    };
    topology.groups_in_use().filter_map(nodes_of).collect()
}

/// The master is the first group's latest leader if that node is up, and otherwise the live node with the least id.
fn current_view(local: &LocalNode, directory: &Directory, reached: &BTreeSet<NodeId>) -> Option<View> {
    let control = &local.control;
    let topology = control.replicas.topology();
    let hints = control.routes.hints();
    let sentinel = |(node, port)| {
        let address = Address { host: topology.node(node)?.host.clone(), port };
        Some(Instance { node, address, is_up: reached.contains(&node) && directory.is_current(node) })
    };
    let sentinels: Vec<_> = directory.ports().filter_map(sentinel).collect();
    let leader = hints.leader(topology.groups_in_use().next()?);
    let live = sentinels.iter().filter(|other| other.is_up).map(|other| other.node).chain([control.replicas.node()]);
    let node = live.min_by_key(|node| (leader.is_none_or(|leader| leader.node != *node), *node))?;
    let instance = |(node, is_up)| Some(Instance { node, address: topology.node(node)?.address(), is_up });
    let others = sentinels.iter().map(|other| (other.node, other.is_up));
    let nodes = [(control.replicas.node(), true)].into_iter().chain(others).filter_map(instance);
    let nodes = if local.config.sentinel_list_replicas { nodes.collect() } else { Vec::new() };
    let epoch = leader.map_or(0, |leader| leader.term);
    let source_master = control.settings.source_master(&local.config.sentinel_name);
    Some(View { role: role(local), master: instance((node, true))?, nodes, epoch, sentinels, source_master })
}

/// The role that clients are told.
fn role(local: &LocalNode) -> RoleName {
    let topology = local.control.replicas.newest_topology();
    match topology.pairing().role {
        _ if local.config.sentinel_standby_as_master => RoleName::Primary,
        // The cluster is being founded as a standby.
        Role::Primary if topology.pairing().version == 0 && !local.config.standby_of.0.is_empty() => RoleName::Standby,
        Role::Primary => RoleName::Primary,
        Role::Sealed(_) => RoleName::Sealed,
        Role::Standby(_) => RoleName::Standby,
        Role::Superseded(_) => RoleName::Superseded,
    }
}
