//! XREADGROUP. It works on clones of its streams, so that a long delivery from any of them holds no lock.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use kvorum_keyspace::types::stream::{Consumer, ConsumerGroup, Pending, Stream, StreamId};
use kvorum_keyspace::{AnyValue, Event};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::feature::Formerly;

use crate::errors::{StreamError, WireError};
use crate::families::stream::ids::{parse_id, reply_id};
use crate::families::stream::pending::{DeliveryAdder, delivery_adder};
use crate::families::stream::range::{LOOKUP_WORK_BYTES, reply_entry, reply_entry_with};
use crate::families::stream::read::{FIRST_HALF, ReadRequest, Reader, reply_key, reply_stream_count};
use crate::families::stream::release::idle_queue_work_bytes;
use crate::families::stream::worst_case::xreadgroup_worst_case;
use crate::parse::Argv;
use crate::spec::{DbMut, Expiry, Wait, commands};

commands! { [Stream]
    "xreadgroup" -7 [Write Blocking]
        keyword_keys("STREAMS", 4, FIRST_HALF, Read, check_keys) found_by(first_key) long_write(234, xreadgroup)
        by_keys(xreadgroup_worst_case) timeout(BlockOption) touches(PendingOrNew) lists_at_most(OptionOrAll)
        is(AddsPending);
}

/// Where a consumer reads from.
#[derive(Debug, Clone, Copy)]
enum Source {
    /// `>`: the entries that the group has not delivered yet.
    New,
    /// The consumer's own pending entries from this id on.
    Pending(StreamId),
}

/// What a consumer has got from one stream.
#[derive(Debug)]
enum Delivery {
    New(Range<usize>),
    Again(Vec<StreamId>),
    /// With CLAIM: the claimed entries as they were before, and the new ones.
    Claimed(Vec<Pending>, Range<usize>),
}

/// What a consumer's command has changed in a stream. The time at which the consumer was last seen does not count, or
/// polling an idle stream would be a write.
#[derive(Debug, Default)]
pub struct GroupChanges {
    pub has_new_consumer: bool,
    /// The group's pending entries or its last delivered id have changed.
    pub has_progress: bool,
}

/// A request that is being carried out.
#[derive(Debug)]
struct Reading<'a> {
    request: ReadRequest<'a>,
    group: &'a [u8],
    consumer: &'a [u8],
    now: Timestamp,
    add_deliveries: DeliveryAdder,
}

fn check_keys(args: &mut Argv<'_>) -> Result<(), WireError> {
    let request = ReadRequest::parse(args.clone(), Reader::Group, Timestamp::default())?;
    request.group.map(drop).ok_or(StreamError::MissingGroup.into())
}

/// § A group or a consumer may be named "streams", so the keys are found by the parser, not by a search for that word.
fn first_key(args: &Args<'_>) -> Option<usize> {
    let request = ReadRequest::parse(Argv::of_request(*args), Reader::Group, Timestamp::default()).ok()?;
    Some(args.len() - 2 * request.sources().len())
}

fn xreadgroup(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let reading = Reading::parse(args, db)?;
    // A key may be named twice, and its second read then follows the first.
    let mut streams = BTreeMap::new();
    let mut sources = Vec::new();
    let mut work_bytes = 0_usize;
    for (key, word) in reading.request.sources() {
        let found = db.get::<Stream>(key)?.and_then(|stream| Some((stream.group(reading.group)?, stream)));
        let (group, stream) = found.ok_or_else(|| StreamError::NoGroupToRead {
            key: WireError::echo(key),
            group: WireError::echo(reading.group),
        })?;
        let source = Source::parse(word)?;
        let available = match source {
            Source::New => stream.ranks_after(group.last_id).len(),
            Source::Pending(start) => stream.pending_from(&group, start).len(),
        };
        work_bytes = work_bytes.saturating_add(stream.work_bytes(1 + available.min(reading.request.count)));
        work_bytes = work_bytes.saturating_add(reading.claim_work_bytes(&stream, &group));
        streams.insert(key, stream);
        sources.push((key, source, GroupChanges::default()));
    }
    let (is_served, replied) = db.compute(work_bytes, || {
        let deliveries: Vec<(&[u8], Delivery)> = sources
            .iter_mut()
            .filter_map(|(key, source, changes)| {
                Some((*key, reading.deliver(streams.get_mut(key)?, *source, changes)?))
            })
            .collect();
        reply_stream_count(deliveries.len(), reply);
        (
            !deliveries.is_empty(),
            deliveries.iter().try_for_each(|(key, got)| got.reply(key, &streams[key], reading.now, reply)),
        )
    });
    for (key, stream) in streams {
        db.set_any(key, AnyValue::Collection(stream.into()), Expiry::Keep);
    }
    sources.iter().for_each(|(key, _, changes)| changes.notify(key, db));
    if !is_served && let Some(wait) = reading.request.wait() {
        let group = Some(Bytes::copy_from_slice(reading.group));
        let ReadRequest { count, claim_idle_ms, .. } = reading.request;
        db.wait(Wait { needs_keys: true, count_max: count, claim_idle_ms, group, ..wait });
    }
    replied
}

