//! This node's replica of the meta group, and changes to the members of any group that this node leads.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_group::{MetaGroup, ProposeError};
use kvorum_raft::{ChangeError, MembershipStatus};
use kvorum_topology::{GroupId, MetaOp, MetaOutcome, NodeId, ReplicaId};

use crate::plane::long_messages::LongMessages;
use crate::plane::peers::Peers;
use crate::plane::replicas::Replicas;
use crate::plane::routes::Routes;

/// The way into the meta group. A proxy has no replica of it, and proposes through the leader.
pub struct Meta {
    pub(super) replicas: Arc<Replicas>,
    pub(super) routes: Arc<Routes>,
    pub(super) peers: Arc<Peers>,
    meta_group: Option<MetaGroup>,
    /// Ops that other nodes are sending here in parts, by their random ids.
    pub(super) long_ops: LongMessages<u64>,
}

impl Meta {
    pub(in crate::plane) fn new(
        replicas: &Arc<Replicas>,
        routes: &Arc<Routes>,
        peers: &Arc<Peers>,
        meta_group: Option<MetaGroup>,
    ) -> Self {
        Self {
            replicas: replicas.clone(),
            routes: routes.clone(),
            peers: peers.clone(),
            meta_group,
            long_ops: LongMessages::new(),
        }
    }

    /// `None` on a proxy.
    pub(in crate::plane) fn group(&self) -> Option<&MetaGroup> {
        self.meta_group.as_ref()
    }

    pub fn membership(&self) -> MembershipStatus {
        self.meta_group.as_ref().map(MetaGroup::membership).unwrap_or_default()
    }

    /// True while this node leads the meta group.
    pub fn leads(&self) -> bool {
        self.meta_group.as_ref().is_some_and(|group| group.leadership().is_some())
    }

    pub async fn propose(&self, op: &MetaOp) -> Result<MetaOutcome, ProposeError> {
        let group = self.meta_group.as_ref().ok_or(ProposeError::NotLeader)?;
        let leader = group.leadership().ok_or(ProposeError::NotLeader)?;
        self.peers.check_address(op).await?;
        group.propose(leader, op).await
    }

    /// Adds a learner to a group that this node leads. `group` may be `GroupId::META`.
    pub async fn add_learner(&self, group: GroupId, replica: ReplicaId, node: NodeId) -> Result<(), ChangeError> {
        match self.replicas.group(group) {
            Some(group) => group.add_learner(replica, node).await,
            None => self.meta_group_as(group)?.add_learner(replica, node).await,
        }
    }

    /// Sets the voters of a group that this node leads. Former voters stay as learners in the meta group, where every
    /// node has a replica, but are removed from a data group.
    pub async fn change_voters(&self, group: GroupId, voters: &BTreeSet<ReplicaId>) -> Result<(), ChangeError> {
        match self.replicas.group(group) {
            Some(group) => group.change_voters(voters).await,
            None => self.meta_group_as(group)?.change_voters(voters).await,
        }
    }

    /// Removes learners from a group that this node leads. `change_voters` does not remove existing learners.
    pub async fn remove_learners(&self, group: GroupId, gone: &BTreeSet<ReplicaId>) -> Result<(), ChangeError> {
        match self.replicas.group(group) {
            Some(group) => group.remove_learners(gone).await,
            None => self.meta_group_as(group)?.remove_learners(gone).await,
        }
    }

    /// The meta replica, for a group that has no data replica here. Fails unless `group` is the meta group.
    fn meta_group_as(&self, group: GroupId) -> Result<&MetaGroup, ChangeError> {
        let meta = self.meta_group.as_ref().filter(|_| group == GroupId::META);
        meta.ok_or_else(|| ChangeError(format!("group {group} has no replica here")))
    }
}
