//! A connection's transactions and scripts: queueing, routing, and sending their answers. `server/evaluate/` runs them.
//!
//! Consecutive transactions and scripts of a pipeline are proposed together. They stand between two request batches, so
//! everything before them is complete when they run.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;

use crate::acl::Permissions;
use crate::clock::Boottime;
use crate::command::{self, Flag, NodeCommand, Row, Run, TransactionCommand, TransactionError, WireError};
use crate::protocol::{Args, OwnedArgs, Reply};
use crate::raft::{CHUNK_BYTES_MAX, Route};
use crate::server::batch::{STEP_COUNT_MAX, compute};
use crate::server::client::{Flow, Queued, ReplyMode, Transaction, offload_if_long};
use crate::server::commands::{self, CommandContext};
use crate::server::dispatch::{Dispatch, dispatch};
use crate::server::evaluate::{
    Answer, Piece, Request, Work, answer_with, answer_without_keys, caller, forward, propose,
};
use crate::server::leader::{Attempt, Detour, Leader, Retry, moved, refusal_at, target_of};
use crate::server::per_group::{await_earlier_messages, is_full_elsewhere};
use crate::server::pipeline::request_pipeline::Pipeline;
use crate::slot::KeySlot;

/// After queueing so many commands a connection lets other tasks run, since queueing waits for nothing.
const QUEUED_COUNT_MAX: usize = 256;

/// A transaction or script that waits for its answer.
struct Waiting {
    /// The replies to the requests in front of it, such as MULTI's.
    before: BytesMut,
    /// Its index in the pipeline.
    index: usize,
    request: Arc<Request>,
    /// A script without keys gets one at its first command with keys.
    key_slot: Option<KeySlot>,
    /// What its commands were checked against.
    permissions: Arc<Permissions>,
}

