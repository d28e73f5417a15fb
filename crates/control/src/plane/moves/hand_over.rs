//! Transferring leaderships: choosing the successor, and transferring all of them when a node stops.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_group::{Group, Heir, Leaderships, TransferError, leader_transfer};
use kvorum_raft::{Ask, MembershipStatus};
use kvorum_topology::{GroupId, ReplicaId};
use tokio::time::Instant;

use crate::plane::failure::Failure;
use crate::plane::moves::handle::Moves;

const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(2);

impl Moves {
    /// Transfers a group's leadership to another voter that `suits` accepts, trying the best candidates first.
    pub async fn hand_over(&self, group: Arc<Group>, deadline: Instant, suits: impl Fn(&Heir) -> bool) {
        let mut heirs = self.heirs(group.id(), group.replica(), &group.membership());
        heirs.retain(suits);
        leader_transfer::rank(&mut heirs, &self.routes.leaderships());
        hand_over(group, heirs, deadline).await;
    }

    /// Transfers all of this node's leaderships to caught-up voters on other nodes, concurrently. Returns when that is
    /// done or `deadline` has passed.
    pub async fn hand_over_leadership(&self, deadline: Instant) {
        let mut leaderships = Leaderships::clone(&self.routes.leaderships());
        let mut handed_over = Vec::new();
        for group in self.replicas.led_groups() {
            let mut heirs = self.heirs(group.id(), group.replica(), &group.membership());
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
        let Some(meta) = self.meta.group().filter(|meta| meta.leadership().is_some()) else { return };
        let mut heirs = self.heirs(GroupId::META, meta.state.replica, &meta.membership());
        heirs.retain(suits);
        leader_transfer::rank(&mut heirs, &Leaderships::new());
        if let Some(heir) = heirs.first() {
            meta.transfer(heir.replica).await;
        }
    }

    fn heirs(&self, group: GroupId, own: ReplicaId, status: &MembershipStatus) -> Vec<Heir> {
        let leaving = self.routes.leaving();
        let late = self.routes.late();
        let topology = self.replicas.topology();
        let preferred = topology.group(group).map(|info| info.preferred);
        let heir = |voter: &ReplicaId| {
            let matched = status.matched.get(voter).copied().unwrap_or(0);
            let lag = status.last_log_index.saturating_sub(matched);
            let node = *status.members.get(voter)?;
            // § A reconnected node is not eligible until its first news arrives, because its replicas may be late.
            let able = self.peers.transport().is_connected(node)
                && self.replicas.space().is_at(node)
                && !late.contains(&(node, group));
            let answers = status.heard.get(voter).is_some_and(|ago| *ago < self.replicas.election_timeout());
            let preferred = preferred == Some(*voter);
            let unlinked_proxy_count = self.peers.unlinked_proxy_count(node);
            Some(Heir { replica: *voter, node, lag, preferred, able, answers, unlinked_proxy_count })
        };
        let heirs = status.voters.iter().filter(|voter| **voter != own).filter_map(heir);
        heirs.filter(|heir| !leaving.contains(&heir.node)).collect()
    }

    /// Makes this node the leader of every group it has a replica of; `CLUSTER FAILOVER`.
    pub async fn take_leadership(&self) -> Result<(), Failure> {
        let hints = self.routes.hints();
        let groups = self.replicas.groups();
        if groups.is_empty() {
            return Err(Failure("this node has no replica, so it cannot lead a group".to_owned()));
        }
        for group in groups.iter() {
            // § A leader that has lost its quorum still believes that it leads.
            let confirmation = tokio::time::timeout(TRANSFER_WAIT_MAX, group.confirm_by_quorum());
            if group.leads() && matches!(confirmation.await, Ok(Ok(_))) {
                continue;
            }
            let leader = hints.leader(group.id()).filter(|leader| self.peers.transport().is_connected(leader.node));
            let leader = leader.ok_or_else(|| {
                Failure(format!(
                    "group {} has no leader with a quorum, and cannot be taken over without one; if its nodes are gone \
                     for good, see `kvorum cluster reset-groups`",
                    group.id()
                ))
            })?;
            let body = postcard::to_vec(&(group.id(), group.replica())).expect("two numbers encode");
            let answer = self.peers.ask(leader.node, Ask::Transfer, &body, TRANSFER_WAIT_MAX).await;
            let answer = answer
                .map_err(|error| Failure(format!("the leader of group {} does not answer: {error}", group.id())))?;
            let outcome =
                postcard::from_bytes::<Result<(), String>>(&answer).unwrap_or_else(|error| Err(error.to_string()));
            outcome.map_err(Failure)?;
        }
        Ok(())
    }

    pub(in crate::plane) async fn answer_transfer(&self, body: &[u8]) -> Result<(), String> {
        let (group, target): (GroupId, ReplicaId) = postcard::from_bytes(body).map_err(|error| error.to_string())?;
        let group = self.replicas.group(group).ok_or_else(|| format!("group {group} has no replica here"))?;
        group.transfer(target).await.map_err(|error| error.to_string())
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
