//! KEYS, RANDOMKEY, DBSIZE, FLUSHALL and FLUSHDB.
//!
//! In cluster mode they cover the groups that this node leads, which is the work of this file. With
//! `--cluster-enabled no` they cover the whole cluster; see `across/`.
//!
//! § The clock alone expires no key here: a key that is due is shown until the log has deleted it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use kvorum_command::WireError;
use kvorum_group::{ChunkOutcome, Group};
use kvorum_protocol::{Args, Protocol, Reply};
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::random;
use kvorum_topology::GroupId;
use tokio::time::Instant;

use crate::clients::ReplyLimits;
use crate::commands::across;
use crate::commands::context::CommandContext;
use crate::commands::led::{read_all, settled_groups};
use crate::commands::scan::append_keys;
use crate::commands::search::{check_indexes_can_be_dropped, drop_all_indexes};
use crate::forward::{Deadline, refusal_of_flush};
use crate::local_node::LocalNode;
use crate::per_group::{KeyFilter, ReadAllError, SLICE_KEYS, draw_key, read_led, read_slice};
use crate::session::{Flow, Session, append_long, growing_reply_bytes_max};

/// The reply is no snapshot: a key that is written or deleted meanwhile may or may not be in it.
pub async fn keys(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let protocol = context.reply.protocol();
    let filter = KeyFilter { database: context.session.database, pattern: Some(&args[1]), type_name: None };
    let found = if context.shared.config.cluster_enabled {
        let limits = context.shared.reply_limits();
        let found = read_whole(limits.local, |groups| find_keys(filter, groups, protocol, &limits)).await;
        context.session.check_known_masters(limits.local).await.and(found)
    } else {
        across::find_keys(&context.shared.executor(), context.session, filter).await
    };
    match found {
        Ok((count, mut found)) => {
            // A full node has no memory for a second copy of its keys, so the shorter part joins the longer.
            found.array_since(0, count);
            let is_longer = found.len() > context.reply.len() && found.first_large().is_none();
            if is_longer {
                found.insert(0, context.reply.buffer());
            }
            match found.end_meter(0) {
                true if is_longer => {
                    context.reply.buffer_mut().clear();
                    append_long(context.reply, found.into_bytes()).await;
                }
                true => {
                    let found = found.into_replies();
                    found.append_to(context.reply.buffer_mut(), 0..found.bytes().len());
                }
                false => WireError::TooManyKeys.reply(context.reply),
            }
        }
        Err(error) => error.reply(context.reply),
    }
}

/// Runs `read` on the groups that this node leads, and repeats it, within bounds, if a slot has left one of them.
///
/// § A slot that moves between two of these groups may be found in both or in neither. Its new group may serve it
/// before the old one has counted the departure, so the count is taken by `read_led`, which waits for the outcome of
/// moves.
async fn read_whole<T, F>(local: &LocalNode, read: impl Fn(Vec<Arc<Group>>) -> F) -> Result<T, WireError>
where
    F: Future<Output = Result<T, ReadAllError>>,
{
    let mut deadline = Deadline::default();
    let read = &read;
    loop {
        let found = read_all(local, |groups| async move {
            let before: u64 = groups.iter().map(|group| group.departures()).sum();
            let found = read(groups.clone()).await?;
            let mut after = 0;
            for group in &groups {
                after += read_led(group, Group::departures).await?;
            }
            Ok((before == after).then_some(found))
        });
        if let Some(found) = found.await? {
            return Ok(found);
        }
        if deadline.is_over(local) {
            return Err(WireError::LeadershipMoved);
        }
        tokio::task::yield_now().await;
    }
}

/// Returns the number of matching keys, and the keys as bulk strings.
async fn find_keys(
    filter: KeyFilter<'_>,
    groups: Vec<Arc<Group>>,
    protocol: Protocol,
    limits: &ReplyLimits<'_>,
) -> Result<(usize, Reply), ReadAllError> {
    let mut found = Reply::new(protocol);
    found.set_meter(limits.budget.pool.replies.clone());
    let mut count = 0;
    let mut cursor = 0;
    loop {
        let slice = read_slice(&groups, cursor, SLICE_KEYS, filter).await?;
        count += slice.keys.len();
        let bytes_max = growing_reply_bytes_max(&found, limits);
        append_keys(slice.keys, &mut found, bytes_max)?;
        cursor = slice.next;
        if cursor == 0 {
            return Ok((count, found));
        }
        tokio::task::yield_now().await;
    }
}

