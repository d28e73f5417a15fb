//! What the rest of the node reads from a data replica's Raft core, and triggers in it. With these methods and those of
//! `meta_group.rs`, no code outside `raft/` holds openraft's handle.
//!
//! A trigger fails only if the core has stopped, which `start.rs` reports, so its result is ignored.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_raft::log::{GroupLog, Pin};
use kvorum_raft::membership::{self, ChangeError, MembershipStatus};
use kvorum_topology::{NodeId, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver;

use crate::replica::handle::Group;
use crate::replica::leader_transfer::{self, Late, Leaderships};
use crate::replica::retention;
use crate::replica::settings::Timers;

impl Group {
    /// The newest membership in the log, and how far each member is.
    pub fn membership(&self) -> MembershipStatus {
        membership::status_with_answers(&self.raft, &self.acks)
    }

    /// The voters in the log's newest membership: two sets during a change, and none in an empty log.
    pub fn logged_voters(&self) -> Vec<BTreeSet<ReplicaId>> {
        membership::voter_sets(&self.raft.metrics().borrow_watched().membership_config)
    }

    /// Like [`Self::logged_voters`], for the last membership that was applied.
    pub fn applied_voters(&self) -> Vec<BTreeSet<ReplicaId>> {
        membership::voter_sets(&self.state.applied().membership)
    }

    /// The applied voters, if there are no learners and no change is under way. Otherwise the set is empty.
    pub fn members_at_rest(&self) -> BTreeSet<ReplicaId> {
        membership::members_at_rest(&self.state.applied().membership)
    }

    pub async fn add_learner(&self, replica: ReplicaId, node: NodeId) -> Result<(), ChangeError> {
        // § The learner's entry must not take the index of an entry that is applied already. A stamp on the ordinary
        // path closes that entry.
        if self.state.end_direct_path() && !self.stamp().await {
            return Err(ChangeError("the newest writes are not logged yet".to_owned()));
        }
        membership::add_learner(&self.raft, replica, node).await
    }

    /// Replaces the voters. Former voters leave the group.
    pub async fn change_voters(&self, voters: &BTreeSet<ReplicaId>) -> Result<(), ChangeError> {
        membership::change_voters(&self.raft, voters, false).await
    }

    pub async fn remove_learners(&self, gone: &BTreeSet<ReplicaId>) -> Result<(), ChangeError> {
        membership::remove_learners(&self.raft, gone).await
    }

    /// Lets this leader resend the entries that `follower` has acknowledged and then lost.
    pub async fn accept_loss_of(&self, follower: ReplicaId) {
        membership::accept_loss(&self.raft, follower).await;
    }

    /// The last entry of the snapshot that openraft knows. It learns of a snapshot a moment after the log does, and
    /// purges nothing before that.
    pub fn purgeable_index(&self) -> Option<u64> {
        self.raft.data_metrics().borrow_watched().snapshot.map(|last| last.index)
    }

    /// Starts a snapshot. openraft ignores the request while it is building one.
    pub async fn trigger_snapshot(&self) {
        let _ = self.raft.trigger().snapshot().await;
    }

    /// Purges the log's first entry if a snapshot covers it, so that a new replica is sent that snapshot.
    pub async fn purge_first_entry(&self) {
        let _ = self.raft.trigger().purge_log(0).await;
    }

    /// See [`retention::release`]. The future does not keep the group's keys alive.
    pub fn release_log(&self, log: GroupLog, pin: Pin) -> impl Future<Output = ()> + use<> {
        retention::release(self.raft.clone(), log, pin)
    }

    /// See [`leader_transfer::succeed`]. The future does not keep the group's keys alive.
    pub fn succeed(
        &self,
        lost: ReplicaId,
        known: (Arc<Leaderships>, Arc<Late>),
        timers: Timers,
    ) -> impl Future<Output = ()> + use<> {
        leader_transfer::succeed(self.raft.clone(), self.log.clone(), lost, known, timers)
    }
}
