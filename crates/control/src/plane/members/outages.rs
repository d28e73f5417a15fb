//! Records an event when the cluster comes back from an outage.
//!
//! Nothing can be logged while a majority is down, so the nodes that have restarted tell of it afterwards. When such a
//! node first sees a leader, it asks which others were down with it. Those are the nodes that are still away, and those
//! that have restarted too and had seen no leader when this node started.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvorum_raft::Ask;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{GroupId, MetaOp, MetaRole, NodeId};
use tokio::time::Instant;

use crate::plane::members::handle::Members;

/// The meta group may elect its leader later than the others.
const TRY_COUNT_MAX: usize = 60;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How this process has begun.
#[derive(Debug)]
pub(super) struct Comeback {
    /// `None` for a new node, which has missed nothing.
    restarted: Option<(Instant, Timestamp)>,
    first_leader_seen: OnceLock<Instant>,
}

impl Comeback {
    pub fn new(is_restart: bool) -> Self {
        let restarted = is_restart.then(|| (Instant::now(), Timestamp::wall_now()));
        Self { restarted, first_leader_seen: OnceLock::new() }
    }
}

impl Members {
    /// Ends soon after this node has seen a leader.
    pub async fn record_outage(self: Arc<Self>) {
        let Some((started, started_at)) = self.comeback.restarted else { return };
        let mut changes = self.routes.changes();
        while !self.has_seen_leader() {
            if changes.changed().await.is_err() {
                return;
            }
        }
        let Some(down) = self.majority_down_with_this_node(started).await else { return };
        for _ in 0..TRY_COUNT_MAX {
            // § The other nodes that were down try the same. The epoch lets only one of them succeed.
            let topology = self.replicas.newest_topology();
            let is_recorded = topology.events().iter().any(|event| event.at >= started_at && event.is_end_of_outage());
            let op = MetaOp::EndOutage { epoch: topology.epoch(), down: down.clone() };
            if is_recorded || self.meta.propose_anywhere(&op).await.is_ok() {
                return;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// The time since this process has first seen a leader, or zero. `None` unless the node has restarted.
    pub(in crate::plane) fn time_since_comeback(&self) -> Option<Duration> {
        self.has_seen_leader();
        self.comeback.restarted.map(|_| self.comeback.first_leader_seen.get().map_or(Duration::ZERO, Instant::elapsed))
    }

    fn has_seen_leader(&self) -> bool {
        if self.replicas.topology().groups_in_use().chain([GroupId::META]).any(|group| self.routes.is_led(group)) {
            self.comeback.first_leader_seen.get_or_init(Instant::now);
        }
        self.comeback.first_leader_seen.get().is_some()
    }

    /// The meta group's voters that were down, if the others were no quorum.
    async fn majority_down_with_this_node(&self, started: Instant) -> Option<BTreeSet<NodeId>> {
        let topology = self.replicas.newest_topology();
        let members = topology.meta_members().into_values();
        let voters: Vec<NodeId> = members.filter(|(_, role)| *role == MetaRole::Voter).map(|(node, _)| node).collect();
        let is_away = |node: &NodeId| *node != self.replicas.node() && !self.peers.is_present(*node);
        let mut down: BTreeSet<NodeId> = voters.iter().copied().filter(is_away).collect_tree();
        let comebacks = self.reports.ask_all_nodes(Ask::Comeback, self.time_since_comeback()).await;
        let uptime = started.elapsed();
        let was_down = |node: &NodeId| comebacks.get(node).copied().flatten().is_some_and(|ago| ago <= uptime);
        down.extend(voters.iter().copied().filter(was_down));
        (2 * (voters.len() - down.len()) <= voters.len()).then_some(down)
    }
}
