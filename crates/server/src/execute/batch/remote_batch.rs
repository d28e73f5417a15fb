//! A request batch that another node has forwarded to this leader. Hot path.
//!
//! § It gets one attempt and is never forwarded further. The origin routes again whatever has not happened, so the
//! order of a client's commands is kept in one place.

use std::time::Duration;

use bytes::BytesMut;
use kvorum_command::{Run, WireError};
use kvorum_group::OUTCOME_BYTES_MAX;
use kvorum_protocol::REPLY_BYTES_MAX;
use kvorum_raft::CHANNEL_BYTES_MAX;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::ledger::Reservation;

use crate::clients::{ADMITTED_BYTES_MIN, ReadReservation};
use crate::execute::accounting::Accounting;
use crate::execute::batch::request_batch::{BatchContext, RequestBatch, STEP_COUNT_MAX, Step, Task};
use crate::execute::dispatch::{Dispatch, RouteCache, dispatch_keyed, is_splittable};
use crate::forward::{Outgoing, Remainder, Tail, route_after_long_work, target_of, with_same_routes};
use crate::session::ReplyLocation;

/// With so many bytes of replies, the reads at the end of a batch are left for the origin's next call.
const RESPONSE_BYTES: usize = 1 << 20;
/// A reply up to this size always travels in the response.
const TAIL_BYTES_MIN: usize = 64;

/// The replies to a forwarded batch; see `Response::Batch`.
#[derive(Debug)]
pub struct BatchReplies {
    pub data: BytesMut,
    pub ends: Vec<u32>,
    pub remainder: Remainder,
    /// What does not fit `data`.
    pub long: Option<(Vec<Tail>, Outgoing)>,
}

/// Holds a batch back whose first request has no route because of long work here. The origin then sends it again.
async fn await_long_work(context: &BatchContext<'_>) {
    let first = (!context.requests.is_empty()).then(|| context.requests.get(0, context.bytes));
    if let Some(target) =
        first.and_then(|args| target_of(kvorum_command::table::resolve(&args).ok()?, &args, &context.shared.local).ok())
    {
        route_after_long_work(target.key_slot, &context.shared.local).await;
    }
}

impl RequestBatch {
    /// Runs the first of the pass's requests, as many as one batch takes. Replies that would take the data beyond
    /// `whole_bytes_max` are left to be pulled.
    pub async fn answer_forwarded(
        &mut self,
        context: &mut BatchContext<'_>,
        whole_bytes_max: impl Fn() -> usize,
    ) -> BatchReplies {
        let _reservation = loop {
            let reservation = self.attempt(context).await;
            self.reservation = None;
            // Replies to earlier steps leave first, and the origin then sends the read again.
            let Some(shortage) = self.shortage.take().filter(|_| self.steps.is_empty()) else { break reservation };
            context.reply.truncate(0);
            self.reservation = Some(Box::new(Box::pin(ReadReservation::wait(&context.session.client, shortage)).await));
        };
        self.note_slot_requests(Boottime::now(), &context.shared.local);
        let accounting = Accounting::of_peer(context.shared, context.session);
        self.account(accounting, (context.requests, context.bytes), context.reply, Duration::ZERO);
        // § A reply that has begun to reach the client cannot be recovered, so the origin gathers the replies first.
        let reply_bytes = self.buffers.iter().map(|replies| replies.total_len_of(&(0..replies.bytes().len())));
        let is_gathered =
            self.parts.iter().any(|part| part.logs_reads) && reply_bytes.sum::<usize>() <= OUTCOME_BYTES_MAX;
        let replies = self.join_replies(context, if is_gathered { usize::MAX } else { whole_bytes_max() });
        self.clear();
        replies
    }

    /// Returns the reservation for the replies of the writes.
    async fn attempt(&mut self, context: &mut BatchContext<'_>) -> Option<Reservation> {
        with_same_routes(&context.shared.local, || self.collect_forwarded(context));
        if self.steps.is_empty() {
            Box::pin(await_long_work(context)).await;
        }
        if context.session.ticket.is_some() {
            self.prepare_marking(context);
        }
        let began = Boottime::now();
        let mut ran = self.begin(context);
        self.worked += Boottime::now().saturating_since(began);
        if context.reply.total_len() >= ADMITTED_BYTES_MIN {
            ran = Box::pin(self.admit_last_read(ran, context)).await;
        }
        self.truncate(ran);
        let reservation = if self.lists_much() { Box::pin(self.admit_listed(context)).await } else { None };
        if self.steps.iter().any(|step| !matches!(step.location, ReplyLocation::Own { .. })) {
            self.settle_once(context).await;
            self.note_writes(context.session);
        }
        reservation
    }

