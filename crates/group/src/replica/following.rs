//! The calls that the link to a source (a Redis, or the cluster that a standby copies) makes on its group.
//! `proposer/following.rs` logs the source's writes.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::BytesMut;
use kvorum_command::op::{EntryFacts, OpCode};
use kvorum_command::{Forecast, Outline, WorstCase};
use kvorum_protocol::Protocol;
use kvorum_raft::blocking;
use kvorum_topology::{FollowStatus, LinkState, LinkStatus};

use crate::credit::{Fitting, Headroom};
use crate::proposal::{ChunkOutcome, FollowFence, Item};
use crate::replica::handle::Group;
use crate::replica::moves::{OVERSHOOT_PART, PAGE_COPIES};
use crate::state_machine::{FollowOp, FollowState, PairChange, PairState, StreamStep};

impl Group {
    /// Whether clients' writes are refused.
    #[inline]
    pub fn is_following(&self) -> bool {
        self.state.is_following() || self.state.duties.is_read_only.load(Relaxed)
    }

    /// The group has not loaded all of its source's keys.
    pub fn lacks_snapshot(&self) -> bool {
        let awaits_role = !self.state.is_following() && self.state.duties.is_standby.load(Relaxed);
        self.state.lacks_snapshot.load(Relaxed) || (awaits_role && self.pair().generation == 0)
    }

    pub fn pair(&self) -> Arc<PairState> {
        self.state.following.lock().pair.clone()
    }

    pub fn read_following<R>(&self, read: impl FnOnce(&FollowState) -> R) -> R {
        read(&self.state.following.lock())
    }

    pub fn report_link(&self, report: impl FnOnce(&mut LinkStatus)) {
        report(&mut self.state.link.lock());
    }

    /// The status of the replication from Redis, as far as this replica knows. Only a leader reports the link as up.
    pub fn follow_status(&self) -> Option<FollowStatus> {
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
    pub async fn hide_due_keys(&self) {
        if self.keyspace().has_due_key(self.time().clock) && !self.refuses_writes() {
            self.stamp().await;
        }
    }

    /// Whether the group's nodes have the memory for these writes of the source. No entry may be in flight. § This may
    /// block for as long as the writes take.
    pub fn has_memory_for(&self, ops: &[u8]) -> bool {
        let entry = EntryFacts {
            stamp: self.state.stamp(),
            offset: self.state.calibration.offset(),
            seq: 1,
            level: self.state.level.load(Relaxed),
            op_shift: 0,
        };
        let forecast = Forecast::new(entry.level, []);
        let headroom = self.memory.headroom(self.id());
        Fitting::new(forecast, headroom).fits_whole(ops, self.keyspace(), entry, &self.memory.ledger)
    }

    /// Like [`Self::has_memory_for`], for a standby's batch. A batch that fits is deducted from the credit. `None` if
    /// the process is ending.
    pub async fn admits_from_source(&self, ops: &mut BytesMut) -> Option<bool> {
        let memory = &self.memory;
        let state = self.state.clone();
        let bytes = PAGE_COPIES * ops.len() as u64;
        // The batch is in memory already, which is one of its entry's two copies.
        let built = WorstCase { logged_bytes: ops.len() as u64 / 2, ..WorstCase::default() };
        let headroom = self.standby_headroom().for_built_entry(built);
        let entry = EntryFacts {
            stamp: state.stamp(),
            offset: state.calibration.offset(),
            seq: 1,
            level: state.present_level(),
            op_shift: 0,
        };
        let fitting = Fitting::new(Forecast::new(entry.level, []), headroom);
        let first_code = Outline::all(ops).next().map(|op| op.header.code);
        let fits = match first_code {
            None => true,
            Some(OpCode::MOVE) => !headroom.is_full() && headroom.free_bytes() >= 2 * bytes,
            Some(_) => {
                let taken = std::mem::take(ops);
                let (fits, taken) = blocking(move || {
                    (fitting.fits_whole(&taken, &state.keyspace, entry, &state.apply_memory.ledger), taken)
                })
                .await
                .ok()?;
                *ops = taken;
                fits
            }
        };
        if fits {
            memory.credit.spend(bytes);
        } else {
            memory.ledger.note_awaited();
            memory.report_due.notify_one();
        }
        Some(fits)
    }

    /// How much more data a standby's group can hold on its fullest node. Negative if that node is overfull.
    ///
    /// § The spill disk counts only as far as data like the present data could use it. Otherwise a standby would delete
    /// its collections for a copy that only strings would have room for.
    pub fn standby_growth_bytes(&self) -> i64 {
        let balance = self.memory.ledger.balance();
        let expected_bytes = balance.expected_capacity_bytes() - balance.capacity_bytes;
        let spill_bytes = self.memory.spill_space_bytes().unwrap_or(0).min(expected_bytes);
        self.standby_headroom().growth_bytes.saturating_add_unsigned(spill_bytes)
    }

    /// § A standby's data may exceed the capacity by as much as during a slot move. A source with the same limit fills
    /// its own capacity, and the evictions that free memory come later in its log.
    fn standby_headroom(&self) -> Headroom {
        self.memory.headroom(self.id()).with_overshoot(self.memory.ledger.working_bytes() / OVERSHOOT_PART)
    }

    /// Logs `ops` and then `last` as one entry, if `fence` holds. True if that entry is known to be applied.
    pub async fn submit_following(&self, ops: BytesMut, last: FollowOp, fence: FollowFence) -> bool {
        let mut chunk = self.new_chunk(Protocol::Resp2);
        chunk.items.extend(Outline::all(&ops).map(|_| Item::Silent));
        (chunk.op_count, chunk.ops, chunk.fence) = (chunk.items.len() as u32, ops, Some(Box::new(fence)));
        // A power loss must not undo a cut-over or a promotion, whatever the fsync mode.
        let is_promised = |change: &PairChange| matches!(change, PairChange::Turn { .. } | PairChange::Seal { .. });
        chunk.durable = matches!(
            last,
            FollowOp::Start(_) | FollowOp::End | FollowOp::Stream(StreamStep::Begin { .. } | StreamStep::End { .. })
        ) || matches!(&last, FollowOp::Pair(changes) if changes.iter().any(is_promised));
        chunk.push_follow(&last);
        matches!(self.submit(chunk).await, ChunkOutcome::Replied { .. })
    }
}
