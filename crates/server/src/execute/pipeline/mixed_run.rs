//! A run: consecutive scripts and transactions of a pipeline, and the plain commands among them. Hot path.
//!
//! A client library that shares one connection mixes all of these freely. They are evaluated together
//! (`server/execute/evaluate/`), so the run takes one commit in each group. It stands between two request batches, and
//! ends at a barrier, a blocking command or a command that is split among groups.
//!
//! * § A plain command stays a plain command. It has its own permission check, reply and error, and its failure does
//!   not affect its neighbours.
//! * § Replies are sent in order. A command without keys, such as PUBLISH, runs on this node when its turn comes, and
//!   so after everything ahead of it has committed in all groups.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kvorum_command::acl::Permissions;
use kvorum_command::{NodeCommand, Row, Run, Target, WireError};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{OwnedArgs, Reply};
use kvorum_raft::CHUNK_BYTES_MAX;
use kvorum_runtime::clock::Boottime;

use crate::commands;
use crate::commands::CommandContext;
use crate::execute::accounting::{Details, Timing};
use crate::execute::batch::STEP_COUNT_MAX;
use crate::execute::dispatch::{Dispatch, Keyed, RouteCache, dispatch, dispatch_keyed};
use crate::execute::evaluate::{Answer, Piece, Request, Work};
use crate::execute::pipeline::request_pipeline::Pipeline;
use crate::execute::pipeline::round::Rounds;
use crate::per_group::{await_earlier_messages, is_full_elsewhere};
use crate::session::{Flow, Queued, ReplyMode, append_long};

/// After queueing so many commands a connection lets other tasks run, since queueing waits for nothing.
const QUEUED_COUNT_MAX: usize = 256;

/// A request of a run whose reply has not been sent.
pub(super) struct RunRequest {
    /// The replies to the requests in front of it that were answered at once, such as MULTI's.
    before: BytesMut,
    /// Its index in the pipeline.
    index: usize,
    pub state: State,
}

