//! Applying a data group's entries. `apply/answering.rs` answers the chunks that were proposed here. Hot path.
//!
//! Runs on every replica and is deterministic: everything it needs is in the entry, and it reads a clock only for
//! statistics. A panic here ends the process (see `node.rs`): a replica that may have diverged must stop.

mod answering;
mod excess;
#[cfg(test)]
mod excess_tests;
mod marked;
#[cfg(test)]
mod run_tests;

use std::io;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use kvorum_command::op::{self, DecodeError, EntryFacts, Op};
use kvorum_command::{OpRuns, Outline, Wait, table};
use kvorum_keyspace::{Applied, Position, SHARE_BYTES_MIN, WARMED_AT_ONCE};
use kvorum_protocol::slot::Spread;
use kvorum_protocol::{Protocol, Reply};
use kvorum_raft::batch::{self, BatchKind};
use kvorum_raft::log::{READ_BYTES_MAX, ReplicaMarks};
use kvorum_raft::{Batch, Entry, LogId, StoredMembership};
use kvorum_runtime::clock::{Boottime, Timestamp};
use kvorum_runtime::feature::Formerly;
use kvorum_runtime::meter::{self};
use kvorum_runtime::planted::{self, Bug};
use openraft::EntryPayload;

use self::excess::EntryMemory;
use crate::credit::is_nearly_whole_entry;
use crate::outcomes::Marker;
use crate::state_machine::group_state::GroupState;
use crate::state_machine::observer::{Report, ReportedEntry};
use crate::state_machine::standby_ops::replayed_facts;
use crate::state_machine::tracks::Anchor;
use crate::state_machine::{following, group_op, move_op};

/// Ops that are applied before yielding to the thread's other tasks. A replica that catches up has millions of ops to
/// apply, while leaders on the same thread have heartbeats to send and clients to serve.
pub const APPLIED_AT_ONCE: usize = 1000;
/// When work is measured in ops, this many bytes count as one op.
const BYTES_PER_OP: usize = 4096;
/// Only a transaction or a script makes an entry with more ops than this.
const USUAL_OPS_MAX: u32 = 8192;

/// The most work that the entry may take beyond what its size suggests, in ops.
pub fn extra_ops_max(state: &GroupState, entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(batch) => extra_ops_of_batch(state, batch),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Whether a look at each key of the batch must be left to another thread. `extra_ops` is its `extra_ops_max`.
pub(super) fn is_long_to_size(batch: &Batch, extra_ops: usize) -> bool {
    extra_ops > APPLIED_AT_ONCE || batch.0.len() as u64 > READ_BYTES_MAX
}

pub(super) fn extra_ops_of_batch(state: &GroupState, batch: &Batch) -> usize {
    let Ok((header, ops)) = batch::decode(batch) else { return 0 };
    // Even a look at each op of a huge transaction would hold up heartbeats.
    if state.keyspace.has_much_garbage() || header.count > USUAL_OPS_MAX {
        return usize::MAX;
    }
    if header.durable && Outline::all(&ops).any(move_op::is_shifted_adoption) {
        return usize::MAX;
    }
    if header.origin == state.origin && state.pending.has_long_read(header.seq) {
        return usize::MAX;
    }
    // A migration that ends in the middle of a copy searches the home keys; see `keyspace/source_flush.rs`.
    if Spread::is_on()
        && state.keyspace.is_expiry_suspended()
        && header.count == 1
        && state.lacks_snapshot.load(Relaxed)
    {
        return usize::MAX;
    }
    match op::extra_bytes_in(&ops, &state.keyspace) / BYTES_PER_OP {
        // Looking up the keys of such an entry would itself take long.
        many if many > APPLIED_AT_ONCE => many,
        few => few + op::expiry_bytes(&ops, &state.keyspace, header.stamp.max(state.stamp())) / BYTES_PER_OP,
    }
}

/// Where a batch that is applied directly will lie in its entry; see `direct.rs`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EntryPlace {
    pub log_id: LogId,
    /// The entry's sequence number. The batch's own number only identifies its pending chunks.
    pub seq: u64,
    pub first_op: u32,
}

/// Applies a batch of this leader as a part of an entry. The entry counts as applied from its first part on.
pub(super) fn apply_part(state: &GroupState, place: EntryPlace, batch: &Batch) -> io::Result<()> {
    state.progress.begin(place.log_id);
    apply_batch(state, place.log_id, batch, Some(place))?;
    state.update_applied(|applied| applied.log_id = Some(place.log_id));
    Ok(())
}

