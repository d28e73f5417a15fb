//! A round: one attempt to have the open requests of a run (`mixed_run.rs`) evaluated by their leaders. Hot path.
//!
//! Each group gets one call, and all calls are under way at the same time. A leader answers a prefix of its call, and
//! the rest stays open for the next round.
//!
//! * § All calls of a round are formed by the same routes, so the requests for one key are in one call and keep their
//!   order.
//! * § A leader publishes the messages of a script or transaction when it applies the writes. So a request may publish
//!   only if nothing ahead of it is still to be done outside its own call. Any other that tries is left for a later
//!   round.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_command::{NodeCommand, Run, ScriptSource, TransactionError, WireError};
use kvorum_protocol::Reply;
use kvorum_protocol::slot::{KeySlot, Spread};
use kvorum_runtime::clock::{Boottime, ProcessorTime};
use kvorum_topology::GroupId;
use smallvec::SmallVec;

use crate::execute::batch::{CALLS_PER_NODE_MAX, compute};
use crate::execute::dispatch::is_splittable;
use crate::execute::evaluate::{
    Answer, BRIEF_WITHOUT_KEYS_MAX, Caller, EvaluationBatch, Forwarded, Request, Unanswered, Work, answer_with,
    answer_without_keys, caller, propose,
};
use crate::execute::pipeline::mixed_run::{OpenRequest, RunRequest, State};
use crate::forward::{Attempt, Leader, Retry, Subject, leader_now, with_same_routes};
use crate::per_group::{await_earlier_messages, has_earlier_messages};
use crate::session::{Queued, Session};
use crate::shared::Shared;

/// A round takes no request from behind so many bytes of answers that wait for their turn.
const HELD_BYTES_MAX: usize = 1 << 20;
/// A larger request without keys is not tried on a worker, since reading its words would already take long.
const BRIEF_REQUEST_BYTES_MAX: usize = 32 << 10;

/// Most runs have one call, and many have one request.
type Few<T> = SmallVec<T, 1>;

/// What the rounds of one run share.
pub(super) struct Rounds<'a> {
    shared: &'a Arc<Shared>,
    retry: Retry<'a>,
    has_several_calls: bool,
    /// A request may have been left over because it published too early. Requests that might publish now wait for their
    /// turn, instead of being evaluated in vain.
    is_publishing: bool,
    /// This node had no memory for the answers to a call. Requests now go one by one, so that only the large one fails.
    sends_singly: bool,
}

/// § A write may or may not have happened, so the connection must be closed.
pub(super) struct UnknownOutcome;

/// The requests of a round for one group.
struct Call {
    leader: Leader,
    group: GroupId,
    /// Where each request stands among those that wait.
    places: Few<usize>,
    batch: EvaluationBatch,
}

impl<'a> Rounds<'a> {
    pub fn new(shared: &'a Arc<Shared>, has_several_calls: bool) -> Self {
        Self { shared, retry: Retry::new(&shared.local), has_several_calls, is_publishing: false, sends_singly: false }
    }

