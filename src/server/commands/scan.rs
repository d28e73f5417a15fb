//! SCAN over the groups that this node leads, and the slices that KEYS is made of too.
//!
//! All groups are passed side by side in the order of key slots, so one cursor serves them all. Positions are valid on
//! every replica of a group (see `keyspace/scan.rs`), so a scan survives leadership that leaves and comes back.
//!
//! ```text
//! 0 (11 bits) | mark of the groups led at the start (18 bits) | key slot (14 bits) | place in the key slot (21 bits)
//! ```
//!
//! § Every cursor is below 2^53, because clients in JavaScript and Lua keep it in a double.
//!
//! § A scan never ends early: the cursor names the groups led when the scan began, and if one of them is led elsewhere by now,
//! so that its keys would be missing, or a slot of one has left, the answer is an error. Groups that have joined since are passed from the cursor on.

use std::sync::Arc;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::command::{GLOB_STEPS_MAX, WireError, glob_matches, integer_argument};
use crate::keyspace::{Keyspace, ScanCursor};
use crate::protocol::{Args, REPLY_BYTES_MAX, Reply};
use crate::raft::Group;
use crate::server::client::whole_reply_bytes_max;
use crate::server::commands::context::CommandContext;
use crate::server::commands::led::{ReadAllError, read_all, read_led};
use crate::server::state::{LedGroup, ScanMarks};
use crate::slot::KeySlot;

/// Keys looked at without letting other tasks run.
pub const SLICE_KEYS: usize = 1_000;
/// Keys looked at per SCAN, whatever COUNT says: it is a hint, and one call must not hold a worker and memory at will.
const SCAN_KEYS_MAX: usize = 100_000;
const COUNT_DEFAULT: usize = 10;
/// Of matching, before others on the same thread get a turn: about a millisecond.
const STEPS_AT_ONCE: usize = 1 << 20;

const PLACE_BITS: u32 = 21;
const MARK_SHIFT: u32 = PLACE_BITS + 14;
/// The low bits of a hash at which the keyspace stops are its cursor tag, and are left out of a client's cursor.
const TAG_BITS: u32 = 12;

/// A run of keys, in the order of key slots.
#[derive(Debug, PartialEq, Eq)]
pub struct Slice {
    pub keys: Vec<Bytes>,
    /// Zero at the end.
    pub next: u64,
}

#[derive(Debug, PartialEq, Eq)]
struct ScanOptions<'a> {
    cursor: u64,
    count: usize,
    filter: KeyFilter<'a>,
}

/// Which keys a scan returns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyFilter<'a> {
    pub database: u8,
    pub pattern: Option<&'a [u8]>,
    pub type_name: Option<&'a [u8]>,
}

pub async fn scan(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let outcome = async {
        let mut options = parse(args)?;
        options.filter.database = context.session.database;
        read_all(context.shared, |groups| collect(&options, &context.shared.scan_marks, groups)).await
    };
    match outcome.await {
        Ok(Slice { keys, next }) => reply_keys(keys, Some(next), whole_reply_bytes_max(context.shared), context.reply),
        Err(error) => error.reply(context.reply),
    }
}

/// SCAN inside a transaction or script, on the one group's keys as of the stamp.
pub fn scan_at(keyspace: &Keyspace, (database, stamp): (u8, Timestamp), args: &Args<'_>, reply: &mut Reply) {
    let scanned = parse(args).and_then(|ScanOptions { cursor, count, filter }| {
        let (tag, filter) = (keyspace.cursor_tag(), KeyFilter { database, ..filter });
        let Slice { keys, next } = read_part(keyspace, stamp, position_of(cursor, tag), count, filter);
        Ok((matching_now(keys, filter.pattern)?, cursor_of(0, next, tag)))
    });
    match scanned {
        Ok((keys, next)) => reply_keys(keys, Some(next), REPLY_BYTES_MAX, reply),
        Err(error) => error.reply(reply),
    }
}

/// The same for KEYS.
pub fn keys_at(keyspace: &Keyspace, (database, stamp): (u8, Timestamp), args: &Args<'_>, reply: &mut Reply) {
    let (filter, mut found, mut position) = (KeyFilter { database, ..KeyFilter::default() }, Vec::new(), 0);
    loop {
        let Slice { keys, next } = read_part(keyspace, stamp, position, SLICE_KEYS, filter);
        match matching_now(keys, args.get(1)) {
            Ok(keys) => found.extend(keys),
            Err(error) => return error.reply(reply),
        }
        position = next;
        if position == 0 {
            return reply_keys(found, None, REPLY_BYTES_MAX, reply);
        }
    }
}

