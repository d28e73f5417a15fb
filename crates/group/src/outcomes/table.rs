//! The outcomes of recent forwarded calls, as one replica has applied them. Hot path.
//!
//! The table is not replicated state: it is in no snapshot, and replaying the log fills it again.
//!
//! § *Not done* needs proof. A missing outcome counts only if this replica has itself applied every entry above the
//! call's floor, and has forgotten no outcome of those entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::{Bytes, BytesMut};
use kvorum_protocol::{Protocol, Replies, Reply, ReplyMeter};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::ledger::{ASKED_BYTES_MIN, Ledger};
use kvorum_runtime::planted::{self, Bug};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::outcomes::reply_memory::ReplyMemory;
use crate::outcomes::ticket::{CallId, CallTicket};

/// Limit on the replies that are kept for one call, and on a note.
pub const OUTCOME_BYTES_MAX: usize = 4 << 20;
/// When the table exceeds this size, the largest outcomes are emptied and become unknown.
const TABLE_BYTES_MAX: usize = 16 << 20;
/// The table is also limited to `1 / WORKING_PART` of the node's working memory.
const WORKING_PART: u64 = 8;
/// When the table holds more outcomes than this, the oldest are forgotten.
const OUTCOME_COUNT_MAX: usize = 1 << 16;
/// How long an outcome is kept, measured by the log's stamps. An origin stops asking much earlier.
const AGE_MS_MAX: i64 = 60_000;
const SWEEP_INTERVAL_MS: i64 = 5_000;

/// The replies of a logged call. The default value says only that the call was logged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallOutcome {
    /// See `Marker::note`.
    pub note: Bytes,
    pub replies: Bytes,
    /// The end of each reply. A command whose reply is empty has not happened.
    pub ends: Vec<u32>,
    /// If true, the commands behind the last reply have changed nothing. Otherwise their outcome is unknown.
    pub is_complete: bool,
}

/// What a replica knows about a call. § Every variant but `Undecided` is final.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    Logged(CallOutcome),
    NotDone,
    /// This replica cannot tell, but another replica may know.
    Unknown,
    /// The call may yet be applied.
    Undecided,
}

#[derive(Debug)]
pub struct OutcomeTable {
    memory: Arc<ReplyMemory>,
    state: Mutex<State>,
    next_sweep_ms: AtomicI64,
}

#[derive(Debug, Default)]
struct State {
    /// The outcomes, keyed by origin and cell.
    cells: BTreeMap<(u64, u32), Kept>,
    bytes: usize,
    /// Outcomes of the entries up to this index may be missing.
    horizon: u64,
    /// The loaded snapshot may already reflect the entries up to this index, so replaying them records no outcome.
    snapshot_index: u64,
}

#[derive(Debug)]
struct Kept {
    number: u64,
    index: u64,
    stamp: Timestamp,
    outcome: CallOutcome,
}

impl CallOutcome {
    /// Keeps as many of the first replies as fit in `bytes_max`. A complete outcome has `count` replies.
    fn new(note: Option<Bytes>, replies: &Replies, ends: &[u32], count: usize, bytes_max: usize) -> Self {
        let Some(note) = note else { return Self::default() };
        let mut start = 0;
        let mut bytes = 0;
        let mut kept_ends = Vec::with_capacity(count);
        for end in ends.iter().take(count).map(|end| *end as usize) {
            bytes += replies.total_len_of(&(start..end));
            if bytes > bytes_max {
                break;
            }
            kept_ends.push(bytes as u32);
            start = end;
        }
        // Copy the replies, because a shared value could keep a much larger allocation alive.
        let mut kept = BytesMut::with_capacity(kept_ends.last().map_or(0, |end| *end as usize));
        replies.append_to(&mut kept, 0..start);
        Self { note, replies: kept.freeze(), is_complete: kept_ends.len() == count, ends: kept_ends }
    }

    fn bytes(&self) -> usize {
        self.note.len() + self.replies.len() + size_of::<u32>() * self.ends.capacity()
    }
}

impl Default for OutcomeTable {
    fn default() -> Self {
        Self::new(Arc::default())
    }
}

impl OutcomeTable {
    pub(crate) fn new(ledger: Arc<Ledger>) -> Self {
        Self { memory: Arc::new(ReplyMemory::Committed(ledger)), state: Mutex::default(), next_sweep_ms: 0.into() }
    }

