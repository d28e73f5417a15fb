//! How a leader logs a forwarded batch that has a ticket, and how the origin reads the recovered outcome. Hot path.
//!
//! § Nothing ahead of a call's last write may run again, or it would take effect behind that write. So every command is
//! either in the chunk, where each replica answers it, or was refused, and then its reply is in the marker's note:
//!
//! ```text
//! note:  (the command's place in the call, its reply) ...                    encoded by postcard
//! ```

use bytes::BytesMut;
use kvorum_command::keys_of;
use kvorum_group::CallOutcome;

use crate::execute::batch::request_batch::{BatchContext, RequestBatch, Step};
use crate::forward::{Received, Remainder, Response};
use crate::session::ReplyLocation;

/// The reads ahead of the first write are logged only if they and their keys' values are this small. Otherwise they are
/// answered on their own, for a round trip. § At apply, a large reply could neither wait for memory nor be recovered.
const LEADING_READ_BYTES_MAX: usize = 8 << 10;

impl RequestBatch {
    /// To be called before the first pass.
    pub fn prepare_marking(&mut self, context: &BatchContext<'_>) {
        let Some(first_write) = self.steps.iter().position(|step| !step.changes_nothing()) else { return };
        debug_assert!(self.parts.iter().all(|part| part.group.id() == self.parts[0].group.id()), "a call spans groups");
        let part = &mut self.parts[0];
        let mut bytes = 0;
        let is_small = |step: &Step| {
            let Some(target) = step.task.target() else { return true };
            let args = context.requests.get(step.request, context.bytes);
            bytes += args.span();
            target.row.check_reach.is_none()
                && keys_of(target.row, &args).all(|key| {
                    bytes += part.group.keyspace().stored_bytes(key, context.session.database);
                    bytes <= LEADING_READ_BYTES_MAX
                })
        };
        part.logs_reads = self.steps[..first_write].iter().all(is_small);
        if !part.logs_reads {
            self.truncate(first_write);
        }
    }

    /// To be called before the chunk is submitted.
    pub fn mark(&mut self, context: &BatchContext<'_>) {
        let Some(part) = self.parts.first_mut().filter(|part| part.logs_reads) else { return };
        let mut note = Vec::new();
        for (place, step) in self.steps.iter().enumerate() {
            if let ReplyLocation::Own { start, end } = step.location {
                postcard::to_extend(&(place, &context.reply.buffer()[start..end]), &mut note)
                    .expect("plain data encodes");
            }
        }
        part.chunk.mark(context.session.ticket, || note.into());
    }
}

/// The response that the leader would have sent, up to the call's last write. `None` if the outcome is damaged.
pub fn recovered_response(outcome: &CallOutcome) -> Option<Received> {
    let mut note = &outcome.note[..];
    let mut start = 0;
    let mut data = BytesMut::new();
    let mut ends = Vec::new();
    for end in outcome.ends.iter().map(|end| *end as usize) {
        while let Ok(((place, refusal), rest)) = postcard::take_from_bytes::<(usize, &[u8])>(note)
            && place == ends.len()
        {
            data.extend_from_slice(refusal);
            ends.push(data.len() as u32);
            note = rest;
        }
        data.extend_from_slice(outcome.replies.get(std::mem::replace(&mut start, end)..end)?);
        ends.push(data.len() as u32);
    }
    let remainder = if outcome.is_complete { Remainder::NotDone } else { Remainder::Unknown };
    Some((data.freeze(), Response::Batch { ends, remainder, written: Vec::new() }))
}