/// The keys as an array, behind SCAN's cursor if there is one; or an error if they take more than `bytes_max`.
fn reply_keys(keys: Vec<Bytes>, cursor: Option<u64>, bytes_max: usize, reply: &mut Reply) {
    let mark = reply.len();
    if let Some(cursor) = cursor {
        reply.array(2);
        reply.bulk(cursor.to_string().as_bytes());
    }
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
    // As Redis does at -1.
    if options.cursor.cast_signed() < 0 {
        return Ok(Slice { keys: Vec::new(), next: 0 });
    }
    // All groups of a cluster hash alike.
    let (led, tag) = (led_now(&groups), groups.first().map_or(0, |group| group.keyspace().cursor_tag()));
    let mark = match options.cursor >> MARK_SHIFT {
        0 => marks.begin(tag, &led),
        mark if marks.is_covered(mark, tag, &led) => mark,
        _ => return Err(WireError::LeadershipMoved.into()),
    };
    let mut all = collect_from(position_of(options.cursor, tag), options, &groups).await?;
    // § A slot that has left meanwhile may be in none of the slices: not in its group's any more, and not yet in that of where it went.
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
        if reply.total_len() > bytes_max {
            return Err(WireError::TooManyKeys);
        }
    }
    Ok(())
}

/// Looks at about `count` keys from a position on, each group under its lease, keeping those that match.
pub async fn read_slice(
    groups: &[Arc<Group>],
    position: u64,
    count: usize,
    filter: KeyFilter<'_>,
) -> Result<Slice, ReadAllError> {
    let mut parts = Vec::with_capacity(groups.len());
    let read = |group: &Group| read_part(group.keyspace(), group.time().stamp, position, count, filter);
    for group in groups {
        let Slice { mut keys, next } = read_led(group, read).await?;
        // § Not under the bucket's lock, nor as often as the group is read: a pattern may be long at work on a long key.
        if let Some(pattern) = filter.pattern {
            keys = matching(keys, pattern).await?;
        }
        parts.push(Slice { keys, next });
    }
    Ok(merge(parts))
}

async fn matching(keys: Vec<Bytes>, pattern: &[u8]) -> Result<Vec<Bytes>, WireError> {
    let (mut matched, mut steps_since) = (Vec::new(), 0);
    for key in keys {
        let mut steps = GLOB_STEPS_MAX;
        if glob_matches(pattern, &key, &mut steps)? {
            matched.push(key);
        }
        steps_since += GLOB_STEPS_MAX - steps;
        if steps_since > STEPS_AT_ONCE {
            steps_since = 0;
            tokio::task::yield_now().await;
        }
    }
    Ok(matched)
}

/// Like [`matching`], on a thread that may block.
fn matching_now(keys: Vec<Bytes>, pattern: Option<&[u8]>) -> Result<Vec<Bytes>, WireError> {
    let Some(pattern) = pattern else { return Ok(keys) };
    let matches = |key: Bytes| Ok(glob_matches(pattern, &key, &mut { GLOB_STEPS_MAX })?.then_some(key));
    keys.into_iter().map(matches).filter_map(Result::transpose).collect()
}

/// § Dead are only keys that the log has passed at `stamp`, not those past due by the clock alone.
fn read_part(keyspace: &Keyspace, stamp: Timestamp, position: u64, count: usize, filter: KeyFilter<'_>) -> Slice {
    let mut keys = Vec::new();
    let next = keyspace.scan_database(filter.database, ScanCursor(position), |_| true, count, &mut |_, entry| {
        let dead = entry.expire_at().is_some_and(|at| at <= stamp);
        let has_type = |name: &[u8]| name.eq_ignore_ascii_case(entry.value_type().text().as_bytes());
        if !dead && filter.type_name.is_none_or(has_type) {
            keys.push(entry.shared_key());
        }
    });
    Slice { keys, next: next.0 }
}

/// Ends where the first of the groups' runs ends; what others found behind that is found again by the next slice. A key slot
/// belongs to one group, so key slots decide.
fn merge(parts: Vec<Slice>) -> Slice {
    let end = |next: u64| if next == 0 { u64::MAX } else { next };
    let first = parts.iter().map(|part| end(part.next)).min().unwrap_or(u64::MAX);
    let mut keys = Vec::new();
    for part in parts {
        let whole = end(part.next) == first;
        keys.extend(part.keys.into_iter().filter(|key| whole || u64::from(KeySlot::of_key(key).get()) < first >> 32));
    }
    Slice { keys, next: if first == u64::MAX { 0 } else { first } }
}

/// A client's cursor for a position of the keyspace. Place 0 is the start of the key slot, and place n its nth tagged
/// hash.
fn cursor_of(mark: u64, position: u64, tag: u32) -> u64 {
    let (key_slot, hash) = (position >> 32, position as u32);
    let place = if hash == 0 { 0 } else { u64::from(hash >> TAG_BITS) + 1 };
    let cursor = mark << MARK_SHIFT | key_slot << PLACE_BITS | place;
    assert_eq!(position_of(cursor, tag), position, "the keyspace stops at tagged hashes only");
    cursor
}

/// The inverse of `cursor_of`. A place beyond the last, which no node gives out, counts as the last.
fn position_of(cursor: u64, tag: u32) -> u64 {
    let (key_slot, place) = ((cursor % (1 << MARK_SHIFT)) >> PLACE_BITS, cursor % (1 << PLACE_BITS));
    let tagged = |index: u64| index.min(u64::from(u32::MAX >> TAG_BITS)) << TAG_BITS | u64::from(tag);
    key_slot << 32 | place.checked_sub(1).map_or(0, tagged)
}

fn parse<'a>(args: &Args<'a>) -> Result<ScanOptions<'a>, WireError> {
    // As C's strtoul has it, no digits are 0 and negative ones wrap.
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
