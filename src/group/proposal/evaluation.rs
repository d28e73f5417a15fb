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
//! (`group/proposer/overlay.rs`).
//!
//! A chunk needs no entry if its answers are true of the applied data, like those of a plain read. § It needs one if it
//! has written or published, has seen a write that is not applied yet, or has met a key or field that expires between
//! the applied stamp and its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;

use crate::clock::{Boottime, ProcessorTime, Timestamp};
use crate::command::op::{self, EntryFacts, Op};
use crate::command::{self, OpCode, Outline, Peak, ReadOutcome, Target, WireError};
use crate::group::credit::Fitting;
use crate::group::proposal::chunk::{Chunk, Item};
use crate::group::proposal::cue::{Action, Cue};
use crate::group::proposal::watches::Watches;
use crate::keyspace::{Change, Keyspace, Listening, Lookup, Marking, NotOwned, Position, Scratch, Time};
use crate::planted::{self, Bug};
use crate::protocol::{Args, Protocol, Reply, ReplyMeter};
use crate::slot::KeySlot;

/// An entry takes no further transaction or script once it reaches this many ops or bytes, or this much processor
/// time.
const OPS_MAX: u32 = 4096;
const BYTES_MAX: usize = 1 << 20;
const TIME_MAX: Duration = Duration::from_millis(10);
/// After this time a brief evaluation takes no further request. After twice this time the running request overruns.
const BRIEF_TIME_MAX: Duration = Duration::from_millis(2);
/// Limit on the work of one write in a brief evaluation, in the unit of `op::extra_bytes_max`.
const BRIEF_WORK_BYTES_MAX: usize = 4 << 20;
/// Limit on the memory of an entry's cues, since a script can read any number of keys.
const CUE_BYTES_MAX: usize = 64 << 20;

/// The evaluation of one entry.
#[derive(Debug)]
pub struct Evaluation<'a> {
    source: &'a Keyspace,
    watches: &'a Watches,
    scratch: &'a mut Scratch,
    entry: EntryFacts,
    applied: Timestamp,
    blocked: &'a [KeySlot],
    is_abandoned: &'a AtomicBool,
    allowance: Allowance,
    fitting: &'a mut Fitting,
    /// The last write was not run, because the nodes may lack the memory for it.
    has_refused: bool,
    /// The writes so far.
    chunk: Chunk,
    /// The number and the bytes of the ops that belong to finished requests.
    kept: (u32, usize),
    kept_peak: Peak,
    /// The scratch copy holds writes that will not be logged.
    is_spoiled: bool,
    /// The cues, each with the number of the op that it precedes.
    cues: Vec<(u32, Cue)>,
    cue_bytes: usize,
    /// Like `kept`, for the cues.
    kept_cues: (usize, usize),
    /// The numbers of ops and of cues ahead of the chunk under way.
    chunk_start: (u32, usize),
    /// The chunk under way needs an entry even if it writes nothing.
    needs_entry: bool,
    /// The scratch copy held writes of entries in flight when the evaluation began.
    has_overlay: bool,
    /// What [`Self::leave_note`] was given for the chunk under way.
    note: Option<Option<Bytes>>,
    note_bytes: usize,
    time: ProcessorTime,
    is_brief: bool,
    has_overrun: bool,
    is_blocked: bool,
    _listening: Option<Listening>,
}

/// What a group lends to an evaluation.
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

/// An evaluation holds up its group's writes, so its replies are only limited, and never wait for room.
#[derive(Debug)]
struct ReplyLimit(usize, Arc<dyn ReplyMeter>);

impl ReplyMeter for ReplyLimit {
    fn add(&self, bytes: usize) -> bool {
        self.1.add(bytes)
    }

    fn capacity_for(&self, bytes: usize) -> usize {
        self.1.capacity_for(bytes)
    }

    fn bytes_max(&self) -> usize {
        self.0
    }
}

/// Where a read finds its keys.
#[derive(Debug, Clone, Copy)]
enum Keys {
    Applied,
    Copies,
}

