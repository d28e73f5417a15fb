//! XINFO's subcommands.
//!
//! Some clients fail on a field that Redis 7.4 lacks, so Redis 8's fields appear only where their feature is in use.

use kvorum_keyspace::types::stream::{ConsumerGroup, Extent, Idempotence, Stream, StreamId};
use kvorum_protocol::Reply;
use kvorum_runtime::clock::Timestamp;

use crate::errors::WireError;
use crate::families::stream::group::existing_group;
use crate::families::stream::ids::reply_id;
use crate::families::stream::range::{LOOKUP_WORK_BYTES, announce_item, read_entries, reply_entry};
use crate::families::stream::read::count_or_all;
use crate::families::stream::trim::NODE_ENTRIES;
use crate::parse::Argv;
use crate::spec::{Db, commands};

commands! { [Stream]
    "xinfo"          -2 [];
    "xinfo|stream"   -3 [Readonly]      key(2, Read) long_read(stream);
    "xinfo|groups"    3 [Readonly]      key(2, Read) long_read(groups);
    "xinfo|consumers" 4 [Readonly]      key(2, Read) tips(Varies) long_read(consumers);
    "xinfo|help"      2 [Loading Stale] node(Help);
}

/// How many entries FULL shows of each list, unless COUNT says otherwise.
const FULL_COUNT_DEFAULT: usize = 10;

fn stream(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let stream = db.get::<Stream>(args.word()?)?.ok_or(WireError::NoSuchKey)?;
    let full_count = parse_full(args)?;
    let extent = stream.extent();
    reply.map(if full_count.is_some() { 9 } else { 10 } + stream.idempotence().map_or(0, |_| 6));
    named("length", reply).integer(stream.len() as i64);
    // Kvorum has no radix tree. Clients expect the two fields, so they show about what Redis would.
    let node_count = stream.len().div_ceil(NODE_ENTRIES) as i64;
    named("radix-tree-keys", reply).integer(node_count);
    named("radix-tree-nodes", reply).integer(node_count + 1);
    reply_id(extent.figures.last_id, named("last-generated-id", reply));
    reply_id(extent.figures.max_deleted_id, named("max-deleted-entry-id", reply));
    named("entries-added", reply).integer(extent.figures.entries_added);
    reply_id(extent.first_id, named("recorded-first-entry-id", reply));
    if let Some(settings) = stream.idempotence() {
        reply_idempotence(&stream, &settings, db, reply)?;
    }
    if let Some(count) = full_count {
        read_entries(stream.entries(0..count), db, named("entries", reply))?;
        named("groups", reply).array(stream.groups().len());
        return stream.groups().try_for_each(|(name, group)| {
            announce_item(name.len(), db, reply)?;
            reply.map(7 + usize::from(stream.has_idle_queue(&group)));
            named("name", reply).bulk(name);
            reply_progress(&group, &extent, reply);
            reply_pending(&stream, &group, count, db, reply)?;
            reply_consumers(&stream, &group, count, db, reply)
        });
    }
    named("groups", reply).integer(stream.groups().len() as i64);
    let all = || stream.entries(0..stream.len());
    for (name, entry) in [("first-entry", all().next()), ("last-entry", all().next_back())] {
        db.work(entry.map_or(0, |entry| entry.bytes()))?;
        match entry {
            Some(entry) => reply_entry(&entry, named(name, reply))?,
            None => named(name, reply).null(),
        }
    }
    Ok(())
}

fn groups(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let stream = db.get::<Stream>(args.word()?)?.ok_or(WireError::NoSuchKey)?;
    let extent = stream.extent();
    reply.array(stream.groups().len());
    for (name, group) in stream.groups() {
        announce_item(name.len(), db, reply)?;
        reply.map(6);
        named("name", reply).bulk(name);
        named("consumers", reply).integer(stream.consumers(&group).len() as i64);
        named("pending", reply).integer(stream.pending_from(&group, StreamId::ZERO).len() as i64);
        reply_progress(&group, &extent, reply);
    }
    Ok(())
}

fn consumers(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let now = db.time().moment().wall();
    let stream = db.get::<Stream>(key)?.ok_or(WireError::NoSuchKey)?;
    let consumers = stream.consumers(&existing_group(&stream, key, args.word()?)?);
    let ms_since = |then: Timestamp| now.as_ms().saturating_sub(then.as_ms()).max(0);
    reply.array(consumers.len());
    for (name, consumer) in consumers {
        announce_item(name.len(), db, reply)?;
        reply.map(4);
        named("name", reply).bulk(name);
        named("pending", reply).integer(stream.owned_ids(consumer.number, StreamId::ZERO).len() as i64);
        named("idle", reply).integer(ms_since(consumer.seen_at));
        named("inactive", reply).integer(consumer.active_at.map_or(-1, ms_since));
    }
    Ok(())
}

