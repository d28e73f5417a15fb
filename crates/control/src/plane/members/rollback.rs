//! A node that has lost entries which it acknowledged, as when its directory was restored from an older copy.
//!
//! `raft/log/starts.rs` finds most copies, but not a snapshot of the volume from since the node's last start. Leaders
//! also remember what it acknowledged. Before its data replicas start, it
//! asks the running peers and compares their answers with its log. If none of them knows, a leader finds out later:
//! the replica denies having an entry that it acknowledged to that same leader (`transport/network.rs`), and the leader
//! tells the node. § Both checks are proofs, not guesses, so a node that is merely behind is never reported.
//!
//! § Such a replica is not simply sent the missing entries. It may also have forgotten a vote, and the node's other
//! replicas are just as old. The node rejoins as a new member with new replica ids, as after a power loss
//! (`bootstrap/power_loss.rs`). It keeps its replicas only if the operator has accepted the loss, and the leaders then
//! resend the missing entries.
//!
//! Acknowledgements are remembered only in memory, and count only with `appendfsync always`. If no running node
//! remembers a lost acknowledgement, the replicas catch up like any others that were away.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_config::Storage;
use kvorum_group::Group;
use kvorum_raft::{Acks, Ask, LeaderId, MembershipStatus, NodeLog};
use kvorum_runtime::clock::until_tick;
use kvorum_topology::{GroupId, MetaOp, NodeId, NodeInfo, ReplicaId};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::plane::members::handle::Members;

const TELL_INTERVAL: Duration = Duration::from_millis(100);
/// A peer that hangs, or whose machine is gone, delays a start by about this much.
const LINK_WAIT_MAX: Duration = Duration::from_secs(1);
const LINK_POLL: Duration = Duration::from_millis(5);
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(500);

/// Whether this node has been told that it was rolled back, and whether the operator has accepted that.
#[derive(Debug, Default)]
pub(super) struct Rollback {
    told: Notify,
    is_accepted: AtomicBool,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::plane) enum Answer {
    NoSuchReplica,
    JoinsAnew,
    LossAccepted,
}

/// The last entry that a replica has acknowledged to one leader.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::plane) struct Acknowledged {
    group: GroupId,
    replica: ReplicaId,
    leader: LeaderId,
    index: u64,
}

impl Acknowledged {
    /// Whether a replica with this stored vote and this last entry has lost the acknowledged entry. § A later leader
    /// may have truncated that entry, so a short log proves nothing once the vote is newer.
    fn is_forgotten(&self, voted_for: Option<LeaderId>, last_index: Option<u64>) -> bool {
        (voted_for, last_index) < (Some(self.leader), Some(self.index))
    }
}

impl Members {
    /// Tells the nodes whose replicas were found to be rolled back, until those replicas are gone. Runs until aborted.
    pub async fn report_rollbacks(self: Arc<Self>) {
        let Some(meta) = self.meta.group() else { return };
        loop {
            tokio::time::sleep(until_tick(TELL_INTERVAL)).await;
            let mut groups = self.replicas.groups();
            groups.retain(|group| !group.acks.rolled_back().is_empty());
            let in_meta = async {
                for follower in self.report_in(GroupId::META, || meta.membership(), &meta.acks).await {
                    meta.accept_loss_of(follower).await;
                    meta.acks.forget(follower);
                }
            };
            let in_group = async |group: Arc<Group>| {
                for follower in self.report_in(group.id(), || group.membership(), &group.acks).await {
                    group.accept_loss_of(follower).await;
                    group.acks.forget(follower);
                }
            };
            tokio::join!(in_meta, join_all(groups.into_iter().map(in_group)));
        }
    }

    /// Whether a running peer remembers an acknowledgement that `log` has lost. § Call this before the data replicas
    /// start: with their old logs they could elect a leader that lacks committed entries.
    pub async fn lacks_acknowledged(&self, log: &NodeLog) -> bool {
        let topology = self.replicas.stored_topology();
        // Replicas in memory are never started again.
        if topology.storage() == Storage::Memory {
            return false;
        }
        let own: Vec<(GroupId, ReplicaId)> = topology.replicas_on(self.replicas.node()).collect();
        let body = postcard::to_vec(&own).expect("numbers encode");
        let peers = topology.nodes().iter().filter(|(node, _)| **node != self.replicas.node() && !own.is_empty());
        let ask = async |(node, info): (&NodeId, &NodeInfo)| {
            self.await_link(*node, info).await;
            self.peers.ask(*node, Ask::Acknowledged, &body, ANSWER_WAIT_MAX).await
        };
        let answers = join_all(peers.map(ask)).await;
        let decode = |answer: bytes::Bytes| postcard::from_bytes::<Vec<Acknowledged>>(&answer).unwrap_or_default();
        let all = answers.into_iter().flatten().flat_map(decode);
        all.filter(|acked| own.contains(&(acked.group, acked.replica))).any(|acked| {
            let log = log.group(acked.group, acked.replica);
            let last_index = log.last_log_id().map(|last| last.index).max(log.snapshot_index());
            acked.is_forgotten(log.vote().map(|vote| vote.leader_id), last_index)
        })
    }

