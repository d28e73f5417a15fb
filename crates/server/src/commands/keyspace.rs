//! KEYS, RANDOMKEY, DBSIZE, FLUSHALL and FLUSHDB.
//!
//! In cluster mode the reads cover the groups that this node leads, which is the work of this file. With
//! `--cluster-enabled no` they cover the whole cluster, as the flushes do in both modes; see `across/`.
//!
//! § The clock alone expires no key here: a key that is due is shown until the log has deleted it.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::WireError;
use kvorum_group::Group;
use kvorum_protocol::slot::SlotSet;
use kvorum_protocol::{Args, Protocol, Reply};
use kvorum_runtime::random;

use crate::clients::ReplyLimits;
use crate::commands::across;
use crate::commands::context::CommandContext;
use crate::commands::led::{led_groups, read_all};
use crate::commands::scan::append_keys;
use crate::commands::search::{check_indexes_can_be_dropped, drop_all_indexes};
use crate::forward::Deadline;
use crate::local_node::LocalNode;
use crate::per_group::{KeyFilter, ReadAllError, SLICE_KEYS, draw_among, read_led, read_slice};
use crate::session::{Flow, append_long, growing_reply_bytes_max};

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
        if let Some(key) = draw_among(group, &SlotSet::ALL, database, seed).await?.value.key {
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
///
/// § A flush empties all groups in cluster mode too. Leaders move by themselves, so a client that flushed each master
/// of its slot map could miss a group.
pub async fn flush(args: &Args<'_>, database: Option<u8>, context: &mut CommandContext<'_>) -> Flow {
    if let Err(error) = Box::pin(check_flush(args, database, &context.shared.local)).await {
        error.reply(context.reply);
        return Flow::Continue;
    }
    context.session.has_flushed = true;
    across::flush(database, context).await
}

async fn check_flush(args: &Args<'_>, database: Option<u8>, local: &LocalNode) -> Result<(), WireError> {
    if !is_flush_mode(&args.behind(1)) {
        return Err(WireError::Syntax);
    }
    // § To a cluster client such a node is a replica, and a flush that is sent to a replica must delete nothing.
    if local.config.cluster_enabled && led_groups(local, &mut Deadline::default()).await?.is_empty() {
        return Err(WireError::FlushWithoutSlots);
    }
    if database.unwrap_or(0) == 0 { check_indexes_can_be_dropped(local).await } else { Ok(()) }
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
