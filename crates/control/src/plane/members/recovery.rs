//! A node's part in recovering from lost memory, with `--storage memory`. `topology/losses.rs` has the meta group's
//! part.
//!
//! § A restarted node never takes part as the data replicas that it was, because it has forgotten their votes and the
//! entries that they acknowledged. It starts no data replica until the meta group has given it new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use kvorum_config::Storage;
use kvorum_raft::{Ask, LogId};
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{GroupId, MetaOp, NodeId, ReplicaId, Topology};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::plane::members::handle::Members;

const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A node that takes longer to answer a survey counts as silent.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(500);

/// What a node says about one of its data replicas. It says nothing about a replica that it has yet to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaReport {
    Running {
        last: Option<LogId>,
        /// The voters in the log's newest membership: two sets during a change, and none in an empty log. § A replica
        /// that has dropped its keys reports none either, because it can vote but cannot be elected.
        voters: Vec<BTreeSet<ReplicaId>>,
    },
    /// The group is fenced, and the replica has stopped for good.
    Stopped,
}

#[derive(Debug)]
pub(in crate::plane) struct Recovery {
    /// The lowest replica id that this process may run. Replicas with lower ids were lost with an earlier process.
    first_replica: watch::Sender<ReplicaId>,
    /// Fenced groups of which no replica runs here or will be started. The coordinator maintains this set.
    stopped: ArcSwap<BTreeSet<GroupId>>,
    /// Groups that have ended, although this node's topology may still list them; see `ended_groups.rs`.
    pub(super) ended: watch::Sender<BTreeSet<GroupId>>,
    /// True once all replicas that this node was given at its start have become voters.
    is_complete: AtomicBool,
}

impl Recovery {
    pub fn new(storage: Storage, is_restart: bool) -> Self {
        let has_lost = storage == Storage::Memory && is_restart && !planted::is(Bug::RestartKeepsReplicaIds);
        Self {
            first_replica: watch::Sender::new(ReplicaId(if has_lost { u64::MAX } else { 0 })),
            stopped: ArcSwap::default(),
            ended: watch::Sender::default(),
            is_complete: AtomicBool::new(storage == Storage::Disk),
        }
    }

    fn awaits_new_ids(&self) -> bool {
        *self.first_replica.borrow() == ReplicaId(u64::MAX)
    }
}

impl Members {
    /// Asks the meta group to replace the replicas that this node has lost, if it has lost any.
    pub async fn replace_lost_replicas(self: Arc<Self>) {
        while self.recovery.awaits_new_ids() {
            let below = self.replicas.newest_topology().next_replica_id();
            match self.meta.propose_anywhere(&MetaOp::LoseReplicas { node: self.replicas.node(), below }).await {
                Ok(()) => drop(self.recovery.first_replica.send_replace(below)),
                Err(reason) => {
                    tracing::debug!(%reason, "the meta group has not replaced this node's lost replicas yet");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// The data replicas that are to run on this node.
    pub(in crate::plane) fn runnable_replicas(&self, topology: &Topology) -> BTreeMap<GroupId, ReplicaId> {
        let first = *self.recovery.first_replica.borrow();
        let has_ended = |group: &GroupId| topology.is_fenced(*group) || self.recovery.ended.borrow().contains(group);
        topology
            .replicas_on(self.replicas.node())
            .filter(|(group, id)| *id >= first && !has_ended(group))
            .collect_tree()
    }

    /// The groups in which this node has yet to regain its vote after its start.
    ///
    /// § Until there are none, another node's restart could cost such a group its quorum, and with it all its keys.
    pub(in crate::plane) fn groups_being_refilled(&self) -> Vec<GroupId> {
        if self.recovery.is_complete.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let topology = self.replicas.topology();
        let votes = |group: GroupId, replica: ReplicaId| {
            self.replicas
                .group(group)
                .is_some_and(|group| matches!(&group.applied_voters()[..], [voters] if voters.contains(&replica)))
        };
        let stays =
            |group: GroupId, id: ReplicaId| topology.group(group).is_some_and(|info| info.replicas.contains_key(&id));
        let awaited =
            topology.replicas_on(self.replicas.node()).filter(|(group, id)| stays(*group, *id) && !votes(*group, *id));
        let awaited: Vec<GroupId> = awaited.map(|(group, _)| group).collect();
        if awaited.is_empty() && !self.recovery.awaits_new_ids() {
            self.recovery.is_complete.store(true, Ordering::Relaxed);
        }
        awaited
    }

    /// Asks all nodes about their data replicas.
    pub async fn survey_replicas(&self) -> BTreeMap<ReplicaId, ReplicaReport> {
        let ask = async |node: NodeId| {
            if node == self.replicas.node() {
                return self.replica_reports();
            }
            let answer = self.peers.ask(node, Ask::Survey, &[], ANSWER_WAIT_MAX).await;
            answer.ok().and_then(|answer| postcard::from_bytes(&answer).ok()).unwrap_or_default()
        };
        join_all(self.replicas.newest_topology().nodes().keys().copied().map(ask))
            .await
            .into_iter()
            .flatten()
            .collect_tree()
    }

    pub(in crate::plane) fn replica_reports(&self) -> Vec<(ReplicaId, ReplicaReport)> {
        let topology = self.replicas.stored_topology();
        let stopped = self.recovery.stopped.load();
        let report = |(group, replica): (GroupId, ReplicaId)| match self.replicas.group(group) {
            _ if stopped.contains(&group) => Some((replica, ReplicaReport::Stopped)),
            Some(group) if group.replica() == replica => {
                let voters = if group.state().progress.lacks_keys() { Vec::new() } else { group.logged_voters() };
                Some((replica, ReplicaReport::Running { last: group.log.last_log_id(), voters }))
            }
            Some(_) | None => None,
        };
        topology.replicas_on(self.replicas.node()).filter_map(report).collect()
    }

    /// Watches the lowest replica id that this process may run.
    pub(in crate::plane) fn watch_first_replica(&self) -> watch::Receiver<ReplicaId> {
        self.recovery.first_replica.subscribe()
    }

    /// Watches the groups that have ended, although this node's topology may still list them.
    pub(in crate::plane) fn watch_ended(&self) -> watch::Receiver<BTreeSet<GroupId>> {
        self.recovery.ended.subscribe()
    }

    /// Records the fenced groups of which no replica runs here or will be started.
    pub(in crate::plane) fn note_stopped(&self, groups: BTreeSet<GroupId>) {
        self.recovery.stopped.store(Arc::new(groups));
    }
}