    /// Makes one round. The first of the requests must be open.
    pub async fn attempt(
        &mut self,
        waiting: &mut VecDeque<RunRequest>,
        session: &mut Session,
    ) -> Result<(), UnknownOutcome> {
        let first = &mut waiting[0].state;
        let State::Open(OpenRequest { request, key_slot, is_joint, .. }) = first else {
            unreachable!("the caller has checked")
        };
        let request = request.clone();
        let shared = self.shared;
        let Some(key_slot) = *key_slot else {
            return Box::pin(self.attempt_without_keys(first, request, session)).await;
        };
        if *is_joint && !shared.local.has_single_group() {
            let error = shared.local.advise(WireError::CrossSlot);
            let is_split = !shared.config.cluster_enabled
                && request.commands().first().is_some_and(|own| is_splittable(request.row, &own.args.args(), &error));
            *first = if is_split { State::Split(request.row) } else { refused(request, &error, session) };
            return Ok(());
        }
        let detour = session.detour(request.row, key_slot, &shared.local);
        match self.retry.next_leader(key_slot, detour, request.bytes, &shared.forwarder()).await {
            Ok(_) => (),
            // The watched keys may have changed at their new leader. The client tries again, and gets the error then.
            Err(WireError::Moved { .. } | WireError::ClusterDown) if request.watched().is_some() => {
                *first = State::Answered(request, answer_with(session, Reply::null_array));
                return Ok(());
            }
            Err(error) => {
                session.note_redirect();
                *first = refused(request, &error, session);
                return Ok(());
            }
        }
        session.refresh_permissions(&shared.users);
        for waiting in waiting.iter_mut() {
            check_again(&mut waiting.state, shared, session);
        }
        let calls = with_same_routes(&shared.local, || self.divide(waiting, session));
        let outcome = self.make_calls(calls, waiting, session).await;
        if !matches!(waiting[0].state, State::Open(_)) {
            self.retry = Retry::new(&shared.local);
        }
        outcome
    }

    /// After an attempt that has answered nothing, waits while CLIENT PAUSE holds back a request. Cancel-safe.
    pub async fn outlast_client_pause(&mut self, waiting: &VecDeque<RunRequest>) {
        let shared = self.shared;
        let is_open_write =
            |one: &RunRequest| matches!(&one.state, State::Open(open) if open.request.is_paused_as_write(shared));
        if matches!(waiting[0].state, State::Open(_)) && waiting.iter().any(is_open_write) {
            self.retry.outlast_client_pause(&shared.forwarder()).await;
        }
    }

    /// Runs the request on this node, until it ends or comes to a command with keys.
    async fn attempt_without_keys(
        &mut self,
        state: &mut State,
        request: Arc<Request>,
        session: &mut Session,
    ) -> Result<(), UnknownOutcome> {
        let caller = caller(self.shared, session);
        let answered = match self.try_briefly(&request, &caller, &mut session.worked_without_keys).await {
            Some(answered) => answered,
            None => {
                let running = request.clone();
                let answering = compute(&self.shared.scripting, move || answer_without_keys(&running, &caller, None));
                answering.await.map_err(|_| UnknownOutcome)?
            }
        };
        match (answered, &mut *state) {
            (Ok(answer), _) => *state = State::Answered(request, answer),
            (Err(unanswered), State::Open(open)) => {
                if let Unanswered::NeedsKeys(reached) = unanswered {
                    open.key_slot = Some(if Spread::is_on() { KeySlot::HOME } else { reached });
                }
                session.client.account.reserve_deferred().await;
            }
            (Err(_), _) => unreachable!("the request was open"),
        }
        Ok(())
    }

    /// Runs a request without keys on this worker. `None` if it needs another thread.
    async fn try_briefly(
        &self,
        request: &Request,
        caller: &Caller,
        worked: &mut Duration,
    ) -> Option<Result<Answer, Unanswered>> {
        // A monitor would see the commands of a request that overruns twice.
        if request.bytes > BRIEF_REQUEST_BYTES_MAX || self.shared.monitors.is_in_use() {
            return None;
        }
        let began = Boottime::now();
        let answered = answer_without_keys(request, caller, Some(ProcessorTime::start_lazily()));
        *worked += Boottime::now().saturating_since(began);
        if *worked >= BRIEF_WITHOUT_KEYS_MAX {
            *worked = Duration::ZERO;
            tokio::task::yield_now().await;
        }
        Some(answered).filter(|answered| !matches!(answered, Err(Unanswered::Halted(halt)) if halt.is_overrun()))
    }

