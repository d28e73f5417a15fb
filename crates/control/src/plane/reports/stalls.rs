//! Replicas that make no progress, as the leaders on this node see them.
//!
//! A replica is stalled when it lacks entries and has stored none for five seconds, although its node is connected, as
//! a node with a hung disk is. A stall triggers no action: `kvorum cluster status` shows it, and a group that applies
//! nothing fails its leader's readiness check.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::{Acks, MembershipStatus};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::plane::reports::handle::Reports;

/// Time is measured by counting checks, so that a pause of this process does not count against its followers.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
const STALLED_SECONDS_MIN: u32 = 5;
/// A replica stores no entries while it receives and installs a snapshot.
const STALLED_SECONDS_MIN_IN_SNAPSHOT: u32 = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stall {
    pub seconds: u32,
    /// The replica no longer has entries that it acknowledged; see `rollback.rs`.
    pub lost_entries: bool,
}

/// The progress of one group that this node leads.
#[derive(Debug, Clone, Default)]
pub(crate) struct GroupProgress {
    /// How long each member's stored log has stood still.
    stored: SortedMap<ReplicaId, Standstill>,
    /// How long the leader's applied index has stood still.
    applied: Standstill,
    pub stalls: SortedMap<ReplicaId, Stall>,
    /// The other replicas that are behind, and whose nodes are not connected.
    absent_count: usize,
}

/// For how long a log index has been behind without advancing.
#[derive(Debug, Clone, Copy, Default)]
struct Standstill {
    /// The index at the last check, or `None` if it was not behind then.
    behind_at: Option<u64>,
    seconds: u32,
}

impl Standstill {
    fn next(self, index: u64, last_log_index: u64) -> Self {
        let behind_at = (index < last_log_index).then_some(index);
        let stands = behind_at.is_some() && behind_at == self.behind_at;
        Self { behind_at, seconds: if stands { self.seconds.saturating_add(1) } else { 0 } }
    }
}

impl GroupProgress {
    fn next(&self, status: &MembershipStatus, acks: &Acks, connected: &BTreeSet<NodeId>) -> Self {
        let mut next = Self::default();
        let rolled_back = acks.rolled_back();
        for (replica, node) in &status.members {
            // The time for which a node was away says nothing about its disk.
            let is_connected = connected.contains(node);
            let before = self.stored.get(replica).copied().filter(|_| is_connected).unwrap_or_default();
            let now = before.next(status.matched.get(replica).copied().unwrap_or(0), status.last_log_index);
            let seconds_min =
                if acks.sends_snapshot(*replica) { STALLED_SECONDS_MIN_IN_SNAPSHOT } else { STALLED_SECONDS_MIN };
            let stall = Stall { seconds: now.seconds, lost_entries: rolled_back.contains(replica) };
            if stall.lost_entries || stall.seconds >= seconds_min {
                next.stalls.insert(*replica, stall);
            } else if !is_connected && now.behind_at.is_some() {
                next.absent_count += 1;
            }
            next.stored.insert(*replica, now);
        }
        next
    }
}

impl Reports {
    /// Runs until aborted.
    pub async fn watch_stalls(self: Arc<Self>) {
        let unknown = GroupProgress::default();
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let known = self.progress.load_full();
            let connected = self.peers.reachable();
            let mut all = SortedMap::new();
            let before = |group: GroupId| known.get(&group).unwrap_or(&unknown);
            for group in self.replicas.led_groups() {
                let before = before(group.id());
                let status = group.membership();
                let applied = before.applied.next(group.applied_index(), status.last_log_index);
                all.insert(group.id(), GroupProgress { applied, ..before.next(&status, &group.acks, &connected) });
            }
            if let Some(meta) = self.meta.group().filter(|meta| meta.leadership().is_some()) {
                all.insert(GroupId::META, before(GroupId::META).next(&meta.membership(), &meta.acks, &connected));
            }
            self.progress.store(Arc::new(all));
        }
    }

    /// Whether a group that this node leads has long had entries waiting, and has applied none.
    pub(in crate::plane) fn is_stuck(&self, group: GroupId) -> bool {
        self.progress.load().get(&group).is_some_and(|progress| progress.applied.seconds >= STALLED_SECONDS_MIN)
    }

    /// How many replicas are behind and store nothing, in the groups that this node leads.
    pub(in crate::plane) fn stalled_count(&self) -> usize {
        self.progress.load().values().map(|progress| progress.stalls.len() + progress.absent_count).sum()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::fixture_node;

    use super::*;

    #[test]
    fn only_a_replica_that_is_behind_and_stores_nothing_is_stalled() {
        let [idle, slow, hung, receiving] = [1, 2, 3, 4].map(ReplicaId);
        let members: std::collections::BTreeMap<_, _> =
            [idle, slow, hung, receiving].map(|replica| (replica, fixture_node(1))).into();
        let acks = Arc::new(Acks::default());
        let _snapshot = acks.hold(receiving, 50);
        let mut progress = GroupProgress::default();
        for look in 0..=STALLED_SECONDS_MIN {
            assert!(progress.stalls.is_empty(), "after {look} looks");
            let matched = [(idle, 100), (slow, u64::from(look)), (hung, 99)].into();
            let status =
                MembershipStatus { members: members.clone(), matched, last_log_index: 100, ..Default::default() };
            progress = progress.next(&status, &acks, &[fixture_node(1)].into());
        }
        assert_eq!(progress.stalls, [(hung, Stall { seconds: STALLED_SECONDS_MIN, lost_entries: false })].into());
    }

    #[test]
    fn a_stall_counts_from_the_return_of_its_node() {
        let members = [(ReplicaId(1), fixture_node(1))].into();
        let status = MembershipStatus { members, last_log_index: 100, ..Default::default() };
        let after = |start: GroupProgress, looks: u32, connected: &BTreeSet<NodeId>| {
            (0..looks).fold(start, |progress, _| progress.next(&status, &Acks::default(), connected))
        };
        let away = after(GroupProgress::default(), 100, &BTreeSet::new());
        assert_eq!((away.stalls.len(), away.absent_count), (0, 1));
        let connected = [fixture_node(1)].into();
        let back = after(away, STALLED_SECONDS_MIN - 1, &connected);
        assert_eq!((back.stalls.len(), back.absent_count), (0, 0));
        assert_eq!(after(back, 1, &connected).stalls[&ReplicaId(1)].seconds, STALLED_SECONDS_MIN);
    }
}
