//! Requests between nodes other than Raft's, such as joining, transferring a leadership, and reporting on the groups
//! that a node leads (`status.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::bootstrap::Newcomer;
use crate::cluster::{Address, FIRST_LEVEL, GroupId, MetaError, MetaOp, NodeId, Order, Probe, ReplicaId, Topology};
use crate::config::Storage;
use crate::raft::{ASK_BYTES_MAX, Ask, AskReply, PeerState, ProposeError, Receiver, answer_read_index};
use crate::random;
use crate::replication::addresses::{check_reachable, check_same_side};
use crate::replication::handle::Replication;
use crate::replication::proposal_parts;

/// Limit on the questions that are answered concurrently. Further ones are dropped, and their senders retry.
const ANSWERED_AT_ONCE: usize = 64;
/// Each follower of each group that is led here asks for one read index at a time.
const READ_INDEXES_AT_ONCE: usize = 4096;
/// A command that covers all nodes makes one question for each other proxy.
const PROXY_QUESTIONS_AT_ONCE: usize = 1024;
/// How many groups are asked for a commit at a time.
const COMMITS_AT_ONCE: usize = 16;
/// Shorter than the timeout of an operator's command, and longer than an election.
const PROPOSE_WAIT_MAX: Duration = Duration::from_secs(6);
const PROPOSE_PAUSE: Duration = Duration::from_millis(100);
const HINT_POLL: Duration = Duration::from_millis(20);
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(2);
/// Shorter than the joining node's timeout for the whole join.
const JOIN_WAIT_MAX: Duration = Duration::from_secs(5);

/// One question of a peer.
pub struct Question {
    pub kind: u8,
    pub body: Bytes,
    pub reply: AskReply,
}

/// Forwards events from peers to the coordinator's channels. Never blocks.
pub struct PeerInbox {
    pub hints: mpsc::Sender<(NodeId, Bytes)>,
    pub questions: mpsc::Sender<Question>,
    pub connections: mpsc::Sender<(NodeId, bool)>,
    /// Tells whether a node is in the topology.
    pub known: Arc<dyn Fn(NodeId) -> bool + Send + Sync>,
}

impl Receiver for PeerInbox {
    fn knows(&self, node: NodeId) -> bool {
        (self.known)(node)
    }

    fn hint(&self, from: NodeId, hint: Bytes) {
        // If the channel is full, drop the hint: a newer one follows within half a second.
        let _ = self.hints.try_send((from, hint));
    }

    fn ask(&self, _from: NodeId, kind: u8, body: Bytes, reply: AskReply) {
        // If the channel is full, the dropped reply tells the asker that there is no answer.
        let _ = self.questions.try_send(Question { kind, body, reply });
    }

    fn connection_changed(&self, node: NodeId, connected: bool) {
        // If the channel is full, the event is dropped. `Coordinator::learn_missed_connections` makes up for it.
        let _ = self.connections.try_send((node, connected));
    }
}

/// Answers peers' questions until the channel closes. They are answered concurrently, since most wait for a commit.
pub async fn answer_questions(replication: Arc<Replication>, mut questions: mpsc::Receiver<Question>) {
    // Moves have their own limit, so that their many steps cannot crowd out the questions that decide their outcome.
    let (mut steps, mut reads, mut others) = (JoinSet::new(), JoinSet::new(), JoinSet::new());
    // Proxies' questions also have their own limit, because the number of proxies grows with the applications.
    let mut for_proxies = JoinSet::new();
    while let Some(question) = questions.recv().await {
        let Some(kind) = Ask::of_number(question.kind) else {
            question.reply.send(&encode(&Err::<(), String>(format!("unknown question {}", question.kind))));
            continue;
        };
        if kind == Ask::Server {
            replication.server_questions.offer(question);
            continue;
        }
        let (answering, count_max) = match kind {
            Ask::Move | Ask::MovePart => (&mut steps, ANSWERED_AT_ONCE),
            Ask::ReadIndex => (&mut reads, READ_INDEXES_AT_ONCE),
            Ask::Topology | Ask::Relay | Ask::SharesPassword => (&mut for_proxies, PROXY_QUESTIONS_AT_ONCE),
            _ => (&mut others, ANSWERED_AT_ONCE),
        };
        while answering.try_join_next().is_some() {}
        if answering.len() < count_max {
            let replication = replication.clone();
            answering.spawn(async move { question.reply.send(&answer(&replication, kind, &question.body).await) });
        }
    }
}

