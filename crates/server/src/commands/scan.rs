//! SCAN and CLUSTERSCAN: their arguments, their cursor, and in cluster mode the scan of the groups that this node
//! leads.
//!
//! A cursor holds a position, which is valid on every replica of every group (see `keyspace/scan.rs`):
//!
//! ```text
//! 0 (11 bits) | mark (18 bits) | key slot (14 bits) | place in the key slot (21 bits)
//! ```
//!
//! § Every cursor is below 2^53, because clients in JavaScript and Lua keep it in a double.
//!
//! § In cluster mode the mark names the groups that this node led when the scan began. If one of them is led elsewhere
//! by now, or has given a slot away, keys would be missing, so the answer is an error. Groups that this node has taken
//! over since are scanned from the cursor on.
//!
//! § With `--cluster-enabled no` a scan covers all groups, and its cursor may be taken to any node. The mark is then
//! the cursor tag of the leader that chose the place, so that a leader that hashes differently starts the key slot
//! again. CLUSTERSCAN is that scan in cluster mode.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::{FilterError, WireError, integer_argument};
use kvorum_group::Group;
use kvorum_keyspace::{MergedKeys, ScanCursor};
use kvorum_protocol::{Args, REPLY_BYTES_MAX, Reply};
use kvorum_runtime::clock::Timestamp;

use crate::commands::across;
use crate::commands::across::ScanScope;
use crate::commands::cluster::parse_key_slot;
use crate::commands::context::CommandContext;
use crate::commands::led::read_all;
use crate::per_group::{
    KeyFilter, LedGroup, ReadAllError, SLICE_KEYS, ScanMarks, Slice, matching_now, read_slice, slice_of,
};
use crate::session::whole_reply_bytes_max;

/// The most keys that one SCAN visits. COUNT is only a hint, and one call must not take unbounded time and memory.
const SCAN_KEYS_MAX: usize = 100_000;
const COUNT_DEFAULT: usize = 10;

const PLACE_BITS: u32 = 21;
const MARK_SHIFT: u32 = PLACE_BITS + 14;
/// The low bits of a hash at which the keyspace stops are its cursor tag, and are left out of a client's cursor.
const TAG_BITS: u32 = 12;

#[derive(Debug, PartialEq, Eq)]
struct ScanOptions<'a> {
    cursor: u64,
    count: usize,
    filter: KeyFilter<'a>,
}

impl ScanOptions<'_> {
    /// No node gives out such a cursor. Redis ends the scan at -1.
    fn is_past_the_end(&self) -> bool {
        self.cursor.cast_signed() < 0
    }
}

pub async fn scan(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let outcome = async {
        let mut options = parse(args)?;
        options.filter.database = context.session.database;
        if context.shared.config.cluster_enabled {
            let local = &context.shared.local;
            let slice = read_all(local, |groups| collect(&options, &context.shared.scan_marks, groups)).await;
            // From then on, the cursor's mark notices a group that leaves.
            if options.cursor == 0 {
                context.session.check_known_masters(local).await?;
            }
            slice
        } else {
            scan_cluster(&options, ScanScope { command: "scan", key_slot: None }, context).await
        }
    };
    match outcome.await {
        Ok(Slice { keys, next }) => {
            reply_keys(keys, next, whole_reply_bytes_max(&context.shared.reply_limits()), context.reply)
        }
        Err(error) => error.reply(context.reply),
    }
}

pub async fn clusterscan(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let outcome = async {
        if !context.shared.config.cluster_enabled {
            return Err(WireError::ClusterDisabled);
        }
        let mut key_slot = None;
        let mut options = parse_with(args, |value| match key_slot.replace(parse_key_slot(value)?) {
            Some(_) => Err(FilterError::SlotRepeated.into()),
            None => Ok(()),
        })?;
        options.filter.database = context.session.database;
        scan_cluster(&options, ScanScope { command: "clusterscan", key_slot }, context).await
    };
    match outcome.await {
        Ok(Slice { keys, next }) => {
            reply_keys(keys, next, whole_reply_bytes_max(&context.shared.reply_limits()), context.reply)
        }
        Err(error) => error.reply(context.reply),
    }
}

