//! Has a batch of requests evaluated by a group that this node leads. Hot path.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::{TransactionError, WireError};
use kvorum_group::{ChunkOutcome, Group, Halt, MemoryWait, Reach};
use kvorum_protocol::Reply;
use kvorum_topology::GroupId;
use tokio::sync::oneshot;

use crate::execute::evaluate::next_step::{Next, next_after};
use crate::execute::evaluate::planned::{is_large_plan, planned_count, propose_planned, propose_whole};
use crate::execute::evaluate::request::{Answer, Caller, EvaluationBatch, Piece, Request};
use crate::execute::evaluate::run::{Answered, answer_all};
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

/// What an evaluation may do. A request that has overrun its time or its memory is submitted again with less freedom.
#[derive(Debug, Clone, Copy)]
struct Leeway {
    may_be_brief: bool,
    may_plan: bool,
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
    let may_be_brief = !shared.monitors.is_in_use() && !batch.all().any(Request::is_barrier);
    let mut leeway = Leeway { may_be_brief, may_plan: true };
    let mut needs_plan = is_large_plan(&batch.requests[0].0);
    let wait = &session.client.account.memory_wait;
    while matches!(attempt, Attempt::NotDone) {
        if std::mem::take(&mut needs_plan) {
            attempt = Box::pin(propose_whole(group, batch, &mut entry, shared, session)).await;
            leeway.may_plan = false;
            continue;
        }
        let lack_count = wait.lack_count();
        let evaluated = evaluate(group, batch, leeway, &mut entry, shared, session).await;
        let has_lacked = wait.lack_count() > lack_count;
        let halt = match evaluated {
            Ok(ended) => {
                attempt = ended;
                break;
            }
            Err(Halt::SentBack) if has_lacked => Halt::NoLoan,
            Err(halt) => halt,
        };
        if has_lacked && wait.is_over(shared.local.control.replicas.memory_accounts().relief()) {
            attempt = Attempt::Done(vec![answer_with(session, |reply| refusal(wait, group).reply(reply))]);
            break;
        }
        // § The proposer lets no brief request wait for memory, so its deadline would never come.
        leeway.may_be_brief &= !has_lacked;
        let has_waited = session.client.account.reserve_deferred().await;
        match next_after(halt) {
            Next::EvaluateElsewhere => leeway.may_be_brief = false,
            Next::Plan => needs_plan = true,
            Next::Resubmit => (),
            Next::AwaitBuffers | Next::AwaitMemoryOnce | Next::Reroute if has_waited || has_lacked => (),
            Next::AwaitBuffers | Next::AwaitMemoryOnce | Next::Reroute => break,
            Next::Refuse => unreachable!("the refusal is the request's answer"),
        }
    }
    Proposed { attempt, entry: entry.map(|entry| (group.id(), entry)) }
}

/// The error for a request whose last try has lacked memory. § The proposer has said that the try had no effect.
fn refusal(wait: &MemoryWait, group: &Group) -> WireError {
    if wait.was_freeing(group.id()) { TransactionError::DeletesTooMuch.into() } else { WireError::NoMemoryLeft }
}

/// Fails if nothing has happened. Sets `logged` if an entry has answered.
async fn evaluate(
    group: &Arc<Group>,
    batch: &Arc<EvaluationBatch>,
    leeway: Leeway,
    logged: &mut Option<u64>,
    shared: &Arc<Shared>,
    session: &Session,
) -> Result<Attempt<Vec<Answer>>, Halt> {
    let caller = Caller { may_plan: leeway.may_plan, ..caller(shared, session) };
    let evaluated = batch.clone();
    // Weak, because a chunk that waits in the group's queue must not keep the group alive.
    let (sender, mut answers) = oneshot::channel();
    let weak_group = Arc::downgrade(group);
    let mut chunk = group.new_chunk(caller.protocol).evaluated_by(batch.bytes(), move |evaluation| {
        let Some(group) = weak_group.upgrade() else { return };
        let _ = sender.send(answer_all(&evaluated, &caller, &group, evaluation));
    });
    session.describe_chunk(&mut chunk, group.id());
    chunk.mark(session.ticket, Bytes::new);
    chunk.describe_requests(batch.clone(), leeway.may_be_brief);
    chunk.passes_pause = group.state().is_paused() && !batch.all().any(|request| request.is_paused_as_write(shared));
    match group.submit(chunk).await {
        ChunkOutcome::Replied { entry, .. } => *logged = Some(entry),
        ChunkOutcome::Unlogged { leadership } if group.confirms_unlogged(leadership).await => (),
        ChunkOutcome::Unlogged { .. } | ChunkOutcome::Reroute | ChunkOutcome::FoundNothing { .. } => {
            return Err(Halt::SentBack);
        }
        ChunkOutcome::Unknown => return Ok(Attempt::Unknown),
    }
    let Answered { answers, halt } = answers.try_recv().unwrap_or_default();
    if answers.is_empty() { Err(halt.unwrap_or(Halt::OutOfTurn)) } else { Ok(Attempt::Done(answers)) }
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
