//! Answers the chunks that were proposed here, and the reads that ride along with them. Hot path.

use std::time::Duration;

use kvorum_command::op::DecodeError;
use kvorum_command::{Flag, Job, ReadOutcome, Target, WireError};
use kvorum_keyspace::{Keyspace, Marking, Time};
use kvorum_protocol::{OwnedArgs, REPLY_BYTES_MAX, Replies, Reply};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::meter::{self, Span};

use super::EntryRun;
use crate::outcomes::Awaited;
use crate::proposal::{ApplyTimes, Chunk, ChunkJob, ChunkOutcome, EarlyAnswer, Item, Mark, Submission, warm_reads};

/// Space reserved for each reply, which is enough for OK and for most integers.
pub(super) const USUAL_REPLY_BYTES: usize = 12;
/// Limit on the bytes that one chunk's replies copy. Reads stop well below it. A pop cannot be refused for the size of
/// its reply, so a connection that pops more at once is closed.
const REPLIES_BYTES_MAX: usize = u32::MAX as usize;
/// § The replies of pops are at most a few times the size of the data. A chunk whose replies exceed that by this margin
/// is repeating large elements in a way that `command/listing.rs` did not foresee. Its connection is closed too, so
/// that the node survives.
const REPEATED_BYTES_MAX: usize = 256 << 20;
const REPLY_BYTES_PER_STORED_BYTE: usize = 4;
/// An item that takes this long does not share its time with the others of its chunk.
const LONG_ITEM_TIME_MIN: Duration = Duration::from_micros(100);

