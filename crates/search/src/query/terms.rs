//! The words, phrases and tags of a query.

use super::parser::{Parsed, Parser};
use super::scanner::Scanner;
use super::tree::{Dialect, Node, Proximity};
use crate::error::{SearchError, check_limit};
use crate::field::{Field, Flag};
use crate::pattern::Pattern;
use crate::tokens::{fold_case, normalize, unescape, unescape_tag, words};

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
        } else if self.scanner.rest().starts_with(b"%") {
            return self.fuzzy().map(Some);
        }
        let has_leading = self.scanner.accept_adjacent("*");
        let mut start = self.scanner;
        let is_parameter = self.scanner.rest().starts_with(b"$");
        if has_leading && !is_parameter && !start.starts_quotation() && { start }.word().is_err() {
            return Ok(Some(Node::All));
        }
        let word = self.word()?;
        let stars = Stars { has_leading, has_trailing: self.scanner.accept_adjacent("*") };
        if word.is_empty() {
            return self.phrase(b"");
        } else if stars.has_leading || stars.has_trailing {
            return Ok(Some(self.word_node(stars.pattern(word)?)));
        } else if let Some(text) = start.quoted()? {
            return self.phrase(text);
        } else if !is_parameter && self.is_stop_word(&word) {
            return Ok(None);
        } else if self.options.is_verbatim {
            return Ok(Some(self.word_node(Pattern::Exact(word))));
        }
        let stem = self.options.language.unwrap_or(self.definition.language).stem(&word).into_owned();
        Ok(Some(self.word_node(Pattern::Stemmed { word, stem })))
    }

    /// Whether a word comes next that is neither a stop word, a prefix nor the name of a function.
    pub(super) fn is_at_plain_word(&mut self) -> bool {
        self.scanner.peek();
        let mut ahead = self.scanner;
        !ahead.accept_all(&["ismissing", "(", "@"])
            && ahead.word().is_ok_and(|word| !self.is_stop_word(&normalize(word)))
            && !ahead.accept_adjacent("*")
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
        // Apostrophes that quote nothing are ignored around a tag.
        if !self.scanner.starts_quotation() {
            self.scanner.accept_adjacent("'");
        }
        let has_leading = self.scanner.accept("*");
        let tag = self.tag_text()?;
        let has_trailing = self.scanner.accept("*");
        self.scanner.accept("'");
        if tag.is_empty() && field.is_some_and(|field| !field.has(Flag::IndexEmpty)) {
            return Err(SearchError::EmptyNotIndexed);
        }
        Stars { has_leading, has_trailing }.pattern(normalize(&tag))
    }

    /// The words, quotations and parameters of one tag, joined by single spaces.
    fn tag_text(&mut self) -> Result<Vec<u8>, SearchError> {
        let mut tag = Vec::new();
        loop {
            if let Some(text) = self.literal()? {
                tag.extend(unescape_tag(text));
            } else {
                let piece = self.scanner.until(b"|{}* \t\r\n");
                let piece = piece.strip_prefix(b"'").unwrap_or(piece);
                let piece = piece.strip_suffix(b"'").filter(|rest| !rest.ends_with(b"\\")).unwrap_or(piece);
                if piece.is_empty() {
                    return tag.pop().map(|_| tag).ok_or_else(|| self.scanner.error());
                }
                tag.extend_from_slice(&unescape(piece));
            }
            tag.push(b' ');
            self.scanner.skip_blanks();
        }
    }

    /// The pattern of `w'pattern'`, if that comes next.
    fn wildcard(&mut self) -> Result<Option<&'a [u8]>, SearchError> {
        if self.options.dialect == Dialect::One || !self.scanner.rest().starts_with(b"w") {
            return Ok(None);
        }
        let mut ahead = self.scanner;
        ahead.offset += 1;
        let Some(text) = ahead.quoted()? else { return Ok(None) };
        self.scanner = ahead;
        self.resolve(text).map(Some)
    }

    /// The text of a parameter or a quotation, with its escapes, if either comes next.
    fn literal(&mut self) -> Result<Option<&'a [u8]>, SearchError> {
        if !self.scanner.accept_adjacent("$") {
            return self.scanner.quoted();
        }
        let name = self.scanner.name()?;
        self.parameter(name).map(Some)
    }

    /// A word, normalized. A parameter or a quotation is one word, whatever punctuation it has.
    fn word(&mut self) -> Result<Vec<u8>, SearchError> {
        Ok(normalize(self.literal()?.map_or_else(|| self.scanner.word(), Ok)?).into_owned())
    }

    /// A phrase of stop words is not left out, as they would be: it matches nothing.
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
        Ok(Some(if operands.len() > 1 {
            Node::And(operands, adjacent)
        } else {
            operands.pop().unwrap_or(Node::Nothing)
        }))
    }

    fn fuzzy(&mut self) -> Result<Node, SearchError> {
        let distance_max = (0..FUZZY_DISTANCE_MAX).take_while(|_| self.scanner.accept("%")).count();
        self.scanner.peek();
        let letters = String::from_utf8_lossy(&check_scanning(self.word()?)?).chars().collect();
        self.scanner.peek();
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