async fn scan_cluster(
    options: &ScanOptions<'_>,
    scope: ScanScope,
    context: &mut CommandContext<'_>,
) -> Result<Slice, WireError> {
    if options.is_past_the_end() {
        return Ok(Slice { keys: Vec::new(), next: 0 });
    }
    let tag_in = |bits: u64| (bits % (1 << TAG_BITS)) as u32;
    let position = position_of(options.cursor, tag_in(options.cursor >> MARK_SHIFT));
    let Slice { keys, next } =
        across::scan_slice(&context.shared.executor(), context.session, scope, position, options.count, options.filter)
            .await?;
    Ok(Slice { keys, next: cursor_of(tag_in(next).into(), next, tag_in(next)) })
}

/// The pattern of a SCAN, if it has one.
pub fn scan_pattern<'a>(args: &Args<'a>) -> Result<Option<&'a [u8]>, WireError> {
    parse(args).map(|options| options.filter.pattern)
}

/// SCAN inside a transaction or script, on the one group's keys as of the stamp.
pub fn scan_at(all: MergedKeys<'_>, (database, stamp): (u8, Timestamp), args: &Args<'_>, reply: &mut Reply) {
    let scanned = parse(args).and_then(|ScanOptions { cursor, count, filter }| {
        let tag = all.cursor_tag();
        let filter = KeyFilter { database, ..filter };
        let mut found = Vec::new();
        let mut position = position_of(cursor, tag);
        for left in (1..=count).rev().step_by(SLICE_KEYS) {
            let Slice { keys, next } =
                slice_of(stamp, filter, |visit| all.scan(database, ScanCursor(position), left.min(SLICE_KEYS), visit));
            let keys = matching_now(keys, filter.pattern)?;
            let has_capacity = reply.admit_scratch(keys.iter().map(|key| 2 * size_of::<Bytes>() + key.len()).sum());
            found.extend(keys);
            position = next;
            if position == 0 || !has_capacity {
                break;
            }
        }
        Ok((found, cursor_of(0, position, tag)))
    });
    match scanned {
        Ok((keys, next)) => reply_keys(keys, next, REPLY_BYTES_MAX, reply),
        Err(error) => error.reply(reply),
    }
}

/// KEYS inside a transaction or script.
pub fn keys_at(all: MergedKeys<'_>, (database, stamp): (u8, Timestamp), args: &Args<'_>, reply: &mut Reply) {
    let filter = KeyFilter { database, ..KeyFilter::default() };
    let start = reply.len();
    let mut count = 0;
    let mut position = 0;
    loop {
        let Slice { keys, next } =
            slice_of(stamp, filter, |visit| all.scan(database, ScanCursor(position), SLICE_KEYS, visit));
        let keys = matching_now(keys, args.get(1)).inspect(|keys| count += keys.len());
        if let Err(error) = keys.and_then(|keys| append_keys(keys, reply, start + REPLY_BYTES_MAX)) {
            reply.take_back(start);
            return error.reply(reply);
        }
        position = next;
        if position == 0 {
            break;
        }
    }
    reply.array_since(start, count);
    if reply.first_large().is_some() && reply.admit_scratch(reply.total_len()) {
        reply.fill_in();
    }
}

/// SCAN's cursor and keys, or an error if they take more than `bytes_max`.
fn reply_keys(keys: Vec<Bytes>, cursor: u64, bytes_max: usize, reply: &mut Reply) {
    let mark = reply.len();
    reply.array(2);
    reply.bulk(cursor.to_string().as_bytes());
    reply.array(keys.len());
    match append_keys(keys, reply, mark + bytes_max) {
        Ok(()) => reply.fill_in(),
        Err(error) => {
            reply.truncate(mark);
            error.reply(reply);
        }
    }
}

async fn collect(options: &ScanOptions<'_>, marks: &ScanMarks, groups: Vec<Arc<Group>>) -> Result<Slice, ReadAllError> {
    if options.is_past_the_end() {
        return Ok(Slice { keys: Vec::new(), next: 0 });
    }
    // All groups of a cluster hash alike.
    let led = led_now(&groups);
    let tag = groups.first().map_or(0, |group| group.keyspace().cursor_tag());
    let mark = match options.cursor >> MARK_SHIFT {
        0 => marks.begin(tag, &led),
        mark if marks.is_covered(mark, tag, &led) => mark,
        _ => return Err(WireError::LeadershipMoved.into()),
    };
    let mut all = collect_from(position_of(options.cursor, tag), options, &groups).await?;
    // § A slot that has moved meanwhile may be in no slice: its new group may have been read before its old one.
    if led != led_now(&groups) {
        return Err(WireError::LeadershipMoved.into());
    }
    if all.next != 0 {
        all.next = cursor_of(mark, all.next, tag);
    }
    Ok(all)
}

