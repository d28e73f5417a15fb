//! Proposing a meta op from any node, through the meta leader. An op that is longer than one question, as a large
//! function library is, travels in parts (`long_messages.rs`).

use std::time::Duration;

use kvorum_group::ProposeError;
use kvorum_raft::{ASK_BYTES_MAX, Ask};
use kvorum_runtime::random;
use kvorum_topology::{GroupId, MetaError, MetaOp, NodeId, Order};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::plane::failure::Failure;
use crate::plane::long_messages::parts_of;
use crate::plane::meta::handle::Meta;
use crate::plane::peers::check_reachable;

/// Shorter than the timeout of an operator's command, and longer than an election.
const PROPOSE_WAIT_MAX: Duration = Duration::from_secs(6);
const PROPOSE_PAUSE: Duration = Duration::from_millis(100);
const HINT_POLL: Duration = Duration::from_millis(20);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// The body of [`Ask::ProposePart`].
#[derive(Debug, Serialize, Deserialize)]
struct Part<'a> {
    id: u64,
    offset: usize,
    total_bytes: usize,
    bytes: &'a [u8],
}

/// Why an op was not applied.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::plane) enum NotProposed {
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

impl Meta {
    /// Proposes `op` here or through the meta leader, retrying across elections. Every op must be safe to propose
    /// twice.
    pub async fn propose_anywhere(&self, op: &MetaOp) -> Result<(), Failure> {
        let deadline = Instant::now() + PROPOSE_WAIT_MAX;
        loop {
            let proposed = match self.propose(op).await {
                Ok(_) => return Ok(()),
                Err(ProposeError::NotLeader) => self.propose_elsewhere(op).await,
                Err(error) => Err(error.into()),
            };
            match proposed {
                Ok(()) => return Ok(()),
                Err(NotProposed::Refused(reason)) => return Err(Failure(reason)),
                Err(NotProposed::Later(reason)) if Instant::now() > deadline => return Err(Failure(reason)),
                Err(NotProposed::Later(_)) => tokio::time::sleep(PROPOSE_PAUSE).await,
            }
        }
    }

    /// Proposes an operator's order, in a form that a retry cannot repeat.
    pub async fn propose_order(&self, order: Order) -> Result<(), Failure> {
        self.propose_anywhere(&MetaOp::Order { request: random::draw_u64(), order }).await
    }

    /// Sends `op` to the meta leader, whose answer says whether it was applied.
    async fn propose_elsewhere(&self, op: &MetaOp) -> Result<(), NotProposed> {
        let Some(leader) = self.routes.hints().leader(GroupId::META) else {
            return Err(NotProposed::Later("the meta group has no leader now".to_owned()));
        };
        if !self.peers.transport().carries(leader.node, op.level()) {
            return Err(NotProposed::Later("the leader of the meta group is not connected".to_owned()));
        }
        let op = op.encode();
        if op.len() <= ASK_BYTES_MAX {
            return self.ask_meta_leader(leader.node, Ask::Propose, &op).await;
        }
        let id = random::draw_u64();
        for (offset, bytes) in parts_of(&op) {
            let body = postcard::to_vec(&Part { id, offset, total_bytes: op.len(), bytes }).expect("bytes encode");
            self.ask_meta_leader(leader.node, Ask::ProposePart, &body).await?;
        }
        Ok(())
    }

    async fn ask_meta_leader(&self, leader: NodeId, kind: Ask, body: &[u8]) -> Result<(), NotProposed> {
        let asked = self.peers.ask(leader, kind, body, ANSWER_WAIT_MAX);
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
        while self.routes.hints().leader(GroupId::META).is_none_or(|leader| leader.node == from) {
            tokio::time::sleep(HINT_POLL).await;
        }
    }

    pub(in crate::plane) async fn answer_proposal(&self, body: &[u8]) -> Result<(), NotProposed> {
        let op = MetaOp::decode(body).map_err(|error| NotProposed::Refused(error.to_string()))?;
        if let MetaOp::Join { info, .. } | MetaOp::UpdateAddress { info, .. } = &op {
            check_reachable(info).map_err(|error| NotProposed::Refused(error.to_string()))?;
        }
        self.propose(&op).await.map(|_| ()).map_err(NotProposed::from)
    }

    pub(in crate::plane) async fn answer_proposal_part(&self, body: &[u8]) -> Result<(), NotProposed> {
        let incomplete =
            || NotProposed::Later("the leader of the meta group did not receive all of a long proposal".into());
        let Part { id, offset, total_bytes, bytes } = postcard::from_bytes(body).map_err(|_| incomplete())?;
        self.long_ops.add(id, offset, bytes, Instant::now()).map_err(|_| incomplete())?;
        if offset + bytes.len() < total_bytes {
            return Ok(());
        }
        self.answer_proposal(&self.long_ops.take(id, total_bytes).map_err(|_| incomplete())?).await
    }
}