    fn collect_forwarded(&mut self, context: &BatchContext<'_>) {
        self.clear();
        let mut has_write = false;
        let mut cache = RouteCache::default();
        for request in 0..context.requests.len().min(STEP_COUNT_MAX) {
            let args = context.requests.get(request, context.bytes);
            let dispatch = match kvorum_command::table::resolve(&args) {
                Ok(row) if matches!(row.run, Run::Node(_) | Run::Container) => return,
                Ok(row) => dispatch_keyed(row, &args, context.shared, context.session, &mut cache),
                // The origin runs a newer release.
                Err(error) => Dispatch::Refused { row: None, error },
            };
            match dispatch {
                Dispatch::Refused { error: WireError::Moved { .. } | WireError::ClusterDown, .. } => return,
                // The origin splits it, once it knows that there are several groups.
                Dispatch::Refused { row: Some(row), error } if is_splittable(row, &args, &error) => {
                    return;
                }
                // A delete ahead of it may free enough memory.
                Dispatch::Refused { error: WireError::OutOfMemory, .. } if has_write => return,
                Dispatch::Refused { row, error } => self.push(request, Task::Refused { row, error }),
                Dispatch::Keyed(keyed)
                    if context.session.ticket.is_some_and(|ticket| ticket.group != keyed.group.id()) =>
                {
                    return;
                }
                Dispatch::Keyed(keyed) => {
                    has_write |= keyed.target.code().is_some();
                    cache.group = self.push_keyed(request, keyed, &context.shared.local, context.session);
                }
                _ => return,
            }
        }
    }

    fn join_replies(&mut self, context: &mut BatchContext<'_>, whole_bytes_max: usize) -> BatchReplies {
        let mut ends = Vec::with_capacity(self.steps.len());
        let mut remainder = Remainder::NotDone;
        let own = self.buffers.len();
        self.buffers.push(context.reply.take_replies());
        if self.buffers[own].bytes().len() >= ADMITTED_BYTES_MIN {
            // The buffer's spare capacity would keep the whole allocation alive.
            *context.reply.buffer_mut() = BytesMut::new();
        }
        let bytes = self.buffers.iter().map(|buffer| buffer.bytes().len()).sum::<usize>();
        let mut data = BytesMut::with_capacity(bytes.min(whole_bytes_max) + 64 + 4 * self.steps.len());
        let mut tails = Vec::new();
        let mut spans = Vec::new();
        let mut total_bytes = 0;
        let has_effect = |step: &Step| step.location != ReplyLocation::Pending && !step.changes_nothing();
        let needed_count = self.steps.iter().rposition(has_effect).map_or(0, |last| last + 1);
        for (index, step) in self.steps.iter().enumerate() {
            if index >= needed_count && total_bytes >= RESPONSE_BYTES {
                break;
            }
            let (buffer, mut range) = match step.location {
                ReplyLocation::Pending => (own, 0..0),
                ReplyLocation::Own { start, end } if total_bytes <= REPLY_BYTES_MAX => (own, start..end),
                ReplyLocation::Foreign { buffer, start, end } if total_bytes <= REPLY_BYTES_MAX => {
                    (buffer as usize, start as usize..end as usize)
                }
                // Replies that do not fit a response are lost, so the client must lose its connection.
                ReplyLocation::Unknown | ReplyLocation::Own { .. } | ReplyLocation::Foreign { .. } => {
                    remainder = Remainder::Unknown;
                    break;
                }
            };
            let replies = &self.buffers[buffer];
            let bytes = replies.total_len_of(&range);
            total_bytes += bytes;
            // The origin counts errors by their text, so it needs them whole.
            if data.len() + bytes > whole_bytes_max && bytes > TAIL_BYTES_MIN && replies.bytes()[range.start] != b'-' {
                if total_bytes > CHANNEL_BYTES_MAX {
                    remainder = Remainder::Unknown;
                    break;
                }
                tails.push(Tail { reply: index, bytes: u32::try_from(bytes - 1).expect("a message is below 4 GiB") });
                spans.push((buffer, range.start + 1..range.end));
                range.end = range.start + 1;
            }
            replies.append_to(&mut data, range);
            ends.push(u32::try_from(data.len()).expect("at most two replies' worth of bytes"));
        }
        debug_assert!(ends.len() >= needed_count || remainder == Remainder::Unknown, "a write is reported as not done");
        let long = (!tails.is_empty()).then(|| (tails, Outgoing::new(std::mem::take(&mut self.buffers), &spans)));
        BatchReplies { data, ends, remainder, long }
    }
}
