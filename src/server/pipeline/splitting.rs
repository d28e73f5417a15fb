//! Commands that are split among several groups, with `--cluster-enabled no`. `server/commands/across/` does the work.
//!
//! Such a command stands between two request batches, so its parts can neither overtake earlier requests nor be overtaken.
//! While the cluster has one group it is an ordinary joint op instead.

use std::time::Duration;

use crate::clock::Boottime;
use crate::command::{Row, Target, WireError};
use crate::server::client::{Flow, Place};
use crate::server::commands::{self, CommandContext};
use crate::server::per_group::Merge;
use crate::server::pipeline::request_batch::{Step, Stretch, Task};
use crate::server::pipeline::request_pipeline::Turn;
use crate::server::state::Shared;

/// Whether a node with `--cluster-enabled no` splits the command instead of refusing it with `error`.
pub fn is_splittable(row: &Row, error: &WireError) -> bool {
    error.is_cross_slot() && Merge::of(row).is_some()
}

impl Turn<'_, '_> {
    /// As for every command with keys, the time spent waiting does not count as the command's.
    pub(super) async fn run_split(&mut self, request: usize, row: &'static Row) -> Flow {
        let (args, mark) = (self.requests.get(request, self.bytes), self.output.reply.len());
        self.session.client.mark_active(Boottime::now(), self.shared.stats.number(row));
        self.show_to_monitors(request);
        let mut context = CommandContext { shared: self.shared, session: self.session, reply: &mut self.output.reply };
        // Boxed, because its state would make every connection's task larger.
        let flow = Box::pin(commands::run_split(row, &args, &mut context)).await;
        self.shared.stats.count_reply(row, &self.output.reply.buffer()[mark..], Duration::ZERO);
        self.note_slow(0, std::iter::once((request, row)));
        self.mute(mark);
        flow
    }
}

impl Stretch {
    /// Ends the batch ahead of a pending step that was taken in while the cluster had one group, and has to be split now.
    /// The turn then dispatches it again. Returns whether the batch was cut.
    ///
    /// § It is not cut if a later write has happened, which the split command would overtake. The step gets CROSSSLOT then.
    pub(super) fn cut_for_split(&mut self, step: usize, target: Target, shared: &Shared) -> bool {
        let is_joint = target.is_joint && !shared.config.cluster_enabled && Merge::of(target.row).is_some();
        // PUBLISH never follows a command with keys in one batch, and other commands that run in place change nothing.
        let can_be_repeated = |step: &Step| {
            step.place == Place::Pending || step.changes_nothing() || matches!(step.task, Task::InPlace { .. })
        };
        let cuts = is_joint && !shared.has_single_group() && self.steps[step..].iter().all(can_be_repeated);
        if cuts {
            self.steps.truncate(step);
        }
        cuts
    }
}
