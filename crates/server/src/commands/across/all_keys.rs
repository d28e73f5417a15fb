//! SCAN, KEYS, DBSIZE, RANDOMKEY, the flushes and INFO's key counts, over all groups of the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::{FilterError, Row, WireError, table};
use kvorum_control::plane::Route;
use kvorum_group::Group;
use kvorum_keyspace::ScanCursor;
use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_protocol::{OwnedArgs, Reply};
use kvorum_runtime::random;
use serde::de::DeserializeOwned;

use crate::commands::context::CommandContext;
use crate::commands::keyspace::{drawn_index, finish_flush};
use crate::commands::scan::append_keys;
use crate::local_node::LocalNode;
use crate::per_group::{
    Covered, DatabaseCounts, Drawn, Executor, KeyFilter, Question, Slice, Task, WriteError, count_among, draw_among,
    merge, read_led, read_slots, scan_among, write_slots,
};
use crate::session::{Flow, Session, growing_reply_bytes_max};

/// The number of keys that KEYS has the groups visit in one round.
const KEYS_AT_ONCE: usize = 20_000;
/// A key slot with more keys takes several rounds, so its cursor shows whether it was begun again.
const FIRST_KEYS_MAX: usize = KEYS_AT_ONCE;
/// How long INFO waits for the leaders. Monitoring needs an answer most when the cluster is in trouble.
const INFO_WAIT_MAX: Duration = Duration::from_millis(500);

/// The command that scans, and the one key slot that it is confined to, if any.
#[derive(Debug, Clone, Copy)]
pub struct ScanScope {
    pub command: &'static str,
    pub key_slot: Option<KeySlot>,
}

/// Visits about `count` keys from `position` on.
pub async fn scan_slice(
    executor: &Executor<'_>,
    session: &mut Session,
    ScanScope { command, key_slot }: ScanScope,
    position: u64,
    count: usize,
    filter: KeyFilter<'_>,
) -> Result<Slice, WireError> {
    let Some(key_slot) = key_slot else {
        let count = count.div_ceil(executor.local.control.replicas.topology().groups().len().max(1));
        if let Some(group) = only_group(executor.local)
            && let Some(slice) = whole(scan_among(&group, SlotSet::ALL, position, count, filter).await)
        {
            return Ok(slice);
        }
        return Ok(merge(read_all(executor, session, command, Task::Scan { position, count, filter }).await?));
    };
    let number = u64::from(key_slot.get());
    if position != 0 && position >> 32 != number {
        return Err(FilterError::CursorOfOtherSlot.into());
    }
    let task = Task::Scan { position: position.max(number << 32), count, filter };
    let Slice { mut keys, next } =
        merge(read_some(executor, session, command, SlotSet::from_iter([key_slot.slot()]), task).await?);
    keys.retain(|key| KeySlot::of_key(key) == key_slot);
    Ok(Slice { keys, next: if next >> 32 == number { next } else { 0 } })
}

/// Returns the number of matching keys, and the keys as bulk strings.
pub async fn find_keys(
    executor: &Executor<'_>,
    session: &mut Session,
    filter: KeyFilter<'_>,
) -> Result<(usize, Reply), WireError> {
    let mut count = 0;
    let mut found = Reply::new(session.protocol);
    let mut position = 0;
    found.set_meter(executor.limits.budget.pool.replies.clone());
    // The first keys of the key slot that `position` lies in.
    let mut first_keys = BTreeSet::<Bytes>::new();
    let scope = ScanScope { command: "keys", key_slot: None };
    loop {
        let Slice { keys, next } = scan_slice(executor, session, scope, position, KEYS_AT_ONCE, filter).await?;
        // § A new leader whose build hashes differently starts that key slot again, and would repeat keys.
        if ScanCursor(next).has_restarted(ScanCursor(position)) || keys.iter().any(|key| first_keys.contains(key)) {
            (count, position, first_keys) = Default::default();
            found.truncate(0);
            continue;
        }
        if next >> 32 != position >> 32 {
            first_keys.clear();
        }
        let unfinished = keys.iter().filter(|key| next != 0 && u64::from(KeySlot::of_key(key).get()) == next >> 32);
        first_keys.extend(unfinished.take(FIRST_KEYS_MAX - first_keys.len()).cloned());
        count += keys.len();
        let bytes_max = growing_reply_bytes_max(&found, &executor.limits);
        append_keys(keys, &mut found, bytes_max)?;
        if next == 0 {
            return Ok((count, found));
        }
        position = next;
        tokio::task::yield_now().await;
    }
}

pub async fn count_keys(executor: &Executor<'_>, session: &mut Session) -> Result<DatabaseCounts, WireError> {
    if let Some(group) = only_group(executor.local)
        && let Some(counts) = whole(read_led(&group, |group| count_among(group, &SlotSet::ALL)).await)
    {
        return Ok(counts);
    }
    Ok(sum(read_all(executor, session, "dbsize", Task::Count).await?))
}

