//! Has transactions and scripts evaluated by their group's leader, which is this node or another.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::cluster::NodeId;
use crate::planted::{self, Bug};
use crate::protocol::Reply;
use crate::raft::{CallId, CallOutcome, ChunkOutcome, Group, Route};
use crate::server::client::{Session, offload_if_long};
use crate::server::evaluate::forwarded::{decode_answers, encode_requests};
use crate::server::evaluate::note::{Note, answers_of};
use crate::server::evaluate::planned::{self, propose_planned};
use crate::server::evaluate::request::{Answer, Caller, Piece, Request};
use crate::server::evaluate::run::answer_all;
use crate::server::leader::{Attempt, Exchange, Purpose, Response, Subject};
use crate::server::per_group::await_earlier_messages;
use crate::server::state::Shared;
use crate::slot::KeySlot;

/// A request, and the key slot that it is routed by.
pub type Routable = (Arc<Request>, KeySlot);

/// Evaluates the first request on this node's replica, together with those behind it that go to the same group.
/// There may be fewer answers than requests; the other requests have not run.
pub async fn propose(
    group: &Arc<Group>,
    mut requests: impl Iterator<Item = Routable>,
    shared: &Arc<Shared>,
    session: &mut Session,
) -> Attempt<Vec<Answer>> {
    let is_here = |(_, key_slot): &Routable| matches!(shared.replication.route(*key_slot), Route::Local(routed) if Arc::ptr_eq(&routed, group));
    let requests: Arc<[Routable]> = requests.next().into_iter().chain(requests.take_while(is_here)).collect();
    shared.replication.slot_requests().note(requests[0].1.slot(), requests.len());
    if let outcome @ (Attempt::Done(_) | Attempt::Unknown) = propose_planned(group, &requests, shared, session).await {
        return outcome;
    }
    // A monitor would see the commands of a request that overruns twice.
    let mut may_be_brief = !shared.monitors.is_in_use() && requests.iter().all(|(request, _)| !request.is_barrier());
    loop {
        let was_brief = may_be_brief;
        let outcome = propose_once(group, requests.clone(), &mut may_be_brief, shared, session).await;
        // An evaluation whose reply had no room was discarded too.
        if !matches!(outcome, Attempt::NotDone)
            || !(session.client.account.reserve_deferred().await || was_brief != may_be_brief)
        {
            return outcome;
        }
    }
}

/// Clears `may_be_brief` if a request has overrun.
async fn propose_once(
    group: &Arc<Group>,
    requests: Arc<[Routable]>,
    may_be_brief: &mut bool,
    shared: &Arc<Shared>,
    session: &mut Session,
) -> Attempt<Vec<Answer>> {
    if !session.publishers.is_empty() && requests.iter().any(|(request, _)| request.may_publish()) {
        Box::pin(await_earlier_messages(shared.replication.node(), shared, session)).await;
    }
    let (caller, bytes) = (caller(shared, session), requests.iter().map(|(request, _)| request.bytes).sum());
    // Weak, because a chunk that waits in the group's queue must not keep the group alive.
    let ((sender, mut answers), weak_group) = (oneshot::channel(), Arc::downgrade(group));
    let chunk = group.new_chunk(caller.protocol).evaluated_by(bytes, move |evaluation| {
        let Some(group) = weak_group.upgrade() else { return };
        let requests = requests.iter().map(|(request, key_slot)| (&**request, *key_slot));
        let _ = sender.send((answer_all(requests, &caller, &group, evaluation), evaluation.has_overrun()));
    });
    let mut chunk = match chunk {
        Ok(chunk) => chunk,
        Err(error) => {
            Box::pin(shared.replication.wait_for_level_rise(Instant::now() + shared.config.park_time_max())).await;
            let has_risen = group.new_chunk(session.protocol).evaluated_by(0, |_| ()).is_ok();
            let refusal = answer_with(session, |reply| error.reply(reply));
            return if has_risen { Attempt::NotDone } else { Attempt::Done(vec![refusal]) };
        }
    };
    chunk.follows = session.answered_by(group.id());
    chunk.mark(session.ticket, Bytes::new);
    if *may_be_brief {
        chunk.allow_brief_evaluation();
    }
    match group.submit(chunk).await {
        ChunkOutcome::Replied { entry, .. } => {
            session.note_answer(group.id(), entry);
            let (answers, has_overrun) = answers.try_recv().unwrap_or_default();
            *may_be_brief &= !has_overrun;
            session.has_published_here |= answers.iter().any(|answer| answer.has_published);
            if answers.is_empty() { Attempt::NotDone } else { Attempt::Done(answers) }
        }
        ChunkOutcome::Reroute | ChunkOutcome::FoundNothing { .. } => Attempt::NotDone,
        ChunkOutcome::Unknown => Attempt::Unknown,
    }
}

