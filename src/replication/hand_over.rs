//! Transferring leaderships: choosing the successor, and transferring all of them when a node stops.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::cluster::{GroupId, ReplicaId};
use crate::raft::{Group, Heir, Leaderships, MembershipStatus, TransferError, leader_transfer};
use crate::replication::handle::Replication;

impl Replication {
    /// Transfers a group's leadership to another voter that `suits` accepts, trying the best candidates first.
    pub async fn hand_over(&self, group: Arc<Group>, deadline: Instant, suits: impl Fn(&Heir) -> bool) {
        let mut heirs = self.heirs(group.id(), group.replica(), &self.membership(&group));
        heirs.retain(suits);
        leader_transfer::rank(&mut heirs, &self.leaderships.load());
        hand_over(group, heirs, deadline).await;
    }

    /// Transfers all of this node's leaderships to caught-up voters on other nodes, concurrently. Returns when that is
    /// done or `deadline` has passed.
    pub async fn hand_over_leadership(&self, deadline: Instant) {
        let mut leaderships = Leaderships::clone(&self.leaderships.load());
        let mut handed_over = Vec::new();
        for group in self.led_groups() {
            let mut heirs = self.heirs(group.id(), group.replica(), &self.membership(&group));
            leader_transfer::rank(&mut heirs, &leaderships);
            if let Some(heir) = heirs.first() {
                *leaderships.entry(heir.node).or_default() += 1;
            }
            handed_over.push(hand_over(group, heirs, deadline));
        }
        join_all(handed_over).await;
        self.hand_over_meta(|_| true).await;
    }

    /// If this node leads the meta group, transfers the leadership to the best voter that `suits` accepts.
    pub async fn hand_over_meta(&self, suits: impl Fn(&Heir) -> bool) {
        let Some(meta) = self.meta_group.as_ref().filter(|meta| meta.leadership().is_some()) else { return };
        let mut heirs = self.heirs(GroupId::META, meta.state.replica, &meta.membership());
        heirs.retain(suits);
        leader_transfer::rank(&mut heirs, &Leaderships::new());
        if let Some(heir) = heirs.first() {
            meta.transfer(heir.replica).await;
        }
    }

    fn heirs(&self, group: GroupId, own: ReplicaId, status: &MembershipStatus) -> Vec<Heir> {
        let (leaving, late, topology) = (self.leaving.load(), self.late.load(), self.topology());
        let preferred = topology.group(group).map(|info| info.preferred);
        let heir = |voter: &ReplicaId| {
            let matched = status.matched.get(voter).copied().unwrap_or(0);
            let lag = status.last_log_index.saturating_sub(matched);
            let node = *status.members.get(voter)?;
            // § A reconnected node is not eligible until its first news arrives, because its replicas may be late.
            let able = self.transport.is_connected(node) && self.space.is_at(node) && !late.contains(&(node, group));
            let answers = status.heard.get(voter).is_some_and(|ago| *ago < self.election_timeout);
            let (preferred, unlinked_proxy_count) = (preferred == Some(*voter), self.unlinked_proxy_count(node));
            Some(Heir { replica: *voter, node, lag, preferred, able, answers, unlinked_proxy_count })
        };
        let heirs = status.voters.iter().filter(|voter| **voter != own).filter_map(heir);
        heirs.filter(|heir| !leaving.contains(&heir.node)).collect()
    }
}

async fn hand_over(group: Arc<Group>, heirs: Vec<Heir>, deadline: Instant) {
    for heir in heirs {
        match tokio::time::timeout_at(deadline, group.transfer(heir.replica)).await {
            Ok(Ok(()) | Err(TransferError::NotLeader)) | Err(_) => return,
            Ok(Err(TransferError::NotVoter | TransferError::Lagging | TransferError::TimedOut)) => (),
        }
    }
}
