//! How the writes of a followed Redis get into the log, and how all other writes are kept out of it.
//!
//! § A chunk with a FOLLOW op gets an entry of its own. It is proposed when all earlier entries are applied, and
//! nothing else is proposed until it is applied too. So the proposer always knows whether the group follows. No
//! client's write is logged after REPLICAOF, and no write of the source is logged after REPLICAOF NO ONE, twice, or out
//! of order.

use std::sync::atomic::Ordering::Relaxed;

use bytes::BytesMut;

use crate::cluster::{FollowStatus, LinkState, LinkStatus};
use crate::command::op::EntryFacts;
use crate::command::{Forecast, Outline, Peak};
use crate::protocol::Protocol;
use crate::raft::batch::BatchKind;
use crate::raft::group::handle::Group;
use crate::raft::group::proposer::{Leadership, Proposer};
use crate::raft::headroom::Fitting;
use crate::raft::proposal::{Chunk, ChunkOutcome, FollowFence, Item, Submission, reroute};
use crate::raft::state_machine::{FollowOp, FollowState, GroupState};
use crate::slot::{KeySlot, Slot};

impl Group {
    #[inline]
    pub(crate) fn is_following(&self) -> bool {
        self.state.is_following()
    }

    /// The group follows a Redis, and has not loaded all of its snapshot.
    pub(crate) fn lacks_snapshot(&self) -> bool {
        self.state.lacks_snapshot.load(Relaxed)
    }

    pub(crate) fn read_following<R>(&self, read: impl FnOnce(&FollowState) -> R) -> R {
        read(&self.state.following.lock())
    }

    pub(crate) fn report_link(&self, report: impl FnOnce(&mut LinkStatus)) {
        report(&mut self.state.link.lock());
    }

    /// The status of the following, as far as this replica knows. Only a leader reports the link as up.
    pub(crate) fn follow_status(&self) -> Option<FollowStatus> {
        let FollowState { source, point, failure, .. } = self.read_following(Clone::clone);
        let source = source?;
        let link = match failure {
            Some(_) => LinkStatus { state: LinkState::Stopped, trouble: failure, ..LinkStatus::default() },
            None if self.leads() => self.state.link.lock().clone(),
            None => LinkStatus::default(),
        };
        let (replication_id, offset) = point.map(|point| (point.replication_id, point.offset)).unwrap_or_default();
        let key_count = self.keyspace().counters().keys;
        Some(FollowStatus { host: source.host, port: source.port, replication_id, offset, key_count, link })
    }

    /// Logs the current time if a key is due. KEYS, SCAN and RANDOMKEY use the log's time, which does not advance while
    /// the source is idle.
    pub(crate) async fn hide_due_keys(&self) {
        let mut due = Vec::new();
        self.keyspace().collect_due_keys(self.time().clock, 1, &mut KeySlot::of_key(b""), &mut due);
        if !due.is_empty() && !self.refuses_writes() {
            self.stamp().await;
        }
    }

    /// Whether the group's nodes have the memory for these writes of the source. No entry may be in flight. § This may
    /// block for as long as the writes take.
    pub(crate) fn has_memory_for(&self, ops: &[u8]) -> bool {
        let entry = EntryFacts { stamp: self.state.stamp(), seq: 1, level: self.state.level.load(Relaxed) };
        let (forecast, room) = (Forecast::new(entry.level, []), self.memory.room(self.id()));
        Fitting { forecast, room, peak: Peak::default() }.fits_whole(ops, self.keyspace(), entry)
    }

    /// Logs `ops` and then `last` as one entry, if `fence` holds. True if that entry is known to be applied. The caller
    /// has checked the feature level.
    pub(crate) async fn submit_following(&self, ops: BytesMut, last: FollowOp, fence: FollowFence) -> bool {
        let mut chunk = self.new_chunk(Protocol::Resp2);
        chunk.items.extend(Outline::all(&ops).map(|_| Item::Silent));
        (chunk.op_count, chunk.ops, chunk.fence) = (chunk.items.len() as u32, ops, Some(Box::new(fence)));
        // A power loss must not undo a cut-over, whatever the fsync mode.
        chunk.durable = matches!(last, FollowOp::Start(_) | FollowOp::End);
        chunk.push_follow(&last);
        matches!(self.submit(chunk).await, ChunkOutcome::Replied { .. })
    }
}

impl Proposer {
    pub(super) fn concerns_following(&self, submissions: &[Submission]) -> bool {
        self.awaits_fenced || self.state.is_following() || submissions.iter().any(|one| one.chunk.fence.is_some())
    }

    /// Proposes the fenced chunks, and re-routes the writes that are not allowed after them. False if the leadership
    /// has ended or is being handed over.
    pub(super) async fn propose_fenced(&mut self, leadership: &Leadership, submissions: &mut Vec<Submission>) -> bool {
        while self.await_applied(leadership).await {
            self.awaits_fenced = false;
            let next = submissions.iter_mut().enumerate().find_map(|(at, one)| Some((at, *one.chunk.fence.take()?)));
            let Some((at, fence)) = next else {
                reroute(submissions.extract_if(.., |submission| self.is_shut_out(&submission.chunk)));
                return true;
            };
            let submission = submissions.remove(at);
            if !holds(fence, &self.state) {
                reroute([submission]);
                continue;
            }
            let is_isolated = matches!(fence, FollowFence::Link { has_transaction: true, .. });
            let (kind, entry) = (if is_isolated { BatchKind::Isolated } else { BatchKind::Ops }, self.next_entry());
            self.awaits_fenced = true;
            self.propose_as(leadership, (kind, entry), (vec![submission], None), false).await;
        }
        false
    }

    /// Whether the chunk must be re-routed because the group follows a Redis. A client's write then gets READONLY, and
    /// a slot move waits.
    pub(super) fn is_shut_out(&self, chunk: &Chunk) -> bool {
        self.state.is_following() && !Outline::all(chunk.op_bytes()).all(|op| op.header.code.is_expiry())
    }

    /// § A group that follows evicts nothing. The link waits for room instead.
    pub(super) fn keeps_memory_limit(&self) -> bool {
        self.evictor.memory.limit_bytes() > 0 && !self.state.is_following()
    }
}

fn holds(fence: FollowFence, state: &GroupState) -> bool {
    match fence {
        FollowFence::Link { version, .. } => state.following.lock().version == version,
        FollowFence::Operator { generation } => {
            let is_vacant = || state.keyspace.counters().keys == 0 && Slot::all().all(|slot| state.keyspace.owns(slot));
            state.following.lock().generation == generation && (state.is_following() || is_vacant())
        }
    }
}
