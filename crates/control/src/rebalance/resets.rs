//! Replaces groups that have lost their quorum by empty ones. Acts on the node that leads the meta group.
//!
//! § A group on disk is never fenced here, only by an operator (`lost_groups.rs`).
//!
//! § A group is first fenced. It is reset only when enough of its replicas have confirmed that they have stopped
//! (`quorum_loss.rs`), and any lease that the others hold has run out. So the old and the new group never serve a slot
//! at the same time.

use std::sync::Arc;
use std::time::Duration;

use kvorum_config::Storage;
use kvorum_raft::restart_vote_delay;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, MetaOp, Topology};
use tokio::time::Instant;

use crate::plane::ControlPlane;
use crate::rebalance::quorum_loss::{Survey, new_homes};
use crate::rebalance::scheduler::propose;

const INTERVAL: Duration = Duration::from_millis(200);
/// Replaces `INTERVAL` while a fenced group waits for its reset.
const BUSY_INTERVAL: Duration = Duration::from_millis(20);

/// What this node has seen since it began to lead the meta group.
#[derive(Default)]
struct Watch {
    /// The previous survey of each group that appeared to have lost its quorum.
    suspects: SortedMap<GroupId, Survey>,
    /// Since when each fenced group is known to be unable to form a quorum.
    denied: SortedMap<GroupId, Instant>,
}

/// Runs until aborted. `election_timeout` is this node's maximum election timeout.
pub async fn reset_lost_groups(control: Arc<ControlPlane>, election_timeout: Duration) {
    // A lease lasts half of its holder's election timeout, and the handshake ensures that this timeout is at most 1.5
    // times this node's.
    let lease_wait = restart_vote_delay::wait_after_restart(election_timeout);
    let mut watch = Watch::default();
    let mut topologies = control.replicas.newest_topologies();
    let has_fence = |topology: &Topology| topology.groups().keys().any(|group| topology.is_fenced(*group));
    let needs_watch = |topology: &Topology| topology.storage() == Storage::Memory || has_fence(topology);
    while topologies.wait_for(|known| known.as_deref().is_some_and(needs_watch)).await.is_ok() {
        if control.meta.leads() && control.replicas.is_founded() {
            watch.look(&control, lease_wait).await;
        } else {
            watch = Watch::default();
        }
        let is_busy = has_fence(&control.replicas.newest_topology());
        tokio::time::sleep(if is_busy { BUSY_INTERVAL } else { until_tick(INTERVAL) }).await;
    }
}

impl Watch {
    async fn look(&mut self, control: &ControlPlane, lease_wait: Duration) {
        let surveyed = control.replicas.newest_topology();
        let reports = control.members.survey_replicas().await;
        let earlier_suspects = std::mem::take(&mut self.suspects);
        self.denied.retain(|group, _| surveyed.is_fenced(*group));
        for (&group, info) in surveyed.groups() {
            // § Skip a group that has changed during the survey, because the reports do not cover its new replicas.
            let topology = control.replicas.newest_topology();
            if topology.group(group) != Some(info) {
                continue;
            }
            let survey = Survey::new(&topology, info, &reports);
            if topology.is_fenced(group) {
                if self.may_reset(group, &survey, lease_wait) {
                    let homes = new_homes(&topology, info, &control.peers.reachable());
                    propose(control, &MetaOp::ResetGroup { group, homes }).await;
                }
            } else if topology.storage() == Storage::Memory && survey.has_lost_quorum() {
                if survey.has_no_data() || earlier_suspects.get(&group) == Some(&survey) {
                    propose(control, &MetaOp::FenceGroup { epoch: topology.epoch(), group }).await;
                }
                self.suspects.insert(group, survey);
            }
        }
    }

    fn may_reset(&mut self, group: GroupId, survey: &Survey, lease_wait: Duration) -> bool {
        if survey.is_fully_stopped() {
            return true;
        }
        survey.denies_every_quorum() && self.denied.entry(group).or_insert_with(Instant::now).elapsed() >= lease_wait
    }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::fixture_memory_topology;

    use super::*;
    use crate::plane::ReplicaReport;

    #[tokio::test(start_paused = true)]
    async fn a_reset_waits_for_enough_confirmations_and_then_for_the_lease() {
        let topology = fixture_memory_topology(3, 1, 3);
        let group = GroupId(1);
        let lease_wait = Duration::from_secs(1);
        let info = topology.group(group).unwrap();
        let mut watch = Watch::default();
        for (stopped, may_reset) in [(1, false), (1, false), (2, false), (2, true)] {
            let reports = info.replicas.keys().take(stopped).map(|replica| (*replica, ReplicaReport::Stopped));
            let reports = reports.collect();
            assert_eq!(watch.may_reset(group, &Survey::new(&topology, info, &reports), lease_wait), may_reset);
            tokio::time::advance(lease_wait).await;
        }
    }
}
