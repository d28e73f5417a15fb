//! Queries of time series by label, at the node or proxy that the client has asked.
//!
//! § Every node answers for the whole cluster, in both modes. Each group's leader reads its own series
//! (`per_group/labels.rs`), and each slot is covered once.

use kvorum_command::acl::Permissions;
use kvorum_command::{Argv, FoundGroups, FoundSeries, LabelCommand, LabelError, LabelQuery, Row, WireError};
use kvorum_protocol::slot::SlotSet;
use kvorum_protocol::{Args, OwnedArgs, Reply};
use kvorum_runtime::task;

use crate::commands::context::CommandContext;
use crate::per_group::{Covered, Labelled, Question, Task, read_slots};
use crate::session::{append_long, compute_reply, offload_if_long};

pub(super) async fn run(which: LabelCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    match answer(which, args, context).await {
        Ok(reply) => append_long(context.reply, reply.into_bytes()).await,
        Err(error) => error.reply(context.reply),
    }
}

async fn answer(which: LabelCommand, args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<Reply, WireError> {
    let shared = context.shared;
    let session = &mut *context.session;
    let row = kvorum_command::table::resolve(args)?;
    // A malformed query is refused before any leader is asked. Offloaded work is dropped only when the node stops.
    let request = OwnedArgs::copy(args);
    let parse = move || LabelQuery::parse(which, Argv::of_request(request.args())).map(|query| (query, request));
    let (query, request) = offload_if_long(args.span(), parse).await.ok_or(WireError::ClusterDown)??;
    let words: Vec<&[u8]> = args.iter().collect();
    // The series use the memory allowance for searches' rows, which is kept until the series have become the reply.
    let group_count = shared.local.control.replicas.topology().groups().len();
    let mut allowance = shared.searches.rows.at_once(group_count);
    let reduces = query.has_groups();
    let parts = loop {
        let available_bytes = allowance.group_bytes;
        let task = if reduces { Task::LabelGroups { available_bytes } } else { Task::Labels { available_bytes } };
        let question = |slots| Question::Slots(slots, task).words(&words);
        let parts = read_slots::<Labelled>(&shared.executor(), session, (row, args), SlotSet::ALL, question).await?;
        let needed = |part: &Covered<_>| if let Labelled::NeedsMemory(bytes) = part.value { Some(bytes) } else { None };
        let Some(needed_bytes) = parts.iter().filter_map(needed).max() else { break parts };
        task::drop_elsewhere(parts);
        allowance = shared.searches.rows.enlarge(allowance, needed_bytes, group_count).await?;
    };
    // § The user may have lost a permission while the question waited or was repeated.
    session.check_again(row, args, &shared.access())?;
    let permissions = session.permissions.clone();
    let database = session.database;
    let write = move |reply: &mut Reply| {
        let permitted = readable(parts, which, &permissions, database, (row, &request.args()));
        if let Err(error) = permitted.and_then(|(found, reduced)| query.reply(found, reduced, reply)) {
            reply.truncate(0);
            error.reply(reply);
        }
    };
    compute_reply(write, &shared.reply_limits(), session).await.ok_or(WireError::ClusterDown)
}

/// § TS.QUERYINDEX leaves out the keys that the user may not read. The other commands fail instead, as in Redis,
/// because a sum over some of the series would look like one over all.
fn readable(
    parts: Vec<Covered<Labelled>>,
    which: LabelCommand,
    permissions: &Permissions,
    database: u8,
    command: (&Row, &Args<'_>),
) -> Result<(Vec<FoundSeries>, Vec<FoundGroups>), WireError> {
    let mut found = Vec::new();
    let mut reduced = Vec::new();
    for part in parts {
        match part.value {
            Labelled::Found(series) if found.is_empty() => found = series,
            Labelled::Found(series) => found.extend(series),
            Labelled::Grouped(groups) => reduced.push(groups),
            Labelled::NeedsMemory(_) => unreachable!("the question was repeated"),
        }
    }
    let count = found.len();
    let is_readable = |key: &[u8]| permissions.allows_reading(command, database, key);
    found.retain(|series| is_readable(&series.key));
    let has_all = found.len() == count && reduced.iter().flat_map(FoundGroups::keys).all(|key| is_readable(key));
    if has_all || which == LabelCommand::QueryIndex { Ok((found, reduced)) } else { Err(LabelError::Unreadable.into()) }
}
