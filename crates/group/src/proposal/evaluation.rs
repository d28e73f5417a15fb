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
//! (`group/proposal/overlay.rs`). `evaluation/halt.rs` lists the reasons for which a request is given up, and
//! says how a script ends that meets one of its own limits.
//!
//! A chunk needs no entry if its answers are true of the applied data, like those of a plain read. § A chunk needs an
//! entry if it has written or published, has seen a write that is not applied yet, or has met a key or field that
//! expires between the applied stamp and its own.

mod commands;
mod halt;
mod memory;
mod notices;
mod whole;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
pub use halt::Halt;
use kvorum_command::Outline;
use kvorum_command::op::{self, EntryFacts, Op};
use kvorum_keyspace::{Change, Keyspace, Listening, Position, Scratch};
use kvorum_protocol::Reply;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::{Boottime, ProcessorTime, Timestamp};
use kvorum_runtime::ledger::MeteredReservation;
use kvorum_runtime::planted::{self, Bug};
use memory::Memory;
pub use memory::script_peak_bytes;
use notices::Notices;

use crate::credit::Fitting;
use crate::proposal::chunk::Chunk;
use crate::proposal::notice::{Action, TrackingNotice};
use crate::proposal::watches::{Foreseen, Watches};

/// An entry takes no further transaction or script once it reaches this many ops or bytes, or this much processor
/// time.
const OPS_MAX: u32 = 4096;
const BYTES_MAX: usize = 1 << 20;
const TIME_MAX: Duration = Duration::from_millis(10);
/// After this time a brief evaluation takes no further request. After twice this time the running request overruns.
const BRIEF_TIME_MAX: Duration = Duration::from_millis(2);

/// The evaluation of one entry.
#[derive(Debug)]
pub struct Evaluation<'a> {
    entry: EntryFacts,
    view: View<'a>,
    writes: Writes,
    current: CurrentChunk,
    notices: Notices,
    memory: Memory<'a>,
    pace: Pace<'a>,
    watching: Watching<'a>,
}

/// The keys as the entry's next command sees them.
#[derive(Debug)]
struct View<'a> {
    /// The applied data, and the stamp of its last entry.
    source: &'a Keyspace,
    applied: Timestamp,
    /// Copies of the keys that evaluated writes have named.
    scratch: &'a mut Scratch,
    /// The scratch copy held writes of entries in flight when the evaluation began.
    has_overlay: bool,
    /// See [`Lent::blocked`].
    blocked: &'a [KeySlot],
    /// Whether any key is due at the entry's stamp. `None` until a command has read the whole keyspace.
    has_due_keys: Option<bool>,
    /// The source has been found to own every slot.
    owns_all: bool,
}

/// What the entry will log.
#[derive(Debug)]
struct Writes {
    chunk: Chunk,
    /// The number and the bytes of the ops that belong to finished requests.
    kept_count: u32,
    kept_bytes: usize,
    /// The bytes of the notes of all chunks.
    note_bytes: usize,
    /// The scratch copy holds writes that will not be logged.
    is_spoiled: bool,
}

/// The chunk under way, which has the requests of one connection.
#[derive(Debug, Default)]
struct CurrentChunk {
    /// The number of ops before it.
    first_op: u32,
    /// It needs an entry even if it writes nothing.
    needs_entry: bool,
    /// The argument of [`Evaluation::leave_note`].
    note: Option<Option<Bytes>>,
}

/// How long the evaluation may go on.
#[derive(Debug)]
struct Pace<'a> {
    time: ProcessorTime,
    is_brief: bool,
    is_abandoned: &'a AtomicBool,
    /// Why a request has overrun. The entry then takes no further one.
    overrun: Option<Halt>,
}

