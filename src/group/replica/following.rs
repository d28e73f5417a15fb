//! What the link to a followed Redis asks of its group. `proposer/following.rs` logs the source's writes.

use std::sync::atomic::Ordering::Relaxed;

use bytes::BytesMut;

use crate::cluster::{FollowStatus, LinkState, LinkStatus};
use crate::command::op::EntryFacts;
use crate::command::{Forecast, Outline};
use crate::group::credit::Fitting;
use crate::group::proposal::{ChunkOutcome, FollowFence, Item};
use crate::group::replica::handle::Group;
use crate::group::state_machine::{FollowOp, FollowState, StreamStep};
use crate::protocol::Protocol;
use crate::slot::KeySlot;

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
        Fitting::new(forecast, room).fits_whole(ops, self.keyspace(), entry)
    }

    /// Logs `ops` and then `last` as one entry, if `fence` holds. True if that entry is known to be applied.
    pub(crate) async fn submit_following(&self, ops: BytesMut, last: FollowOp, fence: FollowFence) -> bool {
        let mut chunk = self.new_chunk(Protocol::Resp2);
        if chunk.level < last.level() {
            return false;
        }
        chunk.items.extend(Outline::all(&ops).map(|_| Item::Silent));
        (chunk.op_count, chunk.ops, chunk.fence) = (chunk.items.len() as u32, ops, Some(Box::new(fence)));
        // A power loss must not undo a cut-over, whatever the fsync mode.
        chunk.durable = matches!(
            last,
            FollowOp::Start(_) | FollowOp::End | FollowOp::Stream(StreamStep::Begin { .. } | StreamStep::End { .. })
        );
        chunk.push_follow(&last);
        matches!(self.submit(chunk).await, ChunkOutcome::Replied { .. })
    }
}
