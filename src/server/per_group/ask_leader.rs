//! One question to the leader of a group.

use std::sync::Arc;

use bytes::BytesMut;

use crate::cluster::GroupId;
use crate::protocol::Args;
use crate::server::client::Session;
use crate::server::leader::{
    Attempt, Call, CallWriter, Deadline, Detour, Exchange, Leader, Response, Subject, find_leader,
};
use crate::server::per_group::answer::answer_for_group;
use crate::server::state::Shared;

/// Makes one attempt to run [`answer_for_group`] at the group's leader, and waits for a leader within `deadline`.
pub async fn ask_leader(
    shared: &Arc<Shared>,
    session: &mut Session,
    group: GroupId,
    args: &Args<'_>,
    is_write: bool,
    mut deadline: Deadline,
) -> Attempt<BytesMut> {
    let subject = Subject::Group(group);
    let node = match find_leader(subject, Detour::Forward, 0, shared, &mut deadline).await {
        Ok(Leader::Local(group)) => return answer_for_group(shared, session, &group, args).await,
        Ok(Leader::Remote(node)) => node,
        Err(_) => return Attempt::NotDone,
    };
    let (exchange, words) = (Exchange::begin(node, is_write, shared, session), CallWriter::of([*args].into_iter()));
    let Some(exchange) = exchange.and_then(|exchange| exchange.send(Call::Group(group), words, session)) else {
        return Attempt::NotDone;
    };
    match exchange.complete([subject].into_iter(), shared, session).await {
        (reply, Response::Replied { .. }) => Attempt::Done(reply.into()),
        (_, Response::NotDone) => Attempt::NotDone,
        (_, _) => Attempt::Unknown,
    }
}