    /// For the replies of a committed chunk. It counts as discarded if the node has no memory for them.
    pub(crate) fn new_reply(&self, protocol: Protocol) -> Reply {
        Reply::metered(protocol, self.memory.clone())
    }

    /// For a read's reply, which can still be an error.
    pub(crate) fn refusable_memory(&self) -> Arc<ReplyMemory> {
        Arc::new(ReplyMemory::Refusable(self.memory.ledger().clone()))
    }

    /// Copies a call's first replies, which end at `ends`. A complete outcome has `count` replies.
    ///
    /// § No entry's bound includes this copy, so a large one asks the ledger. If too little memory is free, the outcome
    /// keeps only the replies that need no reservation, and the others become unknown.
    pub(crate) fn outcome_of(&self, note: Option<Bytes>, replies: &Replies, ends: &[u32], count: usize) -> CallOutcome {
        let bytes = replies.total_len_of(&(0..ends.last().map_or(0, |end| *end as usize))).min(OUTCOME_BYTES_MAX);
        let has_memory = bytes as u64 <= ASKED_BYTES_MIN || self.refusable_memory().add(bytes);
        CallOutcome::new(note, replies, ends, count, if has_memory { bytes } else { ASKED_BYTES_MIN as usize })
    }

    /// Records a call's outcome. Call this while entry `index` is applied.
    pub fn record(&self, call: CallId, index: u64, stamp: Timestamp, outcome: CallOutcome) {
        let mut state = self.state.lock();
        let cell = (call.origin, call.cell);
        // A call that its origin has given up on may come after the cell's next call.
        if index <= state.snapshot_index || state.cells.get(&cell).is_some_and(|kept| kept.number > call.number) {
            return;
        }
        state.bytes += outcome.bytes();
        let replaced = state.cells.insert(cell, Kept { number: call.number, index, stamp, outcome });
        state.bytes -= replaced.map_or(0, |kept| kept.outcome.bytes());
        let bytes_max = TABLE_BYTES_MAX.min((self.memory.ledger().working_bytes() / WORKING_PART) as usize);
        if state.bytes > bytes_max {
            state.empty_largest(bytes_max);
        }
        if state.cells.len() > OUTCOME_COUNT_MAX {
            let mut indexes: Vec<u64> = state.cells.values().map(|kept| kept.index).collect();
            let last = *indexes.select_nth_unstable(OUTCOME_COUNT_MAX / 8).1;
            state.forget(|kept| kept.index <= last);
        }
    }

    /// Forgets old outcomes from time to time. Call this with each entry's stamp.
    #[inline]
    pub fn expire(&self, stamp: Timestamp) {
        if stamp.0 >= self.next_sweep_ms.load(Ordering::Relaxed) {
            self.next_sweep_ms.store(stamp.0.saturating_add(SWEEP_INTERVAL_MS), Ordering::Relaxed);
            self.state.lock().forget(|kept| stamp.0.saturating_sub(kept.stamp.0) > AGE_MS_MAX);
        }
    }

    /// § Call this before a snapshot counts as applied. `index` is the newest entry that any part of the snapshot
    /// reflects. Replies that are built while entries up to `index` are replayed could be wrong.
    pub fn note_snapshot(&self, index: u64) {
        let mut state = self.state.lock();
        state.horizon = state.horizon.max(index);
        state.snapshot_index = index;
    }

    /// Looks the call up in the entries applied so far. The caller decides whether `NotDone` is final.
    pub fn find(&self, CallTicket { id, floor, .. }: &CallTicket) -> Finding {
        let state = self.state.lock();
        match state.cells.get(&(id.origin, id.cell)).filter(|kept| kept.number >= id.number) {
            Some(kept) if kept.number == id.number => Finding::Logged(kept.outcome.clone()),
            None if state.horizon <= floor.index || planted::is(Bug::NotDoneWithoutProof) => Finding::NotDone,
            Some(_) | None => Finding::Unknown,
        }
    }
}

impl State {
    fn forget(&mut self, is_old: impl Fn(&Kept) -> bool) {
        debug_assert_eq!(self.bytes, self.cells.values().map(|kept| kept.outcome.bytes()).sum::<usize>());
        for (_, kept) in self.cells.extract_if(.., |_, kept| is_old(kept)) {
            self.horizon = self.horizon.max(kept.index);
            self.bytes -= kept.outcome.bytes();
        }
    }

