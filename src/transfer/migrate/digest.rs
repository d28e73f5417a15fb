//! A number that is equal for the same value in Redis and in Kvorum, however each has encoded and ordered it.

use std::hash::{DefaultHasher, Hash, Hasher};

use crate::clock::Timestamp;
use crate::command::hyperloglog_registers;
use crate::keyspace::types::stream::{Stream, StreamId};
use crate::keyspace::{AnyValue, Value, ValueType};
use crate::rdb::Element;
use crate::rdb::file::{FileReader, Record, Version, dumped_key, file_head, payload_of};

/// Of a reply to DUMP, without the hash fields that are due at `due_at`; 0 if none remain. `None` if it cannot be read.
pub fn digest(payload: &[u8], due_at: Timestamp) -> Option<u64> {
    let file = [file_head(Version::REDIS_7_2, &[], &[]), dumped_key(0, b"", None, payload)?].concat();
    let Record::Key(key) = FileReader::new(&file[..]).ok()?.next_record().ok()?? else { return None };
    let Some(value_type) = key.flat_type() else { return key.decode().ok().map(of_decoded) };
    let (mut sum, mut rank) = (0_u64, 0_u64);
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

fn of_decoded(value: AnyValue) -> u64 {
    match value {
        // A HyperLogLog caches its count, and has several encodings.
        AnyValue::String(string) => {
            hyperloglog_registers(&Value::Shared(string.clone())).map_or_else(|| hash(string.to_bytes()), hash)
        }
        AnyValue::Collection(stream) if stream.value_type() == ValueType::Stream => of_stream(&stream.into()),
        AnyValue::Collection(_) => hash(payload_of(value)),
    }
}

/// Leaves out the times and counters, which Redis does not replicate exactly.
fn of_stream(stream: &Stream) -> u64 {
    let mut sum = hash(stream.figures().last_id.to_bits());
    for entry in stream.entries(0..stream.len()) {
        sum = hash((sum, entry.id.to_bits(), entry.fields().collect::<Vec<_>>()));
    }
    for (name, group) in stream.groups() {
        sum = hash((sum, name, group.last_id.to_bits()));
        for pending in stream.pending_from(&group, StreamId::ZERO) {
            sum = hash((sum, pending.id.to_bits(), stream.consumer_name(pending.owner)));
        }
    }
    sum
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
