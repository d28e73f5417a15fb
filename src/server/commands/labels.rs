//! Queries of time series by label, at the node or proxy that the client has asked.
//!
//! § Every node answers for the whole cluster, in both modes. Each group's leader reads its own series
//! (`per_group/labels.rs`), and each slot is covered once.

use crate::acl::Permissions;
use crate::command::{self, Argv, FoundSeries, LabelCommand, LabelError, LabelQuery, Row, WireError};
use crate::protocol::{Args, OwnedArgs, Reply};
use crate::server::client::{compute_reply, offload_if_long};
use crate::server::commands::context::CommandContext;
use crate::server::per_group::{Labelled, Question, Task, read_slots};
use crate::slot::SlotSet;

pub(super) async fn run(which: LabelCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    match answer(which, args, context).await {
        Ok(reply) => context.reply.append_raw(reply.buffer()),
        Err(error) => error.reply(context.reply),
    }
}

async fn answer(which: LabelCommand, args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<Reply, WireError> {
    let (shared, session, row) = (context.shared, &mut *context.session, command::table::resolve(args)?);
    let (needed, current) =
        (Task::Labels { room_bytes: 0 }.level(), shared.replication.replicas.newest_topology().level());
    if current < needed {
        return Err(WireError::FeatureLevel { needed, current });
    }
    // A malformed query is refused before any leader is asked. Offloaded work is dropped only when the node stops.
    let request = OwnedArgs::copy(args);
    let parse = move || LabelQuery::parse(which, Argv::of_request(request.args())).map(|query| (query, request));
    let (query, request) = offload_if_long(args.span(), parse).await.ok_or(WireError::ClusterDown)??;
    let words: Vec<&[u8]> = args.iter().collect();
    // The series share the room of searches' rows, which is kept until they have become the reply.
    let group_count = shared.replication.replicas.topology().groups().len();
    let mut room = shared.searches.rows.at_once(group_count);
    let found = loop {
        let task = Task::Labels { room_bytes: room.group_bytes };
        let question = |slots| Question::Slots(slots, task).words(&words);
        let (mut found, mut needed_bytes) = (Vec::new(), None);
        for part in read_slots::<Labelled>(shared, session, (row, args), SlotSet::ALL, question).await? {
            match part.value {
                Labelled::Found(series) => found.extend(series),
                Labelled::NeedsRoom(bytes) => needed_bytes = needed_bytes.max(Some(bytes)),
            }
        }
        let Some(needed_bytes) = needed_bytes else { break found };
        drop(found);
        room = shared.searches.rows.enlarge(room, needed_bytes, group_count).await?;
    };
    // § The user may have lost a permission while the question waited or was repeated.
    session.check_again(row, args, shared)?;
    let permissions = session.permissions.clone();
    let write = move |reply: &mut Reply| {
        let permitted = readable(found, which, &permissions, (row, &request.args()));
        if let Err(error) = permitted.and_then(|found| query.reply(found, reply)) {
            reply.truncate(0);
            error.reply(reply);
        }
    };
    compute_reply(write, shared, session).await.ok_or(WireError::ClusterDown)
}

/// § TS.QUERYINDEX leaves out the keys that the user may not read. The other commands fail instead, as in Redis,
/// because a sum over some of the series would look like one over all.
fn readable(
    mut found: Vec<FoundSeries>,
    which: LabelCommand,
    permissions: &Permissions,
    command: (&Row, &Args<'_>),
) -> Result<Vec<FoundSeries>, WireError> {
    let count = found.len();
    found.retain(|series| permissions.allows_reading(command, &series.key));
    if found.len() == count || which == LabelCommand::QueryIndex {
        Ok(found)
    } else {
        Err(LabelError::Unreadable.into())
    }
}