pub async fn database_size(context: &mut CommandContext<'_>) {
    let database = context.session.database;
    let counted = if context.shared.config.cluster_enabled {
        let counted = read_whole(&context.shared.local, |groups| count_keys(groups, database)).await;
        context.session.check_known_masters(&context.shared.local).await.and(counted)
    } else {
        across::count_keys(&context.shared.executor(), context.session)
            .await
            .map(|counts| counts[usize::from(database)].keys)
    };
    match counted {
        Ok(count) => context.reply.integer(i64::try_from(count).unwrap_or(i64::MAX)),
        Err(error) => error.reply(context.reply),
    }
}

async fn count_keys(groups: Vec<Arc<Group>>, database: u8) -> Result<u64, ReadAllError> {
    let mut count = 0;
    for group in &groups {
        count += read_led(group, |group| group.keyspace().key_counts(database).keys).await?;
    }
    Ok(count)
}

pub async fn random_key(context: &mut CommandContext<'_>) {
    let database = context.session.database;
    let seed = random::draw_u64();
    let draw = |groups| draw_from(groups, database, seed);
    let drawn = if context.shared.config.cluster_enabled {
        match read_all(&context.shared.local, draw).await {
            // A slot on its way from one group to another may have been in neither.
            Ok(None) => read_whole(&context.shared.local, draw).await,
            drawn => drawn,
        }
    } else {
        across::random_key(&context.shared.executor(), context.session, seed).await
    };
    match drawn {
        Ok(Some(key)) => context.reply.bulk(&key),
        Ok(None) => context.reply.null(),
        Err(error) => error.reply(context.reply),
    }
}

