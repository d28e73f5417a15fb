//! The handle of this node's replica of the meta group: the counterpart of `Group` and `control.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::log::{GroupLog, Pin};
use kvorum_raft::membership::{self, ChangeError, MembershipStatus};
use kvorum_raft::{Acks, LeaderId};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{MetaOp, MetaOutcome, NodeId, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver;

use crate::replica::meta::{self, MetaRaft, MetaState, ProposeError};
use crate::replica::retention;

/// The replica has caught up if it lacks at most this many committed entries.
const LAG_ENTRIES_MAX: u64 = 64;

#[derive(Debug, Clone)]
pub struct MetaGroup {
    pub(super) raft: MetaRaft,
    pub acks: Arc<Acks>,
    pub state: Arc<MetaState>,
}

impl MetaGroup {
    /// This replica's own leadership, if it leads.
    pub fn leadership(&self) -> Option<LeaderId> {
        self.state.leadership(&self.raft)
    }

    /// Whether this replica leads and a quorum has answered it within this time.
    pub fn hears_quorum(&self, within: Duration) -> bool {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        self.leadership().is_some_and(|leader| self.acks.hears_quorum(leader, self.state.replica, &membership, within))
    }

    /// Proposes `op`, provided that this replica still has the leadership `leader`.
    pub async fn propose(&self, leader: LeaderId, op: &MetaOp) -> Result<MetaOutcome, ProposeError> {
        meta::propose(&self.raft, &self.state, leader, op).await
    }

    pub fn has_caught_up(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let positions = metrics.cluster_committed.zip(metrics.last_applied);
        positions.is_some_and(|(committed, applied)| committed.index <= applied.index + LAG_ENTRIES_MAX)
    }

    /// The newest membership in the log, and how far each member is.
    pub fn membership(&self) -> MembershipStatus {
        membership::status_with_answers(&self.raft, &self.acks)
    }

    /// The nodes of the voters. `None` until the log's newest membership is applied and includes this replica.
    pub fn settled_voter_nodes(&self) -> Option<BTreeSet<NodeId>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let is_settled = *metrics.membership_config.log_id() <= metrics.last_applied
            && membership.nodes().any(|(id, _)| *id == metrics.id);
        let voters = membership.voter_ids().filter_map(|id| membership.get_node(&id));
        is_settled.then(|| voters.map(|member| member.node).collect_tree())
    }

    pub async fn add_learner(&self, replica: ReplicaId, node: NodeId) -> Result<(), ChangeError> {
        membership::add_learner(&self.raft, replica, node).await
    }

    /// Replaces the voters. Former voters stay as learners, because every node has a replica of the meta group.
    pub async fn change_voters(&self, voters: &BTreeSet<ReplicaId>) -> Result<(), ChangeError> {
        membership::change_voters(&self.raft, voters, true).await
    }

    pub async fn remove_learners(&self, gone: &BTreeSet<ReplicaId>) -> Result<(), ChangeError> {
        membership::remove_learners(&self.raft, gone).await
    }

    /// Lets this leader resend the entries that `follower` has acknowledged and then lost.
    pub async fn accept_loss_of(&self, follower: ReplicaId) {
        membership::accept_loss(&self.raft, follower).await;
    }

    /// Starts a transfer of the leadership. Nothing is served under a lease of this group, so none has to be revoked.
    pub async fn transfer(&self, target: ReplicaId) {
        // This fails only if openraft's core has stopped, which `start.rs` reports.
        let _ = self.raft.trigger().transfer_leader(target.0).await;
    }

    /// See [`retention::release`].
    pub fn release_log(&self, log: GroupLog, pin: Pin) -> impl Future<Output = ()> + use<> {
        retention::release(self.raft.clone(), log, pin)
    }
}