async fn answer(replication: &Arc<Replication>, kind: Ask, body: &Bytes) -> Vec<u8> {
    match kind {
        Ask::Transfer => encode(&transfer_to(replication, body).await),
        Ask::Propose => encode(&propose_for(replication, body).await),
        Ask::ProposePart => encode(&propose_part_for(replication, body).await),
        Ask::Commit => encode(&commit_for(replication, body).await),
        Ask::Join => encode(&join_for(replication, body).await),
        Ask::RolledBack => encode(&replication.hear_of_rollback(body)),
        Ask::Acknowledged => encode(&replication.acknowledged(body)),
        Ask::HasKey => encode(&Ok::<_, String>(replication.key_state().key().is_some())),
        Ask::Survey => encode(&replication.replica_reports()),
        Ask::Config => encode(&replication.answer_config(body).await),
        Ask::Memory => encode(&replication.memory()),
        Ask::Headroom => encode(&replication.answer_headroom(body)),
        Ask::History => encode(&*replication.space().history_seconds.lock()),
        Ask::LedGroups => replication.encoded_led_groups().await,
        Ask::Move => replication.answer_move(body).await,
        Ask::MovePart => encode(&replication.take_part(body)),
        Ask::MemoryReport => replication.hear_memory(body).await,
        Ask::ReadIndex => answer_read_index(body, |group| replication.group(group)).await,
        Ask::SlotLoads => replication.encoded_slot_loads().await,
        Ask::SlotRates => replication.encoded_slot_rates(),
        Ask::Topology => encode(&replication.topology_copies.answer(body, &replication.newest_topology())),
        Ask::Relay => encode(&replication.pass_question_on(body).await),
        Ask::SharesPassword => encode(&(postcard::from_bytes(body) == Ok(replication.transport.password_digest()))),
        Ask::ChangeFollowing => encode(&replication.change_following_here(body).await),
        Ask::FollowStatus => encode(&replication.follow_status_here()),
        Ask::Server => unreachable!("the server layer answers it"),
    }
}

fn encode<T: Serialize>(answer: &T) -> Vec<u8> {
    postcard::to_stdvec(answer).expect("a text encodes")
}

/// Why an op was not applied.
#[derive(Debug, Serialize, Deserialize)]
enum NotProposed {
    /// The refusal is final.
    Refused(String),
    /// There was no leader or no timely answer. The op may be proposed again.
    Later(String),
}

impl From<ProposeError> for NotProposed {
    fn from(error: ProposeError) -> Self {
        match error {
            // Retry: the proposer has seen the level logged, and the leader may be about to start writing with it.
            ProposeError::Refused(later @ MetaError::Level { .. }) => Self::Later(later.to_string()),
            ProposeError::Refused(refusal) => Self::Refused(refusal.to_string()),
            later @ (ProposeError::NotLeader | ProposeError::Unknown) => Self::Later(later.to_string()),
        }
    }
}

async fn transfer_to(replication: &Replication, body: &[u8]) -> Result<(), String> {
    let (group, target): (GroupId, ReplicaId) = postcard::from_bytes(body).map_err(|error| error.to_string())?;
    let group = replication.group(group).ok_or_else(|| format!("group {group} has no replica here"))?;
    group.transfer(target).await.map_err(|error| error.to_string())
}

async fn commit_for(replication: &Replication, body: &[u8]) -> Result<(), String> {
    let group: GroupId = postcard::from_bytes(body).map_err(|error| error.to_string())?;
    match replication.group(group) {
        Some(led) if led.leads() && led.stamp().await => Ok(()),
        Some(_) | None => Err(format!("group {group} commits nothing here")),
    }
}

async fn propose_for(replication: &Replication, body: &[u8]) -> Result<(), NotProposed> {
    let op = MetaOp::decode(body).map_err(|error| NotProposed::Refused(error.to_string()))?;
    if let MetaOp::Join { info, .. } | MetaOp::UpdateAddress { info, .. } = &op {
        check_reachable(info).map_err(NotProposed::Refused)?;
    }
    replication.propose(&op).await.map(|_| ()).map_err(NotProposed::from)
}

async fn propose_part_for(replication: &Replication, body: &[u8]) -> Result<(), NotProposed> {
    match replication.proposal_parts.add(body).map_err(|error| NotProposed::Later(error.to_string()))? {
        Some(op) => propose_for(replication, &op).await,
        None => Ok(()),
    }
}

