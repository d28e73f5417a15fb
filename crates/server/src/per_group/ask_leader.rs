//! One question to the leader of a group.

use bytes::BytesMut;
use kvorum_command::WireError;
use kvorum_group::CallOutcome;
use kvorum_protocol::Args;
use kvorum_topology::GroupId;

use crate::forward::{
    Attempt, Call, CallWriter, Deadline, Detour, Exchange, Leader, Purpose, Response, Subject, find_leader,
};
use crate::per_group::answer::answer_for_group;
use crate::per_group::executor::Executor;
use crate::per_group::question::{Covered, check_reply, encode_answer};
use crate::session::Session;

/// Makes one attempt to run [`answer_for_group`] at the group's leader, and waits for a leader within `deadline`.
pub async fn ask_leader(
    executor: &Executor<'_>,
    session: &mut Session,
    group: GroupId,
    args: &Args<'_>,
    purpose: Purpose,
    mut deadline: Deadline,
) -> Attempt<BytesMut> {
    let subject = Subject::Group(group);
    let node = match find_leader(subject, Detour::Forward, 0, &executor.forwarder, &mut deadline).await {
        Ok(Leader::Local(group)) => return answer_for_group(executor, session, &group, args).await,
        Ok(Leader::Remote(node)) => node,
        Err(_) => return Attempt::NotDone,
    };
    let Some(exchange) = Exchange::begin(node, purpose, &executor.forwarder, session).await else {
        return Attempt::NotDone;
    };
    let words = CallWriter::of([*args].into_iter());
    let Some(mut exchange) = exchange.offer(Call::Group(group), words, subject, &executor.forwarder, session).await
    else {
        return Attempt::NotDone;
    };
    let received = exchange.receive([subject].into_iter(), &executor.forwarder).await;
    let lacks_memory = exchange.lacks_memory();
    match exchange.end(received, session) {
        (_, Response::NotDone) if lacks_memory => Attempt::Done(encode_answer(Err::<(), _>(WireError::NoMemoryLeft))),
        (reply, Response::Replied { .. }) => Attempt::Done(reply.into()),
        (_, Response::Recovered(outcome)) => recovered_answer(*outcome),
        (_, Response::NotDone) => Attempt::NotDone,
        (_, _) => Attempt::Unknown,
    }
}

/// The answer to a write whose note holds the covered slots. The answer to a flush has no value, and the decoder
/// ignores the reply that stands in its place.
fn recovered_answer(CallOutcome { note, replies, is_complete, .. }: CallOutcome) -> Attempt<BytesMut> {
    match postcard::from_bytes(&note).ok().filter(|_| is_complete) {
        None => Attempt::Unknown,
        Some(_) if replies.is_empty() => Attempt::NotDone,
        Some(slots) => Attempt::Done(encode_answer(check_reply(&replies).map(|()| Covered { slots, value: replies }))),
    }
}
