//! The words, phrases and tags of a query.

use std::borrow::Cow;

use super::parser::{Parsed, Parser};
use super::scanner::Scanner;
use super::tree::{Node, Proximity};
use crate::search::error::{SearchError, check_limit};
use crate::search::field::{Field, Flag};
use crate::search::pattern::Pattern;
use crate::search::tokens::{fold_case, unescape, word_length, words};

const TAGS_MAX: usize = 65_536;
const FUZZY_DISTANCE_MAX: usize = 3;
/// Limit on a fuzzy word, an infix or a wildcard pattern. Its length multiplies the cost of scanning all terms.
const SCANNING_PATTERN_BYTES_MAX: usize = 256;

/// Whether a word or a tag has a `*` before it and behind it.
#[derive(Clone, Copy)]
struct Stars {
    has_leading: bool,
    has_trailing: bool,
}

impl Stars {
    fn pattern(self, text: Vec<u8>) -> Result<Pattern, SearchError> {
        Ok(match (self.has_leading, self.has_trailing) {
            (false, false) => Pattern::Exact(text),
            (false, true) => Pattern::Prefix(text),
            (true, false) => Pattern::Suffix(text),
            (true, true) => Pattern::Infix(check_scanning(text)?),
        })
    }
}

impl<'a> Parser<'a> {
    /// A word, a phrase, a pattern or `*`.
    pub(super) fn term(&mut self) -> Parsed {
        if let Some(text) = self.wildcard()? {
            return Ok(Some(self.word_node(Pattern::Wildcard(check_scanning(fold_case(text).into_owned())?))));
        } else if let Some(text) = self.scanner.quoted()? {
            return self.phrase(text);
        } else if self.scanner.rest().starts_with(b"%") {
            return self.fuzzy().map(Some);
        }
        let has_leading = self.scanner.accept_adjacent("*");
        if has_leading && word_length(self.scanner.rest()) == 0 && !self.scanner.rest().starts_with(b"$") {
            return Ok(Some(Node::All));
        }
        let word = self.word()?;
        let stars = Stars { has_leading, has_trailing: self.scanner.accept_adjacent("*") };
        if word.is_empty() {
            return self.phrase(b"");
        } else if stars.has_leading || stars.has_trailing {
            return Ok(Some(self.word_node(stars.pattern(word)?)));
        } else if self.is_stop_word(&word) {
            return Ok(None);
        } else if self.options.is_verbatim {
            return Ok(Some(self.word_node(Pattern::Exact(word))));
        }
        let stem = self.options.language.unwrap_or(self.definition.language).stem(&word).into_owned();
        Ok(Some(self.word_node(Pattern::Stemmed { word, stem })))
    }

    /// The list behind `@name:{`.
    pub(super) fn tags(&mut self, name: Scanner<'_>) -> Result<Node, SearchError> {
        let position = self.field(name, "TAG")?;
        let field = position.map(|position| &self.definition.fields[position]);
        let mut patterns = Vec::new();
        loop {
            self.tag_count += 1;
            check_limit(self.tag_count, TAGS_MAX, "tags in a query")?;
            patterns.push(self.tag(field)?);
            if !self.scanner.accept("|") {
                self.scanner.expect("}")?;
                return Ok(position.map_or(Node::Nothing, |field| Node::Tags { field, patterns }));
            }
        }
    }

    fn tag(&mut self, field: Option<&Field>) -> Result<Pattern, SearchError> {
        let normalize = |tag: &[u8]| field.map_or_else(Vec::new, |field| field.normalize_tag(tag).into_owned());
        self.scanner.skip_blanks();
        if let Some(text) = self.wildcard()? {
            return Ok(Pattern::Wildcard(check_scanning(normalize(text))?));
        }
        let has_leading = self.scanner.accept_adjacent("*");
        let tag = if let Some(text) = self.scanner.quoted()? {
            unescape(text)
        } else if self.scanner.accept_adjacent("$") {
            let name = self.scanner.name()?;
            Cow::Borrowed(self.parameter(name)?)
        } else {
            Cow::Owned(self.bare_tag()?)
        };
        if tag.is_empty() && field.is_some_and(|field| !field.has(Flag::IndexEmpty)) {
            return Err(SearchError::EmptyNotIndexed);
        }
        Stars { has_leading, has_trailing: self.scanner.accept_adjacent("*") }.pattern(normalize(&tag))
    }

    /// A tag without quotes. Blanks that are not escaped count as one space inside it, and as nothing at its end.
    fn bare_tag(&mut self) -> Result<Vec<u8>, SearchError> {
        let mut tag = Vec::new();
        loop {
            let piece = self.scanner.until(b"|{}* \t\r\n");
            if piece.is_empty() {
                return tag.pop().map(|_| tag).ok_or_else(|| self.scanner.error());
            }
            tag.extend_from_slice(&unescape(piece));
            tag.push(b' ');
            self.scanner.skip_blanks();
        }
    }

    /// The pattern of `w'pattern'`, if that comes next.
    fn wildcard(&mut self) -> Result<Option<&'a [u8]>, SearchError> {
        if !self.scanner.rest().starts_with(b"w'") {
            return Ok(None);
        }
        self.scanner.offset += 1;
        self.scanner.quoted()?.map(|text| self.resolve(text)).transpose()
    }

    /// A word or a parameter, normalized. A parameter is one word, whatever punctuation it has.
    fn word(&mut self) -> Result<Vec<u8>, SearchError> {
        if self.scanner.accept_adjacent("$") {
            let name = self.scanner.name()?;
            return Ok(fold_case(self.parameter(name)?).into_owned());
        }
        Ok(fold_case(&unescape(self.scanner.word()?)).into_owned())
    }

    fn phrase(&mut self, text: &[u8]) -> Parsed {
        if text.is_empty() {
            if !self.scope.iter().any(|&field| self.definition.fields[field].has(Flag::IndexEmpty)) {
                return Err(SearchError::EmptyNotIndexed);
            }
            return Ok(Some(self.word_node(Pattern::Exact(Vec::new()))));
        }
        let mut operands = Vec::new();
        for word in words(text) {
            self.count_node()?;
            if !self.is_stop_word(&word) {
                operands.push(self.word_node(Pattern::Exact(word.into_owned())));
            }
        }
        let adjacent = Proximity { slop: Some(0), is_in_order: true };
        Ok(if operands.len() > 1 { Some(Node::And(operands, adjacent)) } else { operands.pop() })
    }

    fn fuzzy(&mut self) -> Result<Node, SearchError> {
        let distance_max = (0..FUZZY_DISTANCE_MAX).take_while(|_| self.scanner.accept("%")).count();
        self.scanner.skip_blanks();
        let letters = String::from_utf8_lossy(&check_scanning(self.word()?)?).chars().collect();
        (0..distance_max).try_for_each(|_| self.scanner.expect("%"))?;
        Ok(self.word_node(Pattern::Fuzzy { letters, distance_max }))
    }

    fn is_stop_word(&self, word: &[u8]) -> bool {
        !self.options.keeps_stop_words && self.definition.is_stop_word(word)
    }

    fn word_node(&self, pattern: Pattern) -> Node {
        Node::Word { fields: self.scope.clone(), pattern }
    }
}

fn check_scanning(text: Vec<u8>) -> Result<Vec<u8>, SearchError> {
    check_limit(text.len(), SCANNING_PATTERN_BYTES_MAX, "bytes in a fuzzy word, an infix or a wildcard pattern")?;
    Ok(text)
}
