//! Turns a key's values into what the index stores. This is the costly half of a put, and it needs no index.
//!
//! § A long value is split only while it is put. A list of its terms would take nearly as much memory as their
//! postings, so an index that fits could not be built again on a full node.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::arguments::parse_number;
use super::content::{Content, FieldValue, JsonValue};
use super::definition::Definition;
use super::field::{Field, FieldKind, Flag};
use super::geo::Place;
use super::memory::{Allowance, Shortage, heap_bytes};
use super::points::number_point;
use super::tokens::{fold_case, tags, word_length, words};
use super::vector::Vector;

/// The terms of a longer value are not listed.
const LISTED_BYTES_MAX: usize = 64 << 10;
/// Listing terms takes at most this much for each byte of text.
const LISTING_PER_BYTE: usize = 40;
/// Unescaping a term, folding its case and storing it make up to this many copies at a time.
const TERM_COPIES_MAX: usize = 4;
/// An element of a JSON array in the lists of strings and of points, which grow by doubling.
const ELEMENT_BYTES: usize = 48;

/// A version of a key, ready for [`super::Index::try_put`].
pub struct Prepared<C> {
    pub(super) key: Bytes,
    pub(super) content: C,
    /// One for each field of the schema. `None` if a value does not fit its field.
    pub(super) fields: Option<Vec<PreparedField>>,
    /// The memory that reading its largest value again takes, as a removal does.
    pub(super) reading_bytes: usize,
}

pub(super) struct PreparedField {
    /// Tells whether the field has changed. A vector needs none.
    pub value: Option<FieldValue>,
    pub entries: Entries,
}

/// What one field of one document adds to the index.
pub(super) enum Entries {
    None,
    /// Distinct words or tags, each with its frequency.
    Terms(Vec<(Box<[u8]>, u32)>),
    /// The words or tags of a long value, which [`visit_terms`] finds.
    Unlisted,
    /// Numbers or places.
    Points(Vec<u64>),
    Vector(Vector),
}

/// The figures of a document by which scorers normalize.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TextSize {
    pub word_count: u32,
    pub frequency_max: u32,
}

/// Counts what is spent from another allowance.
struct Counted<'a>(&'a dyn Allowance, Cell<usize>);

impl Allowance for Counted<'_> {
    fn reserve(&self, bytes: usize) -> Result<(), Shortage> {
        self.0.reserve(bytes)
    }

    fn spend(&self, bytes: usize) -> Result<(), Shortage> {
        self.1.set(self.1.get() + bytes);
        self.0.spend(bytes)
    }
}

impl TextSize {
    /// Adds `count` occurrences of a word that has this frequency.
    pub(super) fn add(&mut self, count: u32, frequency: u32) {
        self.word_count = self.word_count.saturating_add(count);
        self.frequency_max = self.frequency_max.max(frequency);
    }
}

impl<C: Content> Prepared<C> {
    #[cfg(any(test, fuzzing))]
    pub(crate) fn new(definition: &Definition, key: Bytes, content: C) -> Self {
        Self::within(definition, key, content, &super::Unlimited).expect("there is no limit")
    }

    pub fn within(definition: &Definition, key: Bytes, content: C, memory: &dyn Allowance) -> Result<Self, Shortage> {
        memory.spend(size_of::<Self>() + definition.fields.len() * size_of::<PreparedField>())?;
        let (mut fields, mut reading_bytes) = (Vec::with_capacity(definition.fields.len()), 0);
        for field in &definition.fields {
            let reading = Counted(memory, Cell::new(0));
            let value = content.value_within(&field.identifier, &reading)?;
            value.iter().try_for_each(|value| pay_for_splitting(field, value, &reading))?;
            let Some(entries) = Entries::of(definition, field, value.as_ref()) else {
                return Ok(Self { key, content, fields: None, reading_bytes });
            };
            if let Entries::Terms(terms) = &entries {
                memory.spend(terms.iter().map(|entry| size_of_val(entry) + heap_bytes(entry.0.len())).sum())?;
            }
            if let (FieldKind::Vector(spec), Entries::Vector(_)) = (&field.kind, &entries) {
                memory.spend(spec.stored_bytes())?;
                fields.push(PreparedField { value: None, entries });
            } else {
                reading_bytes = reading_bytes.max(reading.1.get());
                fields.push(PreparedField { value, entries });
            }
        }
        Ok(Self { key, content, fields: Some(fields), reading_bytes })
    }

