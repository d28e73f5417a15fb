//! Writes a value in an old and plain type that holds all of it, so that as many servers as possible can read it.
//!
//! | value | readers |
//! |---|---|
//! | a stream with a consumer whose active time is not its seen time | Redis 7.2 and later, Valkey |
//! | a stream with a name or value of 16,378, 2,097,146 or 268,435,450 bytes (see `packed.rs`) | Redis 8.8 |
//! | a stream with entries that XNACK has released, or with idempotent producers | Redis 8.8 |
//! | a hash with expiring fields | Redis 7.4 and later; Valkey has a type of its own that Redis does not read |
//! | a JSON document, a filter, a sketch | Redis 8, and other servers with the module |
//! | a vector set | Redis 8 |
//! | any other | Redis 7.0 and later, Valkey |

use std::ops::Range;

use kvorum_runtime::clock::Timestamp;

use crate::rdb::kinds::{self, Version};
use crate::rdb::modules::{
    write_count_min, write_cuckoo, write_document, write_filter, write_series, write_t_digest, write_top_k,
    write_vector_set,
};
use crate::rdb::output::Output;
use crate::rdb::packed::Listpack;
use crate::types::hash::Hash;
use crate::types::list::List;
use crate::types::set::Set;
use crate::types::stream::{ConsumerGroup, Idempotence, Stream, StreamEntry, StreamId};
use crate::types::zset::SortedSet;
use crate::{AnyValue, ValueType};

/// Redis's default limits on a node of a stream.
const NODE_ENTRIES_MAX: usize = 100;
const NODE_BYTES_MAX: usize = 4096;

/// The type byte and the value, and the version that has the type. `None` if they take well over `bytes_max` bytes.
pub fn write_value(value: AnyValue, bytes_max: usize) -> Option<(Vec<u8>, Version)> {
    let mut output = Output::new(bytes_max);
    append_value(None, value, &mut output)?;
    Some((output.bytes, output.version))
}

/// Writes the type byte, the key if there is one, and the value.
pub fn append_value(key: Option<&[u8]>, value: AnyValue, output: &mut Output) -> Option<()> {
    match value {
        AnyValue::String(string) => {
            output.begin_value(kinds::STRING, key)?;
            output.check_capacity(string.len())?;
            output.count(string.len());
            string.slices(0..string.len()).try_for_each(|slice| output.raw(slice))
        }
        AnyValue::Collection(collection) => match collection.value_type() {
            ValueType::String => unreachable!("a string is no collection"),
            ValueType::List => write_strings(kinds::LIST, List::from(collection).iter(), key, output),
            ValueType::Set => write_strings(kinds::SET, Set::from(collection).iter(), key, output),
            ValueType::SortedSet => write_zset(&collection.into(), key, output),
            ValueType::Hash => write_hash(collection.next_expiry(), &collection.into(), key, output),
            ValueType::Json => write_document(&collection.into(), key, output),
            ValueType::Bloom => write_filter(&collection.into(), key, output),
            ValueType::Cuckoo => write_cuckoo(&collection.into(), key, output),
            ValueType::CountMin => write_count_min(&collection.into(), key, output),
            ValueType::TopK => write_top_k(&collection.into(), key, output),
            ValueType::TDigest => write_t_digest(&collection.into(), key, output),
            ValueType::TimeSeries => write_series(&collection.into(), key, output),
            ValueType::VectorSet => write_vector_set(&collection.into(), key, output),
            ValueType::Stream => write_stream(&collection.into(), key, output),
        },
    }
}

fn write_strings(
    kind: u8,
    mut strings: impl ExactSizeIterator<Item: std::ops::Deref<Target = [u8]>>,
    key: Option<&[u8]>,
    output: &mut Output,
) -> Option<()> {
    output.begin_value(kind, key)?;
    output.count(strings.len());
    strings.try_for_each(|string| output.string(&string))
}

fn write_zset(zset: &SortedSet, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    output.begin_value(kinds::ZSET, key)?;
    output.need(Version::REDIS_4_0);
    output.count(zset.len());
    for (member, score) in zset.iter() {
        output.string(member)?;
        output.bytes.extend(score.to_le_bytes());
    }
    Some(())
}

fn write_hash(earliest_expiry: Option<Timestamp>, hash: &Hash, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    output.begin_value(if earliest_expiry.is_some() { kinds::HASH_EXPIRING } else { kinds::HASH }, key)?;
    if let Some(earliest) = earliest_expiry {
        output.need(Version::REDIS_7_4);
        output.time(output.offset.to_wall(earliest));
    }
    output.count(hash.len());
    for field in hash.iter() {
        if let Some(earliest) = earliest_expiry {
            output.length(field.expire_at.map_or(0, |at| at.as_ms().abs_diff(earliest.as_ms()) + 1));
        }
        output.string(field.name)?;
        output.string(field.value)?;
    }
    Some(())
}

