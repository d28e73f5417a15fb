//! Has a series of requests evaluated by a group that this node leads. Hot path.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::{TransactionError, WireError};
use kvorum_group::{ChunkOutcome, Group, MemoryWait, Reach};
use kvorum_protocol::Reply;
use kvorum_topology::GroupId;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::execute::evaluate::planned::{is_large_plan, planned_count, propose_planned, propose_whole};
use crate::execute::evaluate::request::{Answer, Caller, Piece, Request, Series};
use crate::execute::evaluate::run::answer_all;
use crate::forward::Attempt;
use crate::session::Session;
use crate::shared::Shared;

/// What a group has made of a series.
#[must_use = "the session has to take it in"]
pub struct Proposed {
    attempt: Attempt<Vec<Answer>>,
    /// The entry that has answered it, if it was logged.
    entry: Option<(GroupId, u64)>,
}

/// One evaluation. A request that has overrun its time or its memory is submitted again at once.
struct Try {
    may_be_brief: bool,
    may_plan: bool,
    has_overrun: bool,
    needs_plan: bool,
}

impl Proposed {
    /// There may be fewer answers than requests. The other requests have not run.
    pub fn take_in(self, session: &mut Session) -> Attempt<Vec<Answer>> {
        self.entry.into_iter().for_each(|(group, entry)| session.note_answer(group, entry));
        if let Attempt::Done(answers) = &self.attempt {
            session.has_published_here |= answers.iter().any(|answer| answer.has_published);
        }
        self.attempt
    }
}

pub async fn propose(group: &Arc<Group>, series: &Arc<Series>, shared: &Arc<Shared>, session: &Session) -> Proposed {
    shared.local.control.routes.slot_requests().note(series.requests[0].1.slot(), series.requests.len());
    let mut entry = None;
    let mut attempt = match planned_count(series, group) {
        0 => Attempt::NotDone,
        count => Box::pin(propose_planned(group, series, count, &mut entry, shared, session)).await,
    };
    // A monitor would see the commands of a request that overruns twice.
    let mut may_be_brief = !shared.monitors.is_in_use() && !series.all().any(Request::is_barrier);
    let (mut may_plan, mut needs_plan) = (true, is_large_plan(&series.requests[0].0));
    let wait = &session.client.account.memory_wait;
    while matches!(attempt, Attempt::NotDone) {
        if std::mem::take(&mut needs_plan) {
            attempt = Box::pin(propose_whole(group, series, &mut entry, shared, session)).await;
            may_plan = false;
            continue;
        }
        let mut try_once = Try { may_be_brief, may_plan, has_overrun: false, needs_plan: false };
        let lack_count = wait.lack_count();
        attempt = evaluate(group, series, &mut try_once, &mut entry, shared, session).await;
        if !matches!(attempt, Attempt::NotDone) {
            break;
        }
        let has_lacked = wait.lack_count() > lack_count;
        // § The proposer lets no brief request wait for memory, so its deadline would never come.
        may_be_brief &= !(try_once.has_overrun || has_lacked);
        needs_plan = try_once.needs_plan;
        if has_lacked && wait.has_passed() {
            attempt = Attempt::Done(vec![answer_with(session, |reply| refusal(wait, group).reply(reply))]);
        } else if !(session.client.account.reserve_deferred().await || has_lacked || try_once.has_overrun || needs_plan)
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
    series: &Arc<Series>,
    try_once: &mut Try,
    logged: &mut Option<u64>,
    shared: &Arc<Shared>,
    session: &Session,
) -> Attempt<Vec<Answer>> {
    let (caller, evaluated) = (Caller { may_plan: try_once.may_plan, ..caller(shared, session) }, series.clone());
    // Weak, because a chunk that waits in the group's queue must not keep the group alive.
    let ((sender, mut answers), weak_group) = (oneshot::channel(), Arc::downgrade(group));
    let chunk = group.new_chunk(caller.protocol).evaluated_by(series.bytes(), move |evaluation| {
        let Some(group) = weak_group.upgrade() else { return };
        let _ = sender.send((
            answer_all(&evaluated, &caller, &group, evaluation),
            evaluation.has_overrun(),
            evaluation.needs_plan(),
        ));
    });
    let mut chunk = match chunk {
        Ok(chunk) => chunk,
        Err(error) => {
            Box::pin(shared.local.control.peers.wait_for_level_rise(Instant::now() + shared.config.park_time_max()))
                .await;
            let has_risen = group.new_chunk(session.protocol).evaluated_by(0, |_| ()).is_ok();
            let refusal = answer_with(session, |reply| error.reply(reply));
            return if has_risen { Attempt::NotDone } else { Attempt::Done(vec![refusal]) };
        }
    };
    session.describe_chunk(&mut chunk, group.id());
    chunk.mark(session.ticket, Bytes::new);
    chunk.describe_requests(series.clone(), try_once.may_be_brief);
    match group.submit(chunk).await {
        ChunkOutcome::Replied { entry, .. } => *logged = Some(entry),
        ChunkOutcome::Unlogged { leadership } if group.confirms_unlogged(leadership).await => (),
        ChunkOutcome::Unlogged { .. } | ChunkOutcome::Reroute | ChunkOutcome::FoundNothing { .. } => {
            return Attempt::NotDone;
        }
        ChunkOutcome::Unknown => return Attempt::Unknown,
    }
    let (answers, has_overrun, needs_plan) = answers.try_recv().unwrap_or_default();
    (try_once.has_overrun, try_once.needs_plan) = (has_overrun, needs_plan);
    if answers.is_empty() { Attempt::NotDone } else { Attempt::Done(answers) }
}

impl Reach for Series {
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
        cueing: session.cueing(&shared.local),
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