    /// The content, if a value does not fit its field and the index will not keep it.
    pub fn unfit_content(&self) -> Option<&C> {
        self.fields.is_none().then_some(&self.content)
    }
}

impl Entries {
    /// `None` if the value does not fit the field.
    pub(super) fn of(definition: &Definition, field: &Field, value: Option<&FieldValue>) -> Option<Self> {
        let is_used = !field.has(Flag::NoIndex) || field.has(Flag::Sortable);
        let Some(value) = value.filter(|_| is_used) else { return Some(Self::None) };
        let entries = match &field.kind {
            FieldKind::Tag { .. } | FieldKind::Text { .. } => {
                let strings = strings(field, value)?;
                if text_bytes(&strings) > LISTED_BYTES_MAX {
                    Self::Unlisted
                } else {
                    Self::counted(definition, field, &strings)
                }
            }
            FieldKind::Numeric => Self::Points(numbers(value)?.into_iter().map(number_point).collect()),
            FieldKind::Geo => {
                let places = strings(field, value)?.into_iter().map(|string| Place::parse(string).map(Place::point));
                Self::Points(places.collect::<Option<_>>()?)
            }
            FieldKind::Vector(spec) => match value {
                FieldValue::Bytes(blob) => Self::Vector(spec.decode(blob).ok()?),
                FieldValue::Json(matches) => match &matches[..] {
                    [] | [JsonValue::Null] => Self::None,
                    [JsonValue::Array(components)] => {
                        let numbers: Option<Vec<f64>> = components.iter().map(json_number).collect();
                        Self::Vector(spec.of_numbers(&numbers?).ok()?)
                    }
                    _ => return None,
                },
            },
        };
        Some(if field.has(Flag::NoIndex) { Self::None } else { entries })
    }

    fn counted(definition: &Definition, field: &Field, strings: &[&[u8]]) -> Self {
        let (mut counts, frequency_max) = (BTreeMap::new(), field.frequency_max());
        for_each_term(definition, field, strings, |term| {
            let count: &mut u32 = counts.entry(term).or_default();
            *count = count.saturating_add(1).min(frequency_max);
        });
        Self::Terms(counts.into_iter().map(|(term, count)| (term.into(), count)).collect())
    }
}

impl Field {
    /// A tag counts once in its document.
    pub(super) fn frequency_max(&self) -> u32 {
        if matches!(self.kind, FieldKind::Tag { .. }) { 1 } else { u32::MAX }
    }

    pub(super) fn normalize_tag<'a>(&self, tag: &'a [u8]) -> Cow<'a, [u8]> {
        if self.has(Flag::CaseSensitive) { Cow::Borrowed(tag) } else { fold_case(tag) }
    }
}

