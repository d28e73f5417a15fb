//! Reads of READONLY connections at this node's followers. Hot path.
//!
//! A run of consecutive reads forms a batch of its own. Each of its groups is confirmed once
//! (`group/replica/replica_reads.rs`), and the reads are then answered in one pass. A read that cannot be answered here
//! stays pending, and `execute/batch/completion.rs` routes it as any other: MOVED, or forwarded.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_command::Run;
use kvorum_group::{Group, Staleness};
use kvorum_protocol::Args;
use kvorum_runtime::clock::Boottime;

use crate::clients::Paused;
use crate::execute::batch::{STEP_COUNT_MAX, Task};
use crate::execute::dispatch::{Dispatch, Keyed, RouteCache, dispatch, dispatch_keyed};
use crate::execute::pipeline::request_pipeline::{BatchEnd, Pipeline};
use crate::session::ReplyMode;

impl Pipeline<'_, '_> {
    /// A read behind a forwarded request travels with it, which saves a round trip.
    #[inline(always)]
    pub(super) fn dispatch_in_batch(
        &self,
        args: &Args<'_>,
        paused: Option<Paused>,
        cache: &mut RouteCache,
    ) -> Dispatch {
        match dispatch(args, self.shared, self.session, paused, cache) {
            Dispatch::AtReplica(read) if self.batch.has_forwarded => {
                dispatch_keyed(read.target.row, args, self.shared, self.session, cache)
            }
            other => other,
        }
    }

    /// Takes the reads from request `from` on into the batch, and waits until their replicas are confirmed.
    ///
    /// § Everything ahead of them on the connection has been answered, so a confirmation that is asked for now covers
    /// the connection's own writes.
    pub(super) async fn collect_replica_reads(&mut self, from: usize) -> (BatchEnd, usize) {
        let (stop, reads) = self.run_of_reads(from);
        let mut groups: Vec<&Arc<Group>> = Vec::new();
        for Keyed { group, .. } in &reads {
            if !groups.iter().any(|known| Arc::ptr_eq(known, group)) {
                groups.push(group);
            }
        }
        // § With a staleness bound, a connection still never reads anything older than a leader has told it.
        let after = *self.session.last_forwarded.get_or_insert_with(Boottime::now);
        let staleness = Staleness { max: Duration::from_millis(self.shared.config.replica_read_staleness_max), after };
        let confirmations = join_all(groups.iter().map(|group| group.confirm_replica(staleness))).await;
        self.batch.clear();
        for (request, Keyed { target, group }) in (from..).zip(&reads) {
            let confirmation =
                groups.iter().position(|known| Arc::ptr_eq(known, group)).and_then(|at| confirmations[at]);
            let replica = confirmation.map(|confirmation| (group.clone(), confirmation));
            self.batch.push(request, Task::AtReplica { target: *target, replica });
        }
        (stop, reads.len())
    }

    /// Reads of groups that are led here are included, or they would cut a pipeline into many runs.
    fn run_of_reads(&self, from: usize) -> (BatchEnd, Vec<Keyed>) {
        let count_max = match self.session.reply_mode {
            ReplyMode::On | ReplyMode::Off => STEP_COUNT_MAX,
            ReplyMode::SkipNext | ReplyMode::SkipThis => 1,
        };
        let paused = self.shared.pause.paused();
        let mut reads = Vec::new();
        for request in from..self.requests.len().min(from + count_max) {
            let args = self.requests.get(request, self.bytes);
            let keyed = match dispatch(&args, self.shared, self.session, paused, &mut RouteCache::default()) {
                Dispatch::AtReplica(keyed) => keyed,
                Dispatch::Keyed(keyed) if !reads.is_empty() && matches!(keyed.target.row.run, Run::Read(_)) => keyed,
                _ => break,
            };
            let is_costly = keyed.target.row.check_reach.is_some();
            reads.push(keyed);
            if is_costly {
                return (BatchEnd::Yield, reads);
            }
        }
        (BatchEnd::Bound, reads)
    }
}
