//! Applies a run of ops together: consecutive ops of one command that each add one element to the same key, as a
//! pipeline of LPUSH or HSET makes them. They share the lock, the key's lookup and the growth of a leaf. Hot path.
//!
//! § Replicas divide the same ops into different runs, and replay may use none. So a run leaves the data, the bucket's
//! position, the replies and the events exactly as its ops would one by one.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::slice::from_ref;

use kvorum_keyspace::{Applied, Bucket, INSERTED_AT_ONCE, Keyspace, Position};
use kvorum_protocol::Reply;
use smallvec::SmallVec;

#[cfg(debug_assertions)]
use crate::bound_check::Watch;
use crate::errors::WireError;
use crate::op::EntryFacts;
use crate::outline::{Outline, split_word};
use crate::spec::{DbMut, LOCKED_BYTES_MAX, Occasion, Op, RunApplier, WORK_PER_BODY_BYTE};
use crate::table;

/// § A longer op is applied alone, so that a whole run holds its lock only briefly.
const BODY_BYTES_MAX: usize = LOCKED_BYTES_MAX / WORK_PER_BODY_BYTE / INSERTED_AT_ONCE;

/// The words behind the key, of all ops of a run.
type Words<'a> = SmallVec<&'a [u8], { 2 * INSERTED_AT_ONCE }>;

/// Finds the runs in one entry, and holds the replies of the last run until each op's turn comes.
#[derive(Debug, Default)]
pub struct OpRuns {
    /// No run includes the op with this number, or a later one.
    end: u32,
    replies: [i64; INSERTED_AT_ONCE],
    /// The reply of every op, if the run has failed.
    error: Option<WireError>,
    /// Indexes of `replies`.
    unanswered: Range<usize>,
}

impl OpRuns {
    /// Lets the ops ahead of op number `end` form runs. § An op of a run takes effect before its turn. So the caller
    /// must pass all these ops to [`Self::apply`], and must not answer a read between them.
    pub fn allow_until(&mut self, end: u32) {
        self.end = end;
    }

    /// If `op` is in a run, appends its reply and returns true; the run's first op applies the whole run. Otherwise the
    /// caller must apply `op` alone. `later_ops` are the entry's ops behind `op`.
    #[inline]
    pub fn apply(
        &mut self,
        op: &Op,
        later_ops: &[u8],
        position: Position,
        entry: EntryFacts,
        keyspace: &Keyspace,
        reply: &mut Reply,
    ) -> bool {
        if self.unanswered.is_empty()
            && position.op + 1 < self.end
            && let Some(applier) = table::run_applier(op.code)
            && let Some(run) = OpRun::find(applier, Outline::of(op), later_ops, (self.end - position.op) as usize)
        {
            #[cfg(debug_assertions)]
            let watch = Watch::begin(op, entry, keyspace, reply);
            if let Applied::Done(result) = run.apply(position, entry, keyspace, &mut self.replies[..run.len()]) {
                (self.error, self.unanswered) = (result.err(), 0..run.len());
            }
            #[cfg(debug_assertions)]
            watch.into_iter().for_each(|watch| watch.end(reply));
        }
        let Some(index) = self.unanswered.next() else { return false };
        match &self.error {
            Some(error) => error.reply(reply),
            None => reply.integer(self.replies[index]),
        }
        true
    }
}

/// Two or more ops.
struct OpRun<'a> {
    applier: RunApplier,
    first: Outline<'a>,
    key: &'a [u8],
    words: Words<'a>,
}

impl<'a> OpRun<'a> {
    /// The run of at most `count_max` ops that begins with `first`.
    #[inline(never)]
    fn find(applier: RunApplier, first: Outline<'a>, later_ops: &'a [u8], count_max: usize) -> Option<Self> {
        let later = Outline::all(later_ops).take(count_max.min(INSERTED_AT_ONCE) - 1);
        let mut alike = later.take_while(|op| op.header == first.header && !op.header.is_joint);
        let second = alike.next()?;
        let mut run = Self { applier, first, key: split_word(first.body)?.0, words: Words::new() };
        if run.add(first) && run.add(second) {
            alike.all(|op| run.add(op));
            return Some(run);
        }
        None
    }

    /// Adds the op and returns true, if it is short and consists of the run's key and one element.
    #[inline]
    fn add(&mut self, op: Outline<'a>) -> bool {
        let Some((key, mut rest)) = split_word(op.body) else { return false };
        let start = self.words.len();
        while self.words.len() - start < self.applier.words_per_op
            && let Some((word, behind)) = split_word(rest)
        {
            self.words.push(word);
            rest = behind;
        }
        let is_one_element = self.words.len() - start == self.applier.words_per_op && rest.is_empty();
        let belongs = is_one_element && op.body.len() <= BODY_BYTES_MAX && key == self.key;
        if !belongs {
            self.words.truncate(start);
        }
        belongs
    }

    fn len(&self) -> usize {
        self.words.len() / self.applier.words_per_op
    }

    /// Applies all ops or none. `position` is that of the first op.
    #[inline(never)]
    fn apply(
        &self,
        position: Position,
        EntryFacts { stamp, offset, seq, level, op_shift }: EntryFacts,
        keyspace: &Keyspace,
        replies: &mut [i64],
    ) -> Applied<Result<(), WireError>> {
        let key_slot = self.first.header.key_slot;
        let database = self.first.header.database;
        // § A bucket from a snapshot may hold the first few ops already. Each op then decides alone if it is skipped.
        if keyspace.read(key_slot, Bucket::position) >= position {
            return Applied::Skipped;
        }
        if keyspace.has_expiring_fields() {
            keyspace.thin_due_fields(self.key, database, keyspace.due_at(stamp), position);
        }
        let last = Position { op: position.op + replies.len() as u32 - 1, ..position };
        let body_bytes = self.first.body.len();
        let occasion =
            Occasion { database, number: (seq, position.op.wrapping_add(op_shift)), stamp, offset, level, body_bytes };
        keyspace.apply_together(from_ref(&key_slot), last, |buckets| {
            (self.applier.apply)(self.key, &self.words, &mut DbMut::new(buckets, occasion), replies)
        })
    }
}
