//! Giving pending entries to another consumer: XCLAIM and XAUTOCLAIM.

use kvorum_keyspace::types::stream::{Consumer, ConsumerGroup, Pending, Stream, StreamId};
use kvorum_protocol::Reply;
use kvorum_runtime::clock::Timestamp;

use crate::errors::{StreamError, WireError};
use crate::families::stream::ids::{parse_id, parse_start, reply_id};
use crate::families::stream::pending::{DeliveryAdder, delivery_adder, no_key_or_group};
use crate::families::stream::read_group::{GroupChanges, reply_entries_by_id};
use crate::families::stream::worst_case::xautoclaim_worst_case;
use crate::parse::{Argv, Keyword};
use crate::spec::{DbMut, commands};

commands! { [Stream]
    "xclaim"     -6 [Write Fast] key(1, Edit) tips(Varies) write(241, xclaim) by_request(3, 2) lists(PerWord)
        is(AddsPending);
    "xautoclaim" -6 [Write Fast] key(1, Shrink) tips(Varies) counted_write(242, xautoclaim, 6) by_keys(xautoclaim_worst_case)
        touches(Pending) lists_at_most(OptionOrHundred) is(AddsPending);
}

const COUNT_DEFAULT: usize = 100;
/// Redis's limit.
const COUNT_MAX: i64 = i64::MAX / 16;
/// XAUTOCLAIM examines at most this many pending entries for each that it may claim.
const EXAMINED_PER_COUNT: usize = 10;

/// Which entries are claimed, and how they are marked.
#[derive(Debug)]
struct Terms {
    now: Timestamp,
    idle_ms_min: i64,
    delivered_at: Timestamp,
    deliveries: Option<i64>,
    add_deliveries: DeliveryAdder,
    /// FORCE: an entry that is not pending is claimed too.
    is_forced: bool,
    /// JUSTID: the reply has only ids, and no delivery is counted.
    is_ids_only: bool,
    /// LASTID: the group's last delivered id is raised to this.
    last_id: StreamId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Claimed,
    /// The stream no longer has the entry, so it is no longer pending either.
    Deleted,
    Left,
}

fn xclaim(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let group_name = args.word()?;
    let name = args.word()?;
    let now = db.now();
    let word_count = args.len();
    let mut changes = GroupChanges::default();
    let add_deliveries = delivery_adder(db);
    let claim = |stream: &mut Stream| {
        let mut group = stream.group(group_name).ok_or_else(|| no_key_or_group(key, group_name))?;
        let mut terms = Terms::new(integer(&mut args, "min-idle-time", "XCLAIM")?, now, add_deliveries);
        let mut ids: Vec<StreamId> = args.clone().map_while(|word| parse_id(word).ok()).collect();
        ids.iter().for_each(|_| _ = args.next());
        terms.parse_options(args)?;
        if terms.last_id > group.last_id {
            group.last_id = terms.last_id;
            stream.set_group(group_name, &group);
            changes.has_progress = true;
        }
        changes.has_new_consumer = stream.consumer(&group, name).is_none();
        let mut consumer = stream.meet_consumer(&group, name, now);
        ids.retain(|id| {
            let outcome = terms.claim(stream, &group, &mut consumer, *id);
            changes.has_progress |= outcome != Outcome::Left;
            outcome == Outcome::Claimed
        });
        stream.set_consumer(&group, name, &consumer);
        terms.reply(&ids, stream, reply)
    };
    let replied = db.update_long(key, |stream: &Stream| stream.work_bytes(word_count), claim);
    changes.notify(key, db);
    replied
}