/// Applies an entry, and returns the work that it took, measured in ops.
pub fn apply_entry(state: &GroupState, entry: &Entry) -> io::Result<usize> {
    let leader = entry.log_id.leader_id;
    let mut ops = 1;
    state.progress.begin(entry.log_id);
    match &entry.payload {
        EntryPayload::Blank => state.pending.discard_older(leader),
        EntryPayload::Membership(membership) => {
            state.pending.discard_older(leader);
            let stored = StoredMembership::new(Some(entry.log_id), membership.clone());
            state.apply_membership(stored);
        }
        EntryPayload::Normal(batch) => {
            let count = match &state.marks {
                Some(marks) if marks.wants(entry.log_id.index, batch.0.len()) => {
                    apply_under_mark(state, marks, entry.log_id, batch)?
                }
                Some(_) | None => apply_batch(state, entry.log_id, batch, None)?,
            };
            ops = count as usize + batch.0.len() / BYTES_PER_OP;
        }
    }
    if !matches!(entry.payload, EntryPayload::Normal(_)) {
        // The entry has no events, but a range of events must cover it.
        let reported = ReportedEntry { log_id: entry.log_id, level: 0, is_own: false };
        state.reporter.begin_entry(&state.keyspace, reported).finish(&state.keyspace, Some(entry.log_id));
    }
    #[cfg(debug_assertions)]
    state.witness(entry.log_id, if let EntryPayload::Normal(batch) = &entry.payload { Some(batch) } else { None });
    let mut new_leader = false;
    state.update_applied(|applied| {
        new_leader = applied.log_id.map(|log_id| log_id.leader_id) != Some(leader);
        applied.log_id = Some(entry.log_id);
    });
    if new_leader {
        state.leader_applied.notify_one();
    }
    Ok(ops)
}

/// Like [`apply_batch`], and leaves a mark for the next start if the process dies meanwhile.
#[cold]
fn apply_under_mark(state: &GroupState, marks: &ReplicaMarks, log_id: LogId, batch: &Batch) -> io::Result<u32> {
    let (header, _) = batch::decode(batch).map_err(|error| corrupt(log_id, &error))?;
    let marked = marks.begin(log_id.index, header.calibration.offset.to_wall(header.stamp));
    let count = apply_batch(state, log_id, batch, None)?;
    let committed_index = state.heard_commit.lock().map_or(0, |committed| committed.index);
    marked.end(committed_index);
    Ok(count)
}

/// Applies a batch, which is a whole entry unless it has a `place`, and returns the number of its ops.
fn apply_batch(state: &GroupState, log_id: LogId, batch: &Batch, place: Option<EntryPlace>) -> io::Result<u32> {
    let (header, body) = batch::decode(batch).map_err(|error| corrupt(log_id, &error))?;
    if header.kind == BatchKind::Meta {
        return Err(corrupt(log_id, &"a meta op in a data group's log"));
    }
    let first_row = Outline::all(&body).next().and_then(|op| table::row_of(op.header.code));
    kvorum_runtime::task::name_command(first_row.map_or("", |row| row.name));
    state.note_level(header.level);
    if !Formerly::UnprovenHistory.holds_at(header.level) {
        state.proposers.lock().note(Anchor { index: log_id.index, nonce: header.origin.nonce });
    }
    state.calibration.store(header.calibration);
    let stamp = state.advance_stamp(log_id.index, header.stamp);
    state.outcomes.expire(stamp);
    let own = if header.origin == state.origin {
        state.pending.take_applied(log_id.leader_id, header.seq)
    } else {
        state.pending.discard_older(log_id.leader_id);
        None
    };
    let (seq, first_op) = place.map_or((header.seq, 0), |place| (place.seq, place.first_op));
    let mut isolation = (header.kind == BatchKind::Isolated).then(|| {
        let mut key_slots = op::key_slots_of(&body);
        let first = Position { index: log_id.index, op: first_op };
        Outline::all(&body).for_each(|op| op.add_linked(&state.keyspace, first, &mut key_slots));
        state.keyspace.isolate(key_slots)
    });
    let facts = EntryFacts { stamp, offset: header.calibration.offset, seq, level: header.level, op_shift: 0 };
    let mut entry_run = EntryRun::new(state, log_id.index, facts, body);
    entry_run.next_op = first_op;
    entry_run.warm_at = first_op;
    entry_run.is_own = own.is_some();
    state.keyspace.note_proposer(own.is_some());
    let reported = ReportedEntry { log_id, level: header.level, is_own: header.origin == state.origin };
    entry_run.report = state.reporter.begin_entry(&state.keyspace, reported);
    match own {
        Some(entry) => {
            let commit_time = entry.proposed.elapsed();
            state.metrics.commit_seconds.record(commit_time);
            kvorum_runtime::metrics::COMMIT_TIMES.record(commit_time);
            entry_run.memory = EntryMemory::begin(entry.bytes_max);
            entry_run.is_long = state.is_applying_elsewhere.load(Relaxed);
            entry_run.timed_until = Boottime::now();
            for submission in entry.submissions {
                // End the isolation before the attempts of blocked clients, which come after all transactions and may
                // be reads.
                drop(isolation.take_if(|_| submission.chunk.waiter.is_some()));
                entry_run.answer(submission).map_err(|error| corrupt(log_id, &error))?;
            }
            // § The leader goes by its chunks and the followers by the header. Both must apply the same ops.
            assert_eq!(entry_run.next_op - first_op, header.count, "the chunks of entry {log_id} differ from its ops");
            debug_assert!(entry_run.ops.is_empty(), "entry {log_id} has ops that were not applied");
            if let excess_bytes @ 1.. = entry_run.memory.excess_bytes() {
                state.note_excess(first_row.map_or("", |row| row.name), excess_bytes);
            }
        }
        None => {
            let mut markers = batch::markers_of(batch).map_err(|error| corrupt(log_id, &error))?;
            while !markers.is_empty() {
                let marker = Marker::take(&mut markers).map_err(|error| corrupt(log_id, &error))?;
                entry_run.apply_marked(marker).map_err(|error| corrupt(log_id, &error))?;
            }
            entry_run.apply_until(header.count).map_err(|error| corrupt(log_id, &error))?;
        }
    }
    entry_run.report.finish(&state.keyspace, place.is_none().then_some(log_id));
    Ok(header.count)
}