fn led_now(groups: &[Arc<Group>]) -> Vec<LedGroup> {
    groups.iter().map(|group| LedGroup { id: group.id().0, departures: group.departures() }).collect()
}

async fn collect_from(position: u64, options: &ScanOptions<'_>, groups: &[Arc<Group>]) -> Result<Slice, ReadAllError> {
    let mut all = Slice { keys: Vec::new(), next: position };
    let mut left = options.count;
    while left > 0 {
        let step = left.min(SLICE_KEYS);
        let slice = read_slice(groups, all.next, step, options.filter).await?;
        all.keys.extend(slice.keys);
        all.next = slice.next;
        if all.next == 0 {
            break;
        }
        left -= step;
        if left > 0 {
            tokio::task::yield_now().await;
        }
    }
    Ok(all)
}

/// Appends the keys, large ones by reference count, unless the reply becomes too large.
pub fn append_keys(keys: Vec<Bytes>, reply: &mut Reply, bytes_max: usize) -> Result<(), WireError> {
    for key in keys {
        reply.bulk_pieces(key.len(), [key]);
        if reply.total_len() > bytes_max || reply.is_discarded() {
            return Err(WireError::TooManyKeys);
        }
    }
    Ok(())
}

/// A client's cursor for a position of the keyspace. Place 0 is the start of the key slot, and place n its nth tagged
/// hash.
fn cursor_of(mark: u64, position: u64, tag: u32) -> u64 {
    let key_slot = position >> 32;
    let hash = position as u32;
    let place = if hash == 0 { 0 } else { u64::from(hash >> TAG_BITS) + 1 };
    let cursor = mark << MARK_SHIFT | key_slot << PLACE_BITS | place;
    assert_eq!(position_of(cursor, tag), position, "the keyspace stops at tagged hashes only");
    cursor
}

/// The inverse of `cursor_of`. A place beyond the last, which no node gives out, counts as the last.
fn position_of(cursor: u64, tag: u32) -> u64 {
    let key_slot = (cursor % (1 << MARK_SHIFT)) >> PLACE_BITS;
    let place = cursor % (1 << PLACE_BITS);
    let tagged = |index: u64| index.min(u64::from(u32::MAX >> TAG_BITS)) << TAG_BITS | u64::from(tag);
    key_slot << 32 | place.checked_sub(1).map_or(0, tagged)
}

fn parse<'a>(args: &Args<'a>) -> Result<ScanOptions<'a>, WireError> {
    parse_with(args, |_| Err(WireError::Syntax))
}

/// `take_slot` gets the value of the option SLOT.
fn parse_with<'a>(
    args: &Args<'a>,
    mut take_slot: impl FnMut(&[u8]) -> Result<(), WireError>,
) -> Result<ScanOptions<'a>, WireError> {
    // As with C's strtoul, an empty word is 0 and a negative number wraps.
    let word = if args[1].is_empty() { &b"0"[..] } else { &args[1] };
    let parse = |text: &str| text.parse().or_else(|_| text.parse::<i64>().map(i64::cast_unsigned)).ok();
    let cursor: u64 = std::str::from_utf8(word).ok().and_then(parse).ok_or(WireError::InvalidCursor)?;
    let mut options = ScanOptions { cursor, count: COUNT_DEFAULT, filter: KeyFilter::default() };
    let mut index = 2;
    while let Some(word) = args.get(index) {
        let Some(value) = args.get(index + 1) else { return Err(WireError::Syntax) };
        if word.eq_ignore_ascii_case(b"count") {
            let count = integer_argument(value)?;
            options.count = usize::try_from(count).ok().filter(|count| *count > 0).ok_or(WireError::Syntax)?;
            options.count = options.count.min(SCAN_KEYS_MAX);
        } else if word.eq_ignore_ascii_case(b"match") {
            options.filter.pattern = Some(value);
        } else if word.eq_ignore_ascii_case(b"type") {
            options.filter.type_name = Some(value);
        } else if word.eq_ignore_ascii_case(b"slot") {
            take_slot(value)?;
        } else {
            return Err(WireError::Syntax);
        }
        index += 2;
    }
    Ok(options)
}

#[cfg(test)]
#[path = "scan_tests.rs"]
mod tests;
