//! Acknowledging and listing pending entries.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::stream::{ConsumerGroup, Pending, Stream, StreamId};
use kvorum_protocol::Reply;
use kvorum_runtime::feature::Formerly;

use crate::errors::{StreamError, WireError};
use crate::families::stream::ids::{parse_end, parse_id, parse_start, reply_id};
use crate::families::stream::range::{ITEM_WORK_BYTES, announce_item};
use crate::parse::{Argv, IntegerText};
use crate::spec::{Db, DbMut, commands};

commands! { [Stream]
    "xack"     -4 [Write Fast] key(1, Edit) write(240, xack) by_request(0, 1) plain(Always);
    "xpending" -3 [Readonly]   key(1, Read) tips(Varies) long_read(xpending);
}

/// Adds to an entry's count of deliveries.
pub type DeliveryAdder = fn(i64, i64) -> i64;

/// Which pending entries XPENDING lists.
#[derive(Debug)]
struct Selection<'a> {
    idle_ms_min: i64,
    start: StreamId,
    end: StreamId,
    count: usize,
    consumer: Option<&'a [u8]>,
}

fn xack(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let group = args.word()?;
    let count = db.update(key, |stream: &mut Stream| {
        let Some(group) = stream.group(group) else { return Ok(0) };
        args.clone().try_for_each(|word| parse_id(word).map(drop))?;
        Ok(args.flat_map(parse_id).filter(|id| stream.acknowledge(&group, *id)).count())
    })?;
    db.notify_if(count > 0, Event::Silent, key);
    reply.integer(count as i64);
    Ok(())
}

fn xpending(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let name = args.word()?;
    let selection = (!args.is_empty()).then(|| Selection::parse(args)).transpose()?;
    let stream = db.get::<Stream>(key)?.ok_or_else(|| no_key_or_group(key, name))?;
    let group = stream.group(name).ok_or_else(|| no_key_or_group(key, name))?;
    let Some(selection) = selection else { return summarize(&stream, &group, db, reply) };
    let start = selection.start;
    let of = (&stream, &group);
    match selection.consumer.map(|name| stream.consumer(&group, name)) {
        None => selection.reply(stream.pending_from(&group, start), of, db, reply),
        Some(Some(consumer)) => selection.reply(stream.owned_from(&group, consumer.number, start), of, db, reply),
        Some(None) => selection.reply(std::iter::empty(), of, db, reply),
    }
}

/// § From feature level 3 on, a count stays at its maximum, which XNACK FATAL sets. Release 0.2 lets it wrap.
pub fn delivery_adder(db: &DbMut<'_, '_>) -> DeliveryAdder {
    if db.formerly(Formerly::PlainStreams) { i64::wrapping_add } else { i64::saturating_add }
}

pub fn no_key_or_group(key: &[u8], group: &[u8]) -> StreamError {
    StreamError::NoKeyOrGroup { key: WireError::echo(key), group: WireError::echo(group) }
}

fn summarize(stream: &Stream, group: &ConsumerGroup, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let all = || stream.pending_from(group, StreamId::ZERO);
    reply.array(4);
    reply.integer(all().len() as i64);
    for outermost in [all().next(), all().next_back()] {
        match outermost {
            Some(pending) => reply_id(pending.id, reply),
            None => reply.null(),
        }
    }
    if all().len() == 0 {
        reply.null_array();
        return Ok(());
    }
    db.work(stream.consumers(group).len() * ITEM_WORK_BYTES)?;
    let counts = stream.consumers(group).map(|(name, one)| (name, stream.owned_ids(one.number, StreamId::ZERO).len()));
    let start = reply.len();
    let mut owner_count = 0;
    for (name, count) in counts.filter(|(_, count)| *count > 0) {
        announce_item(name.len(), db, reply)?;
        reply.array(2);
        reply.bulk(name);
        reply.bulk(IntegerText::new(count as i64).as_bytes());
        owner_count += 1;
    }
    reply.array_since(start, owner_count);
    Ok(())
}

impl<'a> Selection<'a> {
    /// As in Redis, up to two words behind the consumer are ignored.
    fn parse(mut args: Argv<'a>) -> Result<Self, WireError> {
        if !(3..=6).contains(&args.len()) {
            return Err(WireError::Syntax);
        }
        let mut idle_ms_min = 0;
        if args.clone().word()?.eq_ignore_ascii_case(b"idle") {
            args.next();
            idle_ms_min = args.integer()?;
        }
        let start = args.word()?;
        let end = args.word()?;
        let count = usize::try_from(args.integer()?).unwrap_or(0);
        Ok(Self { idle_ms_min, start: parse_start(start)?, end: parse_end(end)?, count, consumer: args.next() })
    }

    fn reply(
        &self,
        candidates: impl Iterator<Item = Pending>,
        (stream, group): (&Stream, &ConsumerGroup),
        db: &mut Db<'_>,
        reply: &mut Reply,
    ) -> Result<(), WireError> {
        let start = reply.len();
        let mut count = 0;
        for pending in candidates {
            if pending.id > self.end || count == self.count {
                break;
            }
            db.work(ITEM_WORK_BYTES)?;
            let idle_ms = (pending.owner != group.nobody()).then(|| pending.idle_ms(db.time().moment().wall()).max(0));
            if idle_ms.is_none_or(|idle_ms| idle_ms >= self.idle_ms_min) {
                let owner = stream.consumer_name(pending.owner);
                announce_item(owner.len(), db, reply)?;
                reply.array(4);
                reply_id(pending.id, reply);
                reply.bulk(owner);
                reply.integer(idle_ms.unwrap_or(-1));
                reply.integer(pending.deliveries);
                count += 1;
            }
        }
        reply.array_since(start, count);
        Ok(())
    }
}