impl<'a> Pipeline<'a, '_> {
    /// Answers the requests from `first` on, as long as they are scripts or belong to transactions. Returns how many.
    pub(super) async fn run_transactions(&mut self, first: usize, row: &'static Row) -> io::Result<(usize, Flow)> {
        // CLIENT REPLY applies to each request, and CLIENT CACHING to one.
        let count_max = if self.session.reply_mode == ReplyMode::On && !self.session.has_caching_exception() {
            STEP_COUNT_MAX
        } else {
            1
        };
        let end = self.requests.len().min(first + count_max);
        let (mut waiting, mut replies, mut bytes) = (VecDeque::new(), Reply::new(self.session.protocol), 0);
        let (mut next, mut row) = (first, Some(row));
        while let Some(current) = row.take() {
            let (index, mut is_last) = (next, next + 1 == end);
            next += 1;
            let args = self.requests.get(index, self.bytes);
            let is_full = self.session.transaction.is_some()
                && is_full_elsewhere(current, &args, self.shared, self.session).await;
            if let Some(request) = self.admit(index, current, is_full.then_some(WireError::OutOfMemory), &mut replies) {
                bytes += request.bytes;
                is_last |= request.is_barrier() || bytes >= CHUNK_BYTES_MAX;
                let (key_slot, permissions) = (request.key_slot, self.session.permissions.clone());
                waiting.push_back(Waiting {
                    before: replies.take(),
                    index,
                    request: Arc::new(request),
                    key_slot,
                    permissions,
                });
            }
            let following = || {
                dispatch(&self.requests.get(next, self.bytes), self.shared, self.session, self.shared.pause.paused())
            };
            if !is_last && let Dispatch::Transactional(following) = following() {
                row = Some(following);
            }
        }
        let (mark, was_muted) = (self.output.reply.len(), self.session.reply_mode != ReplyMode::On);
        let flow = self.answer_waiting(waiting).await?;
        if flow == Flow::Continue {
            self.output.reply.append_raw(replies.buffer());
        }
        if was_muted {
            self.mute(mark);
        }
        if next - first >= QUEUED_COUNT_MAX {
            tokio::task::yield_now().await;
        }
        Ok((next - first, flow))
    }

    /// Answers the request at once, or returns the transaction or script that it starts. `refusal` is what
    /// another node, which leads its keys, has against queueing it.
    fn admit(
        &mut self,
        index: usize,
        row: &'static Row,
        refusal: Option<WireError>,
        reply: &mut Reply,
    ) -> Option<Request> {
        let (args, mark) = (self.requests.get(index, self.bytes), reply.len());
        self.session.client.mark_active(Boottime::now(), self.shared.stats.number(row));
        let is_open = self.session.transaction.is_some();
        let result = match row.run {
            Run::Node(NodeCommand::Transaction(command)) => self.open_or_close(command, row, reply),
            Run::Node(NodeCommand::Watch) => Err(TransactionError::WatchInside.into()),
            _ if is_open => match refusal.map_or_else(|| self.queue(row, &args), Err) {
                Ok(()) => {
                    reply.simple("QUEUED");
                    return None;
                }
                Err(error) => {
                    self.session.abort_transaction();
                    Err(error)
                }
            },
            _ => self.script_request(row, &args).map(Some),
        };
        match result {
            Ok(Some(request)) => return Some(request),
            Ok(None) => self.show_to_monitors(index),
            Err(error) => {
                error.reply(reply);
                // A monitor must see the end of a transaction that was aborted.
                if matches!(row.run, Run::Node(NodeCommand::Transaction(_))) {
                    self.show_to_monitors(index);
                }
            }
        }
        self.shared.stats.count_reply(row, &reply.buffer()[mark..], Duration::ZERO);
        None
    }

    fn open_or_close(
        &mut self,
        command: TransactionCommand,
        row: &'static Row,
        reply: &mut Reply,
    ) -> Result<Option<Request>, WireError> {
        let session = &mut *self.session;
        match command {
            TransactionCommand::Multi if session.transaction.is_some() => return Err(TransactionError::Nested.into()),
            TransactionCommand::Multi => {
                session.transaction = Some(Transaction::open(session.client.clone(), session.permissions.clone()))
            }
            TransactionCommand::Discard => {
                session.transaction.take().ok_or(TransactionError::NotOpen("DISCARD"))?;
                session.take_watched();
            }
            TransactionCommand::Exec => {
                if let Some(Err(error)) =
                    session.transaction.as_ref().map(|open| open.check_again(&session.permissions))
                {
                    session.note_refusal(&error, self.shared);
                    session.transaction = None;
                    session.take_watched();
                    return Err(TransactionError::AbortedBy(Box::new(error.into())).into());
                }
                let transaction = session.transaction.take().ok_or(TransactionError::NotOpen("EXEC"))?;
                let (watched, commands) = (session.take_watched(), transaction.close()?);
                let mut keys = commands.iter().filter_map(|Queued { row, args }| first_key_slot(row, &args.args()));
                let key_slot = keys.next().or(watched.as_ref().and_then(|watched| watched.key_slot));
                let bytes = commands.bytes();
                return Ok(Some(Request { row, work: Work::Transaction { commands, watched }, key_slot, bytes }));
            }
        }
        reply.ok();
        Ok(None)
    }

    /// As in Redis, a command that cannot run on this node is refused when it is queued.
    fn queue(&mut self, row: &'static Row, args: &Args<'_>) -> Result<(), WireError> {
        if row.has(Flag::NoMulti) {
            return Err(TransactionError::NotAllowed.into());
        }
        // § A transaction is forwarded whole, and a leader of release 0.2 cannot decode the commands of later releases.
        if row.docs.since == "0.3.0"
            && let current @ ..3 = self.shared.replication.topology().level()
        {
            return Err(WireError::FeatureLevel { needed: 3, current });
        }
        // In plain mode, shard channels belong to no slot.
        let is_channel = matches!(row.run, Run::Node(NodeCommand::Pubsub(_) | NodeCommand::Publish(_)));
        match target_of(row, args, self.shared) {
            _ if is_channel && !self.shared.config.cluster_enabled => (),
            Ok(target) => match self.shared.replication.route(target.key_slot) {
                Route::Local(group) => refusal_at(&group, target, args, self.shared).map_or(Ok(()), Err)?,
                Route::Moved(address) if self.shared.config.cluster_enabled => {
                    self.session.note_redirect();
                    return Err(moved(target.key_slot, &address));
                }
                Route::Down => return Err(WireError::ClusterDown),
                // EXEC waits for a leader, or is forwarded.
                Route::Moved(_) | Route::Park => (),
            },
            Err(error) if error.is_cross_slot() => return Err(error),
            // It has no keys, or it will answer with its own error.
            Err(_) => (),
        }
        self.session.transaction.as_mut().expect("the caller has checked").queue(row, args)
    }

    fn script_request(&self, row: &'static Row, args: &Args<'_>) -> Result<Request, WireError> {
        let key_slot = match command::key_slot_of(row, args) {
            Ok(key_slot) => key_slot,
            Err(_) => Some(target_of(row, args, self.shared)?.key_slot),
        };
        let bytes = Queued::bytes_of(args);
        if bytes > command::op::ARGUMENT_BYTES_MAX {
            return Err(WireError::CommandTooLarge);
        }
        Ok(Request { row, work: Work::Script(Queued::new(row, args)), key_slot, bytes })
    }

    async fn answer_waiting(&mut self, mut waiting: VecDeque<Waiting>) -> io::Result<Flow> {
        if !self.shared.config.cluster_enabled {
            for Waiting { request, .. } in waiting.iter().filter(|waiting| waiting.request.has_script()) {
                commands::fetch_scripts(self.shared, request.commands()).await;
            }
        }
        let mut retry = Retry::new(self.shared);
        while !waiting.is_empty() {
            let answers = match self.evaluate(&mut waiting, &mut retry).await {
                Attempt::Done(answers) => answers,
                Attempt::NotDone => continue,
                Attempt::Unknown => {
                    self.shared.stats.node.unknown_outcomes.increment(1);
                    return Ok(Flow::Close);
                }
            };
            for (answered, answer) in waiting.drain(..answers.len()).zip(answers) {
                answer.tally.done().for_each(|row| self.session.audit(row));
                if self.deliver(answered, answer).await == Flow::Close {
                    return Ok(Flow::Close);
                }
            }
            if !waiting.is_empty() {
                // § An invalidation must follow the reply of the read that it concerns.
                if self.session.tracking.is_none() {
                    self.output.take_pushes(&self.session.client.mailbox);
                }
                self.output.account().release_replies();
                self.output.make_room(self.shared.parameters.tunables().client_output_limit).await?;
            }
        }
        Ok(Flow::Continue)
    }

    /// Routes the first request, and has it evaluated together with those behind it that go to the same group.
    async fn evaluate(&mut self, waiting: &mut VecDeque<Waiting>, retry: &mut Retry<'a>) -> Attempt<Vec<Answer>> {
        let first = &mut waiting[0];
        let request = first.request.clone();
        let Some(key_slot) = first.key_slot else {
            let caller = caller(self.shared, self.session);
            let answered = compute(&self.shared.scripting, move || answer_without_keys(&request, &caller));
            return match answered.await {
                Ok(Ok(answer)) => Attempt::Done(vec![answer]),
                Ok(Err(key_slot)) => {
                    first.key_slot = key_slot;
                    self.output.account().reserve_deferred().await;
                    Attempt::Done(Vec::new())
                }
                Err(_) => Attempt::Unknown,
            };
        };
        let detour = self.session.detour(request.row, key_slot, self.shared);
        let leader = match retry.next_leader(key_slot, detour, request.bytes).await {
            Ok(leader) => leader,
            // The watched keys may have changed at their new leader. The client tries again, and is redirected then.
            Err(WireError::Moved { .. }) if request.watched().is_some() => {
                return Attempt::Done(vec![answer_with(self.session, Reply::null_array)]);
            }
            Err(error) => {
                self.session.note_redirect();
                return Attempt::Done(vec![answer_with(self.session, |reply| error.reply(reply))]);
            }
        };
        if let Err(error) = self.check_again(&mut waiting[0]) {
            return Attempt::Done(vec![answer_with(self.session, |reply| error.reply(reply))]);
        }
        let checked = waiting.iter().take_while(|waiting| Arc::ptr_eq(&waiting.permissions, &self.session.permissions));
        let requests = checked.map_while(|waiting| Some((waiting.request.clone(), waiting.key_slot?)));
        let requests = requests.collect::<Vec<_>>().into_iter();
        let outcome = match leader {
            Leader::Local(group) => propose(&group, requests, self.shared, self.session).await,
            Leader::Remote(node) => {
                // A follower forwards a read-only script, but none of the writes behind it.
                let count = if Detour::of_client(&self.session.client, self.shared) == detour { usize::MAX } else { 1 };
                forward(node, requests.take(count), self.shared, self.session).await
            }
        };
        if matches!(outcome, Attempt::Done(_)) {
            *retry = Retry::new(self.shared);
        }
        outcome
    }

    /// § A leader takes no call that was checked against older users than its own.
    fn check_again(&mut self, Waiting { request, permissions, .. }: &mut Waiting) -> Result<(), WireError> {
        self.session.refresh_permissions(self.shared);
        if Arc::ptr_eq(permissions, &self.session.permissions) {
            return Ok(());
        }
        *permissions = self.session.permissions.clone();
        let checked =
            request.commands().iter().try_for_each(|Queued { row, args }| permissions.check(row, &args.args()));
        let Err(denial) = checked else { return Ok(()) };
        self.session.note_refusal(&denial, self.shared);
        Err(match request.work {
            Work::Transaction { .. } => TransactionError::AbortedBy(Box::new(denial.into())).into(),
            Work::Script(_) => denial.into(),
        })
    }

    /// Sends an answer that is known to be true, and does what had to wait for that.
    async fn deliver(&mut self, Waiting { before, index, request, .. }: Waiting, answer: Answer) -> Flow {
        self.output.reply.append_raw(&before);
        let mark = self.output.reply.len();
        answer.tally.note_denials(self.shared, &self.session.client);
        let (tally, shared) = (answer.tally, self.shared.clone());
        offload_if_long(request.bytes, move || tally.add_to(&shared.stats)).await;
        if !answer.messages.is_empty() {
            await_earlier_messages(self.shared.replication.node(), self.shared, self.session).await;
            self.session.has_published_here = true;
        }
        answer.messages.iter().for_each(|message| message.publish(self.shared));
        for piece in answer.pieces {
            match piece {
                Piece::Reply(bytes) => self.output.append_long(&bytes).await,
                Piece::Command(number) => {
                    tokio::task::consume_budget().await;
                    if self.run_queued(&request.commands()[number]).await == Flow::Close {
                        return Flow::Close;
                    }
                }
            }
        }
        self.shared.stats.count_reply(
            request.row,
            self.output.reply.buffer().get(mark..).unwrap_or_default(),
            answer.took,
        );
        self.show_to_monitors(index);
        self.note_slow(
            i64::try_from(answer.took.as_micros()).unwrap_or(i64::MAX),
            std::iter::once((index, request.row)),
        );
        Flow::Continue
    }

    /// Runs a transaction's command that touches no keys.
    async fn run_queued(&mut self, Queued { row, args }: &Queued) -> Flow {
        let Run::Node(command) = row.run else { unreachable!("commands with keys are evaluated") };
        // Nothing waits inside a transaction.
        let brief = (command == NodeCommand::Wait).then(|| {
            let mut words: Vec<&[u8]> = args.args().iter().collect();
            *words.last_mut().expect("the timeout is the last word") = b"1";
            OwnedArgs::from_words(&words)
        });
        let (args, mark) = (brief.as_ref().unwrap_or(args).args(), self.output.reply.len());
        let mut context = CommandContext { shared: self.shared, session: self.session, reply: &mut self.output.reply };
        let began = Boottime::now();
        let flow = Box::pin(commands::run_barrier(command, &args, &mut context)).await;
        let took = Boottime::now().saturating_since(began);
        if let NodeCommand::Client(command) = command {
            self.session.settle_queued(command, self.shared);
        }
        self.shared.stats.count_reply(row, self.output.reply.buffer().get(mark..).unwrap_or_default(), took);
        self.note_slow_commands(i64::try_from(took.as_micros()).unwrap_or(i64::MAX), std::iter::once((args, *row)));
        flow
    }
}

/// The slot by which a queued command routes its transaction.
fn first_key_slot(row: &Row, args: &Args<'_>) -> Option<KeySlot> {
    let has_keys = !matches!(row.run, Run::Node(command) if !matches!(command, NodeCommand::Eval(_)));
    command::keys_of(row, args).next().filter(|_| has_keys).map(KeySlot::of_key)
}
