//! Reads a stream. A number in brackets is the first type that has the item.
//!
//! ```text
//! stream     nodes | length | last id | [19] first id, largest deleted id, entries added | groups | [26] producers
//! node       string with a raw id | listpack: live entries, deleted entries, name count, names..., 0, entry...
//! entry      flags, the two halves of its id less the node's, then values... or field count and (name, value)...,
//!            then the number of these items
//! group      name | last id | [19] entries read | pending entries | consumers | [27] raw ids without an owner
//! pending    raw id | delivery time | deliveries
//! consumer   name | seen time | [21] active time | raw ids
//! producers  seconds | receipts per producer | (name | (request | id)...)... | added | duplicates
//! ```
//! Each list begins with its count. An id is two lengths, a raw id 16 bytes big-endian, a time 8 bytes little-endian.

use std::collections::BTreeMap;

use kvorum_runtime::clock::Timestamp;

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::kinds;
use crate::rdb::packed::{Item, Items, Packing};
use crate::rdb::read::repeat;
use crate::types::stream::{ConsumerGroup, ConsumerNumber, Figures, Idempotence, Pending, Receipt, Stream, StreamId};

/// The pending entries of a group whose owners have not been read yet, with their delivery times and counts.
type Unowned = BTreeMap<StreamId, (Timestamp, i64)>;

pub fn read_stream(kind: u8, input: &mut Input<'_>, stream: &mut Stream) -> Result<(), DumpError> {
    repeat(input, |input| read_node(input, stream))?;
    let len = input.length()?;
    let last_id = read_id(input)?;
    let mut figures = Figures { last_id, max_deleted_id: StreamId::ZERO, entries_added: len.cast_signed() };
    if kind >= kinds::STREAM_COUNTERS {
        let _first_id = read_id(input)?;
        (figures.max_deleted_id, figures.entries_added) = (read_id(input)?, input.length()?.cast_signed());
    }
    require(len == stream.len() as u64 && len <= figures.entries_added.cast_unsigned())?;
    // § XADD relies on this to keep the entries in order.
    require(stream.top_id().is_none_or(|top| top <= last_id))?;
    stream.set_figures(figures);
    repeat(input, |input| read_group(kind, input, stream))?;
    match kind {
        ..kinds::STREAM_PRODUCERS => Ok(()),
        _ if input.has_level_2_streams => skip_producers(input),
        _ => read_producers(input, stream),
    }
}

fn read_node(input: &mut Input<'_>, stream: &mut Stream) -> Result<(), DumpError> {
    let base = raw_id(input.string()?[..].try_into().map_err(|_| DumpError::Format)?);
    let listpack = input.string()?;
    let mut items = Items::new(Packing::Listpack, &listpack)?;
    let announced = (items.integer()?, items.integer()?);
    let names = (0..items.integer()?).map(|_| charged(items.item()?, input)).collect::<Result<Vec<_>, _>>()?;
    require(items.integer()? == 0)?;
    let mut live = 0;
    let mut deleted = 0;
    let mut words = Vec::new();
    while items.has_more()? {
        let flags = items.integer()?;
        let ms = base.ms.wrapping_add_signed(items.integer()?);
        let id = StreamId { ms, sequence: base.sequence.wrapping_add_signed(items.integer()?) };
        words.clear();
        let item_count = if flags & kinds::ENTRY_HAS_NODE_NAMES != 0 {
            for name in &names {
                words.extend([charged(*name, input)?, charged(items.item()?, input)?]);
            }
            3 + names.len()
        } else {
            for _ in 0..items.integer()? {
                words.extend([charged(items.item()?, input)?, charged(items.item()?, input)?]);
            }
            4 + words.len()
        };
        require(!words.is_empty() && items.integer()? == item_count as i64)?;
        if flags & kinds::ENTRY_DELETED != 0 {
            deleted += 1;
        } else {
            require(id > stream.top_id().unwrap_or(StreamId::ZERO))?;
            stream.push(id, words.iter().map(|word| word.text()));
            live += 1;
        }
    }
    require((live, deleted) == announced)
}

fn charged<'a>(item: Item<'a>, input: &mut Input<'_>) -> Result<Item<'a>, DumpError> {
    input.charge(item.text().as_ref().len()).map(|()| item)
}

