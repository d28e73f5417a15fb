//! Hands the commands of a settled batch to the accounting. Hot path.
//!
//! The clock is read a few times for a batch, and not for each command. So the commands share their time equally,
//! except those that have run on another thread because they were long.

use std::time::Duration;

use kvorum_protocol::{Reply, Requests};

use crate::execute::accounting::{Accounting, Details, Timing};
use crate::execute::batch::request_batch::{RequestBatch, Step, Task};
use crate::session::{ReplyLocation, bytes_of};

impl RequestBatch {
    /// `elapsed` is the time since the batch began. `reply` holds the replies that were made on this worker.
    #[inline]
    pub fn account<'a>(
        &self,
        mut accounting: Accounting<'a>,
        (requests, bytes): (&'a Requests, &'a [u8]),
        reply: &Reply,
        elapsed: Duration,
    ) {
        let each = self.worked / u32::try_from(self.steps.len()).unwrap_or(u32::MAX).max(1);
        for step in self.steps.iter().filter(|step| step.location != ReplyLocation::Pending) {
            let start = bytes_of(reply, &step.location, &self.buffers);
            let timing = match &step.task {
                Task::Refused { row, error } => {
                    accounting.add_refusal(*row, error, start);
                    continue;
                }
                Task::Forwarded { .. } => Timing { worked: Duration::ZERO, waited: Some(elapsed) },
                Task::Inline { .. } | Task::Trailing { .. } | Task::Keyed { .. } | Task::AtReplica { .. } => {
                    Timing::local(if step.worked_us == 0 { each } else { Duration::from_micros(step.worked_us.into()) })
                }
            };
            let row = step.task.row().expect("only a refused request has no row");
            accounting.add(row, start, timing, || Details {
                args: requests.get(step.request, bytes),
                reply_bytes: self.reply_bytes(step, reply),
            });
        }
    }

    fn reply_bytes(&self, step: &Step, reply: &Reply) -> usize {
        let placed_bytes = match step.location {
            ReplyLocation::Pending | ReplyLocation::Unknown => 0,
            ReplyLocation::Own { start, end } => reply.total_len_of(&(start..end)),
            ReplyLocation::Foreign { buffer, start, end } => {
                self.buffers[buffer as usize].total_len_of(&(start as usize..end as usize))
            }
        };
        placed_bytes + step.tail_bytes()
    }
}

impl Step {
    /// Adds time that this command has taken by itself.
    pub(super) fn add_work(&mut self, took: Duration) {
        self.worked_us = self.worked_us.saturating_add(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
    }
}