pub(super) enum State {
    Open(OpenRequest),
    Answered(Arc<Request>, Answer),
    /// A command without keys.
    Inline(&'static Row, NodeCommand),
    /// A plain command that has to be split, because the cluster has got a second group since the run began.
    Split(&'static Row),
    /// A transaction that is split when its turn comes; see `transaction_parts.rs`.
    InParts(OpenRequest),
}

/// A request that its leader has yet to answer.
pub(super) struct OpenRequest {
    pub request: Arc<Request>,
    /// A script without keys gets one at its first command with keys.
    pub key_slot: Option<KeySlot>,
    /// What its commands were checked against.
    pub permissions: Arc<Permissions>,
    /// It has keys of several key slots, and is a plain command or a transaction that is split.
    pub is_joint: bool,
}

/// How a request becomes part of a run.
enum RunMember {
    Transactional(&'static Row),
    Plain(Target),
    Inline(&'static Row, NodeCommand),
    Refused(Option<&'static Row>, WireError),
}

impl RunRequest {
    /// A part of a request, whose answer does not go to the client.
    pub fn of_part(open: OpenRequest) -> Self {
        Self { before: BytesMut::new(), index: 0, state: State::Open(open) }
    }
}

impl Pipeline<'_, '_> {
    /// Whether a run may hold plain commands, and may go to several groups at once.
    ///
    /// A monitor sees a script when it is evaluated and a plain command when it is answered, which would show a mixed
    /// run out of order.
    fn may_mix(&self) -> bool {
        self.may_share_a_run() && !self.shared.monitors.is_in_use()
    }

    /// CLIENT REPLY applies to each request, and CLIENT CACHING to one.
    fn may_share_a_run(&self) -> bool {
        self.session.reply_mode == ReplyMode::On && !self.session.has_caching_exception()
    }

    /// Whether the batch that was collected from `first` on can be the start of the run that follows it.
    pub(super) fn begins_run(&self, first: usize) -> bool {
        let last = first + self.batch.steps.len() - 1;
        let bytes = self.requests.end(last) - first.checked_sub(1).map_or(0, |before| self.requests.end(before));
        self.may_mix() && bytes <= CHUNK_BYTES_MAX / 2 && self.member(first, true).is_some()
    }

    /// Answers the run that begins at request `first`. Returns how many requests it had.
    pub(super) async fn answer_run(&mut self, first: usize) -> io::Result<(usize, Flow)> {
        let may_mix = self.may_mix();
        let mut replies = Reply::new(self.session.protocol);
        let (waiting, count) = self.collect_run(first, may_mix, &mut replies).await;
        let mark = self.output.reply.len();
        let was_muted = self.session.reply_mode != ReplyMode::On;
        let flow = self.answer_waiting(waiting, may_mix).await?;
        if flow == Flow::Continue {
            self.output.reply.append_raw(replies.buffer());
        }
        if was_muted && count > 0 {
            self.mute(mark);
        }
        if count >= QUEUED_COUNT_MAX {
            tokio::task::yield_now().await;
        }
        Ok((count, flow))
    }

    /// Returns the requests that wait, and the number of all that were taken. `replies` is left with the replies behind
    /// the last request that waits.
    async fn collect_run(&mut self, first: usize, may_mix: bool, replies: &mut Reply) -> (VecDeque<RunRequest>, usize) {
        let end = self.requests.len().min(first + if self.may_share_a_run() { STEP_COUNT_MAX } else { 1 });
        let mut waiting = VecDeque::with_capacity(end - first);
        let mut bytes = 0;
        let mut is_last = false;
        let mut next = first;
        while next < end
            && !is_last
            && let Some(member) = self.member(next, may_mix)
        {
            let index = next;
            let args = self.requests.get(next, self.bytes);
            next += 1;
            let (request, is_joint) = match member {
                RunMember::Transactional(row) => {
                    let is_full = self.session.transaction.is_some()
                        && is_full_elsewhere(row, &args, &self.shared.executor(), self.session).await;
                    let admitted = self.admit(index, row, is_full.then_some(WireError::OutOfMemory), replies);
                    let Some(admitted) = admitted else { continue };
                    admitted
                }
                RunMember::Plain(Target { row, key_slot, is_joint }) => {
                    let work = Work::Command(Queued::new(row, &args));
                    let bytes = Queued::bytes_of(&args);
                    (Request { row, work, key_slot: Some(key_slot), bytes }, is_joint)
                }
                RunMember::Inline(row, command) => {
                    is_last = self.holds_up_writes(command) || self.must_yield_after(command, &args, index - first);
                    waiting.push_back(RunRequest { before: replies.take(), index, state: State::Inline(row, command) });
                    continue;
                }
                RunMember::Refused(row, error) => {
                    self.refuse(row, &error, replies);
                    continue;
                }
            };
            bytes += request.bytes;
            is_last = request.is_barrier() || bytes >= CHUNK_BYTES_MAX;
            let key_slot = request.key_slot;
            let permissions = self.session.permissions.clone();
            let open = OpenRequest { request: Arc::new(request), key_slot, permissions, is_joint };
            let state = if is_joint && !open.request.is_plain() { State::InParts(open) } else { State::Open(open) };
            waiting.push_back(RunRequest { before: replies.take(), index, state });
        }
        (waiting, next - first)
    }

    /// `None` if the request ends the run ahead of itself.
    fn member(&self, index: usize, may_mix: bool) -> Option<RunMember> {
        let args = self.requests.get(index, self.bytes);
        let cache = &mut RouteCache::default();
        let dispatched = match dispatch(&args, self.shared, self.session, self.shared.pause.paused(), cache) {
            Dispatch::Transactional(row) => return Some(RunMember::Transactional(row)),
            _ if !may_mix => return None,
            // The read travels with the run if it can be forwarded. Otherwise the follower here answers it afterwards.
            Dispatch::AtReplica(read) => {
                match dispatch_keyed(read.target.row, &args, self.shared, self.session, cache) {
                    forwarded @ Dispatch::Forwarded { .. } => forwarded,
                    _ => return None,
                }
            }
            dispatched => dispatched,
        };
        match dispatched {
            // An evaluation would copy a large value several times. See also `end_of_batch`.
            Dispatch::Keyed(Keyed { target, .. }) | Dispatch::Forwarded { target, .. } => {
                let stands_alone =
                    args.span() >= CHUNK_BYTES_MAX / 2 || (self.session.tracking.is_some() && self.is_swap(index));
                (!stands_alone).then_some(RunMember::Plain(target))
            }
            Dispatch::Inline { row, command } => Some(RunMember::Inline(row, command)),
            // It waits for the connection's earlier messages, as it will in the run.
            Dispatch::Barrier { row, command: command @ NodeCommand::Publish(_) }
                if !self.session.client.is_listener() =>
            {
                Some(RunMember::Inline(row, command))
            }
            // A delete in the run may free enough memory.
            Dispatch::Refused { error: WireError::OutOfMemory, .. } => None,
            Dispatch::Refused { row, error } => Some(RunMember::Refused(row, error)),
            Dispatch::Barrier { .. }
            | Dispatch::AtReplica(_)
            | Dispatch::Split(_)
            | Dispatch::Blocking(_)
            | Dispatch::Park(_)
            | Dispatch::Paused(_)
            | Dispatch::Transactional(_)
            | Dispatch::CrossProtocol => None,
        }
    }

    #[cold]
    fn refuse(&mut self, row: Option<&'static Row>, error: &WireError, replies: &mut Reply) {
        let mark = replies.len();
        error.reply(replies);
        self.session.abort_transaction();
        self.accounting().add_refusal(row, error, &replies.buffer()[mark..]);
    }

    async fn answer_waiting(&mut self, mut waiting: VecDeque<RunRequest>, may_mix: bool) -> io::Result<Flow> {
        if !self.shared.config.cluster_enabled {
            for waiting in &waiting {
                if let State::Open(OpenRequest { request, .. }) = &waiting.state
                    && request.has_script()
                    && commands::lacks_scripts(self.shared, request.commands())
                {
                    Box::pin(commands::fetch_scripts(self.shared, request.commands())).await;
                }
            }
        }
        let mut rounds = Rounds::new(self.shared, may_mix);
        while let Some(first) = waiting.front() {
            let is_known =
                !matches!(first.state, State::Open(_)) || rounds.attempt(&mut waiting, self.session).await.is_ok();
            if is_known && self.shared.pause.paused().is_some() {
                let hang_up = self.output.reply_and_hang_up().1;
                let waited = hang_up.drop_if_paused(&self.shared.pause, rounds.outlast_client_pause(&waiting));
                if Box::pin(waited).await.is_none() {
                    return Ok(Flow::Close);
                }
            }
            let count = waiting.len();
            while let Some(ready) = waiting.pop_front_if(|waiting| !matches!(waiting.state, State::Open(_))) {
                let is_in_parts = matches!(ready.state, State::InParts(_));
                if self.deliver(ready).await == Flow::Close {
                    return Ok(Flow::Close);
                }
                // Its reply is sent before the next is made.
                if is_in_parts {
                    break;
                }
            }
            if !is_known {
                self.shared.stats.node.unknown_outcomes.increment(1);
                return Ok(Flow::Close);
            }
            if (1..count).contains(&waiting.len()) {
                // § An invalidation must follow the reply of the read that it concerns.
                if self.session.tracking.is_none() {
                    self.output.take_pushes(&self.session.client.mailbox);
                }
                self.output.account().release_replies();
                self.output.account().memory_wait.end_request();
                // A request without keys waits for no leader.
                let runs_here = matches!(waiting[0].state, State::Open(OpenRequest { key_slot: None, .. }));
                if !(runs_here && self.output.holds_little()) {
                    Box::pin(self.output.send_down_to(self.shared.parameters.tunables().client_output_limit)).await?;
                }
            }
        }
        Ok(Flow::Continue)
    }

    async fn deliver(&mut self, RunRequest { before, index, state }: RunRequest) -> Flow {
        self.output.reply.append_raw(&before);
        // The rare steps of a run are boxed, because their state would be allocated and copied for every run.
        match state {
            State::Answered(request, answer) => self.send_answer(index, &request, answer).await,
            State::Inline(row, command) => Box::pin(self.run_barrier(index, row, command)).await,
            State::Split(row) => Box::pin(self.run_split(index, row)).await,
            State::InParts(open) => Box::pin(self.run_in_parts(index, open)).await,
            State::Open(_) => unreachable!("only requests with an answer are delivered"),
        }
    }

    /// Sends an answer that is known to be true, and does what had to wait for that.
    pub(super) async fn send_answer(&mut self, index: usize, request: &Request, answer: Answer) -> Flow {
        let mark = self.output.reply.len();
        if !request.is_plain() {
            self.accounting().add_contents(request, &answer);
            if answer.tally.done().any(|row| matches!(row.run, Run::Node(NodeCommand::Flushall | NodeCommand::Flushdb)))
            {
                Box::pin(self.drop_indexes_after(request, &answer)).await;
            }
        }
        if !answer.messages.is_empty() {
            Box::pin(await_earlier_messages(
                self.shared.local.control.replicas.node(),
                &self.shared.executor(),
                self.session,
            ))
            .await;
            self.session.note_published();
        }
        for message in &answer.messages {
            message.publish(self.session.client.id, &self.shared.messaging());
        }
        // A transaction that was refused has only its error as a piece.
        let mut searched = Vec::new();
        if answer.pieces.len() > 1 && request.commands().first().is_some_and(|first| commands::is_search(first.row)) {
            searched =
                Box::pin(commands::search_together(request.commands(), &self.shared.executor(), self.session)).await;
        }
        let timing = answer.timing();
        for piece in answer.pieces {
            match piece {
                Piece::Reply(bytes) => append_long(&mut self.output.reply, bytes).await,
                Piece::Command(number) if let Some(reply) = searched.get_mut(number).and_then(Option::take) => {
                    self.account_queued(&request.commands()[number], reply.buffer(), Duration::ZERO);
                    append_long(&mut self.output.reply, reply.into_bytes()).await;
                }
                Piece::Command(number) => {
                    tokio::task::consume_budget().await;
                    if Box::pin(self.run_queued(&request.commands()[number])).await == Flow::Close {
                        return Flow::Close;
                    }
                }
            }
        }
        if index + 1 == self.requests.len() {
            self.session.client.mark_active(Boottime::now(), self.shared.stats.number(request.row));
        }
        self.account_last(index, request.row, mark, timing);
        Flow::Continue
    }

    /// Drops the search indexes after a transaction or script that has emptied database 0. § After a SELECT it is not
    /// known which database a FLUSHDB has emptied, so the indexes stay.
    async fn drop_indexes_after(&self, request: &Request, answer: &Answer) {
        let has_run = |command| answer.tally.done().any(|row| row.node_command() == Some(command));
        let has_selected = has_run(NodeCommand::Select)
            || request.rows().iter().any(|row| row.node_command() == Some(NodeCommand::Select));
        // § A request that ends in an error may have had its writes discarded.
        let has_failed = matches!(answer.pieces.first(), Some(Piece::Reply(reply)) if reply.starts_with(b"-"));
        if !has_failed
            && (has_run(NodeCommand::Flushall) || (self.session.database == 0 && !has_selected))
            && let Err(error) = commands::drop_all_indexes(&self.shared.executor()).await
        {
            tracing::warn!(%error, "a transaction or script has flushed the keys");
        }
    }

    /// Runs a transaction's command that touches no keys.
    async fn run_queued(&mut self, queued @ Queued { row, args }: &Queued) -> Flow {
        let Run::Node(command) = row.run else { unreachable!("commands with keys are evaluated") };
        // Nothing waits inside a transaction.
        let brief = (command == NodeCommand::Wait).then(|| {
            let mut words: Vec<&[u8]> = args.args().iter().collect();
            *words.last_mut().expect("the timeout is the last word") = b"1";
            OwnedArgs::from_words(&words)
        });
        let args = brief.as_ref().unwrap_or(args).args();
        let mark = self.output.reply.len();
        let mut context = CommandContext { shared: self.shared, session: self.session, reply: &mut self.output.reply };
        let began = Boottime::now();
        let flow = Box::pin(commands::run_barrier(command, &args, &mut context)).await;
        let took = Boottime::now().saturating_since(began);
        if let NodeCommand::Client(command) = command {
            self.session.settle_queued(command, &self.shared.tracker);
        }
        self.account_queued(queued, self.output.reply.buffer().get(mark..).unwrap_or_default(), took);
        flow
    }

    /// Monitors have seen the command when its transaction was evaluated.
    fn account_queued(&self, Queued { row, args }: &Queued, reply: &[u8], took: Duration) {
        let details = || Details { args: args.args(), reply_bytes: reply.len() };
        self.accounting().without_monitors().add(row, reply, Timing::local(took), details);
    }
}
