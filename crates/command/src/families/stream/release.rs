//! XNACK: a consumer gives pending entries back, so that another can claim them at once.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::stream::{ConsumerGroup, Stream, StreamId};
use kvorum_protocol::Reply;

use crate::errors::{StreamError, WireError};
use crate::families::stream::ids::{parse_id, take_id_words};
use crate::families::stream::pending::no_key_or_group;
use crate::families::stream::range::LOOKUP_WORK_BYTES;
use crate::families::stream::worst_case::xnack_worst_case;
use crate::parse::{Argv, Keyword};
use crate::spec::{DbMut, commands};

commands! { [Stream]
    "xnack" -7 [Write Fast] key(1, Edit) long_write(355, xnack) by_keys(xnack_worst_case) is(AddsPending);
}

/// What becomes of an entry's count of deliveries.
#[derive(Debug, Clone, Copy)]
enum Deliveries {
    /// SILENT: the last delivery does not count.
    Decrement,
    /// FAIL.
    Keep,
    /// FATAL, with the largest count, or RETRYCOUNT.
    Set(i64),
}

#[derive(Debug)]
struct Release {
    ids: Vec<StreamId>,
    deliveries: Deliveries,
    /// FORCE: an entry that is not pending is released too.
    is_forced: bool,
}

fn xnack(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let name = args.word()?;
    let group =
        db.get::<Stream>(key)?.and_then(|stream| stream.group(name)).ok_or_else(|| no_key_or_group(key, name))?;
    let release = Release::parse(args)?;
    let work_bytes = |stream: &Stream| idle_queue_work_bytes(stream, &group) + release.ids.len() * LOOKUP_WORK_BYTES;
    let count = db.update_long(key, work_bytes, |stream| {
        Ok(release.ids.iter().filter(|id| release.apply(stream, &group, **id)).count())
    })?;
    db.notify_if(count > 0, Event::Silent, key);
    reply.integer(count as i64);
    Ok(())
}

/// The work of giving the group an idle queue, unless it has one.
pub fn idle_queue_work_bytes(stream: &Stream, group: &ConsumerGroup) -> usize {
    if stream.has_idle_queue(group) { 0 } else { stream.pending_from(group, StreamId::ZERO).len() * LOOKUP_WORK_BYTES }
}

impl Release {
    fn parse(mut args: Argv<'_>) -> Result<Self, WireError> {
        let mut deliveries = match Keyword::new(args.word()?).as_bytes() {
            b"silent" => Deliveries::Decrement,
            b"fail" => Deliveries::Keep,
            b"fatal" => Deliveries::Set(i64::MAX),
            _ => return Err(StreamError::NackMode.into()),
        };
        let mut words = None;
        let mut is_forced = false;
        while let Some(word) = args.next() {
            match (Keyword::new(word).as_bytes(), args.len()) {
                (b"force", _) => is_forced = true,
                (b"ids", 1..) => {
                    words = Some(take_id_words(
                        &mut args,
                        StreamError::NackIdCountNotPositive,
                        StreamError::NackTooFewIds,
                    )?);
                }
                (b"retrycount", 1..) => match args.integer()? {
                    ..0 => return Err(StreamError::RetryCountNegative.into()),
                    count => deliveries = Deliveries::Set(count),
                },
                _ => return Err(StreamError::NackOption(WireError::echo(word)).into()),
            }
        }
        let ids = words.ok_or(StreamError::NackNoIds)?.map(parse_id).collect::<Result<_, _>>()?;
        Ok(Self { ids, deliveries, is_forced })
    }

    /// Says whether the entry was released.
    fn apply(&self, stream: &mut Stream, group: &ConsumerGroup, id: StreamId) -> bool {
        let delivered = match stream.pending(group, id) {
            Some(pending) => pending.deliveries,
            None if self.is_forced && stream.entry(id).is_some() => 0,
            None => return false,
        };
        let deliveries = match self.deliveries {
            Deliveries::Decrement => delivered.max(1) - 1,
            Deliveries::Keep => delivered,
            Deliveries::Set(count) => count,
        };
        stream.release(group, id, deliveries);
        true
    }
}
