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

use kvorum_command::{Flag, NodeCommand, PubsubCommand, Row, Run, Target, WireError, Work, table};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, Reply, Requests};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::task;

use crate::clients::{ADMITTED_BYTES_MIN, Paused, ReadReservation, Shortage, Signal};
use crate::commands::CommandContext;
use crate::execute::accounting::{Accounting, Details, Timing};
use crate::execute::batch::{BatchContext, RequestBatch, Step, Task};
use crate::execute::blocking::BlockingCommand;
use crate::execute::dispatch::{Dispatch, RouteCache};
use crate::execute::pipeline::pause_waits::run_unless_abandoned;
use crate::execute::pipeline::window::Window;
use crate::forward::{Deadline, Detour, Subject, find_leader, with_same_routes};
use crate::pubsub::Source;
use crate::session::{Assembled, Flow, Output, ReplyLocation, ReplyMode, Session, append_long, assemble};
use crate::shared::Shared;
use crate::stats::LatencyEvent;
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
pub(super) enum BatchEnd {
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
    Paused(&'static Row, Paused),
    /// A script or a request of a transaction; see `mixed_run.rs`.
    Transactional,
    CrossProtocol,
}

impl BatchEnd {
    fn may_write(&self) -> bool {
        match self {
            Self::Barrier { row, .. } | Self::Split(row) | Self::Blocking(Target { row, .. }) => row.has(Flag::Write),
            Self::Transactional => true,
            Self::Bound | Self::Yield | Self::AtReplica | Self::Parked(_) | Self::Paused(..) | Self::CrossProtocol => {
                false
            }
        }
    }
}

impl Pipeline<'_, '_> {
    /// Leaves the replies in the output. `Close`: the connection must be closed once they are sent.
    pub async fn run(mut self) -> io::Result<Flow> {
        let mut next = 0;
        let mut window = Window::FULL;
        let mut deadline = Deadline::default();
        self.session.fills.leader_change_count = self.shared.local.control.routes.leader_change_count();
        while next < self.requests.len() {
            if self.output.has_many_pushes() {
                Box::pin(self.send_many_pushes(&mut deadline)).await?;
            }
            self.session.refresh_permissions(&self.shared.users);
            let first = next;
            let is_excepted = self.session.has_caching_exception();
            let (mut end, mut collected) = self.collect(next, window);
            if collected == 0 && matches!(end, BatchEnd::AtReplica) {
                (end, collected) = Box::pin(self.collect_replica_reads(next)).await;
            }
            // The batch would wait for a leader or a commit, and the script behind it for a second one.
            if matches!(end, BatchEnd::Transactional) && self.batch.would_wait() && self.begins_run(next) {
                self.batch.clear();
                collected = 0;
            }
            // § Pushes that have arrived go ahead of the replies. Those that arrive meanwhile may invalidate what the
            // batch reads, and so follow its replies.
            self.output.take_pushes(&self.session.client.mailbox);
            let (answered, flow) = self.answer_batch(&mut deadline).await?;
            // A command that blocks may follow, and the client must not be closed for replies that it has read.
            self.output.account().end_pins();
            if std::mem::take(&mut self.session.awaits_receipts) {
                Box::pin(self.finish_publishing()).await?;
            }
            next += answered;
            window = if answered < collected { window.narrowed(answered) } else { window.widened() };
            if flow == Flow::Close {
                return Ok(Flow::Close);
            }
            if self.output.has_many_pushes() {
                Box::pin(self.send_many_pushes(&mut deadline)).await?;
            }
            self.output.take_pushes(&self.session.client.mailbox);
            let may_keep_replies = matches!(end, BatchEnd::Barrier { .. } | BatchEnd::Transactional);
            // A pass that met its bounds leaves the rest of what was collected for the next round.
            if answered == collected && !matches!(end, BatchEnd::Bound) {
                let (count, flow) = self.pass_batch_end(end, next, &mut deadline).await?;
                if std::mem::take(&mut self.session.awaits_receipts) {
                    Box::pin(self.finish_publishing()).await?;
                }
                if flow == Flow::Close {
                    return Ok(Flow::Close);
                }
                next += count;
            }
            if is_excepted && next > first {
                self.session.end_caching_exception(&self.requests.get(first, self.bytes));
            }
            self.end_round(next - first);
            if self.session.has_untold_subscriptions {
                // § The confirmations leave after the peers are told, so a client that has read them is counted on all
                // nodes. A series of subscriptions tells them once. Otherwise a client that does not wait for its
                // confirmations, as Celery does not, would subscribe later and later, and miss messages.
                if self.is_subscription(next) {
                    continue;
                }
                self.session.has_untold_subscriptions = false;
                Box::pin(self.shared.relay.tell_peers(&self.shared.local)).await;
            }
            // Clients greet and watch in pipelines, and a write to the socket takes far longer than such a command.
            if next < self.requests.len() && !(may_keep_replies && self.has_nothing_to_await()) {
                self.await_next_batch(&mut deadline).await?;
            }
        }
        Ok(Flow::Continue)
    }

