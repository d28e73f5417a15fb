//! Brings the steps and batches of followed streams to the leader of any group.
//!
//! The body of [`Ask::Stream`] is postcard of a `Question`. A batch's ops travel ahead of its call, each part behind
//! its question. The receiver takes their memory from the ledger at the first part.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kvorum_command::Outline;
use kvorum_group::{Cursor, FollowFence, FollowOp, Group, StreamStep};
use kvorum_raft::{Ask, blocking};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::{Part, Reservation};
use kvorum_runtime::random;
use kvorum_topology::{GroupId, NodeId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::plane::long_messages::parts_of;
use crate::plane::routes::Route;
use crate::plane::settings::cluster_config::ClusterSettings;

/// How long a call waits for its answer, and how long ops wait for their call.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// A call's wait grows by a second for each so many bytes.
const BYTES_PER_SECOND_MIN: usize = 4 << 20;

/// Logs `step` if the group admits it, and in any case asks for the group's state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StreamCall {
    pub group: GroupId,
    /// The stream whose cursor is wanted.
    pub stream: u64,
    pub step: Option<StreamStep>,
    pub has_transaction: bool,
}

/// A group's state, under a confirmed leadership.
#[derive(Debug, Serialize, Deserialize)]
pub struct StreamAnswer {
    pub generation: u64,
    pub is_vacant: bool,
    pub cursor: Option<Cursor>,
}

/// Why a source's writes have to wait. § Nothing may be evicted or refused, so they stay in the spool meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Delay {
    #[error("the source's data exceeds maxmemory; raise that with CONFIG SET")]
    Maxmemory,
    #[error("the cluster is short of disk space")]
    Disk,
    #[error("the source's next writes may need more memory than a node has left")]
    Memory,
    /// The step may or may not be logged.
    #[error("the leader of a group does not answer")]
    Leader,
}

#[derive(Serialize, Deserialize)]
enum Question {
    Part { id: u64, total_bytes: usize, offset: usize },
    Call { id: u64, total_bytes: usize, call: StreamCall },
}

#[derive(Default)]
pub(super) struct StreamInbox {
    arriving: Mutex<SortedMap<u64, (BytesMut, Reservation, Instant)>>,
    /// § A group takes one batch at a time, because each is measured against the memory that is free.
    turns: Mutex<SortedMap<GroupId, Arc<Semaphore>>>,
}

impl StreamCall {
    pub fn new(group: GroupId, step: Option<StreamStep>) -> Self {
        Self { group, stream: 0, step, has_transaction: false }
    }
}

impl ClusterSettings {
    /// Makes one attempt. Safe to repeat.
    pub async fn call_group(&self, call: &StreamCall, ops: &[u8]) -> Result<StreamAnswer, Delay> {
        let wait = WAIT_MAX + Duration::from_secs((ops.len() / BYTES_PER_SECOND_MIN) as u64);
        let Some(leader) = self.routes.leader_of_group(call.group) else {
            let (mut copy, reservation) = self.buffer_for(ops.len())?;
            copy.extend_from_slice(ops);
            let answer = tokio::time::timeout(wait, self.take_call(call.clone(), copy, reservation)).await;
            return answer.unwrap_or(Err(Delay::Leader));
        };
        let id = random::draw_u64();
        let total_bytes = ops.len();
        for (offset, part) in parts_of(ops) {
            self.ask_stream(leader, &Question::Part { id, total_bytes, offset }, part, WAIT_MAX).await?;
        }
        self.ask_stream(leader, &Question::Call { id, total_bytes, call: call.clone() }, &[], wait)
            .await?
            .ok_or(Delay::Leader)
    }

    /// Fails unless the group's nodes have the memory and disk space for these writes. No entry may be in flight.
    /// § This may block for as long as the writes take.
    pub fn check_capacity(&self, group: &Group, ops: &[u8]) -> Result<(), Delay> {
        self.check_bounds(group, ops.len())?;
        group.has_memory_for(ops).then_some(()).ok_or(Delay::Memory)
    }