/// Admits a node on behalf of the member that it contacted. That member has already checked the node's old replicas and
/// its source address.
async fn join_for(replication: &Replication, body: &[u8]) -> Result<(), String> {
    let (op, newcomer): (Vec<u8>, Newcomer) = postcard::from_bytes(body).map_err(|error| error.to_string())?;
    let op = replication.check_join(&op, newcomer)?;
    match replication.admit(&op).await {
        Some(outcome) => outcome,
        None => Err("the meta group has no leader now".to_owned()),
    }
}

/// Fails if `address` belongs to another member, which is down, and the cluster has not given that member up yet.
pub(super) fn check_given_up(topology: &Topology, address: &Address, joiner: NodeId) -> Result<(), String> {
    let holder = topology.node_at(address).filter(|holder| *holder != joiner);
    match holder.filter(|holder| !topology.is_given_up(*holder)) {
        Some(holder) => Err(format!(
            "{address} belongs to node {holder}, which is away and not given up yet: it is replaced when it has been away for the cluster's \
             node-down-after, or, where there are nodes enough without it, after `kvorum cluster remove-node {holder} --force`"
        )),
        None => Ok(()),
    }
}

impl Replication {
    /// Proposes `op` here or through the meta leader, retrying across elections. Every op must be safe to propose
    /// twice.
    pub async fn propose_anywhere(&self, op: &MetaOp) -> Result<(), String> {
        let deadline = tokio::time::Instant::now() + PROPOSE_WAIT_MAX;
        loop {
            let proposed = match self.propose(op).await {
                Ok(_) => return Ok(()),
                Err(ProposeError::NotLeader) => self.propose_elsewhere(op).await,
                Err(error) => Err(error.into()),
            };
            match proposed {
                Ok(()) => return Ok(()),
                Err(NotProposed::Refused(reason)) => return Err(reason),
                Err(NotProposed::Later(reason)) if tokio::time::Instant::now() > deadline => return Err(reason),
                Err(NotProposed::Later(_)) => tokio::time::sleep(PROPOSE_PAUSE).await,
            }
        }
    }

    /// Proposes an operator's order, in the form that a retry cannot repeat if the feature level allows it.
    pub(crate) async fn propose_order(&self, order: Order) -> Result<(), String> {
        self.propose_anywhere(&order.op_at(self.newest_topology().level(), random::draw_u64())).await
    }

    /// Sends `op` to the meta leader, whose answer says whether it was applied.
    async fn propose_elsewhere(&self, op: &MetaOp) -> Result<(), NotProposed> {
        let Some(leader) = self.hints().leader(GroupId::META) else {
            return Err(NotProposed::Later("the meta group has no leader now".to_owned()));
        };
        if op.level() > FIRST_LEVEL && !self.transport.carries(leader.node, op.level()) {
            return Err(NotProposed::Later("the leader of the meta group is not connected".to_owned()));
        }
        let op = op.encode();
        if op.len() <= ASK_BYTES_MAX {
            return self.ask_meta_leader(leader.node, Ask::Propose, &op).await;
        }
        for part in proposal_parts::split(random::draw_u64(), &op) {
            self.ask_meta_leader(leader.node, Ask::ProposePart, &part).await?;
        }
        Ok(())
    }

    async fn ask_meta_leader(&self, leader: NodeId, kind: Ask, body: &[u8]) -> Result<(), NotProposed> {
        let asked = self.ask(leader, kind, body, TRANSFER_WAIT_MAX);
        let unanswered = |error| NotProposed::Later(format!("the leader of the meta group does not answer: {error}"));
        let answer = tokio::select! {
            answer = asked => answer.map_err(|error| unanswered(error.to_string()))?,
            () = self.meta_leader_changes(leader) => return Err(unanswered("another leads it now".to_owned())),
        };
        postcard::from_bytes::<Result<(), NotProposed>>(&answer).map_err(|error| unanswered(error.to_string()))?
    }

    /// Resolves when a node other than `from` leads the meta group. § A slot may be frozen until the meta group
    /// answers, so a hung leader is not waited for once it has a successor.
    async fn meta_leader_changes(&self, from: NodeId) {
        while self.hints().leader(GroupId::META).is_none_or(|leader| leader.node == from) {
            tokio::time::sleep(HINT_POLL).await;
        }
    }

