//! Counts a batch's commands while hot keys are tracked. They share the batch's time equally, as in the slow log.

use std::time::Duration;

use kvorum_protocol::{Reply, Requests};

use crate::execute::batch::request_batch::{BatchContext, RequestBatch};
use crate::session::{ReplyLocation, bytes_of};
use crate::stats::{HotKeys, Ran};

impl RequestBatch {
    /// For a client's batch whose replies are all in their places. A redirected command counts where it runs.
    #[cold]
    pub(crate) fn note_hot_keys(
        &self,
        (requests, bytes): (&Requests, &[u8]),
        reply: &Reply,
        each: Duration,
        hot_keys: &HotKeys,
    ) {
        hot_keys.note(self.steps.iter().filter_map(|step| {
            let row = step.task.target()?.row;
            let reply_bytes = match step.location {
                ReplyLocation::Pending | ReplyLocation::Unknown => 0,
                ReplyLocation::Own { start, end } => reply.total_len_of(&(start..end)),
                ReplyLocation::Foreign { buffer, start, end } => {
                    self.buffers[buffer as usize].total_len_of(&(start as usize..end as usize))
                }
            };
            let reply_bytes = reply_bytes + step.tail_bytes();
            let has_run = !bytes_of(reply, &step.location, &self.buffers).starts_with(b"-MOVED ");
            has_run.then(|| Ran::of_client(row, requests.get(step.request, bytes), each, reply_bytes))
        }));
    }

    /// For a batch that another node has forwarded.
    #[cold]
    pub(super) fn note_forwarded_time(&self, worked: Duration, context: &BatchContext<'_>) {
        let each = worked / u32::try_from(self.steps.len()).unwrap_or(u32::MAX).max(1);
        context.shared.hot_keys.note(self.steps.iter().filter_map(|step| {
            Some(Ran::of_peer(step.task.target()?.row, context.requests.get(step.request, context.bytes), each))
        }));
    }
}