    /// `None` for a part.
    pub(in crate::plane) async fn answer_stream(&self, body: &[u8]) -> Result<Option<StreamAnswer>, Delay> {
        let (question, part) = postcard::take_from_bytes(body).map_err(|_| Delay::Leader)?;
        let (Question::Part { id, total_bytes, offset: arrived }
        | Question::Call { id, total_bytes: total_bytes @ arrived, .. }) = question;
        let known = self.stream_inbox.arriving.lock().remove(&id);
        let (mut ops, reservation) = match known {
            Some((ops, reservation, _)) if ops.len() == arrived => (ops, reservation),
            None if arrived == 0 => self.buffer_for(total_bytes)?,
            Some(_) | None => return Err(Delay::Leader),
        };
        if let Question::Call { call, .. } = question {
            return self.take_call(call, ops, reservation).await.map(Some);
        }
        ops.extend_from_slice(part);
        self.stream_inbox.arriving.lock().insert(id, (ops, reservation, Instant::now()));
        Ok(None)
    }

    /// Drops the ops of senders that have gone. Returns whether others are left.
    pub(super) fn drop_stale_ops(&self) -> bool {
        let mut arriving = self.stream_inbox.arriving.lock();
        arriving.retain(|_, (.., at)| at.elapsed() < WAIT_MAX);
        !arriving.is_empty()
    }

    async fn ask_stream(
        &self,
        node: NodeId,
        question: &Question,
        part: &[u8],
        wait: Duration,
    ) -> Result<Option<StreamAnswer>, Delay> {
        let mut body = postcard::to_vec(question).expect("numbers and texts encode");
        body.extend_from_slice(part);
        let answer = self.peers.ask(node, Ask::Stream, &body, wait).await.map_err(|_| Delay::Leader)?;
        postcard::from_bytes(&answer).unwrap_or(Err(Delay::Leader))
    }

    /// Allocates a buffer for the ops, with extra capacity for the step that follows them. § A short batch needs no
    /// reservation, since it may be a flush.
    fn buffer_for(&self, bytes: usize) -> Result<(BytesMut, Reservation), Delay> {
        const SHORT_BYTES_MAX: usize = 4096;
        let mut reservation = Reservation::new(self.replicas.ledger(), Part::Writes);
        let fits = bytes <= SHORT_BYTES_MAX || reservation.try_resize(bytes as u64);
        fits.then(|| (BytesMut::with_capacity(bytes + SHORT_BYTES_MAX), reservation)).ok_or(Delay::Memory)
    }

    fn check_bounds(&self, group: &Group, bytes: usize) -> Result<(), Delay> {
        let memory = self.replicas.memory();
        if (1..memory.used_bytes).contains(&memory.max_bytes) {
            return Err(Delay::Maxmemory);
        }
        (!group.refuses_writes() && self.replicas.space().fits(bytes as u64)).then_some(()).ok_or(Delay::Disk)
    }

    async fn take_call(
        &self,
        call: StreamCall,
        mut ops: BytesMut,
        mut reservation: Reservation,
    ) -> Result<StreamAnswer, Delay> {
        reservation.settle();
        let Route::Local(group) = self.routes.route_group(call.group) else { return Err(Delay::Leader) };
        if !group.state().is_founded() {
            return Err(Delay::Leader);
        }
        let turn =
            self.stream_inbox.turns.lock().entry(call.group).or_insert_with(|| Arc::new(Semaphore::new(1))).clone();
        let _turn = turn.acquire().await;
        if let Some(step) = call.step.filter(|step| group.state().admits(step)) {
            if !Outline::all(&ops).all(|op| op.header.code.is_group_wide()) {
                self.check_bounds(&group, ops.len())?;
                let group = group.clone();
                let measured = blocking(move || group.has_memory_for(&ops).then_some(ops)).await;
                ops = measured.ok().flatten().ok_or(Delay::Memory)?;
            }
            let fence = FollowFence::Stream { has_transaction: call.has_transaction };
            group.submit_following(ops, FollowOp::Stream(step), fence).await.then_some(()).ok_or(Delay::Leader)?;
        } else {
            group.read_index().await.map_err(|_| Delay::Leader)?;
        }
        let is_vacant = group.state().is_vacant();
        Ok(group.read_following(|state| StreamAnswer {
            generation: state.cursors.generation,
            is_vacant,
            cursor: state.cursors.of(call.stream).cloned(),
        }))
    }
}
