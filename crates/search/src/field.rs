//! One field of an index's schema.

use bytes::Bytes;

use super::arguments::{Arguments, keyword};
use super::definition::KeyType;
use super::error::{SearchError, echo};
use super::vector::VectorSpec;

#[derive(Debug, Clone, PartialEq)]
pub struct Field {
    /// The hash field or the JSON path.
    pub identifier: Bytes,
    /// What queries call the field: the word after AS, or else the identifier.
    pub name: Bytes,
    pub kind: FieldKind,
    flags: u8,
}

#[derive(Debug, Clone, PartialEq)]
pub enum FieldKind {
    /// Without a separator, which is the default for JSON, a string is a single tag.
    Tag {
        separator: Option<u8>,
    },
    Text {
        weight: f64,
    },
    Numeric,
    Geo,
    Vector(VectorSpec),
}

/// A field's options that have no value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flag {
    CaseSensitive,
    /// Any field can be sorted by. This flag only matters to [`Field::sorts_in_lower_case`].
    Sortable,
    Unnormalized,
    NoStem,
    NoIndex,
    /// Only shown in FT.INFO: suffixes are always found by scanning the field's terms.
    SuffixTrie,
    IndexEmpty,
    IndexMissing,
}

/// In the order of FT.INFO.
const FLAGS: [(Flag, &str); 8] = [
    (Flag::CaseSensitive, "CASESENSITIVE"),
    (Flag::Sortable, "SORTABLE"),
    (Flag::Unnormalized, "UNF"),
    (Flag::NoStem, "NOSTEM"),
    (Flag::NoIndex, "NOINDEX"),
    (Flag::SuffixTrie, "WITHSUFFIXTRIE"),
    (Flag::IndexEmpty, "INDEXEMPTY"),
    (Flag::IndexMissing, "INDEXMISSING"),
];

impl FieldKind {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Tag { .. } => "TAG",
            Self::Text { .. } => "TEXT",
            Self::Numeric => "NUMERIC",
            Self::Geo => "GEO",
            Self::Vector(_) => "VECTOR",
        }
    }

    fn allows(&self, flag: Flag) -> bool {
        match flag {
            Flag::CaseSensitive => matches!(self, Self::Tag { .. }),
            Flag::NoStem => matches!(self, Self::Text { .. }),
            Flag::SuffixTrie | Flag::IndexEmpty => matches!(self, Self::Tag { .. } | Self::Text { .. }),
            Flag::Sortable | Flag::Unnormalized => !matches!(self, Self::Vector(_)),
            Flag::NoIndex | Flag::IndexMissing => true,
        }
    }
}

impl Field {
    /// Reads the words that follow the identifier, up to the next field's identifier.
    pub(super) fn parse(
        identifier: &[u8],
        key_type: KeyType,
        words: &mut Arguments<'_, '_>,
    ) -> Result<Self, SearchError> {
        let name = if words.accept("AS") { words.value("AS")? } else { identifier };
        let kind = match keyword(words.next_word().ok_or_else(|| SearchError::NoFieldType(echo(name)))?).as_str() {
            "TAG" => FieldKind::Tag { separator: (key_type == KeyType::Hash).then_some(b',') },
            "TEXT" => FieldKind::Text { weight: 1.0 },
            "NUMERIC" => FieldKind::Numeric,
            "GEO" => FieldKind::Geo,
            "VECTOR" => FieldKind::Vector(VectorSpec::parse(words.value("VECTOR")?, words.counted("VECTOR")?)?),
            "GEOSHAPE" => return Err(SearchError::Unsupported("GEOSHAPE".to_owned())),
            _ => return Err(SearchError::InvalidFieldType(echo(name))),
        };
        let identifier = Bytes::copy_from_slice(identifier);
        let name = Bytes::copy_from_slice(name);
        let mut field = Self { identifier, name, kind, flags: 0 };
        while field.read_option(words)? {}
        Ok(field)
    }

    pub(super) fn to_words(&self) -> Vec<Bytes> {
        let mut words = vec![self.identifier.clone(), "AS".into(), self.name.clone(), self.kind.name().into()];
        match &self.kind {
            FieldKind::Tag { separator: Some(separator) } => {
                words.extend(["SEPARATOR".into(), vec![*separator].into()])
            }
            FieldKind::Text { weight } => words.extend(["WEIGHT".into(), weight.to_string().into()]),
            FieldKind::Vector(spec) => words.extend(spec.to_words()),
            FieldKind::Tag { separator: None } | FieldKind::Numeric | FieldKind::Geo => {}
        }
        words.extend(FLAGS.into_iter().filter(|(flag, _)| self.has(*flag)).map(|(_, name)| Bytes::from(name)));
        words
    }

    pub(super) fn has(&self, flag: Flag) -> bool {
        self.flags & 1 << flag as u8 != 0
    }

    pub(super) fn is_stemmed(&self) -> bool {
        matches!(self.kind, FieldKind::Text { .. }) && !self.has(Flag::NoStem)
    }

    /// In Redis, UNF is implied for JSON documents, numbers and case-sensitive tags.
    pub(super) fn sorts_in_lower_case(&self, key_type: KeyType) -> bool {
        let implies_unnormalized =
            key_type == KeyType::Json || self.kind == FieldKind::Numeric || self.has(Flag::CaseSensitive);
        self.has(Flag::Sortable) && !self.has(Flag::Unnormalized) && !implies_unnormalized
    }

    /// The flags in FT.INFO, which has UNF also where it is implied.
    pub(super) fn shown_flag_names(&self, key_type: KeyType) -> impl Iterator<Item = &'static str> {
        let is_unnormalized = self.has(Flag::Sortable) && !self.sorts_in_lower_case(key_type);
        let is_shown = move |flag| self.has(flag) || flag == Flag::Unnormalized && is_unnormalized;
        FLAGS.into_iter().filter(move |(flag, _)| is_shown(*flag)).map(|(_, name)| name)
    }

    /// False if the next word is no option of this field.
    fn read_option(&mut self, words: &mut Arguments<'_, '_>) -> Result<bool, SearchError> {
        if let Some((flag, _)) = FLAGS.into_iter().find(|(flag, name)| self.kind.allows(*flag) && words.accept(name)) {
            self.flags |= 1 << flag as u8;
        } else if matches!(self.kind, FieldKind::Tag { .. }) && words.accept("SEPARATOR") {
            let &[separator] = words.value("SEPARATOR")? else {
                return Err(SearchError::BadArgument { option: "SEPARATOR", reason: "Expected a single character" });
            };
            self.kind = FieldKind::Tag { separator: Some(separator) };
        } else if matches!(self.kind, FieldKind::Text { .. }) && words.accept("WEIGHT") {
            let weight: f64 = words.number("WEIGHT")?;
            if !(0.0..=f64::from(f32::MAX)).contains(&weight) {
                return Err(SearchError::BadArgument {
                    option: "WEIGHT",
                    reason: "Value is outside acceptable bounds",
                });
            }
            self.kind = FieldKind::Text { weight };
        } else if matches!(self.kind, FieldKind::Text { .. }) && words.accept("PHONETIC") {
            return Err(SearchError::Unsupported("PHONETIC".to_owned()));
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}
