//! Commands that are split among several groups, with `--cluster-enabled no`. `server/commands/across/` does the work.
//!
//! Such a command stands between two request batches, so its parts can neither overtake earlier requests nor be
//! overtaken. While the cluster has one group it is an ordinary joint op instead.

use std::time::Duration;

use crate::clock::Boottime;
use crate::command::Row;
use crate::server::client::Flow;
use crate::server::commands::{self, CommandContext};
use crate::server::pipeline::request_pipeline::Pipeline;
use crate::task;

impl Pipeline<'_, '_> {
    /// As for every command with keys, the time spent waiting does not count as the command's.
    pub(super) async fn run_split(&mut self, request: usize, row: &'static Row) -> Flow {
        let (args, mark) = (self.requests.get(request, self.bytes), self.output.reply.len());
        self.session.client.mark_active(Boottime::now(), self.shared.stats.number(row));
        task::name_command(row.name);
        self.show_to_monitors(request);
        let mut context = CommandContext { shared: self.shared, session: self.session, reply: &mut self.output.reply };
        // Boxed, because its state would make every connection's task larger.
        let flow = Box::pin(commands::run_split(row, &args, &mut context)).await;
        self.shared.stats.count_reply(row, &self.output.reply.buffer()[mark..], Duration::ZERO);
        self.note_hot_command(request, row, self.output.reply.total_len_of(&(mark..self.output.reply.len())));
        self.note_slow(0, std::iter::once((request, row)));
        self.mute(mark);
        flow
    }
}
