//! Answers a question at the group's leader.

use std::sync::Arc;

use bytes::BytesMut;
use kvorum_command::WireError;
use kvorum_group::{ChunkOutcome, ClientPause, Group, NoLeader};
use kvorum_keyspace::DATABASE_COUNT;
use kvorum_protocol::slot::SlotSet;
use kvorum_protocol::{Args, Protocol};
use kvorum_runtime::feature::Feature;
use serde::Serialize;

use crate::forward::{Attempt, refusal_of_flush};
use crate::local_node::LocalNode;
use crate::per_group::draws::draw_among;
use crate::per_group::executor::Executor;
use crate::per_group::keyed::{Failure, run_command, submit_write};
use crate::per_group::labels::find_series;
use crate::per_group::progress::progress_of;
use crate::per_group::question::{Covered, Question, Task, encode_answer, owned_among};
use crate::per_group::reads::{count_among, read_leading, read_led};
use crate::per_group::search::search_group;
use crate::per_group::slices::scan_among;
use crate::session::{Session, offload_if_long};

/// `args` are the words of a [`Question`]. `session` has the client's database, protocol and tracking.
pub async fn answer_for_group(
    executor: &Executor<'_>,
    session: &mut Session,
    group: &Arc<Group>,
    args: &Args<'_>,
) -> Attempt<BytesMut> {
    let is_database = |database: u8| usize::from(database) < DATABASE_COUNT;
    match args.get(0).and_then(|word| postcard::from_bytes(word).ok()) {
        Some(Question::Slots(slots, Task::Count)) => {
            let read = |group: &Group| count_among(group, &slots);
            outcome_of(read_led(group, read).await)
        }
        Some(Question::Slots(slots, Task::Scan { position, count, filter })) if is_database(filter.database) => {
            let slice = scan_among(group, slots, position, count, filter).await;
            let bytes = slice.as_ref().map_or(0, |slice| size_of_val(&slice.value.keys[..]));
            offload_if_long(bytes, move || outcome_of(slice)).await.unwrap_or(Attempt::NotDone)
        }
        Some(Question::Slots(slots, Task::Draw { seed })) => {
            outcome_of(draw_among(group, &slots, session.database, seed).await)
        }
        Some(Question::Slots(slots, Task::Flush { database })) if database.is_none_or(is_database) => {
            outcome_of(flush(executor.local, session, group, &slots, database).await)
        }
        Some(Question::Slots(slots, Task::Pause(pause))) => outcome_of(log_pause(group, &slots, pause).await),
        Some(Question::Slots(slots, Task::Command)) => {
            outcome_of(run_command(executor, session, group, &slots, &args.behind(1)).await)
        }
        Some(Question::Slots(slots, Task::Search { version, available_bytes })) => {
            let queries = args.get(1).unwrap_or_default();
            let searched =
                Box::pin(search_group(executor, session, group, (slots, version, available_bytes), queries)).await;
            let bytes = searched.as_ref().map_or(0, |searched| searched.value.bytes());
            offload_if_long(bytes, move || outcome_of(searched)).await.unwrap_or(Attempt::NotDone)
        }
        Some(Question::Slots(
            slots,
            task @ (Task::Labels { available_bytes } | Task::LabelGroups { available_bytes }),
        )) if args.len() > 1 => {
            let asked = (slots, available_bytes, matches!(task, Task::LabelGroups { .. }));
            let found = Box::pin(find_series(&executor.limits, session, group, asked, &args.behind(1))).await;
            kvorum_raft::blocking(move || outcome_of(found)).await.unwrap_or(Attempt::NotDone)
        }
        Some(Question::Progress(index, durability)) => outcome_of(progress_of(group, index, durability).await),
        Some(Question::Messages) => {
            // The round trip shares its lane with the messages, and so follows them.
            executor.forwarder.relay.tell_peers(executor.local).await;
            outcome_of(Ok::<_, Failure>(()))
        }
        Some(Question::AwaitedKeys) => {
            let keys = group.awaited_keys();
            outcome_of(Ok::<_, Failure>((keys.all, keys.needed)))
        }
        Some(Question::LacksMemory(bytes)) => outcome_of(Ok::<_, Failure>(group.lacks_memory(|| bytes))),
        Some(Question::Digest) => outcome_of(digest(group.clone()).await),
        Some(Question::Slots(
            _,
            Task::Scan { .. } | Task::Flush { .. } | Task::Labels { .. } | Task::LabelGroups { .. },
        ))
        | None => outcome_of(Err::<(), _>(WireError::Misunderstood)),
    }
}

fn outcome_of(result: Result<impl Serialize, impl Into<Failure>>) -> Attempt<BytesMut> {
    match result.map_err(Into::into) {
        Ok(value) => Attempt::Done(encode_answer(Ok(value))),
        Err(Failure::Refused(error)) => Attempt::Done(encode_answer(Err::<(), _>(error))),
        Err(Failure::NotDone) => Attempt::NotDone,
        Err(Failure::Unknown) => Attempt::Unknown,
    }
}

async fn flush(
    local: &LocalNode,
    session: &mut Session,
    group: &Group,
    wanted: &SlotSet,
    database: Option<u8>,
) -> Result<Covered<()>, Failure> {
    let slots = owned_among(wanted, group);
    if slots.is_empty() {
        return Err(Failure::NotDone);
    }
    if let Some(error) = refusal_of_flush(group, local) {
        return Err(error.into());
    }
    let plan = || {
        let mut chunk = group.new_chunk(session.protocol);
        chunk.push_flush_slots(&slots, database).map(|()| chunk)
    };
    let chunk = local.plan_with_level(plan).await?;
    submit_write(session, group, chunk, &slots).await?;
    Ok(Covered { slots, value: () })
}

/// § The covered slots are read after the op, because no slot leaves a paused group.
async fn log_pause(group: &Group, wanted: &SlotSet, pause: Option<ClientPause>) -> Result<Covered<()>, Failure> {
    let mut chunk = group.new_chunk(Protocol::Resp2);
    // This node may hear of the level a moment later than the origin.
    if owned_among(wanted, group).is_empty() || chunk.level() < Feature::ClusterPause.level() {
        return Err(Failure::NotDone);
    }
    chunk.push_pause(pause);
    let ChunkOutcome::Replied { .. } = group.submit(chunk).await else { return Err(Failure::NotDone) };
    Ok(Covered { slots: owned_among(wanted, group), value: () })
}

async fn digest(group: Arc<Group>) -> Result<u64, NoLeader> {
    read_leading(&group, |_| ()).await?;
    group.digest().await.map_err(|_| NoLeader)
}
