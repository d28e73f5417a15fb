//! Transactions that need no evaluation. Hot path.
//!
//! A transaction of writes with short replies, and without WATCH, logs the same ops whatever the data is. So its ops
//! are proposed as they are, and its replies are built when they are applied, like those of a pipeline. If anything
//! stands in the way, such as a syntax error or a lack of memory, it is evaluated after all, which finds the right
//! error.
//!
//! The same goes for such writes beside the transactions. If any request of a batch needs an evaluation, all are
//! evaluated, so that they share one entry.
//!
//! The proposer plans small transactions itself. One that is large, or whose evaluation has found no memory, is
//! planned here and proposed *whole* (`group/proposer/admission/whole.rs`). § So a full store can always be cleaned by
//! such transactions, and by plain deletions among scripts.

use std::sync::Arc;
use std::time::Duration;

use kvorum_command::{Flag, Plain};
use kvorum_group::{Chunk, ChunkOutcome, Group};
use kvorum_protocol::slot::Spread;
use kvorum_protocol::{Protocol, Replies, Reply};
use kvorum_runtime::clock::{Boottime, Moment};
use tokio::sync::oneshot;

use crate::execute::evaluate::note::Note;
use crate::execute::evaluate::proposal::caller;
use crate::execute::evaluate::request::{Answer, Caller, EvaluationBatch, Piece, Request, Routable, Work};
use crate::execute::evaluate::shortage::reserve_copy;
use crate::execute::evaluate::tally::Tally;
use crate::execute::evaluate::waiters_turn::WaitersTurn;
use crate::forward::{Attempt, refusal_at, target_of};
use crate::pubsub::Source;
use crate::session::{Queued, Session, offload_if_long};
use crate::shared::Shared;

/// Of one connection's transactions in one entry. The proposer plans them on its worker.
const BYTES_MAX: usize = 128 << 10;
/// Counting one command's reply takes about as long as going through this many bytes.
const ANSWER_WORK_BYTES: usize = 32;

/// How many of the first requests are proposed without an evaluation.
pub fn planned_count(batch: &EvaluationBatch, group: &Group) -> usize {
    let mut bytes = 0;
    let fits = |request: &&Request| {
        let fits = bytes + request.bytes <= BYTES_MAX;
        bytes += if fits { request.bytes } else { 0 };
        fits
    };
    // Only an evaluation ends a mixed batch where blocked clients have to be served.
    let is_planned = batch.all().all(is_planned_first) && WaitersTurn::of(batch, group).is_none();
    if is_planned { batch.all().take_while(fits).count() } else { 0 }
}

/// `NotDone` if the requests have to be evaluated after all. Sets `logged` if an entry has answered.
pub async fn propose_planned(
    group: &Arc<Group>,
    batch: &Arc<EvaluationBatch>,
    count: usize,
    logged: &mut Option<u64>,
    shared: &Arc<Shared>,
    session: &Session,
) -> Attempt<Vec<Answer>> {
    // Weak, because a chunk that waits in the group's queue must not keep the group alive.
    let planned = batch.clone();
    let weak_group = Arc::downgrade(group);
    let planner = caller(shared, session);
    let bytes = batch.all().take(count).map(|request| request.bytes).sum();
    let (sender, mut took) = oneshot::channel();
    let plan_all = move |chunk: &mut Chunk, now| {
        let (began, Some(group)) = (Boottime::now(), weak_group.upgrade()) else { return false };
        planned.requests[..count].iter().all(|one| plan(one, &group, &planner, chunk, now))
            && sender.send(Boottime::now().saturating_since(began)).is_ok()
    };
    let chunk =
        group.new_chunk(session.protocol).in_database(session.database).planned_by(bytes, batch.clone(), plan_all);
    submit(group, chunk, (batch, count), move || took.try_recv().unwrap_or_default(), logged, shared, session).await
}

/// Like [`propose_planned`], for the batch's first request, whatever its size.
pub async fn propose_whole(
    group: &Arc<Group>,
    batch: &Arc<EvaluationBatch>,
    logged: &mut Option<u64>,
    shared: &Arc<Shared>,
    session: &Session,
) -> Attempt<Vec<Answer>> {
    let first = batch.requests[0].clone();
    let planning = group.clone();
    let planner = caller(shared, session);
    let chunk = group.new_chunk(session.protocol).in_database(session.database);
    let bytes = first.0.bytes;
    let plan_first = move || {
        let began = Boottime::now();
        let now = planning.time().moment();
        let chunk = chunk.planned_whole(bytes, |chunk| plan(&first, &planning, &planner, chunk, now))?;
        Some((chunk, Boottime::now().saturating_since(began)))
    };
    let mut copy = match reserve_copy(&batch.requests[0].0, 0, session).await {
        Ok(copy) => copy,
        Err(refusal) => return Attempt::Done(vec![refusal]),
    };
    let Some((chunk, took)) = offload_if_long(bytes, plan_first).await.flatten() else { return Attempt::NotDone };
    // § The ops stay reserved while they wait, or they would count as lasting overhead.
    if let Some(copy) = &mut copy {
        copy.settle();
    }
    submit(group, chunk, (batch, 1), move || took, logged, shared, session).await
}