fn xautoclaim(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let group_name = args.word()?;
    let name = args.word()?;
    let mut terms = Terms::new(integer(&mut args, "min-idle-time", "XAUTOCLAIM")?, db.now(), delivery_adder(db));
    let start = parse_start(args.word()?)?;
    let mut count = COUNT_DEFAULT;
    while let Some(keyword) = args.keyword() {
        match keyword.as_bytes() {
            b"justid" => terms.is_ids_only = true,
            b"count" if !args.is_empty() => match args.integer() {
                Ok(number @ 1..=COUNT_MAX) => count = usize::try_from(number).unwrap_or(usize::MAX),
                Ok(_) | Err(_) => return Err(StreamError::ClaimCount.into()),
            },
            _ => return Err(WireError::Syntax),
        }
    }
    let examined_max = count.saturating_mul(EXAMINED_PER_COUNT);
    let work_bytes = |stream: &Stream| {
        let pending_count = stream.group(group_name).map_or(0, |group| stream.pending_from(&group, start).len());
        stream.work_bytes(pending_count.min(examined_max))
    };
    let mut changes = GroupChanges::default();
    let replied = db.update_long(key, work_bytes, |stream| {
        let group = stream.group(group_name).ok_or_else(|| no_key_or_group(key, group_name))?;
        changes.has_new_consumer = stream.consumer(&group, name).is_none();
        let mut consumer = stream.meet_consumer(&group, name, terms.now);
        let pending_from = |stream: &Stream, id| stream.pending_from(&group, id).next().map(|pending| pending.id);
        let mut claimed = Vec::new();
        let mut deleted = Vec::new();
        let mut cursor = pending_from(stream, start);
        for _ in 0..examined_max {
            let Some(id) = cursor.filter(|_| claimed.len() + deleted.len() < count) else { break };
            match terms.claim(stream, &group, &mut consumer, id) {
                Outcome::Claimed => claimed.push(id),
                Outcome::Deleted => deleted.push(id),
                Outcome::Left => (),
            }
            cursor = id.next().and_then(|next| pending_from(stream, next));
        }
        stream.set_consumer(&group, name, &consumer);
        changes.has_progress = claimed.len() + deleted.len() > 0;
        reply.array(3);
        reply_id(cursor.unwrap_or_default(), reply);
        terms.reply(&claimed, stream, reply)?;
        reply_ids(&deleted, reply);
        Ok(())
    });
    changes.notify(key, db);
    replied
}

impl Terms {
    fn new(idle_ms_min: i64, now: Timestamp, add_deliveries: DeliveryAdder) -> Self {
        let last_id = StreamId::ZERO;
        Self {
            now,
            idle_ms_min,
            delivered_at: now,
            deliveries: None,
            add_deliveries,
            is_forced: false,
            is_ids_only: false,
            last_id,
        }
    }

    fn parse_options(&mut self, mut args: Argv<'_>) -> Result<(), WireError> {
        let now = self.now.as_ms();
        // The client's clock may differ from ours, so a time that cannot be is no error.
        let time = |ms: i64| Timestamp(if (0..now).contains(&ms) { ms } else { now });
        while let Some(word) = args.next() {
            let has_value = !args.is_empty();
            let mut value = |what| integer(&mut args, what, "XCLAIM");
            match (Keyword::new(word).as_bytes(), has_value) {
                (b"force", _) => self.is_forced = true,
                (b"justid", _) => self.is_ids_only = true,
                (b"idle", true) => self.delivered_at = time(now.saturating_sub(value("IDLE option")?)),
                (b"time", true) => self.delivered_at = time(value("TIME option")?),
                (b"retrycount", true) => self.deliveries = Some(value("RETRYCOUNT option")?).filter(|n| *n >= 0),
                (b"lastid", true) => self.last_id = parse_id(args.word()?)?,
                _ => return Err(StreamError::ClaimOption(WireError::echo(word)).into()),
            }
        }
        Ok(())
    }

    fn claim(&self, stream: &mut Stream, group: &ConsumerGroup, consumer: &mut Consumer, id: StreamId) -> Outcome {
        if stream.entry(id).is_none() {
            return if stream.acknowledge(group, id) { Outcome::Deleted } else { Outcome::Left };
        }
        let delivered = match stream.pending(group, id) {
            Some(pending) if pending.owner == group.nobody() => pending.deliveries,
            Some(pending) if pending.idle_ms(self.now).max(0) >= self.idle_ms_min => pending.deliveries,
            None if self.is_forced => 1,
            Some(_) | None => return Outcome::Left,
        };
        let deliveries = self.deliveries.unwrap_or((self.add_deliveries)(delivered, i64::from(!self.is_ids_only)));
        stream.set_pending(group, Pending { id, owner: consumer.number, delivered_at: self.delivered_at, deliveries });
        consumer.active_at = Some(self.now);
        Outcome::Claimed
    }

    fn reply(&self, claimed: &[StreamId], stream: &Stream, reply: &mut Reply) -> Result<(), WireError> {
        if self.is_ids_only || reply.is_discarded() {
            reply_ids(claimed, reply);
            return Ok(());
        }
        reply_entries_by_id(claimed, stream, reply)
    }
}

fn integer(args: &mut Argv<'_>, what: &'static str, command: &'static str) -> Result<i64, StreamError> {
    args.integer().map_err(|_| StreamError::ClaimArgument { what, command })
}

fn reply_ids(ids: &[StreamId], reply: &mut Reply) {
    reply.array(ids.len());
    ids.iter().for_each(|id| reply_id(*id, reply));
}
