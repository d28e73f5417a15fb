//! The hits, misses, evictions and expiries of all servers, as a proxy's INFO shows them. Pure.
//!
//! § The sums never fall, not even when a server restarts or gives no answer. Monitoring takes a fall for a restart
//! from zero, and would count the whole sum again. So each report adds only its growth.

use kvorum_keyspace::Activity;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

/// By [`Activity`].
pub(crate) type ActivityCounts = [u64; Activity::ALL.len()];

/// What one server's replicas have counted.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ActivityReport {
    pub run_id: String,
    pub groups: Vec<(GroupId, ActivityCounts)>,
}

#[derive(Debug, Default)]
pub(crate) struct ClusterActivity {
    last: SortedMap<NodeId, ActivityReport>,
    pub sums: ActivityCounts,
}

impl ClusterActivity {
    /// A server's reports must come in the order in which it made them.
    pub fn add(&mut self, node: NodeId, report: ActivityReport) {
        let last = self.last.get(&node).filter(|last| last.run_id == report.run_id);
        for (group, counts) in &report.groups {
            let before = last.and_then(|last| last.groups.iter().find(|(known, _)| known == group));
            let before = before.map(|(_, counts)| *counts).unwrap_or_default();
            for ((sum, count), before) in self.sums.iter_mut().zip(counts).zip(before) {
                // A replica that was made anew counts from zero.
                *sum = sum.saturating_add(count.checked_sub(before).unwrap_or(*count));
            }
        }
        self.last.insert(node, report);
    }

    /// Drops the reports of the servers that have left the cluster.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.last.retain(|node, _| is_member(*node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_grow_through_restarts_and_silence() {
        let mut activity = ClusterActivity::default();
        for (node, run_id, hits, sum) in
            [(1, "a", 10, 10), (2, "b", 5, 15), (1, "a", 12, 17), (1, "c", 20, 37), (2, "b", 5, 37), (2, "b", 2, 39)]
        {
            let groups = vec![(GroupId(1), [hits, 0, 0, 0])];
            activity.add(NodeId([node; 20]), ActivityReport { run_id: run_id.to_owned(), groups });
            assert_eq!(activity.sums[Activity::Hit as usize], sum);
        }
    }
}
