//! A number that is equal for the same value in Redis and in Kvorum, however each has encoded and ordered it.

use std::hash::{DefaultHasher, Hash, Hasher};

use kvorum_command::{hyperloglog_registers, parse_integer};
use kvorum_keyspace::rdb::Element;
use kvorum_keyspace::rdb::file::{FileReader, Record, Version, dumped_key, file_head};
use kvorum_keyspace::types::bloom::BloomFilter;
use kvorum_keyspace::types::count_min::CountMinSketch;
use kvorum_keyspace::types::cuckoo::CuckooFilter;
use kvorum_keyspace::types::json::{Document, Kind, Node, Number};
use kvorum_keyspace::types::stream::{Stream, StreamId};
use kvorum_keyspace::types::t_digest::TDigest;
use kvorum_keyspace::types::time_series::{Direction, TIME_MS_MAX, TimeSeries};
use kvorum_keyspace::types::top_k::{Dimensions, TopK};
use kvorum_keyspace::types::vector_set::VectorSet;
use kvorum_keyspace::{AnyValue, Value, ValueType};
use kvorum_runtime::clock::Timestamp;

/// Redis 6.2 tells only how long a key has left, so its expiry time is known to within this.
const LIMITER_MARGIN_MS: u64 = 10_000;

/// Of a reply to DUMP, without the hash fields that are due at `due_at`; 0 if none remain. `None` if it cannot be read.
pub fn digest(payload: &[u8], due_at: Timestamp) -> Option<u64> {
    let file = [file_head(Version::REDIS_7_2, &[], &[]), dumped_key(0, b"", None, payload)?].concat();
    let Record::Key(key) = FileReader::new(&file[..]).ok()?.next_record().ok()?? else { return None };
    let Some(value_type) = key.flat_type() else { return key.decode().ok().map(of_decoded) };
    let mut sum = 0_u64;
    let mut rank = 0_u64;
    let walked = key.walk(|element| {
        rank += u64::from(value_type == ValueType::List);
        sum = sum.wrapping_add(match element {
            Element::Member(member) => hash((rank, member)),
            // Adding zero turns -0 into 0, as some encodings do.
            Element::Scored(member, score) => hash((member, (score + 0.0).to_bits())),
            Element::Field(field) if field.is_due(due_at) => 0,
            Element::Field(field) => hash((field.name, field.value, field.expire_at.map(Timestamp::as_ms))),
        });
        Ok::<(), ()>(())
    });
    walked.ok().map(|_| sum)
}

/// Whether a key looks like the state of CL.THROTTLE: a time in nanoseconds, at about which the key expires.
/// § Redis replicates that command and not its effect, so each side has computed the time from its own clock.
pub fn is_limiter_state(payload: &[u8], expire_at: Timestamp) -> bool {
    // A string of 19 bytes, which Redis neither compresses nor encodes as an integer.
    let moment_ns = payload.strip_prefix(&[0, 19]).and_then(|rest| parse_integer(rest.get(..19)?));
    moment_ns.is_some_and(|ns| (ns / 1_000_000).abs_diff(expire_at.as_ms()) <= LIMITER_MARGIN_MS)
}

fn of_decoded(value: AnyValue) -> u64 {
    match value {
        // A HyperLogLog caches its count, and has several encodings.
        AnyValue::String(string) => {
            hyperloglog_registers(&Value::Shared(string.clone())).map_or_else(|| hash(string.to_bytes()), hash)
        }
        AnyValue::Collection(collection) => match collection.value_type() {
            ValueType::Stream => of_stream(&collection.into()),
            ValueType::Json => of_json(Document::from(collection).root()),
            ValueType::Bloom => of_filter(&collection.into()),
            ValueType::Cuckoo => of_cuckoo(&collection.into()),
            ValueType::CountMin => of_count_min(&collection.into()),
            ValueType::TopK => of_top_k(&collection.into()),
            ValueType::TDigest => of_t_digest(&collection.into()),
            ValueType::TimeSeries => of_series(&collection.into()),
            ValueType::VectorSet => of_vector_set(&collection.into()),
            ValueType::String | ValueType::List | ValueType::Set | ValueType::SortedSet | ValueType::Hash => {
                unreachable!("these types are walked without being decoded")
            }
        },
    }
}