/// Whether the request is too large for [`planned_count`], and needs no evaluation either.
pub fn is_large_plan(request: &Request) -> bool {
    request.bytes > BYTES_MAX && needs_no_evaluation(request)
}

/// Whether [`propose_whole`] may be used. A plain command that frees memory always could, outside its batch.
pub fn can_be_planned(request: &Request) -> bool {
    let frees = || request.row.run.plan().is_some() && !request.row.has(Flag::DenyOom);
    (request.is_plain() && frees()) || needs_no_evaluation(request)
}

/// The chunk holds the first `count` requests of the batch. `took` tells how long it took to plan them.
async fn submit(
    group: &Group,
    mut chunk: Chunk,
    (batch, count): (&Arc<EvaluationBatch>, usize),
    took: impl FnOnce() -> Duration,
    logged: &mut Option<u64>,
    shared: &Arc<Shared>,
    session: &Session,
) -> Attempt<Vec<Answer>> {
    session.describe_chunk(&mut chunk, group.id());
    chunk.mark(session.ticket, || Note::of_planned(count));
    match group.submit(chunk).await {
        ChunkOutcome::Replied { entry, replies, ends, times, .. } => {
            *logged = Some(entry);
            if shared.monitors.is_in_use() {
                let batch = batch.clone();
                let caller = caller(shared, session);
                let bytes = batch.all().take(count).map(|request| request.bytes).sum();
                Box::pin(offload_if_long(bytes, move || show_to_monitors(&batch.requests[..count], &caller))).await;
            }
            // As for the writes of a pipeline, the time of planning and applying is shared out evenly.
            let batch = batch.clone();
            let protocol = session.protocol;
            let each = (took() + times.total()) / count as u32;
            let bytes = ends.len() * ANSWER_WORK_BYTES;
            let answer = move || answers(&batch.requests[..count], &replies, &ends, protocol, each);
            offload_if_long(bytes, answer).await.map_or(Attempt::Unknown, Attempt::Done)
        }
        ChunkOutcome::Reroute | ChunkOutcome::FoundNothing { .. } | ChunkOutcome::Unlogged { .. } => Attempt::NotDone,
        ChunkOutcome::Unknown => Attempt::Unknown,
    }
}

/// The connection itself shows MULTI, EXEC and the commands outside transactions.
fn show_to_monitors(requests: &[Routable], caller: &Caller) {
    let transactions = requests.iter().filter(|(request, _)| !request.is_plain());
    for Queued { args, .. } in transactions.flat_map(|(request, _)| request.commands()) {
        caller.shared.monitors.feed(Source::Client(caller.client.addr), caller.database, &args.args());
    }
}

/// Writes that walk a collection are first left to an evaluation, which times them for SLOWLOG.
fn is_planned_first(request: &Request) -> bool {
    needs_no_evaluation(request) && !request.rows().iter().any(|row| matches!(row.plain(), Some(Plain::Walking)))
}

fn needs_no_evaluation(request: &Request) -> bool {
    // An empty transaction has nothing to log.
    !request.commands().is_empty() && request.watched().is_none() && request.commands().iter().all(is_plain_write)
}

fn is_plain_write(Queued { row, args }: &Queued) -> bool {
    match row.plain() {
        Some(Plain::Always | Plain::Walking) => true,
        Some(Plain::If(is_plain)) => is_plain(&args.args()),
        None => false,
    }
}

/// Adds a transaction's ops to `chunk`. False if one of its commands does not pass the checks of an evaluation.
fn plan((request, key_slot): &Routable, group: &Group, caller: &Caller, chunk: &mut Chunk, now: Moment) -> bool {
    let shared = &caller.shared;
    request.commands().iter().all(|Queued { row, args }| {
        let args = args.args();
        if let Some(notice_source) = caller.notice_source {
            for notice in notice_source.notices(row, &args, caller.database) {
                chunk.push_notice(notice);
            }
        }
        target_of(row, &args, &shared.local).is_ok_and(|target| {
            ((target.key_slot == *key_slot && !target.is_joint) || shared.local.has_single_group() || Spread::is_on())
                && refusal_at(group, target, &args, &shared.local).is_none()
                && chunk.push_write(target, &args, now).is_ok()
        })
    })
}

/// Reply `i` of `replies` ends at `ends[i]`.
pub fn answers(
    requests: &[Routable],
    replies: &Replies,
    ends: &[u32],
    protocol: Protocol,
    took: Duration,
) -> Vec<Answer> {
    let mut ends = ends.iter().map(|end| *end as usize);
    let mut start = 0;
    let answer = |(request, _): &Routable| {
        let mut reply = Reply::new(protocol);
        let mut tally = Tally::default();
        let first = start;
        for (command, end) in request.commands().iter().zip(&mut ends) {
            assert!(end > start, "the group owned all slots, so every op has a reply");
            tally.count_reply(command.row, &replies.bytes()[std::mem::replace(&mut start, end)..end]);
        }
        reply.reserve(start - first);
        if matches!(request.work, Work::Transaction { .. }) {
            reply.array(request.commands().len());
        }
        replies.append_to(reply.buffer_mut(), first..start);
        let pieces = vec![Piece::Reply(reply.into_bytes())];
        Answer { pieces, tally, took, ..Answer::default() }
    };
    requests.iter().map(answer).collect()
}
