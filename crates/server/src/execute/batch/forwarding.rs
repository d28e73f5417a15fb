//! The commands of a request batch whose leaders are other nodes. Hot path.
//!
//! Each such node gets one call for each group that the batch writes to, and one for the reads of its other groups.
//! What it has not done stays pending, and is routed again like a chunk that a local group has refused.

use bytes::{Bytes, BytesMut};
use kvorum_command::WireError;
use kvorum_protocol::Replies;
use kvorum_topology::{GroupId, NodeId};
use smallvec::SmallVec;

use crate::execute::batch::marking::recovered_response;
use crate::execute::batch::request_batch::{BatchContext, RequestBatch, Task};
use crate::forward::{Call, CallWriter, Exchange, Purpose, Remainder, Response, Subject, note_written};
use crate::session::ReplyLocation;

/// The most calls, and so the most channels, that one client has to one node. Further groups wait for the next round.
pub const CALLS_PER_NODE_MAX: usize = 8;

/// A call that is under way, and the steps that it is for.
#[derive(Debug)]
pub struct Forwarded {
    exchange: Exchange,
    steps: Vec<usize>,
}

impl RequestBatch {
    /// Sends all pending steps that are to be forwarded. Those whose node cannot be reached stay pending.
    pub async fn forward(&mut self, context: &mut BatchContext<'_>) -> Vec<Forwarded> {
        let mut sent = Vec::new();
        for (node, purpose, steps) in self.divide_into_calls(context) {
            debug_assert!(
                purpose != Purpose::Read || steps.iter().all(|step| self.steps[*step].changes_nothing()),
                "a write is forwarded in a call that may be repeated"
            );
            let Some(mut exchange) = Exchange::begin(node, purpose, &context.shared.forwarder(), context.session).await
            else {
                continue;
            };
            let args_of = |step: &usize| context.requests.get(self.steps[*step].request, context.bytes);
            let commands = CallWriter::of(steps.iter().map(args_of));
            let target = self.steps[steps[0]].task.target().expect("a forwarded step has a key");
            match exchange
                .announce(commands.bytes(), Subject::KeySlot(target.key_slot), &context.shared.forwarder())
                .await
            {
                Some(true) => {
                    let exchange = exchange.send(Call::Batch, commands, context.session);
                    sent.extend(exchange.map(|exchange| Forwarded { exchange, steps }));
                }
                // The others stay pending.
                Some(false) => {
                    let largest = *steps.iter().max_by_key(|step| args_of(step).span()).expect("a call has a step");
                    let start = context.reply.len();
                    WireError::NoMemoryLeft.reply(context.reply);
                    self.steps[largest].location = ReplyLocation::Own { start, end: context.reply.len() };
                    exchange.keep(context.session);
                }
                None => (),
            }
        }
        sent
    }

    fn divide_into_calls(&self, context: &BatchContext<'_>) -> Vec<(NodeId, Purpose, Vec<usize>)> {
        let topology = context.shared.local.control.replicas.topology();
        let pending = self.steps.iter().enumerate().filter_map(|(index, step)| match (&step.task, step.location) {
            (Task::Forwarded { target, node }, ReplyLocation::Pending) => {
                Some((index, *node, topology.group_of(target.key_slot.slot())))
            }
            (_, _) => None,
        });
        let mut written = SmallVec::<GroupId, 8>::new();
        for (index, _, group) in pending.clone() {
            if !written.contains(&group) && !self.steps[index].changes_nothing() {
                written.push(group);
            }
        }
        let mut calls: Vec<(NodeId, Purpose, Vec<usize>)> = Vec::new();
        for (index, node, group) in pending {
            let purpose = if written.contains(&group) { Purpose::Write(group) } else { Purpose::Read };
            if let Some((.., steps)) = calls.iter_mut().find(|call| (call.0, call.1) == (node, purpose)) {
                steps.push(index);
            } else if calls.iter().filter(|call| call.0 == node).count() < CALLS_PER_NODE_MAX {
                let mut steps = Vec::with_capacity(self.steps.len() - index);
                steps.push(index);
                calls.push((node, purpose, steps));
            }
        }
        calls
    }

    /// Waits for the responses, and places their replies. Returns whether any step was answered.
    pub async fn await_forwarded(&mut self, calls: Vec<Forwarded>, context: &mut BatchContext<'_>) -> bool {
        let mut has_answers = false;
        for Forwarded { mut exchange, steps } in calls {
            let subjects = steps.iter().filter_map(|step| self.steps[*step].task.target());
            let subjects = subjects.map(|target| Subject::KeySlot(target.key_slot));
            let (data, response) = match exchange.receive(subjects, &context.shared.forwarder()).await {
                Some((data, Response::LongBatch { ends, remainder, written, tails }))
                    if tails.iter().all(|tail| tail.reply < steps.len()) =>
                {
                    note_written(&written, context.session);
                    self.add_tails(exchange, &tails, &steps, context.session);
                    // § `assemble` would send a batch's only buffer as it is, without the tails in between.
                    self.buffers.push(Replies::default());
                    (data, Response::Batch { ends, remainder, written })
                }
                received => match exchange.end(received, context.session) {
                    (_, Response::Recovered(outcome)) => {
                        recovered_response(&outcome).unwrap_or((Bytes::new(), Response::Unknown))
                    }
                    received => received,
                },
            };
            let unknown = match response {
                Response::NotDone => continue,
                Response::Batch { ends, remainder, .. } if are_in_range(&ends, steps.len(), data.len()) => {
                    has_answers |= !data.is_empty();
                    context.shared.stats.node.forwarded_requests.increment(ends.len() as u64);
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
                | Response::StillWaiting { .. }
                | Response::Floor(_)
                | Response::Recovered(_)
                | Response::FoundNothing => &steps[..],
            };
            for step in unknown.iter() {
                self.steps[*step].location = ReplyLocation::Unknown;
            }
        }
        has_answers
    }

    /// Whether no step from `first` on has had an effect.
    pub fn can_be_repeated_from(&self, first: usize) -> bool {
        self.steps[first..].iter().all(|step| step.location == ReplyLocation::Pending || step.changes_nothing())
    }
}

fn are_in_range(ends: &[u32], step_count: usize, data_bytes: usize) -> bool {
    ends.len() <= step_count && ends.is_sorted() && ends.last().is_none_or(|end| *end as usize == data_bytes)
}
