//! The languages that have a stemmer.

use std::borrow::Cow;

use rust_stemmers::{Algorithm, Stemmer};

use super::error::{SearchError, echo};

/// Longer words are not stemmed, since a stemmer's cost grows faster than the word.
const STEMMED_BYTES_MAX: usize = 64;
const LANGUAGES: [(&str, Algorithm); 18] = [
    ("english", Algorithm::English),
    ("arabic", Algorithm::Arabic),
    ("danish", Algorithm::Danish),
    ("dutch", Algorithm::Dutch),
    ("finnish", Algorithm::Finnish),
    ("french", Algorithm::French),
    ("german", Algorithm::German),
    ("greek", Algorithm::Greek),
    ("hungarian", Algorithm::Hungarian),
    ("italian", Algorithm::Italian),
    ("norwegian", Algorithm::Norwegian),
    ("portuguese", Algorithm::Portuguese),
    ("romanian", Algorithm::Romanian),
    ("russian", Algorithm::Russian),
    ("spanish", Algorithm::Spanish),
    ("swedish", Algorithm::Swedish),
    ("tamil", Algorithm::Tamil),
    ("turkish", Algorithm::Turkish),
];
/// Redis knows these too.
const LANGUAGES_WITHOUT_STEMMER: [&str; 11] = [
    "armenian",
    "basque",
    "catalan",
    "chinese",
    "hindi",
    "indonesian",
    "irish",
    "lithuanian",
    "nepali",
    "serbian",
    "yiddish",
];

/// A position in the table of languages. The default is English.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Language(usize);

impl Language {
    pub(super) fn parse(word: &[u8]) -> Result<Self, SearchError> {
        let is_named = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        if LANGUAGES_WITHOUT_STEMMER.into_iter().any(is_named) {
            return Err(SearchError::Unsupported(format!("LANGUAGE {}", echo(word))));
        }
        LANGUAGES.iter().position(|(name, _)| is_named(name)).map(Self).ok_or(SearchError::InvalidLanguage)
    }

    pub(super) fn name(self) -> &'static str {
        LANGUAGES[self.0].0
    }

    /// The stem of a word in lower case.
    pub(super) fn stem(self, word: &[u8]) -> Cow<'_, [u8]> {
        let Some(text) = std::str::from_utf8(word).ok().filter(|text| text.len() <= STEMMED_BYTES_MAX) else {
            return Cow::Borrowed(word);
        };
        match Stemmer::create(LANGUAGES[self.0].1).stem(text) {
            Cow::Borrowed(stem) => Cow::Borrowed(stem.as_bytes()),
            Cow::Owned(stem) => Cow::Owned(stem.into_bytes()),
        }
    }
}