impl EntryRun<'_> {
    /// Applies a chunk that was proposed here, and answers it (rule (b) of `pending.rs`).
    pub(super) fn answer(&mut self, submission: Submission) -> Result<(), DecodeError> {
        let Submission {
            chunk: Chunk { items, protocol, database, waiter, awaited, mark, trace, early, op_count, .. },
            outcome,
            ..
        } = submission;
        if let Some(early) = early {
            return self.apply_fills(op_count, *early, mark.as_deref());
        }
        // § The writes are committed, so a reply that finds no memory is never an error. Its connection is closed.
        let mut reply = self.state.outcomes.new_reply(protocol);
        let answered_count = items.iter().filter(|item| item.is_answered()).count();
        if answered_count > 0 {
            reply.reserve(answered_count * USUAL_REPLY_BYTES);
        }
        let mut ends = Vec::with_capacity(answered_count);
        let mut jobs = Vec::new();
        let mut times = ApplyTimes::default();
        let bytes_max = REPEATED_BYTES_MAX
            + REPLY_BYTES_PER_STORED_BYTE * (self.state.keyspace.bytes() as usize + self.entry_bytes);
        self.runs.allow_until(self.next_op + items.iter().take_while(|item| matches!(item, Item::Op)).count() as u32);
        warm_reads(&items, &self.state.keyspace, database);
        for item in items {
            if reply.len() > bytes_max {
                reply = Reply::discard();
            }
            match item {
                Item::Op => self.apply_next(&mut reply)?,
                Item::Deferred => (),
                Item::Silent => {
                    self.apply_next(&mut Reply::discard())?;
                    continue;
                }
                Item::Evaluated(count) => {
                    (0..count).try_for_each(|_| self.apply_next(&mut Reply::discard()))?;
                    continue;
                }
                Item::TrackingNotice(notice) => {
                    let time = Time::new(self.facts.stamp, self.facts.stamp);
                    self.report.add_notice(notice, self.next_op, &self.state.keyspace, time);
                    continue;
                }
                Item::Read { target, args, marking } => {
                    if let Some(job) = self.read(target, &args, database, marking, &mut reply) {
                        jobs.push(ChunkJob { item: ends.len(), job });
                    }
                }
            }
            if reply.len() > REPLIES_BYTES_MAX {
                reply = Reply::discard();
            }
            if self.is_long {
                self.time_item(ends.len(), &mut times);
            }
            ends.push(reply.len() as u32);
        }
        times.shared += self.take_time();
        self.report.send();
        self.memory.reply_bytes += (reply.memory_bytes() + size_of_val(&ends[..])) as u64;
        let waiters = &self.state.waiters;
        let wait = self.wait.take();
        match (waiter, wait) {
            (Some(id), Some(wait)) => {
                // The connection has reserved the memory of its registration.
                meter::set_aside(|| waiters.keep_waiting(id, outcome, Some((*wait, reply.take()))));
            }
            (Some(id), None) if self.ignores(awaited.as_deref(), &reply) => waiters.keep_waiting(id, outcome, None),
            (_, _) => {
                waiter.into_iter().for_each(|id| waiters.note_served(id));
                let is_lost = reply.is_discarded();
                let replies = reply.into_replies();
                if let Some(mark) = mark {
                    let known_count = if is_lost { 0 } else { jobs.first().map_or(ends.len(), |job| job.item) };
                    self.keep_outcome(*mark, &replies, &ends[..known_count]);
                }
                if let Some(trace) = trace {
                    trace.note_applied();
                }
                let replied = ChunkOutcome::Replied { entry: self.facts.seq, replies, ends, jobs, times };
                // The connection may be gone. The ops stay applied.
                drop(outcome.send(if is_lost { ChunkOutcome::Unknown } else { replied }));
            }
        }
        Ok(())
    }

    fn take_time(&mut self) -> Duration {
        let now = Boottime::now();
        now.saturating_since(std::mem::replace(&mut self.timed_until, now))
    }

    #[cold]
    fn time_item(&mut self, item: usize, times: &mut ApplyTimes) {
        match self.take_time() {
            // The list is short beside the memory of the items.
            took if took >= LONG_ITEM_TIME_MIN => meter::set_aside(|| times.long_items.push((item, took))),
            took => times.shared += took,
        }
    }

    /// Applies a chunk that was answered early. § Its keys leave the table of fills only behind its ops.
    fn apply_fills(&mut self, op_count: u32, mut early: EarlyAnswer, mark: Option<&Mark>) -> Result<(), DecodeError> {
        (0..op_count).try_for_each(|_| self.apply_next(&mut Reply::discard()))?;
        self.report.send();
        if let Some((mark, outcome)) = mark.zip(early.outcome.take()) {
            // The table limits the sum of all outcomes.
            meter::set_aside(|| self.state.outcomes.record(mark.ticket.id, self.index, self.facts.stamp, outcome));
        }
        early.is_applied = true;
        self.take_time();
        Ok(())
    }

    /// Keeps the replies of a forwarded call, in case its response is lost.
    pub(super) fn keep_outcome(&self, mark: Mark, replies: &Replies, ends: &[u32]) {
        let outcomes = &self.state.outcomes;
        // A large outcome asks the ledger, and the table limits the sum of all outcomes.
        meter::set_aside(|| {
            let kept = outcomes.outcome_of(mark.note, replies, ends, mark.reply_count);
            outcomes.record(mark.ticket.id, self.index, self.facts.stamp, kept);
        });
    }

    /// Whether a waiter goes on waiting although its attempt has failed.
    pub(super) fn ignores(&self, awaited: Option<&Awaited>, reply: &Reply) -> bool {
        awaited.is_some_and(|awaited| awaited.ignores(reply.buffer(), &self.state.keyspace, self.facts.stamp))
    }

    /// Answers a ride-along read, or returns a job if the reply takes long to compute. § The read is answered in log
    /// order and at the entry's stamp, and never consults a clock.
    pub(super) fn read(
        &mut self,
        target: Target,
        args: &OwnedArgs,
        database: u8,
        marking: Marking,
        reply: &mut Reply,
    ) -> Option<Box<Job>> {
        if reply.total_len() > REPLY_BYTES_MAX {
            WireError::ReplyTooLarge.reply(reply);
            return None;
        }
        let keyspace = &self.state.keyspace;
        let time = Time { marking, offset: self.facts.offset, ..Time::new(self.facts.stamp, self.facts.stamp) };
        // If there is no outcome, the slot has left the group, and the empty reply re-routes the read.
        let outcome = Keyspace::read_between_ops(|| {
            if target.row.has(Flag::Blocking) {
                let span = Span::begin();
                let (outcome, wait) = target.read_or_wait(&args.args(), keyspace, database, time, reply)?;
                self.wait = wait;
                if self.wait.is_some() {
                    // The answer is the list of awaited keys, which the connection has reserved with its registration.
                    self.memory.reply_bytes += span.net_bytes();
                }
                Some(outcome)
            } else if target.may_lock_for_long(&args.args()) {
                let span = Span::begin();
                let outcome =
                    self.refusably(reply, |reply| target.read(&args.args(), keyspace, database, time, reply))?;
                if let Some(ReadOutcome::Compute(_)) = outcome {
                    // A job for many keys has asked the reply's meter for its memory.
                    self.memory.reply_bytes += span.net_bytes();
                }
                outcome
            } else {
                target.read(&args.args(), keyspace, database, time, reply)
            }
        })?;
        match outcome {
            ReadOutcome::Done => None,
            ReadOutcome::Due => unreachable!("nothing is due at clock = stamp"),
            // § The job's clones would make the entry's later ops copy, and there is no memory for those copies.
            ReadOutcome::Compute(job) if self.lacks_memory_to_copy(reply) => {
                self.refusably(reply, |reply| job.run(reply));
                None
            }
            ReadOutcome::Compute(job) => {
                self.state.register_job(&job);
                Some(job)
            }
        }
    }

    /// § `copies.rs` finds the memory to copy each value once. But every job holds a version of its own, so an entry in
    /// which reads and writes alternate copies a value again and again. Those copies may take only the spare memory.
    fn lacks_memory_to_copy(&self, reply: &Reply) -> bool {
        self.state.apply_memory.copies.is_short_of_memory()
            || self.memory.unbounded_bytes(reply) > self.state.keyspace.spare_bytes()
    }

    /// Runs a read that can take much memory. A lack of that is the read's error, and does not close the connection.
    fn refusably<T>(&self, reply: &mut Reply, read: impl FnOnce(&mut Reply) -> T) -> Option<T> {
        let start = reply.len();
        let usual = reply.meter().filter(|_| !reply.is_discarded())?;
        reply.set_meter(self.state.outcomes.refusable_memory());
        let result = read(reply);
        let has_capacity = reply.end_meter(start);
        if !has_capacity {
            WireError::NoMemoryLeft.reply(reply);
        }
        reply.set_meter(usual);
        has_capacity.then_some(result)
    }
}
