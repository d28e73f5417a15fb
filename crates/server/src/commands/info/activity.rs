//! Hits, misses, evictions and expiries, of this node's replicas and of the whole cluster.

use kvorum_keyspace::Activity;

use crate::commands::info::key_surveys::Survey;
use crate::local_node::LocalNode;
use crate::shared::Shared;
use crate::stats::{ActivityCounts, ActivityReport};

pub(super) fn report_here(local: &LocalNode) -> ActivityReport {
    let groups = local.control.replicas.groups();
    let groups = groups.iter().map(|group| (group.id(), group.keyspace().activity_counts())).collect();
    ActivityReport { run_id: local.run_id.clone(), groups }
}

pub(super) fn count_here(activity: Activity, local: &LocalNode) -> u64 {
    local.control.replicas.groups().iter().map(|group| group.keyspace().activity_counts()[activity as usize]).sum()
}

/// What the servers have counted since they started, or since this proxy's CONFIG RESETSTAT.
pub(super) async fn of_cluster(shared: &Shared) -> ActivityCounts {
    // § Two questions at once could have their answers added in the wrong order.
    let _turn = shared.asking_activity.acquire().await;
    let reports = Survey::Activity.ask_peers::<ActivityReport>(&shared.diagnostics()).await;
    let topology = shared.local.control.replicas.topology();
    let mut activity = shared.cluster_activity.lock();
    for (node, report) in reports {
        activity.add(node, report);
    }
    activity.retain(|node| topology.node(node).is_some());
    activity.sums
}

/// A proxy's CONFIG RESETSTAT. The servers and the other proxies keep their counts.
pub async fn reset_of_cluster(shared: &Shared) {
    of_cluster(shared).await;
    shared.cluster_activity.lock().sums = ActivityCounts::default();
}
