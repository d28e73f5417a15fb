//! With `--spread`: how much data is at home and how much is spread, according to the groups' leaders.

use std::sync::Arc;

use futures_util::future::join_all;
use kvorum_group::Group;
use kvorum_raft::Ask;
use kvorum_topology::{GroupId, SpreadStatus, Topology};
use serde::{Deserialize, Serialize};

use crate::plane::reports::handle::Reports;
use crate::plane::reports::led_groups::ANSWER_WAIT_MAX;

/// Keys and bytes. The answer to [`Ask::SpreadSizes`] is a list of these.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::plane) struct GroupSizes {
    group: GroupId,
    /// `None` unless the group owns the home keys.
    home: Option<(u64, u64)>,
    spread: (u64, u64),
}

impl Reports {
    /// `None` without the setting.
    pub(super) async fn spread_status(&self, topology: &Topology) -> Option<SpreadStatus> {
        let home_group = topology.home_group()?;
        let answers = self.ask_all_nodes(Ask::SpreadSizes, self.own_spread_sizes().await).await;
        let hints = self.routes.hints();
        let sizes_of = |group: GroupId| {
            answers.get(&hints.leader(group)?.node)?.iter().find(|sizes| sizes.group == group).copied()
        };
        let (home_keys, home_bytes) = sizes_of(home_group).and_then(|sizes| sizes.home).unzip();
        let spread = topology.groups().keys().try_fold((0_u64, 0_u64), |sum, group| {
            let (keys, bytes) = sizes_of(*group)?.spread;
            Some((sum.0.saturating_add(keys), sum.1.saturating_add(bytes)))
        });
        let prefixes = topology.spread().prefixes().to_vec();
        let (spread_keys, spread_bytes) = spread.unzip();
        Some(SpreadStatus { prefixes, home_group: home_group.0, home_keys, home_bytes, spread_keys, spread_bytes })
    }

    pub(in crate::plane) async fn own_spread_sizes(&self) -> Vec<GroupSizes> {
        join_all(self.replicas.led_groups().into_iter().map(measure)).await.into_iter().flatten().collect()
    }
}

/// `None` if the group is replaying its log, or would delay the answer for the node's other groups.
async fn measure(group: Arc<Group>) -> Option<GroupSizes> {
    tokio::time::timeout(ANSWER_WAIT_MAX / 2, group.await_wide_entry()).await.ok()?;
    let (home, spread) = group.keyspace().home_and_spread_sizes();
    group.state().has_replayed().then_some(GroupSizes { group: group.id(), home, spread })
}