/// Forwards the first request to `node`, together with those behind it that go to the same group.
pub async fn forward(
    node: NodeId,
    mut requests: impl Iterator<Item = Routable>,
    shared: &Arc<Shared>,
    session: &mut Session,
) -> Attempt<Vec<Answer>> {
    let Some(first) = requests.next() else { return Attempt::NotDone };
    let topology = shared.replication.topology();
    let group = topology.group_of(first.1.slot());
    let goes_along =
        |(request, key_slot): &Routable| request.watched().is_none() && topology.group_of(key_slot.slot()) == group;
    let requests: Arc<[Routable]> = [first].into_iter().chain(requests.take_while(goes_along)).collect();
    if requests.iter().any(|(request, _)| request.may_publish()) {
        await_earlier_messages(node, shared, session).await;
    }
    let may_write = requests.iter().any(|(request, _)| request.may_write());
    let purpose = if may_write { Purpose::Write(group) } else { Purpose::Read };
    let Some(exchange) = Exchange::begin(node, purpose, shared, session).await else { return Attempt::NotDone };
    let ticket = exchange.ticket();
    // § The watched keys may have changed unseen, unless the leader has kept this very remote session.
    if requests[0].0.watched().is_some_and(|watched| !watched.is_kept_by(exchange.sender()))
        && !planted::is(Bug::WatchOutlivesRemoteSession)
    {
        exchange.keep(session);
        return Attempt::Done(vec![answer_with(session, Reply::null_array)]);
    }
    let (sent, bytes) = (requests.clone(), requests.iter().map(|(request, _)| request.bytes).sum());
    let encode = move || encode_requests(sent.iter().map(|(request, key_slot)| (&**request, *key_slot)));
    let Some((call, commands)) = offload_if_long(bytes, encode).await else { return Attempt::NotDone };
    let Some(exchange) = exchange.send(call, commands, session) else { return Attempt::NotDone };
    match exchange.complete([Subject::KeySlot(requests[0].1)].into_iter(), shared, session).await {
        (_, Response::NotDone) => Attempt::NotDone,
        (data, Response::Evaluated { .. }) => {
            let (sent, bytes) = (requests.clone(), data.len());
            let decode = move || decode_answers(&data, sent.iter().map(|(request, _)| &**request));
            let answers = offload_if_long(bytes, decode).await.flatten();
            shared.stats.node.forwarded_requests.increment(answers.as_ref().map_or(0, Vec::len) as u64);
            if answers.iter().flatten().any(|answer| answer.has_published) && !session.publishers.contains(&group) {
                session.publishers.push(group);
            }
            answers.map_or(Attempt::Unknown, Attempt::Done)
        }
        (_, Response::Recovered(outcome)) if let Some(ticket) = ticket => {
            recovered_answers(*outcome, ticket.id, &requests, session).map_or(Attempt::Unknown, Attempt::Done)
        }
        (_, _) => Attempt::Unknown,
    }
}

/// `None` if the outcome is incomplete, or does not fit the requests.
fn recovered_answers(
    outcome: CallOutcome,
    call: CallId,
    requests: &[Routable],
    session: &Session,
) -> Option<Vec<Answer>> {
    let CallOutcome { note, replies, ends, is_complete } = outcome;
    let answers = match postcard::from_bytes(&note).ok().filter(|_| is_complete)? {
        Note::Planned(count) => {
            let replies = BytesMut::from(replies).into();
            planned::answers(requests.get(..count)?, &replies, &ends, session.protocol, Duration::ZERO)
        }
        Note::Evaluated(logged) => answers_of(logged, call),
    };
    requests
        .get(..answers.len())?
        .iter()
        .zip(&answers)
        .all(|((request, _), answer)| answer.fits(request))
        .then_some(answers)
}

pub fn caller(shared: &Arc<Shared>, session: &Session) -> Caller {
    Caller {
        shared: shared.clone(),
        client: session.client.clone(),
        permissions: session.permissions.clone(),
        protocol: session.protocol,
        database: session.database,
        marking: session.marking(shared),
        cueing: session.cueing(shared),
        call: session.ticket.map(|ticket| ticket.id),
    }
}

/// The answer to a request that is not evaluated.
pub fn answer_with(session: &Session, write: impl FnOnce(&mut Reply)) -> Answer {
    let mut reply = Reply::new(session.protocol);
    write(&mut reply);
    Answer { pieces: vec![Piece::Reply(reply.take())], ..Answer::default() }
}