impl<'a> Evaluation<'a> {
    /// `chunk` may hold evictions, which then go ahead of all else.
    pub(in crate::group) fn new(lent: Lent<'a>, entry: EntryFacts, mut chunk: Chunk) -> Self {
        // A chunk of evictions has only the feature level that its own ops need, so set the entry's level.
        chunk.level = entry.level;
        let Lent { source, watches, scratch, applied, blocked, is_abandoned, allowance, fitting, is_brief } = lent;
        debug_assert!(blocked.is_sorted(), "blocked key slots are searched by bisection");
        scratch.begin_entry(entry.seq);
        fitting.room.is_for_evaluation = true;
        scratch.link_like(source);
        let mut evictions = Bytes::copy_from_slice(chunk.op_bytes());
        let mut evaluation = Self {
            _listening: watches.is_in_use().then(|| scratch.keyspace().listen()),
            has_overlay: !scratch.is_empty(),
            source,
            watches,
            scratch,
            entry,
            applied,
            blocked,
            is_abandoned,
            allowance,
            kept_peak: fitting.peak,
            fitting,
            has_refused: false,
            kept: (chunk.op_count, chunk.ops.len()),
            chunk,
            is_spoiled: false,
            cues: Vec::new(),
            cue_bytes: 0,
            kept_cues: (0, 0),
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
    pub(in crate::group) fn has_run_long(&self) -> bool {
        let time_max = if self.is_brief { BRIEF_TIME_MAX } else { TIME_MAX };
        self.has_overrun || self.time.has_reached(time_max, Boottime::now())
    }

    /// Whether the evaluation runs on a worker, and so must not take long.
    pub(crate) fn is_brief(&self) -> bool {
        self.is_brief
    }

    /// Whether a request was discarded that has to be evaluated on another thread, with no entry in flight.
    pub(crate) fn has_overrun(&self) -> bool {
        self.has_overrun || self.is_blocked
    }

    /// Call this before work that may take long. An error means that the request has overrun and must be discarded. The
    /// error is `NotOwned`, as for a slot that has moved, because the request is sent again in both cases.
    pub(crate) fn begin_long_work(&mut self) -> Result<(), NotOwned> {
        self.has_overrun |= self.is_brief;
        if self.has_overrun { Err(NotOwned) } else { Ok(()) }
    }

    /// Like [`Self::begin_long_work`], if the time of a brief evaluation is up.
    pub(crate) fn check_time(&mut self, now: Boottime) -> Result<(), NotOwned> {
        if self.is_brief && self.time.has_reached(2 * BRIEF_TIME_MAX, now) { self.begin_long_work() } else { Ok(()) }
    }

    /// Whether the leadership has ended or is being handed over. A script then stops, and is evaluated anew.
    pub fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    /// The bytes of the ops of the request under way.
    pub fn logged_bytes(&self) -> usize {
        self.chunk.ops.len() - self.kept.1
    }

    /// How much the entry's writes add to the data.
    pub fn growth_bytes(&self) -> u64 {
        self.scratch.growth_bytes()
    }

    /// Whether the writes so far have used up the memory that the limit leaves them.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.growth_bytes() > self.allowance.request_bytes
    }

    /// After an error of [`Self::run`]: whether the request must be answered with OOM instead of being sent again.
    pub(crate) fn take_refusal(&mut self) -> bool {
        std::mem::take(&mut self.has_refused)
    }

    /// The request could not run with `free_bytes`. True if it has overrun, and will wait until more is free. § A
    /// script that allocates without end must not empty a cache, so that ends at a third of what evictions could free.
    pub(crate) fn awaits_more_than(&mut self, free_bytes: u64) -> bool {
        let may_wait = free_bytes <= (self.fitting.room.hoped_bytes() / 3).min(self.fitting.awaited_bytes_max);
        if may_wait {
            (self.fitting.lacked, self.has_overrun) = (Some(Peak::working(free_bytes)), true);
        }
        may_wait
    }

    /// Whether the current chunk may have written to this key.
    pub(crate) fn may_have_written(&self, key: &[u8]) -> bool {
        self.chunk_has_written() && self.scratch.holds(key)
    }

    /// Whether the key exists now.
    pub fn exists(&mut self, key: &[u8], database: u8) -> Result<bool, NotOwned> {
        self.check_not_blocked(|| [KeySlot::of_key(key)])?;
        let keyspace = if self.reads_copy_of(key) { self.scratch.keyspace() } else { self.source };
        let time = Time::new(self.applied, self.stamp());
        let found = keyspace.read_owned(KeySlot::of_key(key), database, |bucket| match bucket.peek(key, time) {
            Lookup::Hit(_) => (true, false),
            Lookup::Miss => (false, false),
            Lookup::Due => (false, true),
        });
        let (exists, is_due) = found.ok_or(NotOwned)?;
        self.needs_entry |= is_due;
        Ok(exists)
    }

    /// All keys as they are now, for a command that reads the whole keyspace.
    pub fn whole(&mut self) -> Result<&Keyspace, NotOwned> {
        self.begin_long_work()?;
        self.scratch.load_all(self.source)?;
        self.note_read_of_copies();
        if !self.needs_entry {
            let mut due = Vec::new();
            self.source.collect_due_keys(self.stamp(), 1, &mut KeySlot::of_key(b""), &mut due);
            self.needs_entry = !due.is_empty();
        }
        Ok(self.scratch.keyspace())
    }

    /// Runs a command with keys, and appends its reply. A blocking command does not wait.
    pub fn run(
        &mut self,
        target: Target,
        args: &Args<'_>,
        (database, marking): (u8, Marking),
        reply: &mut Reply,
    ) -> Result<(), NotOwned> {
        let keys = || command::keys_of(target.row, args);
        self.check_not_blocked(|| keys().map(KeySlot::of_key))?;
        if target.row.check_reach.is_some() {
            self.load_reach(target, args)?;
        } else if target.row.follows_links {
            keys().try_for_each(|key| self.load_with_links(key, database))?;
        } else if target.code().is_none() && !keys().any(|key| self.scratch.holds(key)) {
            // No evaluated write has changed these keys, so they need no copy.
            return self.read(Keys::Applied, target, args, (database, marking), reply);
        }
        keys().try_for_each(|key| self.scratch.load(self.source, key))?;
        if let Some(code) = target.code() {
            return self.write(code, target, args, database, reply);
        }
        self.note_read_of_copies();
        self.read(Keys::Copies, target, args, (database, marking), reply)?;
        let time = Time { marking, ..Time::new(self.stamp(), self.stamp()) };
        keys().for_each(|key| self.source.note_read(key, database, time));
        Ok(())
    }

    /// Adds a cue for the command that has just run, and that has logged the ops from `first_op` on. § It is reported
    /// at that place in the entry, so a read is registered behind the writes that it has seen, and ahead of all others.
    pub fn add_cue(&mut self, first_op: u32, cue: Cue) {
        self.cue_bytes += cue.bytes();
        let lacks_op = matches!(cue, Cue::Author(_)) && first_op == self.op_count();
        if self.cue_bytes <= CUE_BYTES_MAX && !lacks_op {
            self.cues.push((first_op, cue));
        }
    }

    /// Runs `action` on this node when the ops so far are applied. § It runs only if the request is kept, and must not
    /// wait.
    pub fn at_apply(&mut self, action: impl FnOnce() + Send + Sync + 'static) {
        self.needs_entry = true;
        self.cues.push((self.op_count(), Cue::Action(Action(Box::new(action)))));
    }

    /// Stores a forwarded call's answers for its marker. `None` means that they are too large to be logged.
    pub(crate) fn leave_note(&mut self, note: Option<Bytes>) {
        self.note_bytes += note.as_ref().map_or(0, Bytes::len);
        self.note = Some(note);
    }

    pub(super) fn take_note(&mut self) -> Option<Option<Bytes>> {
        self.note.take()
    }

    pub(super) fn begin_chunk(&mut self) {
        (self.chunk_start, self.needs_entry) = ((self.op_count(), self.cues.len()), false);
    }

    pub(crate) fn chunk_has_written(&self) -> bool {
        self.op_count() > self.chunk_start.0
    }

    /// If the chunk that has just been evaluated needs no entry, removes its cues from the entry and returns them.
    /// § That is decided for the chunk as a whole, since its requests are answered together.
    pub(super) fn take_unlogged(&mut self) -> Option<Vec<Cue>> {
        if self.needs_entry || self.chunk_has_written() || self.cue_bytes > CUE_BYTES_MAX {
            return None;
        }
        self.kept_cues.0 = self.chunk_start.1;
        Some(self.cues.drain(self.chunk_start.1..).map(|(_, cue)| cue).collect())
    }

    pub fn op_count(&self) -> u32 {
        self.chunk.op_count
    }

    /// Runs FLUSHDB, or FLUSHALL if `database` is `None`.
    pub fn flush(&mut self, database: Option<u8>) -> Result<(), NotOwned> {
        self.whole()?;
        let (position, keyspace) = (self.position(self.chunk.op_count), self.scratch.keyspace());
        KeySlot::all().for_each(|key_slot| match database {
            Some(database) => keyspace.flush_database(key_slot, database, position),
            None => keyspace.flush(key_slot, position),
        });
        self.chunk.database = database.unwrap_or(0);
        let code = if database.is_some() { OpCode::FLUSH } else { OpCode::FLUSH_ALL };
        self.chunk.push_silent(code, KeySlot::new(0).expect("0 is a key slot"), |_| ());
        Ok(())
    }

    /// Ends a request whose writes are to be logged.
    pub fn keep(&mut self) {
        self.kept = (self.chunk.op_count, self.chunk.ops.len());
        self.kept_peak = self.fitting.peak;
        self.kept_cues = (self.cues.len(), self.cue_bytes);
        // § A watching transaction later in this entry must see that a key has changed. Watches are broken only here,
        // or a transaction that overruns would break its own watch.
        if let Some(changes) = self.take_changes() {
            self.watches.note(&changes);
        }
        if self.is_brief {
            self.scratch.pass_on_lookups(self.source);
        }
    }

    /// Ends a request and drops its writes. § The writes cannot be removed from the scratch copy, so if there were any,
    /// the entry takes no further request.
    pub fn discard(&mut self) {
        self.is_spoiled |= self.chunk.op_count > self.kept.0 && !planted::is(Bug::StoppedWritesAreKept);
        self.chunk.op_count = self.kept.0;
        self.chunk.ops.truncate(self.kept.1);
        self.fitting.peak = self.kept_peak;
        self.cues.truncate(self.kept_cues.0);
        self.cue_bytes = self.kept_cues.1;
        self.take_changes();
        if self.has_overrun() {
            self.scratch.take_lookups();
        }
    }

    /// Returns the kept writes as ops without replies, and how much they add to the data.
    ///
    /// After a brief evaluation the scratch copy keeps its keys for the next one, § unless it is spoiled.
    pub(in crate::group) fn finish(mut self) -> (Chunk, u64) {
        self.discard();
        let growth_bytes = if self.is_spoiled { self.kept.1 as u64 } else { self.growth_bytes() };
        if !self.is_brief || self.is_spoiled {
            self.scratch.clear(self.source);
        }
        self.chunk.items.clear();
        let mut placed = 0;
        for (first_op, cue) in self.cues.drain(..) {
            self.chunk.items.extend((placed..first_op).map(|_| Item::Silent).chain([Item::Cue(cue)]));
            placed = first_op;
        }
        self.chunk.items.extend((placed..self.kept.0).map(|_| Item::Silent));
        self.chunk.items.extend((self.cue_bytes > CUE_BYTES_MAX).then_some(Item::Cue(Cue::Overflowed)));
        (self.chunk, growth_bytes)
    }

    /// § A command on a time series may read and change the keys that it is linked to, without naming them.
    fn load_with_links(&mut self, key: &[u8], database: u8) -> Result<(), NotOwned> {
        self.scratch.load(self.source, key)?;
        let Some(series) = self.scratch.keyspace().stored_series(key, database) else { return Ok(()) };
        for other in series.linked_keys() {
            if self.source.links_across_slots() || KeySlot::of_key(other) == KeySlot::of_key(key) {
                self.check_not_blocked(|| [KeySlot::of_key(other)])?;
                self.scratch.load(self.source, other)?;
            }
        }
        Ok(())
    }

    /// Loads what a command such as SORT may read beside the keys that it names.
    #[cold]
    fn load_reach(&mut self, target: Target, args: &Args<'_>) -> Result<(), NotOwned> {
        self.begin_long_work()?;
        match command::check_reach(target.row, args) {
            Ok(()) => self.scratch.load_key_slot(self.source, target.key_slot),
            Err(_) => self.scratch.load_all(self.source),
        }
    }

    fn write(
        &mut self,
        code: OpCode,
        target: Target,
        args: &Args<'_>,
        database: u8,
        reply: &mut Reply,
    ) -> Result<(), NotOwned> {
        let (start, number, stamp) = (self.chunk.ops.len(), self.chunk.op_count, self.stamp());
        self.chunk.database = database;
        let planned: Result<(), WireError> =
            self.chunk.push_op(code, target.key_slot, 0, |writer| target.plan(args, stamp, writer));
        if let Err(error) = planned {
            error.reply(reply);
            return Ok(());
        }
        if self.is_brief {
            let (bytes, keyspace) = (&self.chunk.ops[start..], self.scratch.keyspace());
            let work_bytes =
                op::extra_bytes_in(bytes, keyspace).saturating_add(op::expiry_bytes(bytes, keyspace, stamp));
            if work_bytes > BRIEF_WORK_BYTES_MAX {
                self.begin_long_work()?;
            }
        }
        if let Err(error) = self.fit_write(start) {
            // The op has not run, so the scratch copy is not spoiled by it.
            self.chunk.ops.truncate(start);
            self.chunk.op_count = number;
            return Err(error);
        }
        let op = op::decode(&mut Bytes::copy_from_slice(&self.chunk.ops[start..]));
        let mark = reply.len();
        let found_nothing = self.apply(&op.ok().flatten().expect("it was just encoded"), number, reply);
        // In RESP2 these two commands answer a timeout with a null array, but answer like LMOVE when they cannot wait.
        if found_nothing && reply.protocol() == Protocol::Resp2 && matches!(target.row.name, "blmove" | "brpoplpush") {
            reply.truncate(mark);
            reply.null();
        }
        Ok(())
    }

    /// Applies an op to the scratch copy. True if the op is a blocking command that has found nothing.
    fn apply(&mut self, op: &Op, number: u32, reply: &mut Reply) -> bool {
        let (keyspace, mut wait) = (self.scratch.keyspace(), None);
        let _ = op::apply_or_wait(op, self.position(number), self.entry, keyspace, reply, &mut wait);
        wait.is_some()
    }

    fn take_changes(&self) -> Option<Vec<Change>> {
        let keyspace = self.scratch.keyspace();
        keyspace.has_changes().then(|| {
            let mut changes = Vec::new();
            keyspace.take_changes(&mut changes);
            changes
        })
    }

    fn check_not_blocked<I>(&mut self, key_slots: impl FnOnce() -> I) -> Result<(), NotOwned>
    where
        I: IntoIterator<Item = KeySlot>,
    {
        let blocked = self.blocked;
        if blocked.is_empty() || key_slots().into_iter().all(|key_slot| blocked.binary_search(&key_slot).is_err()) {
            return Ok(());
        }
        self.is_blocked = true;
        Err(NotOwned)
    }

    fn reads_copy_of(&mut self, key: &[u8]) -> bool {
        let is_held = self.scratch.holds(key);
        if is_held {
            self.note_read_of_copies();
        }
        is_held
    }

    fn note_read_of_copies(&mut self) {
        self.needs_entry |= (self.has_overlay || self.op_count() > 0) && !planted::is(Bug::UnloggedSeesUncommitted);
    }

    fn read(
        &mut self,
        keys: Keys,
        target: Target,
        args: &Args<'_>,
        (database, marking): (u8, Marking),
        reply: &mut Reply,
    ) -> Result<(), NotOwned> {
        let keyspace = match keys {
            Keys::Applied => self.source,
            Keys::Copies => self.scratch.keyspace(),
        };
        let stamp = if self.needs_entry || self.chunk_has_written() { self.stamp() } else { self.applied };
        let (mark, time) = (reply.len(), Time { marking, ..Time::new(stamp, self.stamp()) });
        match target.read(args, keyspace, database, time, reply).ok_or(NotOwned)? {
            ReadOutcome::Done => (),
            ReadOutcome::Compute(job) => {
                self.begin_long_work()?;
                if let Some(meter) = reply.meter() {
                    reply.set_meter(Arc::new(ReplyLimit(self.allowance.reply_bytes, meter)));
                }
                job.run(reply);
            }
            // § Only the log may say that a key has expired.
            ReadOutcome::Due => {
                assert!(!std::mem::replace(&mut self.needs_entry, true), "nothing is due at the entry's own stamp");
                reply.truncate(mark);
                return self.read(keys, target, args, (database, marking), reply);
            }
        }
        Ok(())
    }

    /// § Checks the memory for the op at `start` before it runs on the scratch copy. Only an evaluation on another
    /// thread may go beyond the group's credit, since the proposer then asks for a loan. A request that has to wait for
    /// memory overruns.
    fn fit_write(&mut self, start: usize) -> Result<(), NotOwned> {
        let op = Outline::all(&self.chunk.ops[start..]).next().expect("it was just encoded");
        self.fitting.limit_kept(self.scratch.growth_bytes());
        if self.fitting.try_add_next(op, self.scratch.keyspace()) {
            return Ok(());
        }
        if !self.is_brief && self.fitting.try_add_measured(op, self.scratch.keyspace()) {
            return Ok(());
        }
        self.has_overrun |= self.is_brief || self.fitting.lacked.is_some();
        self.has_refused = !self.has_overrun;
        Err(NotOwned)
    }

    /// The position of op `number`. The entry's log index is not known yet, so its sequence number stands in: the
    /// scratch copy only needs positions to increase.
    fn position(&self, number: u32) -> Position {
        Position { index: self.entry.seq, op: number }
    }
}
