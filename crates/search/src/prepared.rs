//! Turns a key's values into what the index stores. This is the costly half of a put, and it needs no index.
//!
//! § A long value is split only while it is put. A list of its terms would take nearly as much memory as their
//! postings, so an index that fits could not be built again on a full node.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::arguments::parse_number;
use super::content::{Content, FieldValue, JsonValue};
use super::definition::Definition;
use super::error::echo;
use super::field::{Field, FieldKind, Flag};
use super::geo::Place;
use super::memory::{Allowance, Shortage, heap_bytes};
use super::points::number_point;
use super::tokens::{fold_case, tags, word_length, words};
use super::vector::{Vector, VectorError, VectorSpec};

/// The terms of a longer value are not listed.
const LISTED_BYTES_MAX: usize = 64 << 10;
/// Listing terms takes at most this much for each byte of text.
const LISTING_PER_BYTE: usize = 40;
/// Unescaping a term, folding its case and storing it make up to this many copies at a time.
const TERM_COPIES_MAX: usize = 4;
/// An element of a JSON array in the lists of strings and of points, which grow by doubling.
const ELEMENT_BYTES: usize = 48;
/// Limit on the vectors of one field of a document. They are all put and removed in one step.
pub(super) const VECTORS_PER_DOCUMENT_MAX: usize = 4096;

/// A version of a key, ready for [`super::Index::try_put`].
pub struct Prepared<C> {
    pub(super) key: Bytes,
    pub(super) content: C,
    /// One for each field of the schema. If a value does not fit its field, the reason for FT.INFO.
    pub(super) fields: Result<Vec<PreparedField>, String>,
    /// The memory that reading its largest value again takes, as a removal does.
    pub(super) reading_bytes: usize,
}

pub(super) struct PreparedField {
    /// Tells whether the field has changed. For vectors it is empty, and only tells that the field is not missing.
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
    /// At least one.
    Vectors(Vec<Vector>),
}

