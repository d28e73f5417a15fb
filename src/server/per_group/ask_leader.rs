//! One question to the leader of a group.

use std::sync::Arc;

use crate::cluster::GroupId;
use crate::protocol::Args;
use crate::raft::Route;
use crate::server::client::Session;
use crate::server::leader::{Call, CallWriter, Deadline, Exchange, Response, Subject};
use crate::server::per_group::answer::answer_for_group;
use crate::server::per_group::question::AtLeader;
use crate::server::state::Shared;

/// Makes one attempt to run [`answer_for_group`] at the group's leader, and waits for a leader within `deadline`.
pub async fn ask_leader(
    shared: &Arc<Shared>,
    session: &mut Session,
    group: GroupId,
    args: &Args<'_>,
    is_write: bool,
    mut deadline: Deadline,
) -> AtLeader {
    let mut changes = shared.replication.changes();
    loop {
        match shared.replication.route_group(group) {
            Route::Local(group) => return answer_for_group(shared, session, &group, args).await,
            Route::Moved(_) if let Some(node) = shared.replication.leader_of_group(group) => {
                let (call, words) = (Call::Group(group), CallWriter::of([*args].into_iter()));
                let exchange = Exchange::begin(node, is_write, shared, session);
                let Some(exchange) = exchange.and_then(|exchange| exchange.send(call, words, session)) else {
                    return AtLeader::NotDone;
                };
                return match exchange.complete([Subject::Group(group)].into_iter(), shared, session).await {
                    (reply, Response::Replied { .. }) => AtLeader::Done(reply.into()),
                    (_, Response::NotDone) => AtLeader::NotDone,
                    (_, _) => AtLeader::Unknown,
                };
            }
            Route::Down => return AtLeader::NotDone,
            Route::Moved(_) | Route::Park => (),
        }
        if !deadline.await_change(group, &mut changes, shared).await {
            return AtLeader::NotDone;
        }
    }
}
