//! How the proposer admits ops whose results are larger than their requests, while there is a memory limit.
//!
//! § Growth is admitted before it is logged, because apply must not depend on a node's memory. As in Redis, a command
//! runs if there is room before it, whatever it then adds. An op's *unannounced* growth is what it adds beyond the size
//! of its request. An entry ends with the op that may take the entry's unannounced growth beyond a small fraction of
//! the limit, and later writes are admitted by what that entry really added.

use crate::command::{Outline, is_amplifying};
use crate::raft::group::proposer::{Leadership, Proposer};
use crate::raft::proposal::{Allowance, Submission};

/// The ops before an entry's last op may add the memory limit divided by this, beyond the size of their requests.
const UNANNOUNCED_PART: u64 = 64;
/// Those ops may instead add the free memory divided by this, if that is more.
const FREE_PART: u64 = 2;
/// An entry with less unannounced growth than this does not wait for the entries in flight.
const OVERLAPPED_BYTES_MAX: u64 = 64 << 10;
/// How far a running transaction or script may exceed the memory limit. Redis lets it write on without any bound.
const OVERSHOOT_BYTES_MAX: u64 = 16 << 20;

impl Proposer {
    /// Leaves in `submissions` the ops that may share an entry, and returns how much they may add beyond their own
    /// size. `None` if the leadership has ended or is being handed over.
    pub(super) async fn limit_amplification(
        &mut self,
        leadership: &Leadership,
        submissions: &mut Vec<Submission>,
    ) -> Option<u64> {
        let has_amplifier = |ops| Outline::all(ops).any(is_amplifying);
        if !submissions.iter().map(|submission| submission.chunk.op_bytes()).any(has_amplifier) {
            return Some(0);
        }
        let (mut bytes, mut last) = self.find_last_op(leadership, submissions);
        // The entries in flight make the bounds loose, and their own unannounced growth does not show yet.
        if bytes >= OVERLAPPED_BYTES_MAX && leadership.window.in_flight().0 > 0 {
            self.await_applied(leadership).await.then_some(())?;
            (bytes, last) = self.find_last_op(leadership, submissions);
        }
        if let Some((index, op)) = last {
            submissions[index].chunk.defer_behind(op + 1);
            submissions.drain(index + 1..).for_each(|submission| self.put_back(submission));
        }
        Some(bytes)
    }

    /// The unannounced growth up to the op that must end the entry, and the indexes of that op's submission and of the
    /// op in it.
    fn find_last_op(&self, leadership: &Leadership, submissions: &[Submission]) -> (u64, Option<(usize, usize)>) {
        let (mut bytes, bytes_max) = (0_u64, self.unannounced_bytes_max());
        let mut forecast = self.begin_fitting(leadership).forecast;
        let last = submissions.iter().enumerate().find_map(|(index, submission)| {
            let op = Outline::all(submission.chunk.op_bytes()).position(|op| {
                let counted_bytes = forecast.add(op, &self.state.keyspace).counted_bytes;
                bytes = bytes.saturating_add(if is_amplifying(op) { counted_bytes } else { 0 });
                bytes > bytes_max
            })?;
            Some((index, op))
        });
        (bytes, last)
    }

    /// Limit on an entry's unannounced growth. A node's groups decide at the same time, so each uses only its share of
    /// the free memory.
    fn unannounced_bytes_max(&self) -> u64 {
        let memory = &self.evictor.memory;
        let free_bytes = memory.demand(self.state.id, 0).excess_bytes.min(0).unsigned_abs().min(memory.limit_bytes());
        (free_bytes / FREE_PART / memory.replica_count().max(1) as u64).max(memory.limit_bytes() / UNANNOUNCED_PART)
    }

    /// How much memory transactions and scripts may add now. Entries in flight are ignored: they add little, or the
    /// proposer has waited for them (`room.rs`).
    pub(super) fn allowance(&self) -> Allowance {
        let (memory, limit_bytes) = (&self.evictor.memory, self.evictor.memory.limit_bytes());
        let reply_bytes = memory.evaluated_reply_bytes_max();
        if limit_bytes == 0 {
            return Allowance { entry_bytes: u64::MAX, request_bytes: u64::MAX, reply_bytes };
        }
        let demand = memory.demand(self.state.id, 0);
        let evictable_bytes = if demand.has_help { limit_bytes } else { demand.evictable_bytes };
        let room_bytes = demand.excess_bytes.min(0).unsigned_abs().saturating_add(evictable_bytes).min(limit_bytes);
        Allowance {
            entry_bytes: limit_bytes / UNANNOUNCED_PART,
            request_bytes: room_bytes.saturating_add(OVERSHOOT_BYTES_MAX),
            reply_bytes,
        }
    }
}