/// The COUNT of `FULL [COUNT count]`; `None` without FULL.
fn parse_full(mut args: Argv<'_>) -> Result<Option<usize>, WireError> {
    let is_next = |args: &mut Argv<'_>, keyword: &[u8]| args.keyword().is_some_and(|word| word.as_bytes() == keyword);
    match args.len() {
        0 => Ok(None),
        1 if is_next(&mut args, b"full") => Ok(Some(FULL_COUNT_DEFAULT)),
        3 if is_next(&mut args, b"full") && is_next(&mut args, b"count") => {
            args.integer().map(|count| Some(if count < 0 { FULL_COUNT_DEFAULT } else { count_or_all(count) }))
        }
        _ => Err(WireError::subcommand_or_arity("XINFO", b"STREAM")),
    }
}

/// Six pairs of a map.
fn reply_idempotence(
    stream: &Stream,
    settings: &Idempotence,
    db: &mut Db<'_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let oldest_id = settings.oldest_id(db.time().moment().wall());
    let mut producer_count = 0;
    let mut receipt_count = 0;
    for producer in stream.producers() {
        db.work(LOOKUP_WORK_BYTES + producer.len())?;
        let count = stream.receipts_from(producer, oldest_id).len() as u64;
        producer_count += u64::from(count > 0);
        receipt_count += count;
    }
    for (name, figure) in [
        ("idmp-duration", settings.seconds),
        ("idmp-maxsize", settings.receipts_per_producer),
        ("pids-tracked", producer_count),
        ("iids-tracked", receipt_count),
        ("iids-added", settings.added_count),
        ("iids-duplicates", settings.duplicate_count),
    ] {
        named(name, reply).integer(figure.cast_signed());
    }
    Ok(())
}

/// Three pairs of a map.
fn reply_progress(group: &ConsumerGroup, extent: &Extent, reply: &mut Reply) {
    reply_id(group.last_id, named("last-delivered-id", reply));
    for (name, figure) in [("entries-read", group.entries_read), ("lag", extent.lag(group))] {
        match figure {
            Some(figure) => named(name, reply).integer(figure),
            None => named(name, reply).null(),
        }
    }
}

/// Two pairs of a map, or three for a group with an idle queue.
fn reply_pending(
    stream: &Stream,
    group: &ConsumerGroup,
    count: usize,
    db: &mut Db<'_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let all = stream.pending_from(group, StreamId::ZERO);
    named("pel-count", reply).integer(all.len() as i64);
    if stream.has_idle_queue(group) {
        named("nacked-count", reply).integer(stream.released_count(group) as i64);
    }
    named("pending", reply).array(all.len().min(count));
    for pending in all.take(count) {
        let owner = stream.consumer_name(pending.owner);
        announce_item(owner.len(), db, reply)?;
        reply.array(4);
        reply_id(pending.id, reply);
        reply.bulk(owner);
        reply.integer(pending.delivered_at.as_ms());
        reply.integer(pending.deliveries);
    }
    Ok(())
}

/// One pair of a map.
fn reply_consumers(
    stream: &Stream,
    group: &ConsumerGroup,
    count: usize,
    db: &mut Db<'_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    named("consumers", reply).array(stream.consumers(group).len());
    for (name, consumer) in stream.consumers(group) {
        announce_item(name.len(), db, reply)?;
        reply.map(5);
        named("name", reply).bulk(name);
        named("seen-time", reply).integer(consumer.seen_at.as_ms());
        named("active-time", reply).integer(consumer.active_at.map_or(-1, Timestamp::as_ms));
        let owned = stream.owned_from(group, consumer.number, StreamId::ZERO);
        named("pel-count", reply).integer(owned.len() as i64);
        named("pending", reply).array(owned.len().min(count));
        for pending in owned.take(count) {
            announce_item(0, db, reply)?;
            reply.array(3);
            reply_id(pending.id, reply);
            reply.integer(pending.delivered_at.as_ms());
            reply.integer(pending.deliveries);
        }
    }
    Ok(())
}

/// Writes a key of a map, and returns the reply for its value.
fn named<'a>(name: &str, reply: &'a mut Reply) -> &'a mut Reply {
    reply.bulk(name.as_bytes());
    reply
}
