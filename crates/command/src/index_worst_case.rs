//! What a write adds to the search indexes. Hot path while there is an index.
//!
//! § Index entries belong to a write's bound, so that a write is refused rather than its index suspended. The indexer
//! pays for what is not foreseen here: SWAPDB, and a JSON path that reaches a field under another spelling.

use std::borrow::Cow;
use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_keyspace::types::json::{Footprint, Text};
use kvorum_keyspace::{Collection, Keyspace, ValueType};
use kvorum_search::{Allowance, Definition, FieldValue, KeyType, Shortage};

use crate::families::{IndexedPath, restored_collection};
use crate::index_content::ContentReader;
use crate::outline::Outline;
use crate::spec::{Indexed, Precision, Sizing, UNBOUNDED, WholeValue, WorstCase};
use crate::table;

/// A shorter op keeps its quick bound.
const MEASURED_BYTES_MIN: usize = 16 << 10;
/// A document's place in an index, beside its key.
const DOCUMENT_BYTES: usize = 256;

/// The indexes whose entries count. The indexer gives them to its keyspace.
pub type Schemas = Vec<Arc<Definition>>;

/// What measuring one value may still allocate.
struct Remaining(Cell<usize>);

/// Whether [`entry_bytes`] may read all of a long op, if it is asked for an exact bound.
pub(super) fn is_long(op: Outline<'_>) -> bool {
    op.body.len() >= MEASURED_BYTES_MIN && indexed(op).is_some()
}

/// Whether an index has this key of database 0 as a document.
pub(super) fn is_indexed(key: &[u8], value_type: ValueType, keyspace: &Keyspace) -> bool {
    let has_key = |schemas: Arc<Schemas>| schemas.iter().any(|definition| definition.covers(key));
    matches!(value_type, ValueType::Hash | ValueType::Json)
        && keyspace.has_schemas()
        && keyspace.schemas::<Schemas>().is_some_and(has_key)
}

#[inline(never)]
pub(super) fn entry_bytes(op: Outline<'_>, keyspace: &Keyspace, precision: Precision) -> u64 {
    let (key_type, first_element) = match indexed(op) {
        Some(Indexed::Fields) => (KeyType::Hash, None),
        Some(Indexed::Texts) => (KeyType::Json, None),
        Some(Indexed::Elements(position)) => (KeyType::Json, Some(position)),
        None => return 0,
    };
    let Some(schemas) = keyspace.schemas::<Schemas>() else { return 0 };
    let measuring_bytes = match precision {
        Precision::Exact { bytes_max } if is_long(op) => Some(bytes_max as usize),
        Precision::Exact { .. } | Precision::Quick => None,
    };
    let of_index = |definition: &Arc<Definition>| match key_type {
        KeyType::Hash => of_hash(op, definition, measuring_bytes),
        KeyType::Json => of_json(op, first_element, definition, measuring_bytes),
    };
    (schemas.iter().filter(|one| one.key_type == key_type).map(of_index).sum::<usize>() as u64).min(UNBOUNDED)
}

/// The entries of a value that the op brings under a key as a whole. `sizing` has the op's notes, and `own` its worst
/// case.
#[inline(never)]
pub(super) fn whole_value_bytes(op: Outline<'_>, sizing: &Sizing<'_>, own: WorstCase) -> u64 {
    let Some(way) = table::row_of(op.header.code).and_then(|row| row.facts.whole_value) else { return 0 };
    let word = |position| op.words().nth(position).unwrap_or_default();
    let (key, database) = match way {
        WholeValue::Renamed => (word(1), None),
        WholeValue::Copied => (word(1), op.words().skip(2).skip_while(|word| !word.eq_ignore_ascii_case(b"db")).nth(1)),
        WholeValue::Moved => (word(0), Some(word(1))),
        WholeValue::Restored => (word(0), None),
        WholeValue::Swapped => return 0,
    };
    let is_indexed = database.map_or(op.header.database == 0, |database| database == b"0");
    let Some(schemas) = sizing.keyspace.schemas::<Schemas>().filter(|_| is_indexed) else { return 0 };
    // A key that is renamed within an index frees as much as it takes.
    let gaining =
        || schemas.iter().filter(|one| one.covers(key) && !(way == WholeValue::Renamed && one.covers(word(0))));
    let length = sizing.noted(key).added.bytes.min(UNBOUNDED >> 10) as usize;
    let quick = |one: &Definition| one.fields.iter().map(|field| one.entry_bytes_max(field, length)).max().unwrap_or(0);
    let bytes: usize = if let (Precision::Exact { bytes_max }, Some(_)) = (sizing.precision, gaining().next()) {
        // An op that does not fit by itself is measured again when it does.
        let Some(bytes_max) = bytes_max.checked_sub(own.bytes()) else { return 0 };
        let value = if way == WholeValue::Restored {
            restored_collection(word(2), sizing.keyspace.member_hasher())
        } else {
            sizing.stored(word(0), |entry| entry.collection()).flatten()
        };
        let Some(value) = value else { return 0 };
        gaining().map(|one| of_collection(one, &value, bytes_max as usize).unwrap_or_else(|_| quick(one))).sum()
    } else {
        gaining().map(|one| quick(one)).sum()
    };
    (bytes as u64).min(UNBOUNDED)
}