/// Why a value does not fit its field.
#[derive(Debug, thiserror::Error)]
pub(super) enum Misfit {
    #[error("Invalid value: expected {0}")]
    Type(&'static str),
    #[error("Invalid vector length: expected {expected} bytes, got {size}")]
    BlobSize { size: usize, expected: usize },
    #[error("Limit exceeded: at most {VECTORS_PER_DOCUMENT_MAX} vectors of a document")]
    VectorCount,
    #[error(transparent)]
    Vector(#[from] VectorError),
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
    /// Adds `count` occurrences of a word that has this frequency in the field. As in Redis, an occurrence counts as
    /// the field's weight, rounded down and at least 1.
    pub(super) fn add(&mut self, field: &Field, count: u32, frequency: u32) {
        let weight = if let FieldKind::Text { weight } = field.kind { (weight as u32).max(1) } else { 1 };
        self.word_count = self.word_count.saturating_add(count.saturating_mul(weight));
        self.frequency_max = self.frequency_max.max(frequency.saturating_mul(weight));
    }
}

impl<C: Content> Prepared<C> {
    #[cfg(any(test, fuzzing))]
    pub(crate) fn new(definition: &Definition, key: Bytes, content: C) -> Self {
        Self::within(definition, key, content, &super::Unlimited).expect("there is no limit")
    }

    pub fn within(definition: &Definition, key: Bytes, content: C, memory: &dyn Allowance) -> Result<Self, Shortage> {
        memory.spend(size_of::<Self>() + definition.fields.len() * size_of::<PreparedField>())?;
        let mut fields = Vec::with_capacity(definition.fields.len());
        let mut reading_bytes = 0;
        for field in &definition.fields {
            let prepared = if let FieldKind::Vector(_) = field.kind {
                PreparedField::of_vectors(definition, field, &content, memory)?
            } else {
                let reading = Counted(memory, Cell::new(0));
                let prepared = PreparedField::of(definition, field, &content, &reading)?;
                reading_bytes = reading_bytes.max(reading.1.get());
                prepared
            };
            match prepared {
                Ok(prepared) => fields.push(prepared),
                Err(misfit) => {
                    let reason = format!("{misfit} in field `{}`", echo(&field.name));
                    return Ok(Self { key, content, fields: Err(reason), reading_bytes });
                }
            }
        }
        Ok(Self { key, content, fields: Ok(fields), reading_bytes })
    }

    /// The content, if a value does not fit its field and the index will not keep it.
    pub fn unfit_content(&self) -> Option<&C> {
        self.fields.is_err().then_some(&self.content)
    }
}

impl PreparedField {
    fn of(
        definition: &Definition,
        field: &Field,
        content: &impl Content,
        reading: &Counted<'_>,
    ) -> Result<Result<Self, Misfit>, Shortage> {
        let value = content.value_within(&field.identifier, reading)?;
        value.iter().try_for_each(|value| pay_for_splitting(field, value, reading))?;
        let entries = Entries::of(definition, field, value.as_ref());
        if let Ok(Entries::Terms(terms)) = &entries {
            // A removal does not keep the terms, so they are no part of the reading.
            reading.0.spend(terms.iter().map(|entry| size_of_val(entry) + heap_bytes(entry.0.len())).sum())?;
        }
        Ok(entries.map(|entries| Self { value, entries }))
    }

    /// § Any change of a document reads all its vectors again, and a small write's bound does not cover that. So this
    /// takes little more memory than the vectors themselves.
    fn of_vectors(
        definition: &Definition,
        field: &Field,
        content: &impl Content,
        memory: &dyn Allowance,
    ) -> Result<Result<Self, Misfit>, Shortage> {
        let mut vectors = Vec::new();
        let mut is_present = false;
        let mut misfit = None;
        content.visit_matches(&field.identifier, memory, &mut |value| {
            is_present = true;
            pay_for_splitting(field, &value, memory)?;
            match Entries::of(definition, field, Some(&value)) {
                Ok(Entries::Vectors(more)) if vectors.len() + more.len() > VECTORS_PER_DOCUMENT_MAX => {
                    misfit = Some(Misfit::VectorCount);
                }
                Ok(Entries::Vectors(more)) => vectors.extend(more),
                Ok(Entries::None | Entries::Terms(_) | Entries::Unlisted | Entries::Points(_)) => {}
                Err(error) => misfit = Some(error),
            }
            Ok(if misfit.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        let entries = if vectors.is_empty() { Entries::None } else { Entries::Vectors(vectors) };
        let value = is_present.then(|| FieldValue::Json(Vec::new()));
        Ok(misfit.map_or(Ok(Self { value, entries }), Err))
    }
}

impl Entries {
    pub(super) fn of(definition: &Definition, field: &Field, value: Option<&FieldValue>) -> Result<Self, Misfit> {
        let is_used = !field.has(Flag::NoIndex) || field.has(Flag::Sortable);
        let Some(value) = value.filter(|_| is_used) else { return Ok(Self::None) };
        let entries = match &field.kind {
            FieldKind::Tag { .. } | FieldKind::Text { .. } => {
                let strings = strings(field, value).ok_or(Misfit::Type("a string"))?;
                if text_bytes(&strings) > LISTED_BYTES_MAX {
                    Self::Unlisted
                } else {
                    Self::counted(definition, field, &strings)
                }
            }
            FieldKind::Numeric => {
                Self::Points(numbers(value).ok_or(Misfit::Type("a number"))?.into_iter().map(number_point).collect())
            }
            FieldKind::Geo => {
                let point = |string| Place::parse(string).map(Place::point);
                let points = strings(field, value).and_then(|strings| strings.into_iter().map(point).collect());
                Self::Points(points.ok_or(Misfit::Type("a longitude and a latitude"))?)
            }
            FieldKind::Vector(spec) => {
                let vectors = vectors(spec, value)?;
                if vectors.is_empty() { Self::None } else { Self::Vectors(vectors) }
            }
        };
        Ok(if field.has(Flag::NoIndex) { Self::None } else { entries })
    }

    fn counted(definition: &Definition, field: &Field, strings: &[&[u8]]) -> Self {
        let mut counts = BTreeMap::new();
        let frequency_max = field.frequency_max();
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
    let keeps_empty = field.has(Flag::IndexEmpty);
    let all = strings.iter().copied();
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
    if let FieldKind::Vector(spec) = &field.kind {
        return memory.spend(vector_count(value) * spec.stored_bytes());
    } else if let FieldValue::Json(matches) = value {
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

/// A bound on the number of vectors that a value adds to a field.
pub(super) fn vector_count(value: &FieldValue) -> usize {
    match value {
        FieldValue::Bytes(_) => 1,
        FieldValue::Json(matches) => matches.iter().filter(|value| **value != JsonValue::Null).count(),
    }
}

/// Each match of a path is a vector or null.
fn vectors(spec: &VectorSpec, value: &FieldValue) -> Result<Vec<Vector>, Misfit> {
    let matches = match value {
        FieldValue::Json(matches) => matches,
        FieldValue::Bytes(blob) => {
            return match spec.decode(blob) {
                Err(VectorError::BlobSize { size, expected }) => Err(Misfit::BlobSize { size, expected }),
                decoded => Ok(vec![decoded?]),
            };
        }
    };
    let vector = |value: &JsonValue| {
        let no_numbers = Misfit::Type("an array of numbers");
        let JsonValue::Array(components) = value else { return Err(no_numbers) };
        if !components.iter().all(|component| json_number(component).is_some()) {
            return Err(no_numbers);
        } else if components.len() != spec.dimensions {
            return Err(VectorError::ComponentCount { count: components.len(), expected: spec.dimensions }.into());
        }
        Ok(spec.of_numbers(&components.iter().filter_map(json_number).collect::<Vec<_>>())?)
    };
    matches.iter().filter(|value| **value != JsonValue::Null).map(vector).collect()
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
