//! An index's definition, as FT.CREATE and FT.ALTER give it. The meta group stores it as the words of FT.CREATE.

use bytes::Bytes;

use super::arguments::{Arguments, keyword};
use super::error::{SearchError, check_limit, echo};
use super::field::Field;
use super::language::Language;
use super::tokens::fold_case;

const FIELDS_MAX: usize = 1024;
const PREFIXES_MAX: usize = 128;
const STOP_WORDS_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 1024;
/// Limit on the total length of a definition's words.
const DEFINITION_BYTES_MAX: usize = 64 << 10;
/// § A client cannot create an index with this option, but a definition that is stored or followed may have it.
const SKIP_INITIAL_SCAN: &str = "SKIPINITIALSCAN";
/// Options that save memory in Redis or skip its backfill. They are only shown in FT.INFO.
const INERT_OPTIONS: [&str; 6] = ["NOFREQS", "NOFIELDS", "NOOFFSETS", "NOHL", "MAXTEXTFIELDS", SKIP_INITIAL_SCAN];
/// In ascending order.
const DEFAULT_STOP_WORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it", "no", "not", "of",
    "on", "or", "such", "that", "the", "their", "then", "there", "these", "they", "this", "to", "was", "will", "with",
];

#[derive(Debug, Clone, PartialEq)]
pub struct Definition {
    pub name: Bytes,
    pub key_type: KeyType,
    /// Never empty. An index of all keys has the empty prefix.
    pub prefixes: Vec<Bytes>,
    pub fields: Vec<Field>,
    /// Multiplies every document's text score.
    pub score: f64,
    pub language: Language,
    /// In lower case and ascending order. `None` stands for the default list.
    pub stop_words: Option<Vec<Bytes>>,
    pub inert_options: Vec<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyType {
    Hash,
    Json,
}

impl KeyType {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Hash => "HASH",
            Self::Json => "JSON",
        }
    }
}