/// `read_stream.rs` draws the format.
fn write_stream(stream: &Stream, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    // A reader of the older type takes a consumer's seen time for its active time.
    let mut consumers = stream.groups().flat_map(|(_, group)| stream.consumers(&group));
    let has_producers =
        stream.receipt_count() > 0 || stream.idempotence().is_some_and(|own| own != Idempotence::default());
    let has_released = stream.groups().any(|(_, group)| stream.released_count(&group) > 0);
    let (kind, version) = if has_producers || has_released {
        (kinds::STREAM_RELEASED, Version::REDIS_8_8)
    } else if consumers.all(|(_, consumer)| consumer.active_at == Some(consumer.seen_at)) {
        (kinds::STREAM_COUNTERS, Version::REDIS_7_0)
    } else {
        (kinds::STREAM_ACTIVE_TIMES, Version::REDIS_7_2)
    };
    output.begin_value(kind, key)?;
    output.need(version);
    let nodes = cut_into_nodes(stream);
    let extent = stream.extent();
    output.count(nodes.len());
    for ranks in nodes {
        write_node(&stream.entries(ranks).collect::<Vec<_>>(), output)?;
    }
    output.count(stream.len());
    for id in [extent.figures.last_id, extent.first_id, extent.figures.max_deleted_id] {
        write_id(id, output);
    }
    output.length(extent.figures.entries_added.cast_unsigned());
    output.count(stream.groups().len());
    for (name, group) in stream.groups() {
        output.string(name)?;
        write_group(kind, stream, &group, output)?;
    }
    if kind >= kinds::STREAM_PRODUCERS {
        write_producers(stream, output)?;
    }
    Some(())
}

fn write_producers(stream: &Stream, output: &mut Output) -> Option<()> {
    let settings = stream.idempotence().unwrap_or_default();
    output.length(settings.seconds);
    output.length(settings.receipts_per_producer);
    output.count(stream.producers().count());
    for producer in stream.producers() {
        let receipts = stream.receipts_from(producer, StreamId::ZERO);
        output.string(producer)?;
        output.count(receipts.len());
        for receipt in receipts {
            output.string(receipt.request)?;
            write_id(receipt.id, output);
        }
    }
    output.length(settings.added_count);
    output.length(settings.duplicate_count);
    Some(())
}

fn cut_into_nodes(stream: &Stream) -> Vec<Range<usize>> {
    let mut nodes = Vec::<Range<usize>>::new();
    let mut node_bytes = 0;
    for (rank, entry) in stream.entries(0..stream.len()).enumerate() {
        node_bytes += entry.bytes();
        match nodes.last_mut() {
            Some(node) if node.len() < NODE_ENTRIES_MAX && node_bytes <= NODE_BYTES_MAX => node.end += 1,
            Some(_) | None => {
                nodes.push(rank..rank + 1);
                node_bytes = entry.bytes();
            }
        }
    }
    nodes
}

/// The node takes its id and its names from its first entry.
fn write_node(entries: &[StreamEntry<'_>], output: &mut Output) -> Option<()> {
    let first = entries.first()?;
    let mut listpack = Listpack::default();
    output.check_capacity(first.bytes())?;
    let names = first.fields().map(|(name, _)| name);
    [entries.len(), 0, names.clone().count()].into_iter().for_each(|count| listpack.integer(count as i64));
    names.clone().for_each(|name| listpack.string(name));
    listpack.integer(0);
    for entry in entries {
        let has_node_names = entry.fields().map(|(name, _)| name).eq(names.clone());
        let field_count = entry.fields().count() as i64;
        listpack.integer(if has_node_names { kinds::ENTRY_HAS_NODE_NAMES } else { 0 });
        listpack.integer(entry.id.ms.wrapping_sub(first.id.ms).cast_signed());
        listpack.integer(entry.id.sequence.wrapping_sub(first.id.sequence).cast_signed());
        if has_node_names {
            entry.fields().for_each(|(_, value)| listpack.string(value));
            listpack.integer(3 + field_count);
        } else {
            listpack.integer(field_count);
            entry.fields().flat_map(<[_; 2]>::from).for_each(|word| listpack.string(word));
            listpack.integer(4 + 2 * field_count);
        }
    }
    if listpack.has_disputed_size {
        // § A server that expects the other form stops at an assertion. This version makes it refuse the value instead.
        output.need(Version::REDIS_8_8);
    }
    output.string(&first.id.to_bits().to_be_bytes())?;
    output.string(&listpack.into_bytes())
}

fn write_group(kind: u8, stream: &Stream, group: &ConsumerGroup, output: &mut Output) -> Option<()> {
    write_id(group.last_id, output);
    output.length(group.entries_read.unwrap_or(-1).cast_unsigned());
    output.count(stream.pending_from(group, StreamId::ZERO).len());
    for pending in stream.pending_from(group, StreamId::ZERO) {
        write_raw_id(pending.id, output)?;
        output.time(pending.delivered_at);
        output.length(pending.deliveries.cast_unsigned());
    }
    output.count(stream.consumers(group).len());
    for (name, consumer) in stream.consumers(group) {
        output.string(name)?;
        output.time(consumer.seen_at);
        if kind >= kinds::STREAM_ACTIVE_TIMES {
            output.time(consumer.active_at.unwrap_or(Timestamp(-1)));
        }
        let mut ids = stream.owned_ids(consumer.number, StreamId::ZERO);
        output.count(ids.len());
        ids.try_for_each(|id| write_raw_id(id, output))?;
    }
    if kind >= kinds::STREAM_RELEASED {
        output.count(stream.released_count(group));
        stream.released_ids(group).into_iter().try_for_each(|id| write_raw_id(id, output))?;
    }
    Some(())
}

fn write_id(id: StreamId, output: &mut Output) {
    output.length(id.ms);
    output.length(id.sequence);
}

fn write_raw_id(id: StreamId, output: &mut Output) -> Option<()> {
    let bytes = id.to_bits().to_be_bytes();
    output.check_capacity(bytes.len()).and_then(|()| output.raw(&bytes))
}
