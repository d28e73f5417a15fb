//! Evaluating transactions and scripts: they run on the leader, and only their writes are logged.
//!
//! Their commands run on a scratch copy of the keys, at the stamp of the entry that is being formed. Each write is also
//! appended to that entry as an ordinary op. `group/proposer/evaluate.rs` makes sure that the entry is applied to
//! exactly the data that the evaluation saw, so the ops have the same effects on every replica, and the replies are
//! true once the entry is committed.
//!
//! Most evaluations are *brief*: they run on the group's worker, under a budget. § A request that would exceed the
//! budget *overruns* before it does the long work. It is discarded, and evaluated again on another thread. The same
//! happens to a request that touches a key slot which an entry in flight changes without updating the scratch copy
//! (`group/proposal/overlay.rs`).
//!
//! A chunk needs no entry if its answers are true of the applied data, like those of a plain read. § A chunk needs an
//! entry if it has written or published, has seen a write that is not applied yet, or has met a key or field that
//! expires between the applied stamp and its own.

mod commands;
mod memory;
mod whole;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::op::{self, EntryFacts, Op};
use kvorum_command::{Outline, WorstCase};
use kvorum_keyspace::{Change, Keyspace, Listening, NotOwned, Position, Scratch};
use kvorum_protocol::Reply;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::{Boottime, ProcessorTime, Timestamp};
use kvorum_runtime::ledger::MeteredReservation;
use kvorum_runtime::planted::{self, Bug};
use memory::Need;
pub use memory::{Refusal, script_peak_bytes};

use crate::credit::Fitting;
use crate::proposal::chunk::{Chunk, Item};
use crate::proposal::notice::{Action, TrackingNotice};
use crate::proposal::watches::{Foreseen, Watches};

/// An entry takes no further transaction or script once it reaches this many ops or bytes, or this much processor
/// time.
const OPS_MAX: u32 = 4096;
const BYTES_MAX: usize = 1 << 20;
const TIME_MAX: Duration = Duration::from_millis(10);
/// After this time a brief evaluation takes no further request. After twice this time the running request overruns.
const BRIEF_TIME_MAX: Duration = Duration::from_millis(2);
/// Limit on the memory of an entry's notices, since a script can read any number of keys.
const NOTICE_BYTES_MAX: usize = 64 << 20;

/// The evaluation of one entry.
#[derive(Debug)]
pub struct Evaluation<'a> {
    source: &'a Keyspace,
    watches: &'a Watches,
    foreseen: Foreseen,
    scratch: &'a mut Scratch,
    entry: EntryFacts,
    applied: Timestamp,
    blocked: &'a [KeySlot],
    is_abandoned: &'a AtomicBool,
    allowance: Allowance,
    fitting: &'a mut Fitting,
    reservation: MeteredReservation,
    /// Why the last command was not run. Set only if sending the request again would not help.
    refusal: Option<Refusal>,
    need: Need,
    /// The request under way could be planned: logged as ops without an evaluation.
    may_plan: bool,
    /// A request of this chunk has found no memory for its evaluation, and should be planned instead.
    needs_plan: bool,
    /// Whether any key is due at the entry's stamp. `None` until a command has read the whole keyspace.
    has_due_keys: Option<bool>,
    /// The source has been found to own every slot.
    owns_all: bool,
    /// The writes so far.
    chunk: Chunk,
    /// The number and the bytes of the ops that belong to finished requests.
    kept: (u32, usize),
    kept_worst_case: WorstCase,
    /// The scratch copy holds writes that will not be logged.
    is_spoiled: bool,
    /// The notices, each with the number of the op that it precedes.
    notices: Vec<(u32, TrackingNotice)>,
    notice_bytes: usize,
    /// Like `kept`, for the notices.
    kept_notices: (usize, usize),
    /// The numbers of ops and of notices before the chunk under way.
    chunk_start: (u32, usize),
    /// The chunk under way needs an entry even if it writes nothing.
    needs_entry: bool,
    /// The scratch copy held writes of entries in flight when the evaluation began.
    has_overlay: bool,
    /// The argument of [`Self::leave_note`] for the chunk under way.
    note: Option<Option<Bytes>>,
    note_bytes: usize,
    time: ProcessorTime,
    is_brief: bool,
    has_overrun: bool,
    is_blocked: bool,
    _listening: Option<Listening>,
}

