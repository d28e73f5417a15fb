//! The cluster's health as metrics. Sampling asks no other node, so it also works on a node that is cut off.

use kvorum_group::Group;
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_topology::{Fullness, GroupId, LinkState, MoveState};

use crate::plane::parts::ControlPlane;

pub fn sample_metrics(control: &ControlPlane, metrics: &NodeMetrics) {
    let topology = control.replicas.topology();
    let reachable = control.peers.reachable();
    metrics.ready.set(u8::from(control.readiness.cluster_readiness().is_ok()));
    let condition = control.reports.own_condition();
    metrics.cluster_split.set(u8::from(condition.split_from.is_some()));
    metrics.memory_awaited.set(u8::from(condition.needed_limit_bytes.is_some()));
    metrics.memory_full.set(u8::from(condition.fullness == Fullness::Full));
    metrics.memory_nearly_full.set(u8::from(condition.fullness >= Fullness::NearlyFull));
    let cache = control.replicas.accounts().cache_use();
    metrics.evictable_keys.set(cache.evictable_keys as f64);
    metrics.evictable_bytes.set(cache.evictable_bytes as f64);
    metrics.protected_keys.set(cache.protected_keys as f64);
    metrics.protected_bytes.set(cache.protected_bytes as f64);
    metrics.search_suspended.set(u8::from(condition.has_suspended_index));
    metrics.nodes.set(topology.nodes().len() as f64);
    metrics.proxies.set(topology.proxies().len() as f64);
    let unreachable = topology.nodes().keys().filter(|node| !reachable.contains(node));
    metrics.nodes_unreachable.set(unreachable.count() as f64);
    let leaderless = topology.groups_in_use().chain([GroupId::META]).filter(|group| !control.routes.is_led(*group));
    metrics.groups_without_leader.set(leaderless.count() as f64);
    metrics.replicas_stalled.set(control.reports.stalled_count() as f64);
    let is_open = |state: &MoveState| matches!(state, MoveState::Started | MoveState::Aborted { again: true });
    metrics.slots_moving.set(topology.moves().filter(|(_, slot_move)| is_open(&slot_move.state)).count() as f64);
    let following = control.settings.follow_status_here();
    metrics.following.set(u8::from(following.is_some()));
    let link = following.unwrap_or_default().link;
    metrics.follow_link_up.set(u8::from(link.state == LinkState::Connected));
    metrics.follow_stopped.set(u8::from(link.state == LinkState::Stopped));
    metrics.follow_lag_bytes.set(link.lag_bytes as f64);
    let own_lag_ms = control.settings.standby_status_here().map(|link| link.lag_ms);
    metrics.standby_lag.set(own_lag_ms.or_else(|| control.settings.standby_lag_ms()).unwrap_or(0) as f64 / 1000.0);
    metrics.sealed.set(u8::from(topology.pairing().role.seal().is_some()));
    metrics.rebalance_paused.set(u8::from(topology.is_paused()));
    metrics.last_backup.set(topology.last_backup().map_or(0, |at| at.as_ms() / 1000) as f64);
    for group in control.replicas.groups() {
        let metrics = &group.state().metrics;
        metrics.slots.set(topology.slots_of(group.id()).count() as f64);
        metrics.lag_entries.set(if group.leads() { lag_entries_max(&group) as f64 } else { 0.0 });
    }
}

/// How far the slowest replica is behind. Only the group's leader knows this.
fn lag_entries_max(group: &Group) -> u64 {
    let status = group.membership();
    let stored = status.members.keys().map(|replica| status.matched.get(replica).copied().unwrap_or(0));
    stored.min().map_or(0, |index| status.last_log_index.saturating_sub(index))
}