impl Definition {
    /// Reads the words after FT.CREATE.
    pub fn parse(words: &[&[u8]]) -> Result<Self, SearchError> {
        check_size(words)?;
        let mut arguments = Arguments(words);
        let name = arguments.value("FT.CREATE")?;
        check_limit(name.len(), NAME_BYTES_MAX, "bytes in the name of an index")?;
        let mut definition = Self {
            name: Bytes::copy_from_slice(name),
            key_type: KeyType::Hash,
            prefixes: Vec::new(),
            fields: Vec::new(),
            score: 1.0,
            language: Language::default(),
            stop_words: None,
            inert_options: Vec::new(),
        };
        while !arguments.accept("SCHEMA") {
            definition.read_option(&mut arguments)?;
        }
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Bytes::new());
        }
        definition.read_fields(arguments)
    }

    /// Reads the words after `FT.ALTER name`.
    pub fn with_fields(&self, words: &[&[u8]]) -> Result<Self, SearchError> {
        check_size(words)?;
        let mut arguments = Arguments(words);
        arguments.accept(SKIP_INITIAL_SCAN);
        if !(arguments.accept("SCHEMA") && arguments.accept("ADD")) {
            return Err(SearchError::BadArgument { option: "FT.ALTER", reason: "Expected SCHEMA ADD" });
        }
        self.clone().read_fields(arguments)
    }

    /// The words from which [`Self::parse`] makes an equal definition.
    pub fn to_words(&self) -> Vec<Bytes> {
        let mut words = vec![self.name.clone(), "ON".into(), self.key_type.name().into()];
        for (option, list) in [("PREFIX", Some(&self.prefixes)), ("STOPWORDS", self.stop_words.as_ref())] {
            if let Some(list) = list {
                words.extend([option.into(), list.len().to_string().into()]);
                words.extend_from_slice(list);
            }
        }
        words.extend(["SCORE".into(), self.score.to_string().into(), "LANGUAGE".into(), self.language.name().into()]);
        words.extend(self.inert_options.iter().map(|&option| Bytes::from(option)));
        words.push("SCHEMA".into());
        words.extend(self.fields.iter().flat_map(Field::to_words));
        words
    }

    /// Whether this definition only adds fields to `former`, and reads them as an index of `former` can.
    pub fn extends(&self, former: &Self) -> bool {
        let Some((fields, added @ [_, ..])) = self.fields.split_at_checked(former.fields.len()) else { return false };
        // Outside its schema, an index takes only what starts with `$` for a path.
        let is_readable = |field: &Field| self.key_type == KeyType::Hash || field.identifier.starts_with(b"$");
        added.iter().all(is_readable) && *former == Self { fields: fields.to_vec(), ..self.clone() }
    }

    /// Whether the definition asks to leave the existing keys out. An index covers them regardless.
    pub fn has_skip_initial_scan(&self) -> bool {
        self.inert_options.contains(&SKIP_INITIAL_SCAN)
    }

    #[must_use]
    pub fn without_skip_initial_scan(mut self) -> Self {
        self.inert_options.retain(|option| *option != SKIP_INITIAL_SCAN);
        self
    }

    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// The hash fields or JSON paths that the schema reads.
    pub fn identifiers(&self) -> impl Iterator<Item = &[u8]> {
        self.fields.iter().map(|field| &field.identifier[..])
    }

    /// The field that queries call `name`, and its position in the schema.
    pub(super) fn field(&self, name: &[u8]) -> Option<(usize, &Field)> {
        self.fields.iter().enumerate().find(|(_, field)| field.name == name)
    }

    pub(super) fn is_stop_word(&self, word: &[u8]) -> bool {
        match &self.stop_words {
            Some(list) => list.binary_search_by(|stop_word| stop_word[..].cmp(word)).is_ok(),
            None => word.len() <= 5 && DEFAULT_STOP_WORDS.binary_search_by(|stop| stop.as_bytes().cmp(word)).is_ok(),
        }
    }

    fn read_option(&mut self, arguments: &mut Arguments<'_, '_>) -> Result<(), SearchError> {
        let word = arguments.next_word().ok_or(SearchError::NoSchema)?;
        match keyword(word).as_str() {
            "ON" if arguments.accept("HASH") => self.key_type = KeyType::Hash,
            "ON" if arguments.accept("JSON") => self.key_type = KeyType::Json,
            "ON" => return Err(SearchError::BadArgument { option: "ON", reason: "Expected HASH or JSON" }),
            "PREFIX" => {
                let prefixes = arguments.counted("PREFIX")?;
                check_limit(prefixes.len(), PREFIXES_MAX, "prefixes in an index")?;
                self.prefixes = prefixes.iter().map(|prefix| Bytes::copy_from_slice(prefix)).collect();
            }
            "SCORE" => {
                self.score = arguments.number("SCORE")?;
                if !(0.0..=1.0).contains(&self.score) {
                    return Err(SearchError::BadArgument { option: "SCORE", reason: "Expected a number from 0 to 1" });
                }
            }
            "LANGUAGE" => self.language = Language::parse(arguments.value("LANGUAGE")?)?,
            "STOPWORDS" => {
                let words = arguments.counted("STOPWORDS")?;
                check_limit(words.len(), STOP_WORDS_MAX, "stop words in an index")?;
                let mut list: Vec<Bytes> = words.iter().map(|word| fold_case(word).into_owned().into()).collect();
                list.sort();
                list.dedup();
                self.stop_words = Some(list);
            }
            option @ ("FILTER" | "TEMPORARY" | "LANGUAGE_FIELD" | "SCORE_FIELD" | "PAYLOAD_FIELD" | "INDEXALL") => {
                return Err(SearchError::Unsupported(option.to_owned()));
            }
            option => {
                let known = INERT_OPTIONS.into_iter().find(|known| *known == option);
                let known = known.ok_or_else(|| SearchError::UnknownArgument(echo(word)))?;
                if !self.inert_options.contains(&known) {
                    self.inert_options.push(known);
                }
            }
        }
        Ok(())
    }

    fn read_fields(mut self, mut arguments: Arguments<'_, '_>) -> Result<Self, SearchError> {
        if arguments.0.is_empty() {
            return Err(SearchError::NoFields);
        }
        while let Some(identifier) = arguments.next_word() {
            check_limit(self.fields.len() + 1, FIELDS_MAX, "fields in an index")?;
            let field = Field::parse(identifier, self.key_type, &mut arguments)?;
            if self.field(&field.name).is_some() {
                return Err(SearchError::DuplicateField(echo(&field.name)));
            }
            self.fields.push(field);
        }
        // § The stored words spell out defaults, so they can be longer than the client's. They must parse again.
        check_size(&self.to_words())?;
        Ok(self)
    }
}

fn check_size(words: &[impl AsRef<[u8]>]) -> Result<(), SearchError> {
    let bytes = words.iter().map(|word| word.as_ref().len() + 1).sum();
    check_limit(bytes, DEFINITION_BYTES_MAX, "bytes in the definition of an index")
}
