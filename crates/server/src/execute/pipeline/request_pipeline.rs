//! One pipeline: all requests that a read of the socket completed, answered in order. Hot path.
//!
//! § While a pipeline is unanswered its connection parses nothing further. So a later command can never overtake one
//! that waits for a commit or for a leader, whichever packet it came in, and replies leave strictly in order.
//! Submitting later pipelines early would gain little, because a busy group keeps one entry in flight anyway
//! (`group/proposal/cadence.rs`). On two cores, the benchmark's web application gains 3 % from it with 1 ms between
//! nodes, and 16 % with 10 ms.
//!
//! A pipeline runs in batches. A command that looks at the node as a whole (SCAN, INFO, CLIENT PAUSE) is a *barrier*
//! between two batches: everything before it is complete when it runs.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_command::{NodeCommand, Row, Target, WireError, table};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, Reply, Requests};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::task;

use crate::clients::{ADMITTED_BYTES_MIN, ReadReservation, Shortage, Signal};
use crate::commands::CommandContext;
use crate::execute::batch::{Pass, RequestBatch, Step, Task};
use crate::execute::blocking::BlockingCommand;
use crate::execute::dispatch::{Dispatch, Spare};
use crate::execute::pipeline::window::Window;
use crate::forward::{Deadline, Detour, Subject, find_leader};
use crate::pubsub::Source;
use crate::session::{Assembled, Flow, Output, ReplyLocation, ReplyMode, Session, append_long, assemble, bytes_of};
use crate::shared::Shared;
use crate::stats::{LatencyEvent, SlowCommand, Verdict};
use crate::{backup, commands};

#[derive(Debug)]
pub struct Pipeline<'a, 'o> {
    pub shared: &'a Arc<Shared>,
    pub session: &'a mut Session,
    pub output: &'a mut Output<'o>,
    pub requests: &'a Requests,
    pub bytes: &'a [u8],
    /// Reused from pipeline to pipeline.
    pub batch: &'a mut RequestBatch,
}