/// The parts of a group's state that an evaluation borrows, and the evaluation's limits.
#[derive(Debug)]
pub struct Lent<'a> {
    pub source: &'a Keyspace,
    pub watches: &'a Watches,
    pub scratch: &'a mut Scratch,
    /// The stamp of the last entry that `source` has applied.
    pub applied: Timestamp,
    /// The key slots that must not be touched, in ascending order.
    pub blocked: &'a [KeySlot],
    /// Set when the result is no longer wanted.
    pub is_abandoned: &'a AtomicBool,
    pub allowance: Allowance,
    pub(crate) fitting: &'a mut Fitting,
    pub reservation: MeteredReservation,
    /// The evaluation runs on the group's worker.
    pub is_brief: bool,
}

/// How much an entry's writes may add to the data; see `group/proposer/admission/fitting.rs`.
#[derive(Debug, Clone, Copy)]
pub struct Allowance {
    /// Once its writes have added more than this, the entry takes no further request.
    pub entry_bytes: u64,
    /// Once the writes have added more than this, the running request may run no further command that needs memory.
    pub request_bytes: u64,
    /// The limit on a reply that pads or repeats its source.
    pub reply_bytes: usize,
}

impl<'a> Evaluation<'a> {
    /// `chunk` may hold evictions, which then precede all other ops.
    pub(crate) fn new(lent: Lent<'a>, entry: EntryFacts, mut chunk: Chunk) -> Self {
        // A chunk of evictions has only the feature level that its own ops need, so set the entry's level.
        chunk.level = entry.level;
        let Lent {
            source,
            watches,
            scratch,
            applied,
            blocked,
            is_abandoned,
            allowance,
            fitting,
            reservation,
            is_brief,
        } = lent;
        debug_assert!(blocked.is_sorted(), "blocked key slots are searched by bisection");
        scratch.begin_entry(entry.seq);
        fitting.headroom.is_for_evaluation = true;
        scratch.link_like(source);
        let mut evictions = Bytes::copy_from_slice(chunk.op_bytes());
        let mut evaluation = Self {
            _listening: watches.is_in_use().then(|| scratch.keyspace().listen()),
            has_overlay: !scratch.is_empty(),
            source,
            watches,
            foreseen: Foreseen::default(),
            scratch,
            entry,
            applied,
            blocked,
            is_abandoned,
            allowance,
            kept_worst_case: fitting.worst_case,
            fitting,
            reservation,
            refusal: None,
            need: Need::default(),
            may_plan: false,
            needs_plan: false,
            has_due_keys: None,
            owns_all: false,
            kept: (chunk.op_count, chunk.ops.len()),
            chunk,
            is_spoiled: false,
            notices: Vec::new(),
            notice_bytes: 0,
            kept_notices: (0, 0),
            chunk_start: (0, 0),
            needs_entry: false,
            note: None,
            note_bytes: 0,
            time: if is_brief { ProcessorTime::start_lazily() } else { ProcessorTime::start() },
            is_brief,
            has_overrun: false,
            is_blocked: false,
        };
        for number in 0..evaluation.chunk.op_count {
            let op = op::decode(&mut evictions).ok().flatten().expect("the chunk holds as many ops as it counts");
            let key = Outline::of(&op).words().next().expect("an eviction begins with its key");
            // The eviction of a key whose slot has left does nothing.
            if evaluation.scratch.load(source, key).is_ok() {
                evaluation.apply(&op, number, &mut Reply::discard());
            }
        }
        debug_assert!(evictions.is_empty(), "an eviction was not run on the scratch copy");
        evaluation.keep();
        evaluation
    }

    /// The time at which everything in the entry happens.
    pub fn stamp(&self) -> Timestamp {
        self.entry.stamp
    }

    /// Whether further requests have to wait for another entry.
    pub fn is_full(&self) -> bool {
        self.is_spoiled
            || self.is_blocked
            || self.is_abandoned()
            || self.kept.0 >= OPS_MAX
            || self.kept.1 + self.note_bytes >= BYTES_MAX
            || self.growth_bytes() > self.allowance.entry_bytes
            || self.has_run_long()
    }