fn of_collection(definition: &Definition, collection: &Collection, bytes_max: usize) -> Result<usize, Shortage> {
    let reader = ContentReader::new(definition);
    definition.fields.iter().filter(|_| reader.value_type() == collection.value_type()).try_fold(0, |sum, field| {
        let memory = Remaining(bytes_max.into());
        let Some(value) = reader.value(collection.clone(), &field.identifier, &memory)? else { return Ok(sum) };
        Ok(sum + definition.entry_bytes(field, &value, &memory)?)
    })
}

fn indexed(op: Outline<'_>) -> Option<Indexed> {
    table::row_of(op.header.code).filter(|_| op.header.database == 0)?.facts.indexed
}

/// Any word behind the name of a field counts as its value, wherever the command's options end.
fn of_hash(op: Outline<'_>, definition: &Definition, measuring_bytes: Option<usize>) -> usize {
    let Some(key) = op.words().next().filter(|key| definition.covers(key)) else { return 0 };
    let mut bytes = DOCUMENT_BYTES + key.len();
    for (name, value) in op.words().skip(1).zip(op.words().skip(2)) {
        for field in definition.fields.iter().filter(|field| field.identifier == name) {
            let measured = measuring_bytes.and_then(|bytes_max| {
                let memory = Remaining(bytes_max.checked_sub(value.len())?.into());
                definition.entry_bytes(field, &FieldValue::Bytes(Bytes::copy_from_slice(value)), &memory).ok()
            });
            bytes += measured.unwrap_or_else(|| definition.entry_bytes_max(field, value.len()));
        }
    }
    bytes
}

/// An append counts like setting its path to the new elements or characters alone. `first_element` is the position
/// of an array's first new element.
fn of_json(
    op: Outline<'_>,
    first_element: Option<usize>,
    definition: &Definition,
    measuring_bytes: Option<usize>,
) -> usize {
    let is_array = first_element.is_some();
    let mut words = op.words();
    let mut bytes = 0;
    while let (Some(key), Some(path), Some(json)) = (words.next(), words.next(), words.next()) {
        if definition.covers(key) {
            let text = || {
                let Some(first) = first_element else { return Cow::Borrowed(json) };
                let elements: Vec<_> = op.words().skip(first).collect();
                Cow::Owned([b"[", &elements.join(&b',')[..], b"]"].concat())
            };
            let length = if is_array { op.body.len() } else { json.len() };
            let copied_bytes = if is_array { 2 * length + 2 * size_of::<&[u8]>() * op.words().count() } else { 0 };
            let measuring = || measuring_bytes?.checked_sub(copied_bytes).map(|bytes_max| (text(), bytes_max));
            bytes += DOCUMENT_BYTES + key.len() + of_text(definition, path, length, measuring);
        }
        if is_array {
            break;
        }
    }
    bytes
}

/// A JSON text of `length` at `path`. For an exact figure, `measuring` gives the text and the memory to parse it in.
fn of_text<'a>(
    definition: &Definition,
    path: &[u8],
    length: usize,
    measuring: impl FnOnce() -> Option<(Cow<'a, [u8]>, usize)>,
) -> usize {
    let path: Cow<'_, [u8]> = match path {
        [b'$', ..] => path.into(),
        b"." => b"$".into(),
        [b'.' | b'[', ..] => [b"$", path].concat().into(),
        _ => [b"$.", path].concat().into(),
    };
    let fields = || definition.fields.iter().filter(|field| field.identifier.starts_with(&path));
    // The fields divide the text among themselves.
    let Some(quick) = fields().map(|field| definition.entry_bytes_max(field, length)).max() else { return 0 };
    let measured = measuring().and_then(|(json, bytes_max)| {
        let bytes_max = bytes_max.checked_sub(Footprint::of_text(&json).parsing_bytes as usize)?;
        let Ok(text) = Text::parse(&json) else { return Some(0) };
        fields().try_fold(0, |sum, field| {
            let inner = IndexedPath::parse(&[b"$", &field.identifier[path.len()..]].concat());
            let (Ok(inner), memory) = (inner, Remaining(bytes_max.into())) else { return Some(sum) };
            let value = FieldValue::Json(inner.values(text.node(), &memory).ok()?);
            Some(sum + definition.entry_bytes(field, &value, &memory).ok()?)
        })
    });
    measured.unwrap_or(quick)
}

impl Allowance for Remaining {
    fn reserve(&self, bytes: usize) -> Result<(), Shortage> {
        if bytes <= self.0.get() { Ok(()) } else { Err(Shortage(bytes)) }
    }

    fn spend(&self, bytes: usize) -> Result<(), Shortage> {
        self.reserve(bytes).map(|()| self.0.set(self.0.get() - bytes))
    }
}