/// Why a batch ended before its pipeline did.
pub(super) enum Stop {
    /// The pipeline's end, or the batch's bound.
    Bound,
    /// The last request may look up many keys or reach many subscribers, so the worker's other tasks go next.
    Yield,
    Barrier {
        row: &'static Row,
        command: NodeCommand,
    },
    AtReplica,
    Split(&'static Row),
    Blocking(Target),
    Parked(KeySlot),
    Paused(&'static Row),
    /// A script or a request of a transaction; see `mixed_run.rs`.
    Transactional,
    CrossProtocol,
}

impl Pipeline<'_, '_> {
    /// Leaves the replies in the output. `Close`: the connection must be closed once they are sent.
    pub async fn run(mut self) -> io::Result<Flow> {
        let (mut next, mut window, mut deadline) = (0, Window::FULL, Deadline::default());
        while next < self.requests.len() {
            self.session.refresh_permissions(&self.shared.users);
            let (first, is_excepted) = (next, self.session.has_caching_exception());
            let (mut stop, mut collected) = self.collect(next, window);
            if collected == 0 && matches!(stop, Stop::AtReplica) {
                (stop, collected) = Box::pin(self.collect_replica_reads(next)).await;
            }
            // The batch would wait for a leader or a commit, and the script behind it for a second one.
            if matches!(stop, Stop::Transactional) && self.batch.would_wait() && self.begins_run(next) {
                self.batch.clear();
                collected = 0;
            }
            // § Pushes that have arrived go ahead of the replies. Those that arrive meanwhile may invalidate what the
            // batch reads, and so follow its replies.
            self.output.take_pushes(&self.session.client.mailbox);
            let (answered, flow) = self.answer_batch(&mut deadline).await?;
            // A command that blocks may follow, and the client must not be closed for replies that it has read.
            self.output.account().end_pins();
            next += answered;
            window = if answered < collected { window.narrowed(answered) } else { window.widened() };
            if flow == Flow::Close {
                return Ok(Flow::Close);
            }
            self.output.take_pushes(&self.session.client.mailbox);
            // A pass that met its bounds leaves the rest of what was collected for the next round.
            if answered == collected {
                match stop {
                    Stop::Bound | Stop::AtReplica => (),
                    Stop::Yield => tokio::task::yield_now().await,
                    Stop::Barrier { row, command } => {
                        if self.run_barrier(next, row, command).await == Flow::Close {
                            return Ok(Flow::Close);
                        }
                        next += 1;
                    }
                    Stop::Split(row) => match self.run_split(next, row).await {
                        Flow::Close => return Ok(Flow::Close),
                        Flow::Continue => (next, deadline) = (next + 1, Deadline::default()),
                    },
                    Stop::Blocking(target) => {
                        if self.run_blocking(next, target).await == Flow::Close {
                            return Ok(Flow::Close);
                        }
                        (next, deadline) = (next + 1, Deadline::default());
                    }
                    Stop::Parked(key_slot) => {
                        if self.park(next, key_slot, &mut deadline).await == Parked::Refused {
                            next += 1;
                        }
                    }
                    Stop::Paused(row) => {
                        self.wait_for_unpause(row).await;
                        deadline = Deadline::default();
                    }
                    Stop::Transactional => match Box::pin(self.answer_run(next)).await? {
                        (_, Flow::Close) => return Ok(Flow::Close),
                        (count, Flow::Continue) => (next, deadline) = (next + count, Deadline::default()),
                    },
                    Stop::CrossProtocol => return Ok(Flow::Close),
                }
            }
            if is_excepted && next > first {
                self.session.end_caching_exception(&self.requests.get(first, self.bytes));
            }
            self.end_round(next - first);
            if next < self.requests.len() {
                self.make_room(&mut deadline).await?;
            }
        }
        Ok(Flow::Continue)
    }

    #[inline]
    fn end_round(&mut self, answered_count: usize) {
        // The invalidations of a client's own writes leave in the same write to the socket as the replies.
        if self.session.tracking.is_some() {
            self.output.take_pushes(&self.session.client.mailbox);
        }
        self.output.account().release_replies();
        // § A read that has been cut off keeps its deadline.
        if answered_count > 0 {
            self.output.account().memory_wait.end_request();
        }
    }

    /// Waits until the next batch may run.
    async fn make_room(&mut self, deadline: &mut Deadline) -> io::Result<()> {
        let Some(shortage) = self.batch.shortage.take() else {
            return self.output.make_room(self.shared.parameters.tunables().client_output_limit).await;
        };
        *deadline = Deadline::default();
        Box::pin(self.reserve(shortage)).await
    }

    /// § Earlier replies are sent first, since they may hold the memory that the read waits for.
    async fn reserve(&mut self, shortage: Shortage) -> io::Result<()> {
        self.output.make_room(0).await?;
        self.batch.reservation = Some(Box::new(ReadReservation::wait(&self.session.client, shortage).await));
        Ok(())
    }

    /// Takes requests into the batch until one cannot be part of it. Returns how many were taken.
    ///
    /// § All requests are routed by the same version of the routes. Otherwise, when a slot moves between two groups of
    /// this node, a later command could go to the new group while the old group refuses an earlier command.
    fn collect(&mut self, from: usize, window: Window) -> (Stop, usize) {
        loop {
            let version = self.shared.local.control.routes.version();
            let collected = self.collect_once(from, window);
            if version == self.shared.local.control.routes.version() {
                return collected;
            }
        }
    }

    fn collect_once(&mut self, from: usize, window: Window) -> (Stop, usize) {
        self.batch.clear();
        let paused = self.shared.pause.paused();
        let count_max = match self.session.reply_mode {
            _ if self.session.has_caching_exception() => 1,
            ReplyMode::On | ReplyMode::Off => window.step_count,
            ReplyMode::SkipNext | ReplyMode::SkipThis => 1,
        };
        let end = self.end_of_batch(from, count_max);
        let (mut has_write, mut spare) = (false, Spare::default());
        for request in from..end {
            let args = self.requests.get(request, self.bytes);
            let stop = match self.dispatch_in_batch(&args, paused, &mut spare) {
                // A delete ahead of it may free enough memory.
                Dispatch::Refused { error: WireError::OutOfMemory, .. } if has_write => Stop::Bound,
                Dispatch::Refused { row, error } => {
                    self.session.abort_transaction();
                    self.batch.push(request, Task::Refused { row, error });
                    continue;
                }
                Dispatch::Inline { row, command } => {
                    let is_trailing = self.batch.has_keys();
                    let task =
                        if is_trailing { Task::Trailing { row, command } } else { Task::Inline { row, command } };
                    self.batch.push(request, task);
                    if self.must_yield_after(command, &args, request - from)
                        || (is_trailing && self.holds_up_writes(command))
                    {
                        return (Stop::Yield, request + 1 - from);
                    }
                    continue;
                }
                Dispatch::Keyed(keyed) => {
                    has_write |= keyed.target.code().is_some();
                    let is_costly = keyed.target.row.check_reach.is_some() && keyed.target.code().is_none();
                    spare.group = self.batch.push_keyed(request, keyed, &self.shared.local, self.session);
                    if is_costly {
                        return (Stop::Yield, request + 1 - from);
                    }
                    continue;
                }
                Dispatch::Forwarded { target, node } => {
                    self.batch.push(request, Task::Forwarded { target, node });
                    continue;
                }
                Dispatch::Barrier { row, command } => Stop::Barrier { row, command },
                Dispatch::AtReplica(_) => Stop::AtReplica,
                Dispatch::Split(row) => Stop::Split(row),
                Dispatch::Blocking(target) => Stop::Blocking(target),
                Dispatch::Park(key_slot) => Stop::Parked(key_slot),
                Dispatch::Paused(row) => Stop::Paused(row),
                Dispatch::Transactional(_) => Stop::Transactional,
                Dispatch::CrossProtocol => Stop::CrossProtocol,
            };
            return (stop, request - from);
        }
        (Stop::Bound, end - from)
    }

    /// A tracking client's SWAPDB forms a batch of its own, so that its invalidation can go ahead of its reply.
    fn end_of_batch(&self, from: usize, count_max: usize) -> usize {
        let end = self.requests.len().min(from + count_max);
        let swap = self.session.tracking.and_then(|_| (from..end).find(|request| self.is_swap(*request)));
        swap.map_or(end, |swap| swap.max(from + 1))
    }

    /// Whether the batch was one SWAPDB, whose reply has come from the log and is not in the output yet.
    fn has_only_swapped(&self) -> bool {
        matches!(self.batch.steps[..], [Step { request, location: ReplyLocation::Foreign { .. }, .. }] if self.is_swap(request))
    }

    pub(super) fn is_swap(&self, request: usize) -> bool {
        self.requests.get(request, self.bytes).get(0).and_then(table::lookup).is_some_and(Row::swaps_databases)
    }

    /// Whether a message, with `count` requests ahead of it, may be the last that is delivered before other tasks run.
    pub(super) fn must_yield_after(&self, command: NodeCommand, args: &Args<'_>, count: usize) -> bool {
        matches!(command, NodeCommand::Publish(_)) && count >= self.shared.pubsub.burst_max(args[1].len())
    }

    /// § A message that waits for a commit must not be overtaken by the keyspace notifications of later writes.
    pub(super) fn holds_up_writes(&self, command: NodeCommand) -> bool {
        matches!(command, NodeCommand::Publish(_)) && self.shared.parameters.keyspace_events().is_on()
    }

    /// Runs the batch and puts its replies in order. Returns how many requests it answered.
    async fn answer_batch(&mut self, deadline: &mut Deadline) -> io::Result<(usize, Flow)> {
        if self.batch.steps.is_empty() {
            self.batch.reservation = None;
            return Ok((0, Flow::Continue));
        }
        let mut mark = self.output.reply.len();
        let mut pass = Pass {
            shared: self.shared,
            session: &mut *self.session,
            reply: &mut self.output.reply,
            requests: self.requests,
            bytes: self.bytes,
        };
        let began = Boottime::now();
        let mut answered = self.batch.begin(&mut pass);
        let worked = Boottime::now().saturating_since(began);
        if pass.reply.total_len() - mark >= ADMITTED_BYTES_MIN {
            answered = Box::pin(self.batch.admit_last_read(answered, &mut pass)).await;
        }
        self.batch.truncate(answered);
        let reservation =
            if self.batch.lists_much() { Box::pin(self.batch.admit_listed(&mut pass)).await } else { None };
        if self.batch.steps.iter().any(|step| !matches!(step.location, ReplyLocation::Own { .. })) {
            self.batch.settle(&mut pass, deadline).await;
            self.batch.note_writes(self.session);
            self.note_commit(began);
        }
        drop((reservation, self.batch.reservation.take()));
        if self.batch.has_trailing {
            let Self { shared, session, output, requests, bytes, batch } = self;
            batch.run_trailing(&mut Pass { shared, session, reply: &mut output.reply, requests, bytes });
        }
        // Settling may have left the last steps for the next batch.
        let answered = self.batch.steps.len();
        self.account(began, worked);
        if self.session.tracking.is_some() && self.has_only_swapped() {
            self.output.take_pushes(&self.session.client.mailbox);
            mark = self.output.reply.len();
        }
        let RequestBatch { steps, places, buffers, long_replies, .. } = &mut *self.batch;
        places.clear();
        places.extend(steps.iter().map(|step| step.location));
        let (assembled, mut rest) = assemble(&mut self.output.reply, mark, places, buffers);
        match self.session.reply_mode {
            ReplyMode::On => {
                if long_replies.is_empty() {
                    self.output.append(&mut rest);
                }
                if !rest.is_empty() {
                    if steps.last().is_some_and(|last| last.request + 1 < self.requests.len()) {
                        self.output.account().has_backlog.store(true, Ordering::Relaxed);
                    }
                    let bytes_max = self.shared.parameters.tunables().client_output_limit;
                    Box::pin(long_replies.send(steps, rest, self.output, bytes_max, &self.shared.stats)).await?;
                }
            }
            // The request whose reply is to be skipped has not run yet.
            ReplyMode::SkipNext if answered == 0 => (),
            ReplyMode::Off | ReplyMode::SkipNext | ReplyMode::SkipThis => self.mute(mark),
        }
        if !self.batch.long_replies.is_empty() {
            self.batch.close_tails(self.session);
        }
        self.batch.buffers.clear();
        match assembled {
            Assembled::Complete => Ok((answered, Flow::Continue)),
            Assembled::Cut => {
                self.shared.stats.node.unknown_outcomes.increment(1);
                Ok((answered, Flow::Close))
            }
        }
    }

    /// CLIENT REPLY OFF and SKIP.
    pub(super) fn mute(&mut self, mark: usize) {
        match self.session.reply_mode {
            ReplyMode::On => (),
            ReplyMode::Off => self.output.reply.truncate(mark),
            ReplyMode::SkipNext | ReplyMode::SkipThis => {
                self.output.reply.truncate(mark);
                self.session.reply_mode = ReplyMode::On;
            }
        }
    }

    fn note_commit(&self, began: Boottime) {
        let waited_ms = Boottime::now().saturating_since(began).as_millis() as u64;
        self.shared.note_latency(LatencyEvent::Commit, waited_ms);
    }

    /// Counts the batch's commands. Its clock readings are shared out evenly: two per batch, not two per command.
    fn account(&self, began: Boottime, worked: Duration) {
        let stats = &self.shared.stats;
        let steps = &self.batch.steps;
        self.batch.note_slot_requests(began, &self.shared.local);
        let each = worked / u32::try_from(steps.len()).unwrap_or(u32::MAX).max(1);
        let (mut last_command, mut done_count) = (u32::MAX, 0);
        for (index, step) in steps.iter().enumerate() {
            let reply = bytes_of(&self.output.reply, &step.location, &self.batch.buffers);
            let failed = reply.first() == Some(&b'-');
            if failed {
                stats.count_error(reply);
                self.note_refused(step, began);
            }
            let Some((row, verdict)) = verdict(step, failed) else { continue };
            match verdict {
                Verdict::Done => done_count += 1,
                Verdict::Failed | Verdict::Rejected => stats.count(row, verdict, each),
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
            ran.clone().for_each(|(request, _)| self.show_to_monitors(request));
        }
        if self.shared.hot_keys.is_on() {
            self.batch.note_hot_keys((self.requests, self.bytes), &self.output.reply, each, &self.shared.hot_keys);
        }
        self.note_slow(each_usec, ran);
    }

    /// Denials are recorded with their replies, because a request may be dispatched more than once.
    #[cold]
    fn note_refused(&self, step: &Step, now: Boottime) {
        let Task::Refused { row: Some(row), error } = &step.task else { return };
        self.shared.stats.note_spread_refusal(error);
        if let WireError::Acl(error) = error {
            self.session.client.mark_active(now, self.shared.stats.number(row));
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
            events.for_each(|event| self.shared.note_latency(event, (usec / 1000) as u64));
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

    pub(super) async fn run_barrier(&mut self, request: usize, row: &'static Row, command: NodeCommand) -> Flow {
        let args = self.requests.get(request, self.bytes);
        let began = Boottime::now();
        task::name_command(row.name);
        self.session.client.mark_active(began, self.shared.stats.number(row));
        if self.session.reply_mode == ReplyMode::SkipNext {
            self.session.reply_mode = ReplyMode::SkipThis;
        }
        // CLIENT LIST shows the request that is running as part of the query buffer.
        self.session.client.memory.query_bytes.store(self.bytes.len(), Ordering::Relaxed);
        let (flow, mark) = self.run_watched(&args, command).await;
        self.show_to_monitors(request);
        if self.output.reply.buffer().get(mark) != Some(&b'-') {
            self.session.audit(row);
        }
        // As in Redis, what WAIT and SYNC wait for is not work.
        let took = match command {
            NodeCommand::Wait | NodeCommand::Sync => Duration::ZERO,
            _ => Boottime::now().saturating_since(began),
        };
        self.shared.stats.count_reply(row, &self.output.reply.buffer()[mark..], took);
        self.note_slow(i64::try_from(took.as_micros()).unwrap_or(i64::MAX), std::iter::once((request, row)));
        // CLIENT REPLY SKIP is about the next one's.
        if self.session.reply_mode != ReplyMode::SkipNext {
            self.mute(mark);
        }
        // A client that has seen the OK must not find a flushed value in its cache.
        if matches!(command, NodeCommand::Flushall | NodeCommand::Flushdb) && self.session.tracking.is_some() {
            self.output.insert_pushes(mark, &self.session.client.mailbox);
        }
        flow
    }

    /// As in Redis, the time spent waiting does not count as the command's.
    async fn run_blocking(&mut self, request: usize, target: Target) -> Flow {
        let args = self.requests.get(request, self.bytes);
        self.session.client.mark_active(Boottime::now(), self.shared.stats.number(target.row));
        self.show_to_monitors(request);
        self.session.sampler.discard();
        let tracked = self.session.begin_blocking_read(target.row, &args, &self.shared.tracker);
        let mut command =
            BlockingCommand { shared: self.shared, session: self.session, output: self.output, is_denied: false };
        // Boxed, because its state would make every connection's task larger.
        let Some(reply) = Box::pin(command.run(target, &args)).await else { return Flow::Close };
        if command.is_denied {
            self.shared.stats.count_error(&reply);
            self.shared.stats.count(target.row, Verdict::Rejected, Duration::ZERO);
        } else {
            self.shared.stats.count_reply(target.row, &reply, Duration::ZERO);
            self.note_hot_command(request, target.row, reply.len());
        }
        self.note_slow(0, std::iter::once((request, target.row)));
        self.session.client.mark_active(Boottime::now(), self.shared.stats.number(target.row));
        // The invalidations of the command's own writes follow its reply.
        if self.session.tracking.is_none() {
            self.output.take_pushes(&self.session.client.mailbox);
        }
        if let Some(invalidation_count) = tracked {
            self.session.end_blocking_read(invalidation_count, target.row, &args, &self.shared.tracker);
        }
        let mark = self.output.reply.len();
        append_long(&mut self.output.reply, reply).await;
        self.mute(mark);
        Flow::Continue
    }

    /// Runs a command that may wait, and returns where its reply begins. WAIT may wait for ever, so it lets pushes pass
    /// and ends when its client hangs up.
    async fn run_watched(&mut self, args: &Args<'_>, command: NodeCommand) -> (Flow, usize) {
        let (shared, session) = (self.shared, &mut *self.session);
        if command == NodeCommand::Sync {
            return Box::pin(backup::sync(&shared.backups(), session, self.output)).await;
        }
        if command != NodeCommand::Wait {
            let mark = self.output.reply.len();
            let mut context = CommandContext { shared, session, reply: &mut self.output.reply };
            // Boxed: these are rare and their state would make every connection's task larger.
            return (Box::pin(commands::run_at_top_level(command, args, &mut context)).await, mark);
        }
        session.sampler.discard();
        let (client, mut reply) = (session.client.clone(), Reply::new(session.protocol));
        let mut context = CommandContext { shared, session, reply: &mut reply };
        let mut running = Box::pin(commands::run_barrier(command, args, &mut context));
        let flow = tokio::select! {
            biased;
            flow = &mut running => flow,
            () = Box::pin(self.output.send_until_closed(&client)) => {
                client.send(Signal::Drain);
                running.as_mut().await
            }
        };
        drop(running);
        let mark = self.output.reply.len();
        self.output.reply.append_raw(reply.buffer());
        (flow, mark)
    }

    /// The client counts as blocked meanwhile, by the command that waits; CLIENT UNBLOCK leaves it alone, as in Redis.
    async fn wait_for_unpause(&mut self, row: &'static Row) {
        let client = &self.session.client;
        client.mark_active(Boottime::now(), self.shared.stats.number(row));
        let _blocked = client.postpone();
        tokio::select! {
            () = self.shared.pause.wait() => (),
            () = Box::pin(self.output.send_until_closed(client)) => self.shared.pause.wait().await,
        }
    }

    /// Waits for a leader of the key slot's group. § Nothing behind the request runs meanwhile.
    async fn park(&mut self, request: usize, key_slot: KeySlot, deadline: &mut Deadline) -> Parked {
        let detour = Detour::of_client(&self.session.client, &self.shared.local);
        match find_leader(Subject::KeySlot(key_slot), detour, self.bytes.len(), &self.shared.forwarder(), deadline)
            .await
        {
            // The walk goes on with this request and finds the route itself.
            Ok(_) | Err(WireError::Moved { .. }) => Parked::Routed,
            Err(_) => {
                let mark = self.output.reply.len();
                WireError::ClusterDown.reply(&mut self.output.reply);
                self.shared.stats.count_error(&self.output.reply.buffer()[mark..]);
                let args = self.requests.get(request, self.bytes);
                if let Ok(row) = table::resolve(&args) {
                    self.shared.stats.count(row, Verdict::Rejected, Duration::ZERO);
                }
                self.mute(mark);
                Parked::Refused
            }
        }
    }
}

/// What parking came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Parked {
    Routed,
    /// Answered with an error.
    Refused,
}

fn verdict(step: &Step, failed: bool) -> Option<(&'static Row, Verdict)> {
    let ran = if failed { Verdict::Failed } else { Verdict::Done };
    match &step.task {
        Task::Refused { row, .. } => row.map(|row| (row, Verdict::Rejected)),
        Task::Inline { .. }
        | Task::Trailing { .. }
        | Task::Keyed { .. }
        | Task::Forwarded { .. }
        | Task::AtReplica { .. } => Some((step.task.row()?, ran)),
    }
}
