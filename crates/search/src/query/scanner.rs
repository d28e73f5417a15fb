//! Reads the pieces of a query's text. What a byte means depends on the brackets around it, so the parser asks for the
//! kind of piece that it expects.

use super::tree::Dialect;
use crate::error::{SearchError, echo};
use crate::tokens::word_length;

/// The punctuation that has a meaning outside brackets. Other punctuation only separates words.
const OPERATORS: &[u8] = b"()[]{}|-~@$*%\"':;";
const NEAR_BYTES_MAX: usize = 32;

#[derive(Clone, Copy)]
pub(super) struct Scanner<'a> {
    text: &'a [u8],
    /// The offset of the last apostrophe that can close a quotation, or 0. It is found once, because every level of
    /// nesting may look at the same opening apostrophe.
    last_apostrophe: usize,
    pub offset: usize,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a [u8], dialect: Dialect) -> Self {
        let mut ahead = Self { text, last_apostrophe: 0, offset: 0 };
        while dialect == Dialect::Two && ahead.offset < text.len() {
            ahead.until(b"'");
            if ahead.accept_adjacent("'") {
                ahead.last_apostrophe = ahead.offset - 1;
            }
        }
        Self { offset: 0, ..ahead }
    }

    pub(super) fn rest(&self) -> &'a [u8] {
        &self.text[self.offset..]
    }

    pub(super) fn error(&self) -> SearchError {
        // At the end of the query, the error shows what came last.
        let start = if self.rest().is_empty() { self.offset.saturating_sub(NEAR_BYTES_MAX) } else { self.offset };
        let near = &self.text[start..self.text.len().min(start + NEAR_BYTES_MAX)];
        SearchError::Syntax { offset: self.offset, near: echo(near) }
    }

    pub(super) fn skip_blanks(&mut self) {
        self.offset = self.text.len() - self.rest().trim_ascii_start().len();
    }

    /// Skips to the next word or operator, and returns its first byte.
    pub(super) fn peek(&mut self) -> Option<u8> {
        loop {
            let rest = self.rest();
            let byte = *rest.first()?;
            let starts_word = word_length(&rest[..rest.len().min(2)]) > 0;
            // These start a name or a quotation only if one follows.
            let is_stray = match byte {
                b'@' | b'$' => word_length(&rest[1..rest.len().min(3)]) == 0,
                b'\'' => self.follows_word() || !self.starts_quotation(),
                _ => false,
            };
            if starts_word || rest.starts_with(b"=>") || (OPERATORS.contains(&byte) && !is_stray) {
                return Some(byte);
            }
            self.offset += 1;
        }
    }

    /// Dialect 1 has no single quotes, and in dialect 2 an apostrophe quotes only if a second one follows.
    pub(super) fn starts_quotation(&self) -> bool {
        self.rest().starts_with(b"\"") || (self.rest().starts_with(b"'") && self.offset < self.last_apostrophe)
    }

    /// Skips `token`, in either case, if it comes next with no blank before it.
    pub(super) fn accept_adjacent(&mut self, token: &str) -> bool {
        let is_next = self.rest().get(..token.len()).is_some_and(|next| next.eq_ignore_ascii_case(token.as_bytes()));
        self.offset += if is_next { token.len() } else { 0 };
        is_next
    }

    pub(super) fn accept(&mut self, token: &str) -> bool {
        self.skip_blanks();
        self.accept_adjacent(token)
    }

    /// Skips the tokens only if all of them come next.
    pub(super) fn accept_all(&mut self, tokens: &[&str]) -> bool {
        let mut ahead = *self;
        let are_next = tokens.iter().all(|token| ahead.accept(token));
        if are_next {
            *self = ahead;
        }
        are_next
    }

    pub(super) fn expect(&mut self, token: &str) -> Result<(), SearchError> {
        if self.accept(token) { Ok(()) } else { Err(self.error()) }
    }

    /// The word that starts here, with its escapes. A number is one word, including its sign, fraction and exponent.
    pub(super) fn word(&mut self) -> Result<&'a [u8], SearchError> {
        self.take(word_length(self.rest()).max(self.number_length()))
    }

    /// The name of a field or a parameter, with its escapes.
    pub(super) fn name(&mut self) -> Result<&'a [u8], SearchError> {
        self.take(word_length(self.rest()))
    }

    /// The length of the decimal number that starts here, or 0.
    pub(super) fn number_length(&self) -> usize {
        let rest = self.rest();
        let digits = |start: usize| rest[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let sign = usize::from(rest.starts_with(b"-"));
        let mut length = sign + digits(sign);
        if length == sign {
            return 0;
        }
        if rest.get(length) == Some(&b'.') && digits(length + 1) > 0 {
            length += 1 + digits(length + 1);
        }
        if let [b'e' | b'E', exponent @ ..] = &rest[length..] {
            let start = length + 1 + usize::from(exponent.starts_with(b"-"));
            if digits(start) > 0 {
                length = start + digits(start);
            }
        }
        if word_length(&rest[length..]) > 0 { 0 } else { length }
    }

    /// The text between quotes, with its escapes, if a quotation starts here.
    pub(super) fn quoted(&mut self) -> Result<Option<&'a [u8]>, SearchError> {
        let Some(&quote) = self.rest().first().filter(|_| self.starts_quotation()) else { return Ok(None) };
        let start = *self;
        self.offset += 1;
        let text = self.until(&[quote]);
        self.take(1).map_err(|_| start.error())?;
        Ok(Some(text))
    }

    /// The text up to the first of `ends` that is not escaped, or else all of the rest.
    pub(super) fn until(&mut self, ends: &[u8]) -> &'a [u8] {
        let rest = self.rest();
        let mut length = 0;
        while let Some(byte) = rest.get(length).filter(|byte| !ends.contains(byte)) {
            length = rest.len().min(length + 1 + usize::from(*byte == b'\\'));
        }
        self.offset += length;
        &rest[..length]
    }

    fn follows_word(&self) -> bool {
        word_length(&self.text[self.offset.saturating_sub(1)..self.offset]) > 0
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], SearchError> {
        let taken = self.rest().get(..length).filter(|_| length > 0).ok_or_else(|| self.error())?;
        self.offset += length;
        Ok(taken)
    }
}