    /// Divides the open requests into calls, up to the first that cannot be sent now.
    fn divide(&self, waiting: &VecDeque<RunRequest>, session: &Session) -> Few<Call> {
        let shared = self.shared;
        let topology = self.shared.local.control.replicas.topology();
        let mut calls = Few::<Call>::new();
        let mut held_bytes = 0;
        let has_single_group = shared.local.has_single_group();
        // Nothing so far is to be done outside the first call.
        let mut is_in_turn = true;
        // The call with an EVAL whose script is not cached yet. An EVALSHA in another call might not find it.
        let mut compiling = None;
        for (place, RunRequest { state, .. }) in waiting.iter().enumerate() {
            let OpenRequest { request, key_slot, is_joint, .. } = match state {
                State::Open(open) if held_bytes < HELD_BYTES_MAX && (!self.sends_singly || calls.is_empty()) => open,
                State::Open(_) | State::Split(_) | State::InParts(_) => break,
                State::Answered(_, answer) => {
                    held_bytes += answer.bytes();
                    continue;
                }
                State::Inline(_, command) => {
                    is_in_turn &= !matches!(command, NodeCommand::Publish(_));
                    continue;
                }
            };
            // With one group, whichever keys a script without declared keys may use are in that group.
            // With `--spread`, it runs at home.
            let beside = calls
                .first()
                .map(|call| call.batch.requests[0].1)
                .filter(|first| has_single_group || (Spread::is_on() && *first == KeySlot::HOME));
            let Some(key_slot) = key_slot.or(beside) else { break };
            // § Only a node's oldest channel reaches the remote session that holds the watches, and the first call gets
            // it.
            if (request.watched().is_some() && !calls.is_empty()) || (*is_joint && !has_single_group) {
                break;
            }
            let detour = session.detour(request.row, key_slot, &shared.local);
            let Some(Ok(leader)) = leader_now(Subject::KeySlot(key_slot), detour, &shared.local.control) else { break };
            let group = match &leader {
                Leader::Local(group) => group.id(),
                Leader::Remote(_) => topology.group_of(key_slot.slot()),
            };
            let at = calls.iter().position(|call| call.group == group && call.leader == leader).unwrap_or(calls.len());
            is_in_turn &= at == 0;
            if (at > 0 && !self.has_several_calls)
                || (!is_in_turn && self.is_publishing && request.may_publish())
                || compiling.is_some_and(|call| call != at)
            {
                break;
            }
            if at == calls.len() {
                // The group waits for the next round with all its requests.
                if calls.iter().filter(|call| call.leader == leader).count() == CALLS_PER_NODE_MAX {
                    continue;
                }
                calls.push(Call { leader, group, places: Few::new(), batch: EvaluationBatch::default() });
            }
            calls[at].places.push(place);
            calls[at].batch.requests.push((request.clone(), key_slot));
            calls[at].batch.publishing_count += usize::from(is_in_turn);
            if !has_single_group && compiles(request, shared) {
                compiling = Some(at);
            }
        }
        calls
    }

