//! Counting a pipeline's commands, and showing them to monitors and the slow log. Hot path.

use std::time::Duration;

use kvorum_command::{Row, WireError};
use kvorum_protocol::Args;
use kvorum_runtime::clock::Boottime;

use crate::execute::batch::Task;
use crate::execute::pipeline::request_pipeline::Pipeline;
use crate::pubsub::Source;
use crate::session::bytes_of;
use crate::stats::{LatencyEvent, SlowCommand, Verdict};

impl Pipeline<'_, '_> {
    pub(super) fn note_commit(&self, began: Boottime) {
        let waited_ms = Boottime::now().saturating_since(began).as_millis() as u64;
        self.shared.note_latency(LatencyEvent::Commit, waited_ms);
    }

    /// Counts the batch's commands. Its clock readings are shared out evenly: two per batch, not two per command.
    pub(super) fn account(&self, began: Boottime, worked: Duration) {
        let stats = &self.shared.stats;
        let steps = &self.batch.steps;
        self.batch.note_slot_requests(began, &self.shared.local);
        let each = worked / u32::try_from(steps.len()).unwrap_or(u32::MAX).max(1);
        let mut last_command = u32::MAX;
        let mut done_count = 0;
        for (index, step) in steps.iter().enumerate() {
            let reply = bytes_of(&self.output.reply, &step.location, &self.batch.buffers);
            if let Task::Refused { row, error } = &step.task {
                self.count_refusal(*row, error, reply);
                last_command = row.map_or(last_command, |row| stats.number(row));
                continue;
            }
            let row = step.task.row().expect("only a refused request has no row");
            if reply.first() == Some(&b'-') {
                stats.count_reply(row, reply, each);
            } else {
                done_count += 1;
            }
            // A run of equal commands is counted at its end.
            if !steps.get(index + 1).and_then(|next| next.task.row()).is_some_and(|next| std::ptr::eq(next, row)) {
                if done_count > 0 {
                    self.session.audit(row);
                }
                stats.count_done(row, each, std::mem::take(&mut done_count));
                last_command = stats.number(row);
            }
        }
        self.session.client.mark_active(began, last_command);
        let each_usec = i64::try_from(each.as_micros()).unwrap_or(i64::MAX);
        let ran = steps.iter().filter_map(|step| Some((step.request, step.task.row()?)));
        if self.shared.monitors.is_in_use() {
            for (request, _) in ran.clone() {
                self.show_to_monitors(request);
            }
        }
        if self.shared.hot_keys.is_on() {
            self.batch.note_hot_keys((self.requests, self.bytes), &self.output.reply, each, &self.shared.hot_keys);
        }
        self.note_slow(each_usec, ran);
    }

    /// Counts a request that got `reply` for `error` instead of running. `row` is `None` for an unknown command. § Call
    /// this only once the reply is certain, because a request may be dispatched more than once.
    #[cold]
    pub(super) fn count_refusal(&self, row: Option<&'static Row>, error: &WireError, reply: &[u8]) {
        let stats = &self.shared.stats;
        stats.count_error(reply);
        let Some(row) = row else { return };
        stats.count(row, Verdict::Rejected, Duration::ZERO);
        stats.note_spread_refusal(error);
        if let WireError::Acl(error) = error {
            self.session.client.mark_active(Boottime::now(), stats.number(row));
            self.session.note_refusal(error, &self.shared.access());
        }
    }

    #[cold]
    pub(super) fn show_to_monitors(&self, request: usize) {
        let args = self.requests.get(request, self.bytes);
        self.shared.monitors.feed(Source::Client(self.session.client.addr), self.session.database, &args);
    }

    /// `ran`: requests that took so long each.
    pub(super) fn note_slow(&self, usec: i64, ran: impl Iterator<Item = (usize, &'static Row)> + Clone) {
        self.note_slow_commands(usec, ran.map(|(request, row)| (self.requests.get(request, self.bytes), row)));
    }

    pub(super) fn note_slow_commands<'w>(
        &self,
        usec: i64,
        ran: impl Iterator<Item = (Args<'w>, &'static Row)> + Clone,
    ) {
        // No threshold is below a millisecond, and most commands are.
        if usec >= 1000 {
            let events = ran.clone().map(|(_, row)| LatencyEvent::of_command(row));
            for event in events {
                self.shared.note_latency(event, (usec / 1000) as u64);
            }
        }
        let tunables = self.shared.parameters.tunables();
        if tunables.slowlog_log_slower_than_us < 0 || usec < tunables.slowlog_log_slower_than_us {
            return;
        }
        for (args, _) in ran {
            let client = &self.session.client;
            let name = client.names().name;
            let slow = SlowCommand { args, usec: usec as u64, addr: client.addr, name };
            self.shared.slowlog.push(slow, tunables.slowlog_max_len);
        }
    }
}