/// Ignores the order of members, which Redis changes when it removes one, and takes 3.0 for 3, as Valkey does.
fn of_json(node: Node<'_>) -> u64 {
    match (node.kind(), node.number()) {
        (Kind::Array, _) => node.children().fold(1, |sum, child| hash((sum, of_json(child.node)))),
        (Kind::Object, _) => {
            node.children().map(|child| hash((child.label, of_json(child.node)))).fold(2, u64::wrapping_add)
        }
        (_, Some(Number::Integer(number))) => hash(number),
        (_, Some(Number::Float(number))) if number.fract() == 0.0 && number.abs() <= u64::MAX as f64 => {
            hash(number as i128)
        }
        (Kind::Null | Kind::Boolean | Kind::Number | Kind::String, _) => hash(node.to_text()),
    }
}

fn of_cuckoo(filter: &CuckooFilter) -> u64 {
    let header = filter.header();
    let pages = (0..header.layer_count).flat_map(|index| filter.read_layer(index, 0..header.layer_bytes(index)));
    pages.fold(hash(header.encode()), |sum, page| hash((sum, page)))
}

fn of_count_min(sketch: &CountMinSketch) -> u64 {
    sketch.counters().fold(hash((sketch.dimensions().width(), sketch.total())), |sum, page| hash((sum, page)))
}

/// Ignores the expansion of a filter that does not scale, for which Redis stores its default.
fn of_filter(filter: &BloomFilter) -> u64 {
    let growth = filter.growth();
    filter.layers().fold(hash(growth.scales().then_some(growth.expansion)), |sum, (index, layer)| {
        let figures = hash((sum, layer.bit_count, layer.item_count, layer.hash_count, layer.capacity));
        filter.read_bitmap(index, 0..layer.bitmap_bytes()).fold(figures, |sum, page| hash((sum, page)))
    })
}

/// § Only the dimensions. Counts decay by chance, so even a Redis and its own replica differ in the rest.
fn of_top_k(sketch: &TopK) -> u64 {
    let Dimensions { k, width, depth, decay } = sketch.dimensions();
    hash((k, width, depth, decay.to_bits()))
}

/// § Leaves out the centroids. Redis merges its buffer at each read, which it does not replicate.
fn of_t_digest(digest: &TDigest) -> u64 {
    let figures = digest.figures();
    hash((figures.compression, figures.weight(), [figures.min, figures.max].map(|end| (end + 0.0).to_bits())))
}

/// Leaves out the samples that retention hides, which each side removes at its own pace, and the settings that only
/// choose an encoding. All NaNs are equal.
fn of_series(series: &TimeSeries) -> u64 {
    let settings = series.settings();
    let labels = series.labels().collect::<Vec<_>>();
    let ignored = (settings.ignored_ms, settings.ignored_difference.to_bits());
    let head = hash((settings.retention_ms, settings.duplicate_policy as u64, ignored, labels));
    series.samples(series.retained_from_ms()..=TIME_MS_MAX, Direction::Forward).fold(head, |sum, sample| {
        hash((sum, sample.time_ms, (!sample.value.is_nan()).then_some(sample.value.to_bits())))
    })
}

/// Leaves out what Redis does not replicate exactly: times, counters, and whether a deleted entry is still pending.
fn of_stream(stream: &Stream) -> u64 {
    let mut sum = hash(stream.figures().last_id.to_bits());
    for entry in stream.entries(0..stream.len()) {
        sum = hash((sum, entry.id.to_bits(), entry.fields().collect::<Vec<_>>()));
    }
    for (name, group) in stream.groups() {
        sum = hash((sum, name, group.last_id.to_bits()));
        for pending in stream.pending_from(&group, StreamId::ZERO).filter(|pending| stream.entry(pending.id).is_some())
        {
            sum = hash((sum, pending.id.to_bits(), stream.consumer_name(pending.owner)));
        }
    }
    sum
}

/// Takes only the signs of the components, because Redis rounds the last bit otherwise on some processors.
fn of_vector_set(set: &VectorSet) -> u64 {
    let settings = set.settings();
    let vectors = set.vectors();
    let elements = set.labels().zip(vectors.range(0..set.len())).map(|(label, (_, vector))| {
        let signs: Vec<bool> = settings.values(vector).into_iter().map(|value| value > 0.0).collect();
        hash((label.name, label.attributes, signs))
    });
    elements.fold(hash(settings), u64::wrapping_add)
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
#[path = "digest_tests.rs"]
mod tests;