    async fn send_many_pushes(&mut self, deadline: &mut Deadline) -> io::Result<()> {
        let paused = deadline.pause();
        self.output.send_many_pushes(self.shared.parameters.tunables().client_output_limit).await?;
        deadline.resume(paused);
        Ok(())
    }

    /// § An error ends the connection at once, without the replies that are in the output.
    async fn finish_publishing(&mut self) -> io::Result<()> {
        self.shared.messaging().finish_publishing(self.session.client.id).await.map_err(|cut_off| {
            self.shared.stats.node.unknown_outcomes.increment(1);
            io::Error::other(cut_off)
        })
    }

    /// Does what has ended a batch ahead of the request `next`. Returns how many requests that has answered.
    async fn pass_batch_end(
        &mut self,
        end: BatchEnd,
        next: usize,
        deadline: &mut Deadline,
    ) -> io::Result<(usize, Flow)> {
        if end.may_write() {
            self.session.fills.note_write();
        }
        let answered = match end {
            BatchEnd::Bound | BatchEnd::AtReplica => return Ok((0, Flow::Continue)),
            BatchEnd::CrossProtocol => return Ok((0, Flow::Close)),
            BatchEnd::Yield => {
                tokio::task::yield_now().await;
                return Ok((0, Flow::Continue));
            }
            BatchEnd::Barrier { row, command } => {
                let paused = deadline.pause();
                if matches!(command, NodeCommand::Function(_) | NodeCommand::Search(_))
                    && row.has(Flag::Write)
                    && Box::pin(self.wait_for_cluster_pause(row)).await == Flow::Close
                {
                    return Ok((0, Flow::Close));
                }
                let flow = self.run_barrier(next, row, command).await;
                deadline.resume(paused);
                return Ok((1, flow));
            }
            BatchEnd::Parked(key_slot) => {
                self.output.send()?;
                let is_refused = self.park(next, key_slot, deadline).await == Parked::Refused;
                return Ok((usize::from(is_refused), Flow::Continue));
            }
            BatchEnd::Split(row) => (1, self.run_split(next, row).await),
            BatchEnd::Blocking(target) => (1, self.run_blocking(next, target).await),
            BatchEnd::Paused(row, what) => (0, self.wait_for_unpause(row, what).await),
            BatchEnd::Transactional => Box::pin(self.answer_run(next)).await?,
        };
        // These have waited by rules of their own, so the requests behind them get a new deadline.
        *deadline = Deadline::default();
        Ok(answered)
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

    fn has_nothing_to_await(&self) -> bool {
        self.batch.shortage.is_none() && self.output.holds_little()
    }

    /// Waits until the next batch may run.
    async fn await_next_batch(&mut self, deadline: &mut Deadline) -> io::Result<()> {
        let Some(shortage) = self.batch.shortage.take() else {
            // § The time that a client takes to read its replies is no wait for a leader.
            let paused = deadline.pause();
            self.output.send_down_to(self.shared.parameters.tunables().client_output_limit).await?;
            deadline.resume(paused);
            return Ok(());
        };
        *deadline = Deadline::default();
        Box::pin(self.reserve(shortage)).await
    }

    /// § Earlier replies are sent first, since they may hold the memory that the read waits for.
    async fn reserve(&mut self, shortage: Shortage) -> io::Result<()> {
        self.output.send_down_to(0).await?;
        self.batch.reservation = Some(Box::new(ReadReservation::wait(&self.session.client, shortage).await));
        Ok(())
    }

    /// Takes requests into the batch until one cannot be part of it. Returns how many were taken.
    fn collect(&mut self, from: usize, window: Window) -> (BatchEnd, usize) {
        with_same_routes(&self.shared.local, || self.collect_once(from, window))
    }

    fn collect_once(&mut self, from: usize, window: Window) -> (BatchEnd, usize) {
        self.batch.clear();
        let paused = self.shared.pause.paused();
        let count_max = match self.session.reply_mode {
            _ if self.session.has_caching_exception() => 1,
            ReplyMode::On | ReplyMode::Off => window.step_count,
            ReplyMode::SkipNext | ReplyMode::SkipThis => 1,
        };
        let end = self.end_of_batch(from, count_max);
        let mut has_write = false;
        let mut cache = RouteCache::default();
        for request in from..end {
            let args = self.requests.get(request, self.bytes);
            let stop = match self.dispatch_in_batch(&args, paused, &mut cache) {
                // A delete ahead of it may free enough memory.
                Dispatch::Refused { error: WireError::OutOfMemory, .. } if has_write => BatchEnd::Bound,
                Dispatch::Refused { row, error } => {
                    self.session.abort_transaction();
                    self.batch.push(request, Task::Refused { row, error });
                    continue;
                }
                // § The message has to wait for the fill's commit, which it does as a barrier.
                Dispatch::Inline { command: NodeCommand::Publish(_), .. }
                    if self.batch.may_fill_early(&self.shared.local) =>
                {
                    BatchEnd::Bound
                }
                Dispatch::Inline { row, command } => {
                    let is_trailing = self.batch.has_keys();
                    let task =
                        if is_trailing { Task::Trailing { row, command } } else { Task::Inline { row, command } };
                    self.batch.push(request, task);
                    if self.must_yield_after(command, &args, request - from)
                        || (is_trailing && self.holds_up_writes(command))
                    {
                        return (BatchEnd::Yield, request + 1 - from);
                    }
                    continue;
                }
                Dispatch::Keyed(keyed) => {
                    has_write |= keyed.target.code().is_some();
                    let is_costly = keyed.target.row.check_reach.is_some() && keyed.target.code().is_none();
                    cache.group = self.batch.push_keyed(request, keyed, &self.shared.local, self.session);
                    if is_costly {
                        return (BatchEnd::Yield, request + 1 - from);
                    }
                    continue;
                }
                Dispatch::Forwarded { target, node } => {
                    self.batch.push(request, Task::Forwarded { target, node });
                    continue;
                }
                Dispatch::Barrier { row, command } => BatchEnd::Barrier { row, command },
                Dispatch::AtReplica(_) => BatchEnd::AtReplica,
                Dispatch::Split(row) => BatchEnd::Split(row),
                Dispatch::Blocking(target) => BatchEnd::Blocking(target),
                Dispatch::Park(key_slot) => BatchEnd::Parked(key_slot),
                Dispatch::Paused(row) => BatchEnd::Paused(row, paused.expect("only a pause holds a request back")),
                Dispatch::Transactional(_) => BatchEnd::Transactional,
                Dispatch::CrossProtocol => BatchEnd::CrossProtocol,
            };
            return (stop, request - from);
        }
        (BatchEnd::Bound, end - from)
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

    /// Whether there is such a request, and it subscribes or unsubscribes.
    fn is_subscription(&self, request: usize) -> bool {
        let args = (request < self.requests.len()).then(|| self.requests.get(request, self.bytes));
        let row = args.and_then(|args| table::lookup(args.get(0)?));
        row.is_some_and(|row| {
            matches!(
                row.run,
                Run::Node(NodeCommand::Pubsub(PubsubCommand::Subscribe(_) | PubsubCommand::Unsubscribe(_)))
            )
        })
    }

    pub(super) fn is_swap(&self, request: usize) -> bool {
        self.requests.get(request, self.bytes).get(0).and_then(table::lookup).is_some_and(Row::swaps_databases)
    }

    /// Whether a message, with `count` requests ahead of it, may be the last that is delivered before other tasks run.
    pub(super) fn must_yield_after(&self, command: NodeCommand, args: &Args<'_>, count: usize) -> bool {
        matches!(command, NodeCommand::Publish(_)) && count >= self.shared.messaging().burst_max(&args[1], &args[2])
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
        let (reply, hang_up) = self.output.reply_and_hang_up();
        let mut context = BatchContext {
            shared: self.shared,
            session: &mut *self.session,
            reply,
            requests: self.requests,
            bytes: self.bytes,
        };
        let began = Boottime::now();
        let mut answered = self.batch.begin(&mut context);
        let mut elapsed = Boottime::now().saturating_since(began);
        self.batch.worked += elapsed;
        if context.reply.total_len() - mark >= ADMITTED_BYTES_MIN {
            answered = Box::pin(self.batch.admit_last_read(answered, &mut context)).await;
        }
        self.batch.truncate(answered);
        let reservation =
            if self.batch.lists_much() { Box::pin(self.batch.admit_listed(&mut context)).await } else { None };
        if self.batch.steps.iter().any(|step| !matches!(step.location, ReplyLocation::Own { .. })) {
            self.batch.settle(&mut context, deadline, hang_up).await;
            self.batch.note_writes(self.session);
            self.batch.note_fills(self.session, &self.shared.local);
            elapsed = Boottime::now().saturating_since(began);
            self.shared.note_latency(LatencyEvent::Commit, elapsed.as_millis() as u64);
        }
        drop((reservation, self.batch.reservation.take()));
        if self.batch.has_trailing {
            let Self { shared, session, output, requests, bytes, batch } = self;
            batch.run_trailing(&mut BatchContext { shared, session, reply: &mut output.reply, requests, bytes });
        }
        // Settling may have left the last steps for the next batch.
        let answered = self.batch.steps.len();
        self.account_batch(began, elapsed);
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

    fn account_batch(&self, began: Boottime, elapsed: Duration) {
        self.batch.note_slot_requests(began, &self.shared.local);
        let row_of = |step: &Step| if let Task::Refused { row, .. } = step.task { row } else { step.task.row() };
        self.batch.account(self.accounting(), (self.requests, self.bytes), &self.output.reply, elapsed);
        let last_row = self.batch.steps.iter().rev().find_map(row_of);
        self.session.client.mark_active(began, last_row.map_or(u32::MAX, |row| self.shared.stats.number(row)));
    }

    pub(super) fn accounting(&self) -> Accounting<'_> {
        Accounting::of_client(self.shared, self.session)
    }

    /// Accounts for a request whose reply is the end of the output, from `mark` on.
    pub(super) fn account_last(&self, request: usize, row: &'static Row, mark: usize, timing: Timing) {
        let reply = &self.output.reply;
        self.accounting().add(row, reply.buffer().get(mark..).unwrap_or_default(), timing, || Details {
            args: self.requests.get(request, self.bytes),
            reply_bytes: reply.total_len_of(&(mark.min(reply.len())..reply.len())),
        });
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
        let ((flow, mark), polled) = task::polled_time(std::pin::pin!(self.run_watched(row, &args, command))).await;
        // As in Redis, what WAIT and SYNC wait for is not work.
        let took = match command {
            NodeCommand::Wait | NodeCommand::Sync => Duration::ZERO,
            // Such a command has no work on other threads or nodes, so it only waits for a commit or a silent peer.
            _ if row.work == Work::Request => polled,
            _ => Boottime::now().saturating_since(began),
        };
        self.account_last(request, row, mark, Timing::local(took));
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
        // Monitors see the command while it waits.
        self.shared.monitors.feed(Source::Client(self.session.client.addr), self.session.database, &args);
        self.session.sampler.discard();
        let tracked = self.session.begin_blocking_read(target.row, &args, &self.shared.tracker);
        let mut command =
            BlockingCommand { shared: self.shared, session: self.session, output: self.output, denial: None };
        // Boxed, because its state would make every connection's task larger.
        let Some(reply) = Box::pin(command.run(target, &args)).await else { return Flow::Close };
        if let Some(denial) = command.denial {
            self.accounting().add_refusal(Some(target.row), &denial, &reply);
        } else {
            let details = || Details { args, reply_bytes: reply.len() };
            self.accounting().without_monitors().add(target.row, &reply, Timing::default(), details);
        }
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
    async fn run_watched(&mut self, row: &Row, args: &Args<'_>, command: NodeCommand) -> (Flow, usize) {
        let shared = self.shared;
        let session = &mut *self.session;
        if command == NodeCommand::Sync {
            return Box::pin(backup::sync(&shared.backups(), session, self.output)).await;
        }
        if command != NodeCommand::Wait {
            let mark = self.output.reply.len();
            let (reply, hang_up) = self.output.reply_and_hang_up();
            let mut context = CommandContext { shared, session, reply };
            // Boxed: these are rare and their state would make every connection's task larger.
            let running = Box::pin(commands::run_at_top_level(command, args, &mut context));
            return (run_unless_abandoned(row, running, hang_up, &shared.pause).await, mark);
        }
        session.sampler.discard();
        let client = session.client.clone();
        let mut reply = Reply::new(session.protocol);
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
                let row = table::resolve(&self.requests.get(request, self.bytes)).ok();
                self.accounting().add_refusal(row, &WireError::ClusterDown, &self.output.reply.buffer()[mark..]);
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
