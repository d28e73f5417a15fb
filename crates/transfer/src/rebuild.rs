//! Cuts a large value into small commands that build it, so that no single op holds up its group.
//!
//! A list, set, sorted set or hash is cut as it is read. Decoding it first would take longer than the cluster needs to
//! store it.

use kvorum_keyspace::rdb::Element;
use kvorum_keyspace::rdb::file::{FileError, StoredKey, payload_of};
use kvorum_keyspace::types::json::Document;
use kvorum_keyspace::types::stream::{Figures, Stream, StreamId};
use kvorum_keyspace::types::vector_set::VectorSet;
use kvorum_keyspace::{AnyValue, Collection, ValueType};
use kvorum_protocol::{IntegerText, double_text};
use kvorum_runtime::clock::Timestamp;

use super::pieces::{PIECE_BYTES_MAX, send_cuckoo, send_document, send_filter};
use super::time_series::send_series;

/// A value of up to this size is written by one RESTORE.
pub const RESTORE_BYTES_MAX: u64 = 2 << 20;
/// A ZADD of many more members would work on a copy of the sorted set.
const ELEMENT_WORDS_MAX: usize = 16_384;

pub enum Piece<'a> {
    /// A command, and its arguments behind the key.
    Write(&'a [u8], &'a [&'a [u8]]),
    /// A command that returns the value's length, and the length that it has at this point.
    Measure(&'a [u8], usize),
}

type Sink<'a, E> = dyn FnMut(Piece<'_>) -> Result<(), E> + 'a;

/// The arguments of one piece.
#[derive(Default)]
struct Words {
    bytes: Vec<u8>,
    ranges: Vec<std::ops::Range<usize>>,
}

/// Builds the value under `name`, without the key's expiry and the hash fields that are due at `due_at`.
/// The inner result is that of `send`.
pub fn rebuild<E>(
    key: &StoredKey,
    name: &[u8],
    due_at: Timestamp,
    send: &mut Sink<'_, E>,
) -> Result<Result<(), E>, FileError> {
    let commands: [&[u8]; 2] = match key.flat_type() {
        Some(ValueType::List) => [b"RPUSH", b"LLEN"],
        Some(ValueType::Set) => [b"SADD", b"SCARD"],
        Some(ValueType::SortedSet) => [b"ZADD", b"ZCARD"],
        Some(ValueType::Hash) => [b"HSET", b"HLEN"],
        Some(_) | None => return Ok(send_decoded(key.decode()?, name, send)),
    };
    send_elements(key, commands, due_at, send)
}

fn send_elements<E>(
    key: &StoredKey,
    [add, measure]: [&[u8]; 2],
    due_at: Timestamp,
    send: &mut Sink<'_, E>,
) -> Result<Result<(), E>, FileError> {
    let mut words = Words::default();
    let mut count = 0;
    let mut has_expiries = false;
    let sent = key.walk(|element| {
        match element {
            Element::Member(member) => words.push(&[member]),
            Element::Scored(member, score) => words.push(&[double_text(score).as_bytes(), member]),
            Element::Field(field) if field.is_due(due_at) => return Ok(()),
            Element::Field(field) => {
                has_expiries |= field.expire_at.is_some();
                words.push(&[field.name, field.value]);
            }
        }
        count += 1;
        let is_full = words.bytes.len() >= PIECE_BYTES_MAX || words.ranges.len() >= ELEMENT_WORDS_MAX;
        if is_full { words.send(add, send) } else { Ok(()) }
    })?;
    let sent = sent.and_then(|()| words.send(add, send)).and_then(|()| send(Piece::Measure(measure, count)));
    if sent.is_err() || !has_expiries {
        return Ok(sent);
    }
    key.walk(|element| match element {
        Element::Field(field) if let Some(at) = field.expire_at.filter(|at| *at > due_at) => {
            send(Piece::Write(b"HPEXPIREAT", &[IntegerText::new(at.as_ms()).as_bytes(), b"FIELDS", b"1", field.name]))
        }
        Element::Member(_) | Element::Scored(..) | Element::Field(_) => Ok(()),
    })
}

fn send_decoded<E>(value: AnyValue, name: &[u8], send: &mut Sink<'_, E>) -> Result<(), E> {
    let collection = match value {
        AnyValue::Collection(collection) => collection,
        AnyValue::String(string) => {
            string.to_bytes().chunks(PIECE_BYTES_MAX).try_for_each(|piece| send(Piece::Write(b"APPEND", &[piece])))?;
            return send(Piece::Measure(b"STRLEN", string.len()));
        }
    };
    let mut write = |command: &[u8], words: &[Vec<u8>]| {
        send(Piece::Write(command, &words.iter().map(Vec::as_slice).collect::<Vec<_>>()))
    };
    match collection.value_type() {
        ValueType::Json => send_document(name, Document::from(collection).root(), &mut write),
        ValueType::Bloom => send_filter(&collection.into(), &mut write),
        ValueType::Cuckoo => send_cuckoo(&collection.into(), &mut write),
        // No command builds these in pieces. Their limits let one RESTORE carry them.
        ValueType::CountMin | ValueType::TopK | ValueType::TDigest => {
            write(b"RESTORE", &[b"0".to_vec(), payload_of(AnyValue::Collection(collection))])
        }
        ValueType::TimeSeries => send_series(name, collection, &mut write),
        ValueType::VectorSet => send_vector_set(&collection.into(), send),
        ValueType::Stream => send_stream(collection, send),
        ValueType::String | ValueType::List | ValueType::Set | ValueType::SortedSet | ValueType::Hash => {
            unreachable!("these types are cut without being decoded")
        }
    }
}

/// Restores the consumer groups in an empty stream first, since no other command sets all that they hold.
fn send_stream<E>(collection: Collection, send: &mut Sink<'_, E>) -> Result<(), E> {
    let stream = Stream::from(collection.clone());
    let mut groups = Stream::from(collection);
    groups.remove_first(stream.len());
    groups.set_figures(Figures { last_id: StreamId::ZERO, max_deleted_id: StreamId::ZERO, entries_added: 0 });
    send(Piece::Write(b"RESTORE", &[b"0", &payload_of(AnyValue::Collection(groups.into()))]))?;
    for entry in stream.entries(0..stream.len()) {
        let id = entry.id.to_string();
        let fields = entry.fields().flat_map(<[_; 2]>::from);
        send(Piece::Write(b"XADD", &[b"NOMKSTREAM", id.as_bytes()].into_iter().chain(fields).collect::<Vec<_>>()))?;
    }
    send(Piece::Measure(b"XLEN", stream.len()))?;
    let Figures { last_id, max_deleted_id, entries_added } = stream.figures();
    let figures = format!("{last_id} ENTRIESADDED {entries_added} MAXDELETEDID {max_deleted_id}");
    send(Piece::Write(b"XSETID", &figures.split(' ').map(str::as_bytes).collect::<Vec<_>>()))
}

/// Restores the set with only its first element, which brings the settings and the matrix along.
fn send_vector_set<E>(set: &VectorSet, send: &mut Sink<'_, E>) -> Result<(), E> {
    let vectors = set.vectors();
    for (rank, (label, (_, vector))) in set.labels().zip(vectors.range(0..set.len())).enumerate() {
        if rank == 0 {
            let mut first = set.without_elements();
            first.put(label.name, vector, Some(label.attributes));
            send(Piece::Write(b"RESTORE", &[b"0", &payload_of(AnyValue::Collection(first.into()))]))?;
        } else {
            send(Piece::Write(b"VADD", &[b"STORED", vector.0, label.name, b"SETATTR", label.attributes]))?;
        }
    }
    send(Piece::Measure(b"VCARD", set.len()))
}

impl Words {
    fn push(&mut self, words: &[&[u8]]) {
        for word in words {
            self.ranges.push(self.bytes.len()..self.bytes.len() + word.len());
            self.bytes.extend_from_slice(word);
        }
    }

    fn send<E>(&mut self, command: &[u8], send: &mut Sink<'_, E>) -> Result<(), E> {
        let words: Vec<&[u8]> = self.ranges.drain(..).map(|range| &self.bytes[range]).collect();
        let sent = if words.is_empty() { Ok(()) } else { send(Piece::Write(command, &words)) };
        self.bytes.clear();
        sent
    }
}