    /// Empties the largest outcomes, and the oldest first among those of similar size. Their cells stay, so one
    /// client's large replies cost other clients neither their outcomes nor their proofs of `NotDone`.
    #[cold]
    fn empty_largest(&mut self, bytes_max: usize) {
        let mut all: Vec<&mut Kept> = self.cells.values_mut().collect();
        all.sort_unstable_by_key(|kept| (kept.outcome.bytes().leading_zeros(), kept.index));
        for kept in all {
            self.bytes -= std::mem::take(&mut kept.outcome).bytes();
            if self.bytes <= bytes_max / 4 * 3 {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::ledger::{Part, Reservation};

    use super::*;

    fn outcome(bytes: usize) -> CallOutcome {
        OutcomeTable::default().outcome_of(Some(Bytes::new()), &BytesMut::zeroed(bytes).into(), &[bytes as u32], 1)
    }

    #[test]
    fn a_full_node_keeps_only_the_small_replies_of_a_call() {
        let ledger = Arc::new(Ledger::new(256 << 20, None));
        let table = OutcomeTable::new(ledger.clone());
        let replies = BytesMut::zeroed(1 << 20).into();
        let kept_ends = || table.outcome_of(Some(Bytes::new()), &replies, &[5, 1 << 20], 2).ends;
        assert_eq!(kept_ends(), [5, 1 << 20]);
        let mut taken = Reservation::new(&ledger, Part::Clients);
        taken.record(ledger.measure().free_bytes.unsigned_abs());
        assert_eq!(kept_ends(), [5]);
    }

    fn record(table: &OutcomeTable, origin: u64, number: u64, index: u64, bytes: usize) {
        table.record(CallTicket::example(origin, number, 0).id, index, Timestamp(index as i64), outcome(bytes));
    }

    fn find(table: &OutcomeTable, origin: u64, number: u64, floor: u64) -> Finding {
        table.find(&CallTicket::example(origin, number, floor))
    }

    #[test]
    fn a_cell_holds_the_outcome_of_its_latest_call() {
        let table = OutcomeTable::default();
        for (number, index) in [(1, 10), (3, 11), (2, 12)] {
            record(&table, 7, number, index, number as usize);
        }
        let expected = [Finding::Unknown, Finding::Logged(outcome(3)), Finding::NotDone];
        assert_eq!([2, 3, 4].map(|number| find(&table, 7, number, 9)), expected);
        assert_eq!(table.state.lock().bytes, outcome(3).bytes());
    }

    #[test]
    fn entries_that_a_snapshot_reflects_yield_neither_replies_nor_proof() {
        let table = OutcomeTable::default();
        table.note_snapshot(10);
        record(&table, 7, 1, 10, 5);
        assert_eq!([find(&table, 7, 1, 9), find(&table, 7, 2, 10)], [Finding::Unknown, Finding::NotDone]);
    }

    #[test]
    fn an_outcome_that_was_forgotten_is_unknown() {
        let aged = OutcomeTable::default();
        let crowded = OutcomeTable::default();
        record(&aged, 1, 1, 1, 5);
        aged.expire(Timestamp(AGE_MS_MAX + 2));
        assert_eq!([find(&aged, 1, 1, 0), find(&aged, 1, 2, 1)], [Finding::Unknown, Finding::NotDone]);
        let last = OUTCOME_COUNT_MAX as u64 + 1;
        (1..=last).for_each(|origin| record(&crowded, origin, 1, origin, 5));
        assert_eq!(
            [1, last].map(|origin| find(&crowded, origin, 1, 0)),
            [Finding::Unknown, Finding::Logged(outcome(5))]
        );
    }

    #[test]
    fn large_replies_cost_only_their_own_outcomes() {
        let table = OutcomeTable::default();
        record(&table, 1, 1, 1, 5);
        (2..10).for_each(|origin| record(&table, origin, 1, origin, OUTCOME_BYTES_MAX));
        assert!(table.state.lock().bytes <= TABLE_BYTES_MAX);
        let expected = [Finding::Logged(outcome(5)), Finding::Logged(CallOutcome::default()), Finding::NotDone];
        assert_eq!([1, 2, 10].map(|origin| find(&table, origin, 1, 0)), expected);
        assert!(outcome(OUTCOME_BYTES_MAX).is_complete && !outcome(OUTCOME_BYTES_MAX + 1).is_complete);
    }
}
