//! Has a batch of requests evaluated by a group that another node leads. Hot path.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kvorum_command::WireError;
use kvorum_group::{CallId, CallOutcome};
use kvorum_protocol::Reply;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{GroupId, NodeId};

use crate::execute::evaluate::forwarded::{decode_answers, encode_requests};
use crate::execute::evaluate::note::{Note, answers_of};
use crate::execute::evaluate::planned;
use crate::execute::evaluate::proposal::answer_with;
use crate::execute::evaluate::request::{Answer, EvaluationBatch, Request, Routable};
use crate::execute::evaluate::shortage::reserve_copy;
use crate::forward::{Attempt, Exchange, Forwarder, Purpose, Received, Response, Subject, peak_at_leader};
use crate::session::{Session, offload_if_long};

/// An evaluation batch whose call is under way.
pub struct Forwarded {
    exchange: Exchange,
    group: GroupId,
    began: Boottime,
    /// What [`Self::receive`] has found.
    received: Option<Option<Received>>,
}

impl Forwarded {
    /// The error is the outcome of an evaluation batch that was not sent.
    pub async fn send(
        node: NodeId,
        group: GroupId,
        batch: &Arc<EvaluationBatch>,
        forwarder: &Forwarder<'_>,
        session: &mut Session,
    ) -> Result<Self, Attempt<Vec<Answer>>> {
        let began = Boottime::now();
        let _copy = reserve_copy(&batch.requests[0].0, peak_at_leader(batch.bytes()), session)
            .await
            .map_err(|error| Attempt::Done(vec![error]))?;
        let purpose = if batch.all().any(Request::may_write) { Purpose::Write(group) } else { Purpose::Read };
        let mut exchange = Exchange::begin(node, purpose, forwarder, session).await.ok_or(Attempt::NotDone)?;
        // § The watched keys may have changed unseen, unless the leader has kept this very remote session.
        if batch.requests[0].0.watched().is_some_and(|watched| !watched.is_kept_by(exchange.sender()))
            && !planted::is(Bug::WatchOutlivesRemoteSession)
        {
            exchange.keep(session);
            return Err(Attempt::Done(vec![answer_with(session, Reply::null_array)]));
        }
        // Only a pipeline's first request can be very large: any other has arrived within one read.
        if !exchange.announce(batch.bytes(), Subject::Group(group), forwarder).await.ok_or(Attempt::NotDone)? {
            exchange.keep(session);
            return Err(Attempt::Done(vec![answer_with(session, |reply| WireError::NoMemoryLeft.reply(reply))]));
        }
        let sent = batch.clone();
        let encoded = offload_if_long(batch.bytes(), move || encode_requests(&sent)).await;
        let exchange = encoded.and_then(|(call, commands)| exchange.send(call, commands, session));
        Ok(Self { exchange: exchange.ok_or(Attempt::NotDone)?, group, began, received: None })
    }

    /// Waits for the response, unless that is done.
    pub async fn receive(&mut self, batch: &EvaluationBatch, forwarder: &Forwarder<'_>) {
        if self.received.is_none() {
            self.received =
                Some(self.exchange.receive([Subject::KeySlot(batch.requests[0].1)].into_iter(), forwarder).await);
        }
    }

    /// See [`Exchange::lacks_memory`].
    pub fn lacks_memory(&self) -> bool {
        self.exchange.lacks_memory()
    }

    /// There may be fewer answers than requests. The other requests have not run.
    pub async fn complete(
        mut self,
        batch: &Arc<EvaluationBatch>,
        forwarder: &Forwarder<'_>,
        session: &mut Session,
    ) -> Attempt<Vec<Answer>> {
        self.receive(batch, forwarder).await;
        let Self { exchange, group, began, received } = self;
        let ticket = exchange.ticket();
        // Of several requests, any may have had the long reply.
        let is_too_large = exchange.lacks_memory() && batch.requests.len() == 1;
        let mut attempt = match exchange.end(received.flatten(), session) {
            (_, Response::NotDone) if is_too_large => {
                Attempt::Done(vec![answer_with(session, |reply| WireError::NoMemoryLeft.reply(reply))])
            }
            (_, Response::NotDone) => Attempt::NotDone,
            (data, Response::Evaluated { .. }) => {
                let sent = batch.clone();
                let bytes = data.len();
                let answers = offload_if_long(bytes, move || decode_answers(&data, sent.all())).await.flatten();
                forwarder.stats.node.forwarded_requests.increment(answers.as_ref().map_or(0, Vec::len) as u64);
                if answers.iter().flatten().any(|answer| answer.has_published) && !session.publishers.contains(&group) {
                    session.publishers.push(group);
                }
                answers.map_or(Attempt::Unknown, Attempt::Done)
            }
            (_, Response::Recovered(outcome)) if let Some(ticket) = ticket => {
                recovered_answers(*outcome, ticket.id, &batch.requests, session).map_or(Attempt::Unknown, Attempt::Done)
            }
            (_, _) => Attempt::Unknown,
        };
        if let Attempt::Done(answers) = &mut attempt {
            let waited = Boottime::now().saturating_since(began);
            for answer in answers {
                // The leader has counted the evaluation.
                answer.took = Duration::ZERO;
                answer.waited = Some(waited);
            }
        }
        attempt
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