/// Chooses a group, weighted by its number of keys, and draws a key from it.
async fn draw_from(groups: Vec<Arc<Group>>, database: u8, seed: u64) -> Result<Option<Bytes>, ReadAllError> {
    let counts: Vec<u64> = groups.iter().map(|group| group.keyspace().key_counts(database).keys).collect();
    let (before, from) = groups.split_at(drawn_index(&counts, seed));
    // The other groups are tried only if the chosen one has no key left.
    for group in from.iter().chain(before) {
        if let Some(key) = read_led(group, |group| draw_key(group, database, seed)).await? {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

/// A random index into `counts`, weighted by the counts.
pub fn drawn_index(counts: &[u64], seed: u64) -> usize {
    let total: u64 = counts.iter().sum();
    let mut left = seed.checked_rem(total).unwrap_or(0);
    for (index, count) in counts.iter().enumerate() {
        if left < *count {
            return index;
        }
        left -= count;
    }
    0
}

/// FLUSHDB, or without a database FLUSHALL. ASYNC and SYNC are the same: memory is given back in the background.
pub async fn flush(args: &Args<'_>, database: Option<u8>, context: &mut CommandContext<'_>) -> Flow {
    if !is_flush_mode(&args.behind(1)) {
        WireError::Syntax.reply(context.reply);
        return Flow::Continue;
    }
    if database.unwrap_or(0) == 0
        && let Err(error) = Box::pin(check_indexes_can_be_dropped(&context.shared.local)).await
    {
        error.reply(context.reply);
        return Flow::Continue;
    }
    if !context.shared.config.cluster_enabled {
        return across::flush(database, context).await;
    }
    match flush_led(&context.shared.local, database, context.session).await {
        Flush::Done => finish_flush(database, context).await,
        Flush::Refused(error) => error.reply(context.reply),
        // § Neither OK nor an error would be true.
        Flush::Unknown => return Flow::Close,
    }
    Flow::Continue
}

/// Replies to a flush whose keys are gone. § As in Redis, the search indexes go with the keys of database 0.
pub(super) async fn finish_flush(database: Option<u8>, context: &mut CommandContext<'_>) {
    let dropped =
        if database.unwrap_or(0) == 0 { Box::pin(drop_all_indexes(&context.shared.executor())).await } else { Ok(()) };
    match dropped {
        Ok(()) => context.reply.ok(),
        Err(error) => error.reply(context.reply),
    }
}

/// Whether the words are SYNC, ASYNC or none.
pub fn is_flush_mode(words: &Args<'_>) -> bool {
    words.len() <= 1
        && words.iter().all(|word| word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async"))
}

enum Flush {
    Done,
    /// Nothing was emptied.
    Refused(WireError),
    Unknown,
}

/// Empties every group that this node leads, exactly once. Only an op that did nothing is submitted again.
///
/// § A second flush of a key would delete writes that were acknowledged after the first. So no slot may change its
/// group unnoticed between two ops. While no slot is unsettled and none has departed, any move is frozen and adopted by
/// ops that are queued behind the flushes.
async fn flush_led(local: &LocalNode, database: Option<u8>, session: &mut Session) -> Flush {
    let protocol = session.protocol;
    let mut deadline = Deadline::default();
    // Each group's count of departed slots when the first ops were submitted.
    let mut departed: BTreeMap<GroupId, u64> = BTreeMap::new();
    let mut emptied: BTreeSet<GroupId> = BTreeSet::new();
    loop {
        // § An error tells the client that nothing happened, so none may be sent once a group has been emptied.
        let refused = |error| if emptied.is_empty() { Flush::Refused(error) } else { Flush::Unknown };
        let groups = match settled_groups(local, &mut deadline).await {
            Ok(groups) => groups,
            Err(error) => return refused(error),
        };
        // A group that is led elsewhere by now may not have been emptied, so OK would be untrue.
        let is_led = |id: &GroupId| groups.iter().any(|group| group.id() == *id);
        if !departed.keys().all(is_led) {
            return refused(WireError::LeadershipMoved);
        }
        let stayed = |group: &Group| departed.get(&group.id()).is_none_or(|departed| *departed == group.departures());
        // § A slot that has moved may have missed its flush, or may be about to get a second one.
        if !emptied.is_empty() && !groups.iter().all(|group| stayed(group)) {
            return Flush::Unknown;
        }
        // § Like any write, a flush is refused while the disks are full.
        if let Some(error) = groups.iter().find_map(|group| refusal_of_flush(group, local)) {
            return refused(error);
        }
        if emptied.is_empty() {
            if let Err(error) = session.check_known_masters(local).await {
                return Flush::Refused(error);
            }
            departed = groups.iter().map(|group| (group.id(), group.departures())).collect_tree();
        }
        let is_left = |group: &&Arc<Group>| departed.contains_key(&group.id()) && !emptied.contains(&group.id());
        let submitted = groups.iter().filter(is_left).map(|group| empty(group, database, protocol));
        let began = Instant::now();
        for (group, outcome) in join_all(submitted).await {
            match outcome {
                // § A slot may have left before the op.
                Emptied::Now { departures } if departed.get(&group) != Some(&departures) => return Flush::Unknown,
                Emptied::Now { .. } => drop(emptied.insert(group)),
                Emptied::Not => (),
                Emptied::Unknown => return Flush::Unknown,
            }
        }
        if departed.len() == emptied.len() {
            return Flush::Done;
        }
        deadline.note_attempt(began);
        if deadline.is_over(local) {
            return if emptied.is_empty() { Flush::Refused(WireError::ClusterDown) } else { Flush::Unknown };
        }
        tokio::task::yield_now().await;
    }
}

/// The outcome of the op that empties one group.
enum Emptied {
    /// `departures` counts the slots that had left the group by then.
    Now {
        departures: u64,
    },
    Not,
    Unknown,
}

async fn empty(group: &Group, database: Option<u8>, protocol: Protocol) -> (GroupId, Emptied) {
    let mut chunk = group.new_chunk(protocol).in_database(database.unwrap_or(0));
    if database.is_none() {
        chunk.push_flush();
    } else {
        chunk.push_flush_database();
    }
    let outcome = match group.submit(chunk).await {
        // § The empty reply: a slot waited for a move's outcome, and nothing was emptied.
        ChunkOutcome::Replied { ends, .. } if ends.last() == Some(&0) => Emptied::Not,
        ChunkOutcome::Replied { .. } => Emptied::Now { departures: group.departures() },
        ChunkOutcome::Reroute | ChunkOutcome::FoundNothing { .. } | ChunkOutcome::Unlogged { .. } => Emptied::Not,
        ChunkOutcome::Unknown => Emptied::Unknown,
    };
    (group.id(), outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_drawn_by_their_number_of_keys() {
        let counts = [2, 0, 3];
        let drawn: Vec<usize> = (0..5).map(|seed| drawn_index(&counts, seed)).collect();
        assert_eq!(drawn, [0, 0, 2, 2, 2]);
        assert_eq!(drawn_index(&[], 7), 0);
        assert_eq!(drawn_index(&[0, 0], 7), 0);
    }
}