/// The watched keys that the entry's writes have changed so far.
#[derive(Debug)]
struct Watching<'a> {
    watches: &'a Watches,
    foreseen: Foreseen,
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
        let listening = watches.is_in_use().then(|| scratch.keyspace().listen());
        let has_overlay = !scratch.is_empty();
        let time = if is_brief { ProcessorTime::start_lazily() } else { ProcessorTime::start() };
        let mut evaluation = Self {
            entry,
            view: View { source, applied, scratch, has_overlay, blocked, has_due_keys: None, owns_all: false },
            writes: Writes {
                kept_count: chunk.op_count,
                kept_bytes: chunk.ops.len(),
                chunk,
                note_bytes: 0,
                is_spoiled: false,
            },
            current: CurrentChunk::default(),
            notices: Notices::default(),
            memory: Memory::new(allowance, fitting, reservation),
            pace: Pace { time, is_brief, is_abandoned, overrun: None },
            watching: Watching { watches, foreseen: Foreseen::default(), _listening: listening },
        };
        for number in 0..evaluation.op_count() {
            let op = op::decode(&mut evictions).ok().flatten().expect("the chunk holds as many ops as it counts");
            let key = Outline::of(&op).words().next().expect("an eviction begins with its key");
            // The eviction of a key whose slot has left does nothing.
            if evaluation.view.scratch.load(source, key).is_ok() {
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
        self.writes.is_spoiled
            || self.pace.overrun.is_some()
            || self.is_abandoned()
            || self.writes.kept_count >= OPS_MAX
            || self.writes.kept_bytes + self.writes.note_bytes >= BYTES_MAX
            || self.growth_bytes() > self.memory.allowance.entry_bytes
            || self.has_run_long()
    }

    /// Whether the evaluation has used up its time, or a request has overrun its time or its memory.
    pub(crate) fn has_run_long(&self) -> bool {
        let time_max = if self.pace.is_brief { BRIEF_TIME_MAX } else { TIME_MAX };
        let has_overrun = self.pace.overrun.is_some_and(|halt| halt != Halt::KeyInFlight);
        has_overrun || self.pace.time.has_reached(time_max, Boottime::now())
    }

    /// Whether the evaluation runs on a worker, and so must not take long.
    pub fn is_brief(&self) -> bool {
        self.pace.is_brief
    }

    /// Call this before work that may take long.
    pub fn begin_long_work(&self) -> Result<(), Halt> {
        if self.pace.is_brief { Err(Halt::TooLong) } else { Ok(()) }
    }

    /// Call this when the request needs more memory than it has been allowed.
    pub fn begin_large_work(&self) -> Result<(), Halt> {
        if self.pace.is_brief { Err(Halt::TooLargeForWorker) } else { Ok(()) }
    }

    /// Fails if a brief evaluation has used up its time.
    pub fn check_time(&mut self, now: Boottime) -> Result<(), Halt> {
        if self.pace.is_brief && self.pace.time.has_reached(2 * BRIEF_TIME_MAX, now) {
            Err(Halt::TooLong)
        } else {
            Ok(())
        }
    }

    /// Fails if the result is no longer wanted. A script then stops, and is evaluated anew.
    pub fn check_leadership(&self) -> Result<(), Halt> {
        if self.is_abandoned() { Err(Halt::LeadershipEnds) } else { Ok(()) }
    }

    fn is_abandoned(&self) -> bool {
        self.pace.is_abandoned.load(Ordering::Relaxed)
    }

    /// The bytes of the ops of the request under way.
    pub fn logged_bytes(&self) -> usize {
        self.writes.chunk.ops.len() - self.writes.kept_bytes + self.memory.need.dropped_bytes
    }

    /// How much the entry's writes add to the data.
    pub fn growth_bytes(&self) -> u64 {
        self.view.scratch.growth_bytes()
    }

    /// Whether the current chunk may have written to this key.
    pub fn may_have_written(&self, key: &[u8]) -> bool {
        self.chunk_has_written() && self.view.scratch.holds(key)
    }

    /// Adds a notice for the command that has just run, and that has logged the ops from `first_op` on. § The notice is
    /// reported at that place in the entry, so a read is registered after the writes that it has seen, and before all
    /// others.
    pub fn add_notice(&mut self, first_op: u32, notice: TrackingNotice) {
        self.notices.add(first_op, self.op_count(), notice);
    }

    /// Runs `action` on this node when the ops so far are applied. § It runs only if the request is kept, and must not
    /// wait.
    pub fn at_apply(&mut self, action: impl FnOnce() + Send + Sync + 'static) {
        self.current.needs_entry = true;
        self.notices.add_action(self.op_count(), Action(Box::new(action)));
    }

    /// Stores a forwarded call's answers for its marker. `None` means that they are too large to be logged.
    pub fn leave_note(&mut self, note: Option<Bytes>) {
        self.writes.note_bytes += note.as_ref().map_or(0, Bytes::len);
        self.current.note = Some(note);
    }

    pub(super) fn take_note(&mut self) -> Option<Option<Bytes>> {
        self.current.note.take()
    }

    pub(super) fn begin_chunk(&mut self) {
        debug_assert!(!self.writes.is_spoiled, "a request would see discarded writes");
        self.current.first_op = self.op_count();
        self.current.needs_entry = false;
        self.notices.begin_chunk();
    }

    pub fn chunk_has_written(&self) -> bool {
        self.op_count() > self.current.first_op
    }

    /// If the chunk that has just been evaluated needs no entry, removes its notices from the entry and returns them.
    /// § That is decided for the chunk as a whole, since its requests are answered together.
    pub(super) fn take_unlogged(&mut self) -> Option<Vec<TrackingNotice>> {
        let needs_entry = self.current.needs_entry || self.chunk_has_written() || self.notices.have_overflowed();
        (!needs_entry).then(|| self.notices.take_chunk())
    }

    pub fn op_count(&self) -> u32 {
        self.writes.chunk.op_count
    }

    /// Whether an earlier request of this entry has changed the watched key.
    pub(crate) fn has_changed(&self, key: &Bytes, database: u8) -> bool {
        self.watching.foreseen.changes(key, database)
    }

    /// Ends a request whose writes are to be logged.
    pub fn keep(&mut self) {
        assert_eq!(self.memory.need.dropped_bytes, 0, "a request whose ops were dropped would be logged in part");
        self.memory.fitting.is_sizing = false;
        self.writes.kept_count = self.writes.chunk.op_count;
        self.writes.kept_bytes = self.writes.chunk.ops.len();
        self.memory.kept_worst_case = self.memory.fitting.worst_case;
        self.notices.keep();
        self.foresee_changes();
        if self.pace.is_brief {
            self.view.scratch.pass_on_lookups(self.view.source);
        }
    }

    /// Ends a request and drops its writes. § The writes cannot be removed from the scratch copy, so if there were any,
    /// the entry takes no further request.
    pub fn discard(&mut self) {
        self.writes.is_spoiled |=
            self.writes.chunk.op_count > self.writes.kept_count && !planted::is(Bug::StoppedWritesAreKept);
        self.writes.chunk.op_count = self.writes.kept_count;
        self.memory.need.dropped_bytes = 0;
        self.memory.fitting.is_sizing = false;
        self.writes.chunk.ops.truncate(self.writes.kept_bytes);
        self.memory.fitting.worst_case = self.memory.kept_worst_case;
        self.notices.discard();
        self.take_changes();
    }

    /// Like [`Self::discard`], for a request that was halted.
    pub fn give_up(&mut self, halt: Halt) {
        self.discard();
        if halt.is_overrun() {
            self.pace.overrun = Some(halt);
            // The next evaluation counts the request's hits and misses.
            self.view.scratch.take_lookups();
        }
    }

    /// Returns the kept writes as ops without replies, and how much they add to the data.
    ///
    /// After a brief evaluation the scratch copy keeps its keys for the next evaluation. § A spoiled copy is cleared.
    pub(crate) fn finish(mut self) -> (Chunk, u64) {
        self.discard();
        let growth_bytes = if self.writes.is_spoiled { self.writes.kept_bytes as u64 } else { self.growth_bytes() };
        if !self.pace.is_brief || self.writes.is_spoiled {
            self.view.scratch.clear(self.view.source);
        }
        self.writes.chunk.items.clear();
        self.notices.place_among_ops(self.writes.kept_count, &mut self.writes.chunk.items);
        (self.writes.chunk, growth_bytes)
    }

    /// Applies an op to the scratch copy. True if the op is a blocking command that has found nothing.
    fn apply(&mut self, op: &Op, number: u32, reply: &mut Reply) -> bool {
        let keyspace = self.view.scratch.keyspace();
        let mut wait = None;
        let _ = op::apply_or_wait(op, self.position(number), self.entry, keyspace, reply, &mut wait);
        // § No reservation covers a list of changes that doubles, so the list holds only one op's changes. If the
        // request is discarded after a write, the entry takes no further request that could see them.
        self.foresee_changes();
        wait.is_some()
    }

    /// § A watching transaction later in this entry must see that a key has changed.
    fn foresee_changes(&mut self) {
        if let Some(changes) = self.take_changes() {
            self.watching.foreseen.note(changes, self.watching.watches);
        }
    }

    fn take_changes(&self) -> Option<Vec<Change>> {
        let keyspace = self.view.scratch.keyspace();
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