impl GroupChanges {
    pub fn notify(&self, key: &[u8], db: &mut DbMut<'_, '_>) {
        db.notify_if(self.has_new_consumer, Event::XgroupCreateconsumer, key);
        db.notify_if(self.has_progress, Event::Silent, key);
    }
}

impl Source {
    fn parse(word: &[u8]) -> Result<Self, WireError> {
        match word {
            b">" => Ok(Self::New),
            [symbol @ (b'$' | b'+')] => Err(StreamError::MeaninglessInGroup(char::from(*symbol)).into()),
            // As in Redis, the largest id means the same as `>`.
            _ => Ok(parse_id(word)?.next().map_or(Self::New, Self::Pending)),
        }
    }
}

impl<'a> Reading<'a> {
    fn parse(args: Argv<'a>, db: &DbMut<'_, '_>) -> Result<Self, WireError> {
        let request = ReadRequest::parse(args, Reader::Group, db.now())?;
        if request.claim_idle_ms.is_some() {
            db.refuse_formerly(Formerly::NoRedis8Options)?;
        }
        let (group, consumer) = request.group.ok_or(StreamError::MissingGroup)?;
        Ok(Self { request, group, consumer, now: db.now(), add_deliveries: delivery_adder(db) })
    }

    /// With CLAIM, the latest time of delivery of an entry that may be claimed.
    fn claim_time(&self) -> Option<Timestamp> {
        Some(Timestamp(self.now.as_ms().saturating_sub(self.request.claim_idle_ms?)))
    }

    /// Deleted entries do not count towards COUNT. If the first is one, as after trimming, all may be.
    fn claim_work_bytes(&self, stream: &Stream, group: &ConsumerGroup) -> usize {
        self.claim_time().map_or(0, |time| {
            let mut idle = stream.idle_since(group, time).peekable();
            let is_first_deleted = idle.peek().is_some_and(|first| stream.entry(first.id).is_none());
            let idle_count = if is_first_deleted { idle.len() } else { idle.len().min(self.request.count) };
            idle_queue_work_bytes(stream, group) + idle_count * LOOKUP_WORK_BYTES + stream.work_bytes(idle_count)
        })
    }

    /// `None` if the stream has no place in the reply.
    fn deliver(&self, stream: &mut Stream, source: Source, changes: &mut GroupChanges) -> Option<Delivery> {
        let mut group = stream.group(self.group)?;
        changes.has_new_consumer = stream.consumer(&group, self.consumer).is_none();
        let mut consumer = stream.meet_consumer(&group, self.consumer, self.now);
        let delivery = match source {
            Source::Pending(start) => {
                let ids: Vec<StreamId> = stream.owned_ids(consumer.number, start).take(self.request.count).collect();
                ids.iter().for_each(|id| self.deliver_again(stream, &group, *id));
                changes.has_progress = !ids.is_empty();
                Some(Delivery::Again(ids))
            }
            Source::New if let Some(time) = self.claim_time() => {
                let has_new_queue = stream.start_idle_queue(&group);
                let claimed = self.claim(stream, &group, &mut consumer, time);
                let ranks = self.deliver_new(stream, &mut group, &mut consumer, self.request.count - claimed.len());
                let is_served = claimed.len() + ranks.len() > 0;
                changes.has_progress = has_new_queue || is_served;
                is_served.then_some(Delivery::Claimed(claimed, ranks))
            }
            Source::New => {
                let ranks = self.deliver_new(stream, &mut group, &mut consumer, self.request.count);
                changes.has_progress = !ranks.is_empty();
                changes.has_progress.then_some(Delivery::New(ranks))
            }
        };
        stream.set_consumer(&group, self.consumer, &consumer);
        delivery
    }

