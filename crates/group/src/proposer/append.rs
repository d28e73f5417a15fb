//! The proposer's last step: encodes an entry, and gives it to openraft. Hot path.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kvorum_command::op::EntryFacts;
use kvorum_raft::batch::{self, BatchHeader, BatchKind};
use kvorum_raft::{Batch, Completion, GroupLog, LeaderId, LogId, TypeConfig};
use kvorum_runtime::clock::{Boottime, Calibration, Timestamp};
use kvorum_runtime::planted::{self, Bug};
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::raft::ClientWriteResult;

use crate::memory::MemoryAccounts;
use crate::proposal::{Cycle, InFlight, Load, PendingEntry, Submission, Touched, Window};
use crate::proposer::intake::Leadership;
use crate::proposer::open_entry::Opening;
use crate::state_machine::{GroupRaft, GroupState};

pub struct Appender {
    state: Arc<GroupState>,
    memory: Arc<MemoryAccounts>,
    raft: GroupRaft,
    log: GroupLog,
    cycle: Arc<Cycle>,
    opening: Opening,
    seq: u64,
    /// The last stamp given out: stamps of one proposer never go back.
    stamp: Timestamp,
    expected: ExpectedCount,
    refused: Option<FillsEntry>,
}

/// A pending entry with early fills.
struct FillsEntry {
    leader: LeaderId,
    seq: u64,
    batch: Batch,
}

/// The log's count of batches once all entries are appended that were proposed since the window was last empty.
#[derive(Default)]
struct ExpectedCount(u64);

/// An entry that is ready for the log.
pub struct Proposal {
    pub kind: BatchKind,
    pub entry: EntryFacts,
    pub submissions: Vec<Submission>,
    /// `None` if the entry holds no client's writes.
    pub load: Option<Load>,
    /// How many bytes at the start of the ops were run on the scratch keyspace.
    pub evaluated_bytes: usize,
}

impl Appender {
    pub fn new(
        state: Arc<GroupState>,
        memory: Arc<MemoryAccounts>,
        raft: GroupRaft,
        log: GroupLog,
        cycle: Arc<Cycle>,
    ) -> Self {
        Self {
            state,
            memory,
            raft,
            log,
            cycle,
            opening: Opening::default(),
            seq: 0,
            stamp: Timestamp(i64::MIN),
            expected: ExpectedCount::default(),
            refused: None,
        }
    }

    pub fn next_entry(&mut self) -> EntryFacts {
        self.seq += 1;
        let now = self.state.stamp().max(self.state.clock.now(Boottime::now()));
        // The clock of a group that follows a source may have been set back.
        self.stamp = if self.state.is_following() { now } else { self.stamp.max(now) };
        let level = self.state.present_level();
        EntryFacts { stamp: self.stamp, offset: self.calibration().offset, seq: self.seq, level, op_shift: 0 }
    }

    /// § The times of a followed Redis are stored as they come, from the first entry on.
    fn calibration(&self) -> Calibration {
        if self.state.keyspace.is_expiry_suspended() {
            return Calibration::default();
        }
        self.state.proposed_calibration.load()
    }

    pub fn is_all_appended(&self) -> bool {
        self.expected.0 == self.log.batch_count()
    }

