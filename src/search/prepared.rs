//! Turns a key's values into what the index stores. This is the costly half of a put, and it needs no index.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::arguments::parse_number;
use super::content::{Content, FieldValue, JsonValue};
use super::definition::Definition;
use super::field::{Field, FieldKind, Flag};
use super::geo::Place;
use super::points::number_point;
use super::tokens::{fold_case, tags, words};
use super::vector::Vector;

/// A version of a key, ready for [`super::Index::put`].
pub(crate) struct Prepared<C> {
    pub(super) key: Bytes,
    pub(super) content: C,
    /// One for each field of the schema. `None` if a value does not fit its field.
    pub(super) fields: Option<Vec<PreparedField>>,
    pub(super) text: TextSize,
}

pub(super) struct PreparedField {
    /// Tells whether the field has changed.
    pub value: Option<FieldValue>,
    pub entries: Entries,
}

/// What one field of one document adds to the index.
pub(super) enum Entries {
    None,
    /// Distinct words or tags, each with its frequency.
    Terms(Vec<(Box<[u8]>, u32)>),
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

impl<C: Content> Prepared<C> {
    pub(crate) fn new(definition: &Definition, key: Bytes, content: C) -> Self {
        let mut text = TextSize::default();
        let prepare = |field: &Field| {
            let value = content.value(&field.identifier);
            let entries = Entries::of(definition, field, value.as_ref())?;
            if let (FieldKind::Text { .. }, Entries::Terms(terms)) = (&field.kind, &entries) {
                for &(_, frequency) in terms {
                    text.word_count = text.word_count.saturating_add(frequency);
                    text.frequency_max = text.frequency_max.max(frequency);
                }
            }
            Some(PreparedField { value, entries })
        };
        let fields = definition.fields.iter().map(prepare).collect();
        Self { key, content, fields, text }
    }

    /// The content, if a value does not fit its field and the index will not keep it.
    pub(crate) fn unfit_content(&self) -> Option<&C> {
        self.fields.is_none().then_some(&self.content)
    }
}

impl Entries {
    /// `None` if the value does not fit the field.
    pub(super) fn of(definition: &Definition, field: &Field, value: Option<&FieldValue>) -> Option<Self> {
        let is_used = !field.has(Flag::NoIndex) || field.has(Flag::Sortable);
        let Some(value) = value.filter(|_| is_used) else { return Some(Self::None) };
        let entries = match &field.kind {
            FieldKind::Tag { separator } => {
                let tags = strings(field, value)?.into_iter().flat_map(|string| tags(string, *separator));
                let tags = tags.filter(|tag| !tag.is_empty() || field.has(Flag::IndexEmpty));
                Self::counted(tags.map(|tag| field.normalize_tag(tag)), 1)
            }
            FieldKind::Text { .. } => {
                let strings = strings(field, value)?;
                let has_empty = field.has(Flag::IndexEmpty) && strings.iter().any(|string| string.is_empty());
                let words = strings.into_iter().flat_map(words).filter(|word| !definition.is_stop_word(word));
                Self::counted(words.chain(has_empty.then(Cow::default)), u32::MAX)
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

    fn counted<'a>(terms: impl Iterator<Item = Cow<'a, [u8]>>, frequency_max: u32) -> Self {
        let mut counts = BTreeMap::new();
        for term in terms {
            let count: &mut u32 = counts.entry(term).or_default();
            *count = count.saturating_add(1).min(frequency_max);
        }
        Self::Terms(counts.into_iter().map(|(term, count)| (term.into(), count)).collect())
    }
}

impl Field {
    pub(super) fn normalize_tag<'a>(&self, tag: &'a [u8]) -> Cow<'a, [u8]> {
        if self.has(Flag::CaseSensitive) { Cow::Borrowed(tag) } else { fold_case(tag) }
    }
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
fn elements(matches: &[JsonValue]) -> impl Iterator<Item = &JsonValue> {
    matches
        .iter()
        .flat_map(|value| if let JsonValue::Array(elements) = value { elements } else { std::slice::from_ref(value) })
        .filter(|value| !matches!(value, JsonValue::Null))
}

fn json_number(value: &JsonValue) -> Option<f64> {
    if let JsonValue::Number(number) = value { Some(number + 0.0) } else { None }
}