    /// Returns the ranks of the entries.
    fn deliver_new(
        &self,
        stream: &mut Stream,
        group: &mut ConsumerGroup,
        consumer: &mut Consumer,
        count_max: usize,
    ) -> Range<usize> {
        let new = stream.ranks_after(group.last_id);
        let extent = stream.extent();
        let ranks = new.start..new.start + new.len().min(count_max);
        for rank in ranks.clone() {
            let id = stream.id_at(rank).expect("the rank is within the stream");
            extent.advance(group, id);
            if self.request.needs_ack {
                self.assign(stream, group, consumer, id, 1);
            }
        }
        if !ranks.is_empty() {
            stream.set_group(self.group, group);
        }
        ranks
    }

    /// Gives the consumer the entries that have been idle since `time`, and returns them as they were.
    ///
    /// § A deleted entry stays pending but leaves the idle queue. Otherwise it would wake blocked consumers for ever.
    fn claim(
        &self,
        stream: &mut Stream,
        group: &ConsumerGroup,
        consumer: &mut Consumer,
        time: Timestamp,
    ) -> Vec<Pending> {
        let mut claimed = Vec::new();
        let mut deleted = Vec::new();
        for pending in stream.idle_since(group, time) {
            match stream.entry(pending.id) {
                _ if claimed.len() == self.request.count => break,
                Some(_) => claimed.push(pending),
                None => deleted.push(pending.id),
            }
        }
        deleted.into_iter().for_each(|id| stream.leave_idle_queue(group, id));
        for old in &claimed {
            self.assign(stream, group, consumer, old.id, (self.add_deliveries)(old.deliveries, 1));
        }
        claimed
    }

    fn assign(
        &self,
        stream: &mut Stream,
        group: &ConsumerGroup,
        consumer: &mut Consumer,
        id: StreamId,
        deliveries: i64,
    ) {
        stream.set_pending(group, Pending { id, owner: consumer.number, delivered_at: self.now, deliveries });
        consumer.active_at = Some(self.now);
    }

    /// An entry that has been deleted stays pending, and its delivery is not counted.
    fn deliver_again(&self, stream: &mut Stream, group: &ConsumerGroup, id: StreamId) {
        if let Some(old) = stream.entry(id).and_then(|_| stream.pending(group, id)) {
            let deliveries = (self.add_deliveries)(old.deliveries, 1);
            stream.set_pending(group, Pending { delivered_at: self.now, deliveries, ..old });
        }
    }
}

impl Delivery {
    fn reply(&self, key: &[u8], stream: &Stream, now: Timestamp, reply: &mut Reply) -> Result<(), WireError> {
        reply_key(key, reply);
        match self {
            _ if reply.is_discarded() => Ok(()),
            Self::New(ranks) => {
                reply.array(ranks.len());
                stream.entries(ranks.clone()).try_for_each(|entry| reply_entry(&entry, reply))
            }
            Self::Again(ids) => reply_entries_by_id(ids, stream, reply),
            Self::Claimed(claimed, ranks) => {
                reply.array(claimed.len() + ranks.len());
                for old in claimed {
                    let entry = stream.entry(old.id).expect("only existing entries are claimed");
                    reply_entry_with(&entry, &[old.idle_ms(now), old.deliveries], reply)?;
                }
                stream.entries(ranks.clone()).try_for_each(|entry| reply_entry_with(&entry, &[0, 0], reply))
            }
        }
    }
}

/// An array of entries, in which one that has been deleted has null for its fields.
pub fn reply_entries_by_id(ids: &[StreamId], stream: &Stream, reply: &mut Reply) -> Result<(), WireError> {
    reply.array(ids.len());
    for id in ids {
        if let Some(entry) = stream.entry(*id) {
            reply_entry(&entry, reply)?;
        } else {
            reply.array(2);
            reply_id(*id, reply);
            reply.null_array();
        }
    }
    Ok(())
}