/// Copies an op's body, outside the bucket's lock, unless the op is nearly all of an entry that is sent alone. A large
/// value is stored as a slice of its op, and would otherwise keep the whole entry in memory, or on a follower the whole
/// message.
#[cold]
fn unpin(op: &mut Op, entry_bytes: usize) {
    if !is_nearly_whole_entry(Outline::of(op), entry_bytes as u64) {
        op.body = Bytes::copy_from_slice(&op.body);
    }
}

fn corrupt(log_id: LogId, error: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("entry {log_id}: {error}"))
}

/// One entry being applied.
struct EntryRun<'a> {
    state: &'a GroupState,
    report: Report<'a>,
    index: u64,
    facts: EntryFacts,
    /// On a standby, the facts with which the source has applied the next ops.
    replayed: Option<EntryFacts>,
    /// This process proposed the entry.
    is_own: bool,
    /// The entry is expected to take long, so its items are timed one by one.
    is_long: bool,
    /// The end of the last time that was counted for a chunk or an item.
    timed_until: Boottime,
    entry_bytes: usize,
    memory: EntryMemory,
    /// The ops that are not applied yet.
    ops: Bytes,
    /// Number of ops of the entry applied so far.
    next_op: u32,
    warm_at: u32,
    runs: OpRuns,
    /// What the last command waits for, if it blocks and has found nothing.
    wait: Option<Box<Wait>>,
}

impl<'a> EntryRun<'a> {
    fn new(state: &'a GroupState, index: u64, facts: EntryFacts, ops: Bytes) -> Self {
        Self {
            state,
            report: Report::default(),
            index,
            facts,
            is_own: false,
            is_long: false,
            timed_until: Boottime(0),
            replayed: None,
            entry_bytes: ops.len(),
            memory: EntryMemory::begin(u64::MAX),
            ops,
            next_op: 0,
            warm_at: 0,
            runs: OpRuns::default(),
            wait: None,
        }
    }

    /// Applies the ops ahead of op number `end`, and builds no replies.
    fn apply_until(&mut self, end: u32) -> Result<(), DecodeError> {
        let mut discard = Reply::discard();
        self.runs.allow_until(end);
        while self.next_op < end {
            self.apply_next(&mut discard)?;
        }
        Ok(())
    }

    /// Prefetches the memory that the next ops need. In an entry that the node has died
    /// in, marks each op instead; doing that here saves all other ops a branch.
    fn warm(&mut self) {
        if let Some(marks) = self.state.marks.as_ref().filter(|marks| marks.is_tracing()) {
            self.warm_at = self.next_op + 1;
            self.runs.allow_until(0);
            return marks.note_op(Outline::all(&self.ops).next().map(Outline::shown).unwrap_or_default());
        }
        self.warm_at = self.next_op + WARMED_AT_ONCE as u32;
        op::warm_first(&self.ops, &self.state.keyspace);
    }

