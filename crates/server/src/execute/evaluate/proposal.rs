//! Has a batch of requests evaluated by a group that this node leads. Hot path.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::{TransactionError, WireError};
use kvorum_group::{ChunkOutcome, Group, MemoryWait, Reach};
use kvorum_protocol::Reply;
use kvorum_topology::GroupId;
use tokio::sync::oneshot;

use crate::execute::evaluate::planned::{is_large_plan, planned_count, propose_planned, propose_whole};
use crate::execute::evaluate::request::{Answer, Caller, EvaluationBatch, Piece, Request};
use crate::execute::evaluate::run::answer_all;
use crate::forward::Attempt;
use crate::session::Session;
use crate::shared::Shared;

/// What a group has made of an evaluation batch.
#[must_use = "the session has to take it in"]
pub struct Proposed {
    attempt: Attempt<Vec<Answer>>,
    /// The entry that has answered it, if it was logged.
    entry: Option<(GroupId, u64)>,
}

/// One evaluation. A request that has overrun its time or its memory is submitted again at once.
struct EvaluationAttempt {
    may_be_brief: bool,
    may_plan: bool,
    has_overrun: bool,
    needs_plan: bool,
}

impl Proposed {
    /// There may be fewer answers than requests. The other requests have not run.
    pub fn take_in(self, session: &mut Session) -> Attempt<Vec<Answer>> {
        if let Some((group, entry)) = self.entry {
            session.note_answer(group, entry);
        }
        if let Attempt::Done(answers) = &self.attempt
            && answers.iter().any(|answer| answer.has_published)
        {
            session.note_published();
        }
        self.attempt
    }
}

pub async fn propose(
    group: &Arc<Group>,
    batch: &Arc<EvaluationBatch>,
    shared: &Arc<Shared>,
    session: &Session,
) -> Proposed {
    shared.local.control.routes.slot_requests().note(batch.requests[0].1.slot(), batch.requests.len());
    let mut entry = None;
    let mut attempt = match planned_count(batch, group) {
        0 => Attempt::NotDone,
        count => Box::pin(propose_planned(group, batch, count, &mut entry, shared, session)).await,
    };
    // A monitor would see the commands of a request that overruns twice.
    let mut may_be_brief = !shared.monitors.is_in_use() && !batch.all().any(Request::is_barrier);
    let mut may_plan = true;
    let mut needs_plan = is_large_plan(&batch.requests[0].0);
    let wait = &session.client.account.memory_wait;
    while matches!(attempt, Attempt::NotDone) {
        if std::mem::take(&mut needs_plan) {
            attempt = Box::pin(propose_whole(group, batch, &mut entry, shared, session)).await;
            may_plan = false;
            continue;
        }
        let mut this_attempt = EvaluationAttempt { may_be_brief, may_plan, has_overrun: false, needs_plan: false };
        let lack_count = wait.lack_count();
        attempt = evaluate(group, batch, &mut this_attempt, &mut entry, shared, session).await;
        if !matches!(attempt, Attempt::NotDone) {
            break;
        }
        let has_lacked = wait.lack_count() > lack_count;
        // § The proposer lets no brief request wait for memory, so its deadline would never come.
        may_be_brief &= !(this_attempt.has_overrun || has_lacked);
        needs_plan = this_attempt.needs_plan;
        if has_lacked && wait.is_over(shared.local.control.replicas.memory_accounts().relief()) {
            attempt = Attempt::Done(vec![answer_with(session, |reply| refusal(wait, group).reply(reply))]);
        } else if !(session.client.account.reserve_deferred().await
            || has_lacked
            || this_attempt.has_overrun
            || needs_plan)
        {
            break;
        }
    }
    Proposed { attempt, entry: entry.map(|entry| (group.id(), entry)) }
}

/// The error for a request whose last try has lacked memory. § The proposer has said that the try had no effect.
fn refusal(wait: &MemoryWait, group: &Group) -> WireError {
    if wait.was_freeing(group.id()) { TransactionError::DeletesTooMuch.into() } else { WireError::NoMemoryLeft }
}

/// Sets `logged` if an entry has answered.
async fn evaluate(
    group: &Arc<Group>,
    batch: &Arc<EvaluationBatch>,
    this_attempt: &mut EvaluationAttempt,
    logged: &mut Option<u64>,
    shared: &Arc<Shared>,
    session: &Session,
) -> Attempt<Vec<Answer>> {
    let caller = Caller { may_plan: this_attempt.may_plan, ..caller(shared, session) };
    let evaluated = batch.clone();
    // Weak, because a chunk that waits in the group's queue must not keep the group alive.
    let (sender, mut answers) = oneshot::channel();
    let weak_group = Arc::downgrade(group);
    let mut chunk = group.new_chunk(caller.protocol).evaluated_by(batch.bytes(), move |evaluation| {
        let Some(group) = weak_group.upgrade() else { return };
        let _ = sender.send((
            answer_all(&evaluated, &caller, &group, evaluation),
            evaluation.has_overrun(),
            evaluation.needs_plan(),
        ));
    });
    session.describe_chunk(&mut chunk, group.id());
    chunk.mark(session.ticket, Bytes::new);
    chunk.describe_requests(batch.clone(), this_attempt.may_be_brief);
    match group.submit(chunk).await {
        ChunkOutcome::Replied { entry, .. } => *logged = Some(entry),
        ChunkOutcome::Unlogged { leadership } if group.confirms_unlogged(leadership).await => (),
        ChunkOutcome::Unlogged { .. } | ChunkOutcome::Reroute | ChunkOutcome::FoundNothing { .. } => {
            return Attempt::NotDone;
        }
        ChunkOutcome::Unknown => return Attempt::Unknown,
    }
    let (answers, has_overrun, needs_plan) = answers.try_recv().unwrap_or_default();
    this_attempt.has_overrun = has_overrun;
    this_attempt.needs_plan = needs_plan;
    if answers.is_empty() { Attempt::NotDone } else { Attempt::Done(answers) }
}

impl Reach for EvaluationBatch {
    fn has_watches(&self) -> bool {
        self.all().any(|request| request.watched().is_some())
    }

    fn names_any(&self, test: &dyn Fn(&[u8]) -> bool) -> bool {
        self.all().any(|request| request.names_any(test))
    }
}

pub fn caller(shared: &Arc<Shared>, session: &Session) -> Caller {
    Caller {
        shared: shared.clone(),
        client: session.client.clone(),
        permissions: session.permissions.clone(),
        protocol: session.protocol,
        database: session.database,
        marking: session.marking(&shared.local),
        notice_source: session.notice_source(&shared.local),
        call: session.ticket.map(|ticket| ticket.id),
        may_plan: false,
    }
}

/// The answer to a request that is not evaluated.
pub fn answer_with(session: &Session, write: impl FnOnce(&mut Reply)) -> Answer {
    let mut reply = Reply::new(session.protocol);
    write(&mut reply);
    Answer { pieces: vec![Piece::Reply(reply.take())], ..Answer::default() }
}