    /// Makes this node the leader of every group it has a replica of; `CLUSTER FAILOVER`.
    pub async fn take_leadership(&self) -> Result<(), String> {
        let (hints, groups) = (self.hints(), self.groups());
        if groups.is_empty() {
            return Err("this node has no replica, so it cannot lead a group".to_owned());
        }
        for group in groups.iter() {
            // § A leader that has lost its quorum still believes that it leads.
            let confirmation = tokio::time::timeout(TRANSFER_WAIT_MAX, group.confirm_by_quorum());
            if group.leads() && matches!(confirmation.await, Ok(Ok(_))) {
                continue;
            }
            let leader = hints.leader(group.id()).filter(|leader| self.transport.is_connected(leader.node));
            let leader = leader.ok_or_else(|| {
                format!(
                    "group {} has no leader with a quorum, and cannot be taken over without one; if its nodes are gone \
                     for good, see `kvorum cluster reset-groups`",
                    group.id()
                )
            })?;
            let body = postcard::to_stdvec(&(group.id(), group.replica())).expect("two numbers encode");
            let answer = self.ask(leader.node, Ask::Transfer, &body, TRANSFER_WAIT_MAX).await;
            let answer =
                answer.map_err(|error| format!("the leader of group {} does not answer: {error}", group.id()))?;
            postcard::from_bytes::<Result<(), String>>(&answer).map_err(|error| error.to_string())??;
        }
        Ok(())
    }

    /// The answer to a forming node's probe: a cluster exists.
    pub fn probe(&self) -> Vec<u8> {
        let probe = Probe::Member { cluster: self.topology().cluster_id() };
        postcard::to_stdvec(&probe).expect("a probe's answer encodes")
    }

    /// Admits a new node, here or through the meta leader, and returns the encoded topology that it starts with. An
    /// error that starts with "refused: " is final; after any other the node retries. `held` is the encoded set of
    /// groups whose replicas the node is about to discard.
    pub async fn join(&self, op: &[u8], newcomer: Newcomer, held: Option<&[u8]>) -> Result<Vec<u8>, String> {
        let decoded = self.check_join(op, newcomer)?;
        if let Some(held) = held {
            let held = postcard::from_bytes(held).map_err(|error| format!("refused: {error}"))?;
            self.check_spared(&held, "this node").await?;
        }
        // Skip the check for a returning node with storage in memory, whose replicas ended with its process.
        if newcomer == Newcomer::Stranger || self.topology().storage() == Storage::Disk {
            self.check_holder_spared(&decoded).await?;
        }
        match self.admit(&decoded).await {
            Some(outcome) => outcome?,
            None => self.admit_elsewhere(op, newcomer).await?,
        }
        let MetaOp::Join { node, .. } = decoded else { return Err("refused: not a join".to_owned()) };
        let mut topologies = self.newest_topologies();
        let knows =
            |topology: &Option<Arc<Topology>>| topology.as_ref().is_some_and(|known| known.node(node).is_some());
        match tokio::time::timeout(TRANSFER_WAIT_MAX, topologies.wait_for(knows)).await {
            Ok(Ok(_)) => Ok(self.newest_topology().encode()),
            Ok(Err(_)) | Err(_) => Err("this node has not heard yet that it is a member".to_owned()),
        }
    }

    fn check_join(&self, op: &[u8], newcomer: Newcomer) -> Result<MetaOp, String> {
        let op = MetaOp::decode(op).map_err(|error| format!("refused: {error}"))?;
        let MetaOp::Join { node, info, .. } = &op else { return Err("refused: not a join".to_owned()) };
        check_reachable(info)?;
        check_same_side(info, self.announced())?;
        if let Some(holder) = self.holder_that_is_up(&info.address(), *node) {
            return Err(format!("{} belongs to node {holder}, which is up", info.address()));
        }
        if newcomer == Newcomer::Stranger {
            check_given_up(&self.newest_topology(), &info.address(), *node)?;
        }
        Ok(op)
    }

    /// Proposes a join. Returns `None` if this node does not lead the meta group.
    async fn admit(&self, op: &MetaOp) -> Option<Result<(), String>> {
        match self.propose(op).await {
            Ok(_) => Some(Ok(())),
            Err(ProposeError::Refused(error @ MetaError::NotFounded)) => Some(Err(error.to_string())),
            Err(ProposeError::Refused(error)) => Some(Err(format!("refused: {error}"))),
            Err(ProposeError::Unknown) => Some(Err(ProposeError::Unknown.to_string())),
            Err(ProposeError::NotLeader) => None,
        }
    }