fn read_group(kind: u8, input: &mut Input<'_>, stream: &mut Stream) -> Result<(), DumpError> {
    let name = input.string()?;
    let last_id = read_id(input)?;
    input.charge(name.len())?;
    let entries_read = if kind >= kinds::STREAM_COUNTERS {
        Some(input.length()?.cast_signed()).filter(|read| *read != -1)
    } else {
        stream.extent().added_up_to(last_id)
    };
    let group = stream.create_group(&name, last_id, entries_read).ok_or(DumpError::Format)?;
    let mut unowned = Unowned::new();
    repeat(input, |input| {
        input.charge(size_of::<Pending>())?;
        let id = raw_id(input.array()?);
        let delivery = (read_time(input)?, input.length()?.cast_signed());
        require(unowned.insert(id, delivery).is_none())
    })?;
    repeat(input, |input| {
        let name = input.string()?;
        let seen_at = read_time(input)?;
        let active_at = if kind >= kinds::STREAM_ACTIVE_TIMES { read_time(input)? } else { seen_at };
        input.charge(name.len())?;
        require(stream.consumer(&group, &name).is_none())?;
        let mut consumer = stream.meet_consumer(&group, &name, seen_at);
        consumer.active_at = Some(active_at).filter(|at| at.as_ms() != -1);
        stream.set_consumer(&group, &name, &consumer);
        repeat(input, |input| adopt(raw_id(input.array()?), consumer.number, &group, &mut unowned, stream))
    })?;
    if kind >= kinds::STREAM_RELEASED && !input.has_level_2_streams {
        repeat(input, |input| {
            let id = raw_id(input.array()?);
            let (_, deliveries) = unowned.remove(&id).ok_or(DumpError::Format)?;
            stream.release(&group, id, deliveries);
            Ok(())
        })?;
    } else if kind >= kinds::STREAM_RELEASED {
        // Level 2 has no released entries, so a consumer with an empty name owns them.
        repeat(input, |input| {
            let nameless = stream.consumer(&group, b"");
            let consumer = nameless.unwrap_or_else(|| stream.meet_consumer(&group, b"", Timestamp(0)));
            stream.set_consumer(&group, b"", &consumer);
            adopt(raw_id(input.array()?), consumer.number, &group, &mut unowned, stream)
        })?;
    }
    require(unowned.is_empty())
}

fn adopt(
    id: StreamId,
    owner: ConsumerNumber,
    group: &ConsumerGroup,
    unowned: &mut Unowned,
    stream: &mut Stream,
) -> Result<(), DumpError> {
    let (delivered_at, deliveries) = unowned.remove(&id).ok_or(DumpError::Format)?;
    stream.set_pending(group, Pending { id, owner, delivered_at, deliveries });
    Ok(())
}

fn read_producers(input: &mut Input<'_>, stream: &mut Stream) -> Result<(), DumpError> {
    let mut settings =
        Idempotence { seconds: input.length()?, receipts_per_producer: input.length()?, ..Idempotence::default() };
    require((1..=Idempotence::SECONDS_MAX).contains(&settings.seconds))?;
    require((1..=Idempotence::RECEIPTS_PER_PRODUCER_MAX).contains(&settings.receipts_per_producer))?;
    repeat(input, |input| {
        let producer = input.string()?;
        repeat(input, |input| {
            let request = input.string()?;
            let id = read_id(input)?;
            // A receipt is stored three times.
            input.charge(3 * (producer.len() + request.len() + size_of::<StreamId>()))?;
            stream.add_receipt(Receipt { producer: &producer, request: &request, id }, &settings);
            Ok(())
        })
    })?;
    (settings.added_count, settings.duplicate_count) = (input.length()?, input.length()?);
    if settings != Idempotence::default() || stream.receipt_count() > 0 {
        stream.set_idempotence(settings);
    }
    Ok(())
}

fn skip_producers(input: &mut Input<'_>) -> Result<(), DumpError> {
    let _settings = (input.length()?, input.length()?);
    repeat(input, |input| {
        let _name = input.string()?;
        repeat(input, |input| input.string().and_then(|_request| read_id(input)).map(drop))
    })?;
    let _counters = (input.length()?, input.length()?);
    Ok(())
}

fn read_id(input: &mut Input<'_>) -> Result<StreamId, DumpError> {
    Ok(StreamId { ms: input.length()?, sequence: input.length()? })
}

fn raw_id(bytes: [u8; 16]) -> StreamId {
    StreamId::from_bits(u128::from_be_bytes(bytes))
}

fn read_time(input: &mut Input<'_>) -> Result<Timestamp, DumpError> {
    input.signed(8).map(Timestamp)
}
