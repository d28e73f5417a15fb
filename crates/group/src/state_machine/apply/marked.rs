//! Builds the outcome of a forwarded call from its marker, on a replica that has not proposed the call. Hot path.

use kvorum_command::op::DecodeError;
use kvorum_keyspace::Marking;
use kvorum_protocol::{Protocol, Reply};
use kvorum_runtime::planted::{self, Bug};

use super::EntryRun;
use super::answering::USUAL_REPLY_BYTES;
use crate::outcomes::{MarkedRead, Marker, MarkerKind, OUTCOME_BYTES_MAX};

/// With a margin, so that only `OUTCOME_BYTES_MAX` decides which replies are kept.
const KEPT_BYTES_MAX: usize = OUTCOME_BYTES_MAX + 1024;

impl EntryRun<'_> {
    /// Applies the ops up to the marker's last, and records the call's outcome.
    pub(super) fn apply_marked(&mut self, marker: Marker) -> Result<(), DecodeError> {
        let Marker { call, kind, first_op, op_count, is_resp3, reads, note } = marker;
        self.apply_until(first_op)?;
        let count = op_count as usize + reads.len();
        // § Only the leader has set memory aside for the reply, so a replica must not build more of it than it can
        // keep.
        let mut reply = Reply::kept_up_to(if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 }, KEPT_BYTES_MAX);
        reply.reserve(count * USUAL_REPLY_BYTES);
        self.runs.allow_until(first_op + reads.first().map_or(op_count, |read| read.ops_before));
        let mut reads = reads.iter().peekable();
        let mut ends = Vec::with_capacity(count);
        while ends.len() < count {
            let is_answered = match reads.next_if(|read| first_op + read.ops_before == self.next_op) {
                Some(read) => planted::is(Bug::ReadRunAgainBehindWrite) || self.answer_read(read, &mut reply),
                None => self.apply_next(&mut reply).map(|()| true)?,
            };
            if !is_answered || reply.is_discarded() || reply.total_len() > OUTCOME_BYTES_MAX {
                break;
            }
            ends.push(reply.len() as u32);
        }
        self.apply_until(first_op + op_count)?;
        let goes_on_waiting = match kind {
            MarkerKind::Commands => false,
            MarkerKind::Attempt(awaited) => self.wait.is_some() || self.ignores(awaited.as_deref(), &reply),
        };
        if !goes_on_waiting {
            let outcome = self.state.outcomes.outcome_of(note, &reply.into_replies(), &ends, count);
            self.state.outcomes.record(call, self.index, self.facts.stamp, outcome);
        }
        Ok(())
    }

    /// Answers a read from a marker. False if the command is unknown here, or is long work, which only the leader does.
    fn answer_read(&mut self, read: &MarkedRead, reply: &mut Reply) -> bool {
        // The leader counts its hit or miss.
        let marking = Marking { untouched: true, is_trial: true, ..Marking::default() };
        read.request().is_some_and(|(target, args)| self.read(target, &args, read.database, marking, reply).is_none())
    }
}