    /// § This node has only just begun to dial, and a peer without a link cannot be asked. A peer whose client port
    /// refuses a call is down and remembers nothing, so it is not waited for.
    async fn await_link(&self, node: NodeId, info: &NodeInfo) {
        let linked = async {
            while !self.peers.reachable().contains(&node) {
                tokio::time::sleep(LINK_POLL).await;
            }
        };
        let caller = self.peers.caller();
        let address = info.address();
        tokio::select! {
            biased;
            _ = tokio::time::timeout(LINK_WAIT_MAX, linked) => (),
            Err(_) = caller.call(&address, &[b"GROUPS"]) => (),
        }
    }

    /// Tells a starting peer what its replicas have acknowledged. A former leader still remembers that.
    pub(in crate::plane) fn acknowledged(&self, body: &[u8]) -> Vec<Acknowledged> {
        let asked: Vec<(GroupId, ReplicaId)> = postcard::from_bytes(body).unwrap_or_default();
        let last = |(group, replica)| {
            let (leader, index) = self.replicas.group(group)?.acks.last_durable(replica)?;
            Some(Acknowledged { group, replica, leader, index })
        };
        asked.into_iter().filter_map(last).collect()
    }

    /// Records as an event that this node has cut the only copy of its last write (`bootstrap/damaged_tail/`).
    pub async fn report_cut(self: Arc<Self>) {
        loop {
            let op = MetaOp::CutOnlyCopy { epoch: self.replicas.newest_topology().epoch(), node: self.replicas.node() };
            if self.meta.propose_anywhere(&op).await.is_ok() {
                return;
            }
            tokio::time::sleep(TELL_INTERVAL).await;
        }
    }

    /// The operator has decided that this node goes on with what it has. Holds until the process ends.
    pub fn accept_rollback(&self) {
        self.rollback.is_accepted.store(true, Ordering::Release);
    }

    /// Resolves when this node has to give up its replicas. Supports only one waiter.
    pub async fn rolled_back(&self) {
        self.rollback.told.notified().await;
        if self.rollback.is_accepted.load(Ordering::Acquire) {
            std::future::pending::<()>().await;
        }
    }

    /// Takes a leader's report. § It names a replica id, so a late report cannot hit the replica's successor.
    pub(in crate::plane) fn hear_of_rollback(&self, body: &[u8]) -> Answer {
        let is_here = |(group, replica): (GroupId, ReplicaId)| match self.replicas.group(group) {
            Some(group) => group.replica() == replica,
            None => (group, replica) == (GroupId::META, self.replicas.meta_replica()),
        };
        if !postcard::from_bytes(body).is_ok_and(is_here) {
            Answer::NoSuchReplica
        } else if self.rollback.is_accepted.load(Ordering::Acquire) {
            Answer::LossAccepted
        } else {
            self.rollback.told.notify_one();
            Answer::JoinsAnew
        }
    }

    /// Tells the nodes of a group's rolled-back replicas. Returns the replicas whose loss the operator has accepted.
    async fn report_in(
        &self,
        group: GroupId,
        membership: impl Fn() -> MembershipStatus,
        acks: &Acks,
    ) -> Vec<ReplicaId> {
        let mut accepted = Vec::new();
        for replica in acks.rolled_back() {
            match membership().members.get(&replica) {
                Some(node) if self.tell(*node, group, replica).await == Some(Answer::LossAccepted) => {
                    accepted.push(replica);
                }
                Some(_) => (),
                None => acks.forget(replica),
            }
        }
        accepted
    }

    async fn tell(&self, node: NodeId, group: GroupId, replica: ReplicaId) -> Option<Answer> {
        let body = postcard::to_vec(&(group, replica)).expect("two numbers encode");
        postcard::from_bytes(&self.peers.ask(node, Ask::RolledBack, &body, ANSWER_WAIT_MAX).await.ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_is_forgotten_if_the_vote_is_older_or_the_same_with_a_shorter_log() {
        let leader = |term| LeaderId { term, node_id: 1 };
        let acked = Acknowledged { group: GroupId(1), replica: ReplicaId(2), leader: leader(5), index: 100 };
        for (term, last_index, expected) in [
            (None, None, true),
            (Some(4), Some(200), true),
            (Some(5), Some(99), true),
            (Some(5), Some(100), false),
            (Some(6), Some(10), false),
        ] {
            assert_eq!(acked.is_forgotten(term.map(leader), last_index), expected, "{term:?} {last_index:?}");
        }
    }
}