/// Like [`count_keys`], but if a leader does not answer soon, returns what this node's own replicas hold.
pub async fn key_counts_for_info(executor: &Executor<'_>, session: &mut Session) -> DatabaseCounts {
    let control = &executor.local.control;
    let have_leaders = control.replicas.topology().groups_in_use().all(|group| control.routes.is_led(group));
    if have_leaders && let Ok(Ok(counts)) = tokio::time::timeout(INFO_WAIT_MAX, count_keys(executor, session)).await {
        return counts;
    }
    local_key_counts(executor.local)
}

/// The keys of all replicas on this node, led or not.
pub fn local_key_counts(local: &LocalNode) -> DatabaseCounts {
    let groups = local.control.replicas.groups();
    sum(groups.iter().map(|group| std::array::from_fn(|database| group.keyspace().key_counts(database as u8))))
}

fn sum(parts: impl IntoIterator<Item = DatabaseCounts>) -> DatabaseCounts {
    let mut sums = DatabaseCounts::default();
    for part in parts {
        for (sum, counts) in sums.iter_mut().zip(part) {
            sum.keys += counts.keys;
            sum.keys_with_ttl += counts.keys_with_ttl;
        }
    }
    sums
}

/// Every group draws a key. One of those is chosen, weighted by the groups' numbers of keys.
pub async fn random_key(executor: &Executor<'_>, session: &mut Session, seed: u64) -> Result<Option<Bytes>, WireError> {
    let database = session.database;
    if let Some(group) = only_group(executor.local)
        && let Some(drawn) = whole(draw_among(&group, &SlotSet::ALL, database, seed).await)
    {
        return Ok(drawn.key);
    }
    let mut drawn: Vec<Drawn> = read_all(executor, session, "randomkey", Task::Draw { seed }).await?;
    drawn.retain(|drawn| drawn.key.is_some());
    let counts: Vec<u64> = drawn.iter().map(|drawn| drawn.key_count).collect();
    Ok(drawn.into_iter().nth(drawn_index(&counts, random::draw_u64())).and_then(|drawn| drawn.key))
}

/// FLUSHDB, or without a database FLUSHALL.
///
/// § Each slot is emptied once. A second time would delete writes that were acknowledged after the first.
pub async fn flush(database: Option<u8>, context: &mut CommandContext<'_>) -> Flow {
    let (row, args) = bare_command(if database.is_some() { "flushdb" } else { "flushall" });
    let words = |slots| Question::Slots(slots, Task::Flush { database }).words(&[]);
    match write_slots::<()>(&context.shared.executor(), context.session, (row, &args.args()), SlotSet::ALL, words).await
    {
        Ok(_) => finish_flush(database, context).await,
        Err(WriteError::Refused(error @ WireError::PartlyDone { .. })) => {
            context.session.audit(row);
            error.reply(context.reply);
        }
        Err(WriteError::Refused(error)) => error.reply(context.reply),
        Err(WriteError::Unknown) => return Flow::Close,
    }
    Flow::Continue
}

/// The cluster's only group, if this node can read it at once. A question to it would take longer than the read.
fn only_group(local: &LocalNode) -> Option<Arc<Group>> {
    let Route::Local(group) = local.control.routes.route(KeySlot::HOME) else { return None };
    (local.control.replicas.topology().groups().len() == 1 && group.lease().is_some()).then_some(group)
}

/// § The value of a read only if it has covered all slots. Otherwise the groups are asked as usual.
fn whole<T, E>(read: Result<Covered<T>, E>) -> Option<T> {
    read.ok().filter(|covered| covered.slots == SlotSet::ALL).map(|covered| covered.value)
}

async fn read_all<T: DeserializeOwned + Send + 'static>(
    executor: &Executor<'_>,
    session: &mut Session,
    command: &str,
    task: Task<'_>,
) -> Result<Vec<T>, WireError> {
    read_some(executor, session, command, SlotSet::ALL, task).await
}

async fn read_some<T: DeserializeOwned + Send + 'static>(
    executor: &Executor<'_>,
    session: &mut Session,
    command: &str,
    slots: SlotSet,
    task: Task<'_>,
) -> Result<Vec<T>, WireError> {
    let (row, args) = bare_command(command);
    let words = |slots| Question::Slots(slots, task).words(&[]);
    let parts = read_slots(executor, session, (row, &args.args()), slots, words).await?;
    Ok(parts.into_iter().map(|Covered { value, .. }| value).collect())
}

/// What is checked if the user's rules change while a task runs.
fn bare_command(name: &str) -> (&'static Row, OwnedArgs) {
    (table::lookup(name.as_bytes()).expect("the table has this command"), OwnedArgs::from_words(&[name]))
}