    async fn make_calls(
        &mut self,
        calls: Few<Call>,
        waiting: &mut VecDeque<RunRequest>,
        session: &mut Session,
    ) -> Result<(), UnknownOutcome> {
        let shared = self.shared;
        if let Some(Call { leader, group, batch, .. }) = calls.first() {
            let publisher =
                if let Leader::Remote(node) = leader { *node } else { shared.local.control.replicas.node() };
            if has_earlier_messages(publisher, *group, &shared.local, session) && batch.may_publish() {
                Box::pin(await_earlier_messages(publisher, &shared.executor(), session)).await;
            }
        }
        for Call { batch, .. } in calls.iter().skip(1) {
            debug_assert_eq!(batch.publishing_count, 0, "only the first call may publish");
            debug_assert!(batch.all().all(|request| request.watched().is_none()), "only the first call has watches");
        }
        let mut local = Few::new();
        let mut forwarded = Vec::new();
        for Call { leader, group, places, batch } in calls {
            let batch = Arc::new(batch);
            match leader {
                Leader::Local(group) => local.push((places, batch, group)),
                Leader::Remote(node) => {
                    let sent = Box::pin(Forwarded::send(node, group, &batch, &shared.forwarder(), session)).await;
                    forwarded.push((places, batch, sent));
                }
            }
        }
        let proposed: Few<_> = match &local[..] {
            [] if forwarded.len() <= 1 => Few::new(),
            [(_, batch, group)] if forwarded.is_empty() => {
                SmallVec::inline([propose(group, batch, shared, session).await])
            }
            all => {
                let forwarder = shared.forwarder();
                // § A leader closes a client whose long response is neither pulled nor parked, so none waits its turn.
                let receiving: Vec<_> = forwarded
                    .iter_mut()
                    .filter_map(|(_, batch, sent)| Some(sent.as_mut().ok()?.receive(batch, &forwarder)))
                    .collect();
                let proposing = join_all(all.iter().map(|(_, batch, group)| propose(group, batch, shared, session)));
                tokio::join!(proposing, join_all(receiving)).0.into()
            }
        };
        let mut result = Ok(());
        for ((places, batch, _), proposed) in local.into_iter().zip(proposed) {
            result = self.place(proposed.take_in(session), &places, &batch, waiting).and(result);
        }
        for (places, batch, sent) in forwarded {
            let attempt = match sent {
                Ok(mut sent) => {
                    Box::pin(sent.receive(&batch, &shared.forwarder())).await;
                    self.sends_singly |= sent.lacks_memory();
                    Box::pin(sent.complete(&batch, &shared.forwarder(), session)).await
                }
                Err(attempt) => attempt,
            };
            result = self.place(attempt, &places, &batch, waiting).and(result);
        }
        result
    }

    fn place(
        &mut self,
        attempt: Attempt<Vec<Answer>>,
        places: &[usize],
        batch: &EvaluationBatch,
        waiting: &mut VecDeque<RunRequest>,
    ) -> Result<(), UnknownOutcome> {
        debug_assert_eq!(places.len(), batch.requests.len(), "each request has one place");
        let answers = match attempt {
            Attempt::Done(answers) => answers,
            Attempt::NotDone => Vec::new(),
            Attempt::Unknown => return Err(UnknownOutcome),
        };
        let left = batch.requests.get(answers.len()).filter(|_| answers.len() >= batch.publishing_count);
        self.is_publishing |= left.is_some_and(|(request, _)| request.may_publish());
        for ((answer, place), (request, _)) in answers.into_iter().zip(places).zip(&batch.requests) {
            debug_assert!(matches!(waiting[*place].state, State::Open(_)), "a request is answered twice");
            waiting[*place].state = State::Answered(request.clone(), answer);
        }
        Ok(())
    }
}

fn refused(request: Arc<Request>, error: &WireError, session: &Session) -> State {
    State::Answered(request, answer_with(session, |reply| error.reply(reply)))
}

/// § A leader takes no call that was checked against older users than its own, so a request is checked again if the
/// user's permissions have changed while it waited.
fn check_again(state: &mut State, shared: &Shared, session: &Session) {
    let State::Open(OpenRequest { request, permissions, .. }) = state else { return };
    if Arc::ptr_eq(permissions, &session.permissions) {
        return;
    }
    *permissions = session.permissions.clone();
    let commands = request.commands().iter().map(|Queued { row, args }| (*row, args.args()));
    let checked = permissions.check_sequence(session.database, commands);
    let Err(denial) = checked else { return };
    session.note_refusal(&denial, &shared.access());
    let error = match request.work {
        Work::Transaction { .. } => TransactionError::AbortedBy(Box::new(denial.into())).into(),
        Work::Script(_) | Work::Command(_) => denial.into(),
    };
    *state = refused(request.clone(), &error, session);
}

/// Whether the request brings a script that this node has not cached.
fn compiles(request: &Request, shared: &Shared) -> bool {
    request.has_script()
        && request.commands().iter().any(|Queued { row, args }| {
            matches!(row.run, Run::Node(NodeCommand::Eval(ScriptSource::Text)))
                && !shared.scripts.holds(&args.args()[1])
        })
}