/// Shows `visit` each occurrence of a word or tag in the strings of a text or tag field, until it fails.
pub(super) fn visit_terms<'a>(
    definition: &Definition,
    field: &Field,
    strings: &[&'a [u8]],
    visit: &mut dyn FnMut(Cow<'a, [u8]>) -> Result<(), Shortage>,
) -> Result<(), Shortage> {
    let (keeps_empty, all) = (field.has(Flag::IndexEmpty), strings.iter().copied());
    if let FieldKind::Tag { separator } = field.kind {
        let tags = all.flat_map(|string| tags(string, separator)).filter(|tag| keeps_empty || !tag.is_empty());
        return tags.map(|tag| field.normalize_tag(tag)).try_for_each(visit);
    }
    let has_empty = keeps_empty && strings.iter().any(|string| string.is_empty());
    let words = all.flat_map(words).filter(|word| !definition.is_stop_word(word));
    words.chain(has_empty.then(Cow::default)).try_for_each(visit)
}

pub(super) fn for_each_term<'a>(
    definition: &Definition,
    field: &Field,
    strings: &[&'a [u8]],
    mut visit: impl FnMut(Cow<'a, [u8]>),
) {
    let visited = visit_terms(definition, field, strings, &mut |term| {
        visit(term);
        Ok(())
    });
    visited.expect("the visitor never fails");
}

pub(super) fn text_bytes(strings: &[&[u8]]) -> usize {
    strings.iter().map(|string| string.len() + 1).sum()
}

/// Asks for the working memory of [`Entries::of`] and [`visit_terms`].
pub(super) fn pay_for_splitting(field: &Field, value: &FieldValue, memory: &dyn Allowance) -> Result<(), Shortage> {
    if let FieldValue::Json(matches) = value {
        memory.spend(elements(matches).count() * ELEMENT_BYTES)?;
    }
    let has_terms = matches!(field.kind, FieldKind::Tag { .. } | FieldKind::Text { .. });
    let Some(strings) = has_terms.then(|| strings(field, value)).flatten() else { return Ok(()) };
    if text_bytes(&strings) <= LISTED_BYTES_MAX {
        return memory.reserve(text_bytes(&strings) * LISTING_PER_BYTE);
    }
    memory.spend(term_copies_bytes(field, &strings))
}

/// The working memory for the longest term of a long value.
pub(super) fn term_copies_bytes(field: &Field, strings: &[&[u8]]) -> usize {
    let longest_term = |mut string: &[u8]| match field.kind {
        FieldKind::Tag { separator } => tags(string, separator).map(<[u8]>::len).max(),
        FieldKind::Text { .. } | FieldKind::Numeric | FieldKind::Geo | FieldKind::Vector(_) => {
            std::iter::from_fn(|| string.split_off(..word_length(string).max(1)).map(<[u8]>::len)).max()
        }
    };
    strings.iter().copied().filter_map(longest_term).max().unwrap_or(0) * TERM_COPIES_MAX
}

/// The strings of a tag, text or geo field. `None` if the value has anything else. A boolean can only be a tag.
pub(super) fn strings<'a>(field: &Field, value: &'a FieldValue) -> Option<Vec<&'a [u8]>> {
    let is_tag = matches!(field.kind, FieldKind::Tag { .. });
    let string = |value: &'a JsonValue| match value {
        JsonValue::String(string) => Some(&string[..]),
        JsonValue::Bool(truth) => is_tag.then_some(if *truth { &b"true"[..] } else { b"false" }),
        JsonValue::Null | JsonValue::Number(_) | JsonValue::Array(_) | JsonValue::Object => None,
    };
    match value {
        FieldValue::Bytes(bytes) => Some(vec![bytes]),
        FieldValue::Json(matches) => elements(matches).map(string).collect(),
    }
}

/// The numbers of a numeric field. `None` if the value has anything else.
pub(super) fn numbers(value: &FieldValue) -> Option<Vec<f64>> {
    match value {
        FieldValue::Bytes(bytes) => Some(vec![parse_number(bytes.trim_ascii_start())?]),
        FieldValue::Json(matches) => elements(matches).map(json_number).collect(),
    }
}

/// The matches of a path, with each array replaced by its elements, and without nulls.
pub(super) fn elements(matches: &[JsonValue]) -> impl Iterator<Item = &JsonValue> {
    matches
        .iter()
        .flat_map(|value| if let JsonValue::Array(elements) = value { elements } else { std::slice::from_ref(value) })
        .filter(|value| !matches!(value, JsonValue::Null))
}

fn json_number(value: &JsonValue) -> Option<f64> {
    if let JsonValue::Number(number) = value { Some(number + 0.0) } else { None }
}
