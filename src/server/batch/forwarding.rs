//! The commands of a request batch whose leaders are other nodes. Hot path.
//!
//! Each such node gets one call with its commands in their order. What it has not done stays pending, and is routed again
//! like a chunk that a local group has refused.

use bytes::BytesMut;

use crate::cluster::NodeId;
use crate::protocol::Replies;
use crate::server::batch::request_batch::{Pass, RequestBatch, Step, Task};
use crate::server::client::ReplyLocation;
use crate::server::leader::{Call, CallWriter, Exchange, Remainder, Response, Subject, note_written};

/// A call that is under way, and the steps that it is for.
#[derive(Debug)]
pub struct Forwarded {
    exchange: Exchange,
    steps: Vec<usize>,
}

impl RequestBatch {
    /// Sends all pending steps that are to be forwarded. Those whose node cannot be reached stay pending.
    pub fn forward(&self, pass: &mut Pass<'_>) -> Vec<Forwarded> {
        let mut calls: Vec<(NodeId, Vec<usize>, bool)> = Vec::new();
        for (index, step) in self.steps.iter().enumerate().filter(|(_, step)| step.location == ReplyLocation::Pending) {
            let Task::Forwarded { node, .. } = step.task else { continue };
            let at = calls.iter().position(|(other, ..)| *other == node).unwrap_or_else(|| {
                calls.push((node, Vec::with_capacity(self.steps.len() - index), false));
                calls.len() - 1
            });
            calls[at].1.push(index);
            calls[at].2 |= !step.changes_nothing();
        }
        let send = |(node, steps, has_write): (NodeId, Vec<usize>, bool)| {
            let commands = steps.iter().map(|step| pass.requests.get(self.steps[*step].request, pass.bytes));
            let exchange = Exchange::begin(node, has_write, pass.shared, pass.session)?;
            Some(Forwarded { exchange: exchange.send(Call::Batch, CallWriter::of(commands), pass.session)?, steps })
        };
        calls.into_iter().filter_map(send).collect()
    }

    /// Waits for the responses, and places their replies. Returns whether any step was answered.
    pub async fn await_forwarded(&mut self, calls: Vec<Forwarded>, pass: &mut Pass<'_>) -> bool {
        let mut has_answers = false;
        for Forwarded { mut exchange, steps } in calls {
            let subjects = steps.iter().filter_map(|step| self.steps[*step].task.target());
            let subjects = subjects.map(|target| Subject::KeySlot(target.key_slot));
            let (data, response) = match exchange.receive(subjects, pass.shared).await {
                Some((data, Response::LongBatch { ends, remainder, written, tails }))
                    if tails.iter().all(|tail| tail.reply < steps.len()) =>
                {
                    note_written(&written, pass.session);
                    self.long_replies.add(exchange, &tails, &steps, pass.session);
                    // § `assemble` would send a batch's only buffer as it is, without the tails in between.
                    self.buffers.push(Replies::default());
                    (data, Response::Batch { ends, remainder, written })
                }
                received => exchange.end(received, pass.session),
            };
            let unknown = match response {
                Response::NotDone => continue,
                Response::Batch { ends, remainder, .. } if are_in_range(&ends, steps.len(), data.len()) => {
                    has_answers |= !data.is_empty();
                    pass.shared.stats.node.forwarded_requests.increment(ends.len() as u64);
                    self.place_replies(Replies::from(BytesMut::from(data)), &ends, &steps);
                    if remainder == Remainder::Unknown { &steps[ends.len()..] } else { &[] }
                }
                Response::Unknown
                | Response::Batch { .. }
                | Response::Replied { .. }
                | Response::Evaluated { .. }
                | Response::Long { .. }
                | Response::LongBatch { .. }
                | Response::Waiting { .. }
                | Response::FoundNothing => &steps[..],
            };
            unknown.iter().for_each(|step| self.steps[*step].location = ReplyLocation::Unknown);
        }
        has_answers
    }

    /// Ends the batch ahead of a pending step, if no step from there on has had an effect. The replies so far can then be
    /// sent, instead of piling up while a leader answers large reads a few at a time.
    pub fn cut_at(&mut self, pending: usize) -> bool {
        let can_be_repeated = |step: &Step| step.location == ReplyLocation::Pending || step.changes_nothing();
        let can_cut = pending > 0 && self.steps[pending..].iter().all(can_be_repeated);
        if can_cut {
            self.steps.truncate(pending);
        }
        can_cut
    }
}

fn are_in_range(ends: &[u32], step_count: usize, data_bytes: usize) -> bool {
    ends.len() <= step_count && ends.is_sorted() && ends.last().is_none_or(|end| *end as usize == data_bytes)
}