    /// With a `direct_id` the entry takes the direct path, if it can.
    pub async fn append(&mut self, leadership: &Leadership, proposal: Proposal, direct_id: Option<LogId>) {
        let Proposal {
            kind,
            entry: EntryFacts { stamp, offset, seq, level, .. },
            mut submissions,
            load,
            evaluated_bytes,
        } = proposal;
        // § An evaluated entry must find the data that its evaluation saw.
        assert_eq!(seq, self.seq, "another entry was begun after this one");
        assert!(self.refused.is_none(), "an entry overtakes acknowledged fills");
        debug_assert!(direct_id.is_none() || leadership.window.in_flight().0 == 0, "a direct write overtakes an entry");
        for Submission { chunk, .. } in &submissions {
            debug_assert!(!chunk.has_requests(), "a request is proposed without its evaluation");
            debug_assert!(chunk.fence.is_none(), "a chunk is proposed without a check of its fence");
            debug_assert!(!chunk.is_whole || kind == BatchKind::Isolated, "a transaction is not isolated");
        }
        let leader = leadership.leader;
        let origin = self.state.origin;
        let count = submissions.iter().map(|submission| submission.chunk.op_count).sum();
        self.state.metrics.ops.increment(u64::from(count));
        let durable = submissions.iter().any(|submission| submission.chunk.durable);
        let calibration = Calibration { offset, ..self.calibration() };
        let header = BatchHeader { level, kind, count, stamp, calibration, origin, seq, durable };
        self.expected.note_proposal(&leadership.window, self.log.batch_count());
        let has_attempts = submissions.iter().any(|submission| submission.chunk.waiter.is_some());
        let has_fills = submissions.iter().any(|submission| submission.chunk.early.is_some());
        // § The ops of a transaction or script do not show what it has read.
        let lists_keys = kind == BatchKind::Ops && direct_id.is_none() && self.memory.has_early_fills();
        let touched = lists_keys.then(|| Touched::of(&submissions)).flatten();
        let batch = encode(&header, &mut submissions);
        let (_, ops) = batch::decode(&batch).expect("it was just encoded");
        let bytes_max = load.as_ref().map_or(u64::MAX, |load| load.worst_case.bytes());
        let in_flight =
            InFlight { seq, bytes: batch.0.len(), ops: ops.clone(), evaluated_bytes, has_attempts, load, touched };
        let place = (leadership.window.enter(in_flight), self.cycle.enter(self.state.id));
        let traces = submissions.iter().filter_map(|submission| submission.chunk.trace.clone());
        match direct_id {
            Some(_) => traces.for_each(|trace| trace.note_direct()),
            None => self.log.traced.note_proposal(leader, seq, traces),
        }
        let proposed = std::time::Instant::now();
        self.state.pending.push(PendingEntry { leader, seq, submissions, _place: place, proposed, bytes_max });
        if let Some(next) = direct_id
            && self.write_directly(next, &header, batch.clone(), &ops).await
        {
            return;
        }
        self.close_entry().await;
        self.record_entry(&batch);
        if has_fills && !planted::is(Bug::RefusedFillIsDropped) {
            return Box::pin(self.offer_fills(FillsEntry { leader, seq, batch })).await;
        }
        let state = self.state.clone();
        let responder = Completion::new(move |result| take_result(&state, leader, seq, result));
        // An error means that openraft's core has stopped, perhaps after appending the entry. The node then stops too,
        // and rule (e) of `pending.rs` resolves the entry.
        let _ = self.raft.write(batch).with_leader(leader).responder(responder).await;
    }

    /// § While this holds, no other entry may be appended.
    pub fn has_refused_fills(&self) -> bool {
        self.refused.is_some()
    }

    pub async fn offer_refused_fills(&mut self) {
        if let Some(entry) = self.refused.take() {
            self.offer_fills(entry).await;
        }
    }

    /// § A leader that has not heard from a quorum lately refuses entries, but may go on leading. Acknowledged fills
    /// are then kept, and so this waits for openraft's decision. Any other refusal ends the leadership.
    async fn offer_fills(&mut self, entry: FillsEntry) {
        let FillsEntry { leader, seq, .. } = entry;
        let state = self.state.clone();
        let lacks_quorum = Arc::new(AtomicBool::new(false));
        let refusal_note = lacks_quorum.clone();
        let responder = Completion::new(move |result| match result {
            Err(ClientWriteError::ForwardToLeader(refusal)) if refusal.reason == ForwardReason::LeaseExpired => {
                refusal_note.store(true, Ordering::Release);
            }
            result => take_result(&state, leader, seq, result),
        });
        // Errors mean that openraft's core has stopped, as in `append`.
        let _ = self.raft.write(entry.batch.clone()).with_leader(leader).responder(responder).await;
        // The core takes its requests in order, and refuses a write at once.
        let _ = self.raft.with_raft_state(|_| ()).await;
        self.refused = lacks_quorum.load(Ordering::Acquire).then_some(entry);
    }

    /// Returns when the open entry, if there is one, should be closed. Cancel-safe.
    pub async fn entry_expires(&mut self) {
        self.opening.expires().await;
    }

    /// Gives the open entry, if there is one, to openraft.
    pub async fn close_entry(&mut self) {
        if let Some((log_id, batch)) = self.opening.close() {
            #[cfg(debug_assertions)]
            self.state.witness(log_id, Some(&batch));
            self.log_applied(log_id, batch).await;
        }
    }