    /// Forwards a join to the meta leader over the peer connection. § At its client port, the leader would see this
    /// node's address as the source, not the newcomer's.
    async fn admit_elsewhere(&self, op: &[u8], newcomer: Newcomer) -> Result<(), String> {
        let leader = self.hints().leader(GroupId::META).filter(|leader| leader.node != self.node());
        let Some(leader) = leader else { return Err("the meta group has no leader now".to_owned()) };
        let body = encode(&(op, newcomer));
        let answer = self.ask(leader.node, Ask::Join, &body, JOIN_WAIT_MAX).await;
        let unanswered =
            |error: &dyn std::fmt::Display| format!("the leader of the meta group does not answer: {error}");
        let answer = answer.map_err(|error| unanswered(&error))?;
        postcard::from_bytes::<Result<(), String>>(&answer).map_err(|error| unanswered(&error))?
    }

    /// § Checks that the groups in `held` can do without a node's replicas, which may be the only ones or part of the
    /// quorum. A replica is no longer needed once its group commits an entry without it, because every member of that
    /// entry's quorum also has all earlier committed entries.
    async fn check_spared(&self, held: &BTreeSet<GroupId>, whose: &str) -> Result<(), String> {
        let topology = self.newest_topology();
        // The caller is not trusted to name only groups that exist.
        if held.iter().any(|group| *group >= topology.next_group()) {
            return Err("it has copies of groups that are not known here".to_owned());
        }
        // The replicas of a dissolved group are not needed.
        let all: Vec<GroupId> = held.iter().copied().filter(|group| topology.group(*group).is_some()).collect();
        let mut stuck = Vec::new();
        for some in all.chunks(COMMITS_AT_ONCE) {
            let commits = join_all(some.iter().map(|group| self.commits(*group))).await;
            stuck.extend(some.iter().zip(commits).filter(|(_, commits)| !commits).map(|(group, _)| group.to_string()));
        }
        match stuck.join(", ") {
            none if none.is_empty() => Ok(()),
            groups => Err(format!("without the copies of {whose} no quorum goes on in group {groups}")),
        }
    }

    /// § Checks that the member whose address the newcomer takes can be spared. That member is forgotten at once, with
    /// its votes and its data, and even a member that was given up may hold a group's only replica.
    async fn check_holder_spared(&self, join: &MetaOp) -> Result<(), String> {
        let MetaOp::Join { node, info, .. } = join else { return Ok(()) };
        let topology = self.newest_topology();
        let Some(holder) = topology.node_at(&info.address()).filter(|holder| holder != node) else { return Ok(()) };
        let held = topology.replicas_on(holder).map(|(group, _)| group).collect();
        let spared = self.check_spared(&held, &format!("node {holder}, whose address this is,")).await;
        spared.map_err(|reason| format!("{reason}; bring it back, or join at another address"))
    }

    async fn commits(&self, group: GroupId) -> bool {
        let body = postcard::to_stdvec(&group).expect("a number encodes");
        match self.hints().leader(group) {
            Some(leader) if leader.node == self.node() => commit_for(self, &body).await.is_ok(),
            Some(leader) => {
                let answer = self.ask(leader.node, Ask::Commit, &body, TRANSFER_WAIT_MAX).await;
                answer.is_ok_and(|answer| matches!(postcard::from_bytes::<Result<(), String>>(&answer), Ok(Ok(()))))
            }
            None => false,
        }
    }

    /// The member at `address`, if it is up. § A node that joins at a registered address replaces the member there, so
    /// that member must be down. Two running nodes can appear to share an address if one announces the wrong one.
    fn holder_that_is_up(&self, address: &Address, joiner: NodeId) -> Option<NodeId> {
        let holder = self.newest_topology().node_at(address).filter(|holder| *holder != joiner)?;
        let is_up = |peer: &PeerState| peer.node == holder && peer.connected_for.is_some();
        (holder == self.node() || self.peers().iter().any(is_up)).then_some(holder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{fixture_info, fixture_node, fixture_topology};

    #[test]
    fn only_the_place_of_a_member_that_is_given_up_goes_to_a_stranger() {
        let mut topology = fixture_topology(3, 3, 3);
        let check = |topology: &Topology, joiner, at| {
            check_given_up(topology, &fixture_info(at).address(), fixture_node(joiner)).is_ok()
        };
        assert!(check(&topology, 4, 4) && !check(&topology, 4, 3));
        assert!(check(&topology, 3, 3), "one that asks again");
        for (given_up, expected) in [(false, false), (true, true)] {
            topology.apply(&MetaOp::Absent { node: fixture_node(3), counted_ms: 1, given_up }).unwrap();
            assert_eq!(check(&topology, 4, 3), expected);
        }
    }
}