    /// Whether the evaluation has used up its time, or a request has overrun.
    pub(crate) fn has_run_long(&self) -> bool {
        let time_max = if self.is_brief { BRIEF_TIME_MAX } else { TIME_MAX };
        self.has_overrun || self.time.has_reached(time_max, Boottime::now())
    }

    /// Whether the evaluation runs on a worker, and so must not take long.
    pub fn is_brief(&self) -> bool {
        self.is_brief
    }

    /// Whether a request was discarded and has to be evaluated again on another thread, with no entry in flight.
    pub fn has_overrun(&self) -> bool {
        self.has_overrun || self.is_blocked
    }

    /// Call this before work that may take long. An error means that the request has overrun and must be discarded. The
    /// error is `NotOwned`, as for a slot that has moved, because the request is sent again in both cases.
    pub fn begin_long_work(&mut self) -> Result<(), NotOwned> {
        self.has_overrun |= self.is_brief;
        if self.has_overrun { Err(NotOwned) } else { Ok(()) }
    }

    /// Makes the request overrun, as [`Self::begin_long_work`] does, if a brief evaluation has used up its time.
    pub fn check_time(&mut self, now: Boottime) -> Result<(), NotOwned> {
        if self.is_brief && self.time.has_reached(2 * BRIEF_TIME_MAX, now) { self.begin_long_work() } else { Ok(()) }
    }

    /// Whether the leadership has ended or is being handed over. A script then stops, and is evaluated anew.
    pub fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    /// The bytes of the ops of the request under way.
    pub fn logged_bytes(&self) -> usize {
        self.chunk.ops.len() - self.kept.1 + self.need.dropped_bytes
    }

    /// How much the entry's writes add to the data.
    pub fn growth_bytes(&self) -> u64 {
        self.scratch.growth_bytes()
    }

    /// Whether the current chunk may have written to this key.
    pub fn may_have_written(&self, key: &[u8]) -> bool {
        self.chunk_has_written() && self.scratch.holds(key)
    }

    /// Adds a notice for the command that has just run, and that has logged the ops from `first_op` on. § The notice is
    /// reported at that place in the entry, so a read is registered after the writes that it has seen, and before all
    /// others.
    pub fn add_notice(&mut self, first_op: u32, notice: TrackingNotice) {
        self.notice_bytes += notice.bytes();
        let lacks_op = matches!(notice, TrackingNotice::Author(_)) && first_op == self.op_count();
        if self.notice_bytes <= NOTICE_BYTES_MAX && !lacks_op {
            self.notices.push((first_op, notice));
        }
    }

    /// Runs `action` on this node when the ops so far are applied. § It runs only if the request is kept, and must not
    /// wait.
    pub fn at_apply(&mut self, action: impl FnOnce() + Send + Sync + 'static) {
        self.needs_entry = true;
        self.notices.push((self.op_count(), TrackingNotice::Action(Action(Box::new(action)))));
    }

    /// Stores a forwarded call's answers for its marker. `None` means that they are too large to be logged.
    pub fn leave_note(&mut self, note: Option<Bytes>) {
        self.note_bytes += note.as_ref().map_or(0, Bytes::len);
        self.note = Some(note);
    }

    pub(super) fn take_note(&mut self) -> Option<Option<Bytes>> {
        self.note.take()
    }

    pub(super) fn begin_chunk(&mut self) {
        debug_assert!(!self.is_spoiled, "a request would see discarded writes");
        (self.chunk_start, self.needs_entry, self.needs_plan) = ((self.op_count(), self.notices.len()), false, false);
    }

    pub fn chunk_has_written(&self) -> bool {
        self.op_count() > self.chunk_start.0
    }

    /// If the chunk that has just been evaluated needs no entry, removes its notices from the entry and returns them.
    /// § That is decided for the chunk as a whole, since its requests are answered together.
    pub(super) fn take_unlogged(&mut self) -> Option<Vec<TrackingNotice>> {
        if self.needs_entry || self.chunk_has_written() || self.notice_bytes > NOTICE_BYTES_MAX {
            return None;
        }
        self.kept_notices.0 = self.chunk_start.1;
        Some(self.notices.drain(self.chunk_start.1..).map(|(_, notice)| notice).collect())
    }