    /// Applies and answers the pending `batch`, whose ops are `ops`, in the open entry or else in the entry `next`.
    /// Returns false if it has to take the ordinary path after all.
    async fn write_directly(&mut self, next: LogId, header: &BatchHeader, batch: Batch, ops: &Bytes) -> bool {
        let may_share = Opening::may_share(header, &batch, ops);
        let closed = if may_share && self.opening.takes(header, ops) { None } else { self.opening.close() };
        let place = self.opening.place(next, header);
        #[cfg(debug_assertions)]
        closed.iter().for_each(|(log_id, batch)| self.state.witness(*log_id, Some(batch)));
        // Apply first, so that the clients' replies are sent before openraft works on the closed entry.
        let is_applied = self.state.apply_directly(place, &batch);
        if let Some((log_id, closed)) = closed {
            self.log_applied(log_id, closed).await;
        }
        if is_applied && may_share {
            self.opening.add(place.log_id, header, ops);
        } else if is_applied {
            #[cfg(debug_assertions)]
            self.state.witness(next, Some(&batch));
            self.log_applied(next, batch).await;
        }
        is_applied
    }

    async fn log_applied(&self, log_id: LogId, batch: Batch) {
        self.record_entry(&batch);
        // Nobody waits for the result. An error means that openraft's core has stopped, and the node stops with it.
        let _ = self.raft.write(batch).with_leader(log_id.leader_id).responder(Completion::new(drop)).await;
    }

    /// Counts an entry that goes to openraft.
    fn record_entry(&self, batch: &Batch) {
        let (header, _) = batch::decode(batch).expect("the proposer has encoded it");
        self.state.metrics.batch_ops.record(f64::from(header.count));
        self.state.metrics.batch_bytes.record(batch.0.len() as f64);
    }
}

impl ExpectedCount {
    /// Call this before the entry enters `window`.
    fn note_proposal(&mut self, window: &Window, batch_count: u64) {
        self.0 = 1 + if window.in_flight().0 == 0 { batch_count } else { self.0 };
    }
}

/// Takes openraft's result for the entry `seq`, by the rules of `pending.rs`.
fn take_result(state: &GroupState, leader: LeaderId, seq: u64, result: ClientWriteResult<TypeConfig>) {
    match result {
        // The chunks were answered at apply, by rule (b).
        Ok(_) => (),
        // Rule (a): the entry was never appended.
        Err(ClientWriteError::ForwardToLeader(_)) => state.pending.never_appended(leader, seq),
        Err(ClientWriteError::LogEntryDiscarded(_)) if planted::is(Bug::TruncatedIsRefused) => {
            state.pending.never_appended(leader, seq);
        }
        // Rule (d): nothing is known yet.
        Err(
            ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_),
        ) => (),
    }
}

/// Encodes the chunks' ops as one entry, and takes the ops out of the chunks.
fn encode(header: &BatchHeader, submissions: &mut [Submission]) -> Batch {
    let mut markers = Vec::new();
    let mut first_op = 0;
    for Submission { chunk, .. } in submissions.iter_mut() {
        if let Some(marker) = chunk.make_marker(first_op) {
            marker.append_to(&mut markers);
        }
        first_op += chunk.op_count;
    }
    if let [only] = submissions
        && let Some(ops) = only.chunk.take_ops_with_header(batch::bytes_behind_ops(header, &markers))
    {
        return batch::encode_in_place(header, ops, &markers);
    }
    let batch =
        batch::encode_marked(header, submissions.iter().map(|submission| submission.chunk.op_bytes()), &markers);
    submissions.iter_mut().for_each(|submission| drop(submission.chunk.take_ops()));
    batch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_entry_is_missed_until_the_window_is_empty() {
        let window = Arc::new(Window::default());
        let mut expected = ExpectedCount::default();
        let mut propose = |seq, batch_count| {
            expected.note_proposal(&window, batch_count);
            (window.enter(InFlight { seq, ..InFlight::default() }), expected.0)
        };
        let first = propose(1, 7);
        drop(propose(2, 8));
        let third = propose(3, 8);
        assert_eq!((first.1, third.1), (8, 10), "the log reaches only 9 without the second entry");
        drop((first, third));
        assert_eq!(propose(4, 9).1, 10);
    }
}