    fn apply_next(&mut self, reply: &mut Reply) -> Result<(), DecodeError> {
        if self.next_op == self.warm_at {
            self.warm();
        }
        let mut op = op::decode(&mut self.ops)?.ok_or(DecodeError::Short { have: 0, need: op::HEADER_BYTES })?;
        if op.body.len() >= SHARE_BYTES_MIN {
            unpin(&mut op, self.entry_bytes);
        }
        let number = if planted::is(Bug::PositionWithoutOpNumber) { 0 } else { self.next_op };
        let position = Position { index: self.index, op: number };
        self.next_op += 1;
        self.wait = None;
        if self.is_own && (op.is_joint || op.code.is_group_wide()) {
            self.log_if_flush(&op);
        }
        if op.code.is_group_wide() {
            group_op::apply(self.state, &op, position, reply).expect("the log's checksums held");
            // § An adopted slot may have advanced the stamp, and the entry's remaining ops must not run at an earlier
            // time. Replay does the same, because it skips no group-wide op.
            self.facts.stamp = self.state.stamp();
            self.replayed = (op.code == op::OpCode::REPLAY)
                .then(|| replayed_facts(&op, self.next_op).expect("the log's checksums held"));
        } else if self.state.is_following() {
            self.apply_followed(&op, position);
        } else if !self.runs.apply(&op, &self.ops, position, self.facts, &self.state.keyspace, reply) {
            let _ = self.apply_to_bucket(&op, position, reply);
        }
        if self.state.keyspace.has_changes() {
            // `observer.rs` names the limits on this memory.
            meter::set_aside(|| self.publish_changes());
        }
        if self.state.waiters.is_in_use() && self.wait.is_none() {
            // Only awaited keys are marked, and their waiters have reserved that memory.
            meter::set_aside(|| self.state.waiters.note_applied(Outline::of(&op)));
        }
        #[cfg(debug_assertions)]
        if self.is_own {
            crate::state_machine::probe::call(&self.state.keyspace, self.facts.stamp);
        }
        Ok(())
    }

    /// Logs the last time that an operator can give `kvorum backup --until` to undo a flush or SWAPDB.
    #[inline(never)]
    fn log_if_flush(&self, op: &Op) {
        if Outline::of(op).is_flush_or_swap() {
            let before = Timestamp(self.facts.moment().wall().as_ms() - 1).to_rfc3339();
            tracing::warn!(group = %self.state.id, %before, "keys were flushed or swapped");
        }
    }

    /// Watches hear only of what this replica has proposed as the leader.
    fn publish_changes(&mut self) {
        let mut changes = Vec::new();
        self.state.keyspace.take_changes(&mut changes);
        if self.is_own {
            self.state.publish_changes(&changes);
        }
        self.report.add_changes(changes, self.next_op - 1);
    }

    /// Applies a write of the source. No client reads its reply, but an error stops the link to a Redis.
    #[inline(never)]
    fn apply_followed(&mut self, op: &Op, position: Position) {
        if !self.state.keyspace.is_expiry_suspended() {
            if let Some(facts) = self.replayed {
                let _ = op::apply_or_wait(op, position, facts, &self.state.keyspace, &mut Reply::discard(), &mut None);
            }
            return;
        }
        let mut reply = Reply::new(Protocol::Resp2);
        let applied = self.apply_to_bucket(op, position, &mut reply);
        following::check_write(self.state, op, &applied, &reply);
    }

    /// § The op is skipped if a bucket restored from a snapshot holds it already. It does nothing either if the slot
    /// has left the group, and the empty reply then re-routes it.
    #[inline(always)]
    fn apply_to_bucket(&mut self, op: &Op, position: Position, reply: &mut Reply) -> Applied<()> {
        op::apply_or_wait(op, position, self.facts, &self.state.keyspace, reply, &mut self.wait)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::{HashSecret, Keyspace};
    use kvorum_protocol::slot::KeySlot;
    use kvorum_runtime::clock::{ClockOffset, Timestamp};
    use kvorum_topology::{GroupId, MoveId, ReplicaId};

    use super::*;
    use crate::proposal::Chunk;
    use crate::state_machine::slots::{Attempt, MoveOp, checksum_of};

    #[test]
    fn what_follows_an_adoption_in_one_entry_has_the_time_that_came_with_it() {
        let state = GroupState::new(GroupId(1), ReplicaId(1), 7, Keyspace::new(HashSecret([1; 4])), None);
        let slot = KeySlot::of_key(b"key").slot();
        let id = MoveId(1);
        let attempt = Attempt { term: 1, replica: 1, number: 1 };
        let mut chunk = Chunk::new(Protocol::Resp2);
        let stamp = state.advance_stamp(1, Timestamp(1000));
        chunk.push_move(slot, &MoveOp::Begin { id, attempt, stamp }, b"");
        let checksum = checksum_of(0, b"");
        let later = Timestamp(1700);
        chunk.push_move(slot, &MoveOp::Adopt { id, attempt, number: 0, checksum, stamp: later }, b"");
        let mut run = EntryRun::new(
            &state,
            1,
            EntryFacts { stamp, offset: ClockOffset::NONE, seq: 1, level: 2, op_shift: 0 },
            chunk.ops.freeze(),
        );
        for expected in [stamp, later] {
            run.apply_next(&mut Reply::discard()).expect("sound");
            assert_eq!(run.facts.stamp, expected);
        }
    }
}