    pub fn op_count(&self) -> u32 {
        self.chunk.op_count
    }

    /// Whether an earlier request of this entry has changed the watched key.
    pub(crate) fn has_changed(&self, key: &Bytes, database: u8) -> bool {
        self.foreseen.changes(key, database)
    }

    /// Ends a request whose writes are to be logged.
    pub fn keep(&mut self) {
        assert_eq!(self.need.dropped_bytes, 0, "a request whose ops were dropped would be logged in part");
        self.fitting.is_sizing = false;
        self.kept = (self.chunk.op_count, self.chunk.ops.len());
        self.kept_worst_case = self.fitting.worst_case;
        self.kept_notices = (self.notices.len(), self.notice_bytes);
        self.foresee_changes();
        if self.is_brief {
            self.scratch.pass_on_lookups(self.source);
        }
    }

    /// Ends a request and drops its writes. § The writes cannot be removed from the scratch copy, so if there were any,
    /// the entry takes no further request.
    pub fn discard(&mut self) {
        self.is_spoiled |= self.chunk.op_count > self.kept.0 && !planted::is(Bug::StoppedWritesAreKept);
        self.chunk.op_count = self.kept.0;
        self.need.dropped_bytes = 0;
        self.fitting.is_sizing = false;
        self.chunk.ops.truncate(self.kept.1);
        self.fitting.worst_case = self.kept_worst_case;
        self.notices.truncate(self.kept_notices.0);
        self.notice_bytes = self.kept_notices.1;
        self.take_changes();
        if self.has_overrun() {
            self.scratch.take_lookups();
        }
    }

    /// Returns the kept writes as ops without replies, and how much they add to the data.
    ///
    /// After a brief evaluation the scratch copy keeps its keys for the next evaluation. § A spoiled copy is cleared.
    pub(crate) fn finish(mut self) -> (Chunk, u64) {
        self.discard();
        let growth_bytes = if self.is_spoiled { self.kept.1 as u64 } else { self.growth_bytes() };
        if !self.is_brief || self.is_spoiled {
            self.scratch.clear(self.source);
        }
        self.chunk.items.clear();
        let mut placed = 0;
        let mut ops_until = |end: u32| Some(end - std::mem::replace(&mut placed, end)).filter(|count| *count > 0);
        for (first_op, notice) in self.notices.drain(..) {
            self.chunk
                .items
                .extend(ops_until(first_op).map(Item::Evaluated).into_iter().chain([Item::TrackingNotice(notice)]));
        }
        self.chunk.items.extend(ops_until(self.kept.0).map(Item::Evaluated));
        self.chunk
            .items
            .extend((self.notice_bytes > NOTICE_BYTES_MAX).then_some(Item::TrackingNotice(TrackingNotice::Overflowed)));
        (self.chunk, growth_bytes)
    }

    /// Applies an op to the scratch copy. True if the op is a blocking command that has found nothing.
    fn apply(&mut self, op: &Op, number: u32, reply: &mut Reply) -> bool {
        let (keyspace, mut wait) = (self.scratch.keyspace(), None);
        let _ = op::apply_or_wait(op, self.position(number), self.entry, keyspace, reply, &mut wait);
        // § No reservation covers a list of changes that doubles, so the list holds only one op's changes. If the
        // request is discarded after a write, the entry takes no further request that could see them.
        self.foresee_changes();
        wait.is_some()
    }

    /// § A watching transaction later in this entry must see that a key has changed.
    fn foresee_changes(&mut self) {
        if let Some(changes) = self.take_changes() {
            self.foreseen.note(changes, self.watches);
        }
    }

    fn take_changes(&self) -> Option<Vec<Change>> {
        let keyspace = self.scratch.keyspace();
        keyspace.has_changes().then(|| {
            let mut changes = Vec::new();
            keyspace.take_changes(&mut changes);
            changes
        })
    }

    /// The position of op `number`. The entry's log index is not known yet, so its sequence number stands in: the
    /// scratch copy only needs positions to increase.
    fn position(&self, number: u32) -> Position {
        Position { index: self.entry.seq, op: number }
    }
}
