//! The syntax of paths. Hot path.
//!
//! ```text
//! path       $ step...   or the legacy forms:   .   step...   name step...
//! step       .name   .*   [selector, ...]   .[selector, ...]        and each with .. in place of the dot
//! selector   'name'   "name"   index   start:end:stride   *   ?filter
//! filter     filter || filter   filter && filter   !filter   (filter)   operand   operand operator operand
//! operand    @ step...   $ step...   a string, a number, true, false or null
//! ```
//! This is Redis's dialect. Crates for RFC 9535 lack its legacy paths, bare names and `=~`, and cannot limit their
//! work.

use std::cmp::Ordering;

use kvorum_keyspace::types::json::{Text, TextError, quote};

use super::path::{Dialect, Filter, Operand, Operator, Path, Selector, Step};
use crate::errors::JsonError;
use crate::spec::DbMut;

pub const PATH_BYTES_MAX: usize = 16 << 10;
/// How deeply filters, parentheses and negations may nest.
const NESTING_MAX: usize = 32;

const OPERATORS: [(&str, Operator); 5] = [
    ("==", Operator::Equal),
    ("<=", Operator::Order(Ordering::is_le)),
    (">=", Operator::Order(Ordering::is_ge)),
    ("<", Operator::Order(Ordering::is_lt)),
    (">", Operator::Order(Ordering::is_gt)),
];

struct Parser<'a> {
    rest: &'a str,
    path_bytes: usize,
    nesting: usize,
    dialect: Dialect,
}

/// What a quoted string is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoted {
    Text,
    Pattern,
}

impl Path {
    /// The path of a read.
    pub fn parse(word: &[u8]) -> Result<Self, JsonError> {
        Self::parse_in(Dialect::Current, word)
    }

    pub(super) fn of_write(word: &[u8], db: &DbMut<'_, '_>) -> Result<Self, JsonError> {
        Self::parse_in(Dialect::of(db), word)
    }

    pub(super) fn parse_in(dialect: Dialect, word: &[u8]) -> Result<Self, JsonError> {
        if word.len() > PATH_BYTES_MAX {
            return Err(JsonError::PathLimit(PATH_BYTES_MAX, "bytes"));
        }
        let rest = str::from_utf8(word).map_err(|_| TextError::Encoding)?;
        let mut parser = Parser { rest, path_bytes: word.len(), nesting: 0, dialect };
        let mut steps = Vec::new();
        let is_legacy = !matches!(word, [b'$'] | [b'$', b'.' | b'[', ..]);
        if !is_legacy || word == b"." {
            parser.rest = &rest[1..];
        } else if !rest.starts_with('.') {
            steps.push(Step { is_recursive: false, selectors: parser.selectors()? });
        }
        let steps = parser.steps(steps)?;
        if parser.rest.is_empty() { Ok(Self { steps, is_legacy, dialect }) } else { Err(parser.expected("'.', '['")) }
    }
}

impl<'a> Parser<'a> {
    /// Appends to `steps` for as long as steps follow.
    fn steps(&mut self, mut steps: Vec<Step>) -> Result<Vec<Step>, JsonError> {
        loop {
            let is_recursive = self.take("..");
            if !(is_recursive || self.take(".") || self.rest.starts_with('[')) {
                return Ok(steps);
            }
            steps.push(Step { is_recursive, selectors: self.selectors()? });
        }
    }

    fn selectors(&mut self) -> Result<Vec<Selector>, JsonError> {
        if self.take("*") {
            return Ok(vec![Selector::All]);
        }
        if self.take("[") {
            let selectors = self.list(",", Self::selector)?;
            return if self.take("]") { Ok(selectors) } else { Err(self.expected("',', ']'")) };
        }
        let is_in_filter = self.nesting > 0;
        let dialect = self.dialect;
        let name = self.take_while(|letter| match letter {
            ..=' ' | '.' | '[' | ']' | '(' | ')' | '*' | ',' | '"' | '\'' => false,
            '<' | '>' | '=' | '!' | '&' | '|' => !is_in_filter,
            // Escapes need quotes.
            '\\' => dialect == Dialect::Level3,
            _ => true,
        });
        if name.is_empty() { Err(self.expected("a name, '*', '['")) } else { Ok(vec![member(name)]) }
    }

    fn selector(&mut self) -> Result<Selector, JsonError> {
        if self.take("*") {
            return Ok(Selector::All);
        }
        if self.take("?") {
            return Ok(Selector::Filter(Box::new(self.nested(Self::filter)?)));
        }
        if let Some(name) = self.string(Quoted::Text)? {
            return Ok(member(&name));
        }
        let start = self.integer()?;
        if !self.take(":") {
            return start.map(Selector::Index).ok_or_else(|| self.expected("a quoted name, an index, ':', '*', '?'"));
        }
        let start = start.unwrap_or(0);
        let end = self.integer()?.unwrap_or(i64::MAX);
        let stride = if self.take(":") { self.integer()?.unwrap_or(1) } else { 1 };
        match usize::try_from(stride) {
            Ok(stride @ 1..) => Ok(Selector::Slice { start, end, stride }),
            Ok(_) | Err(_) => Err(self.expected("a positive stride")),
        }
    }

    fn filter(&mut self) -> Result<Filter, JsonError> {
        self.list("||", |parser| parser.list("&&", Self::condition).map(Filter::All)).map(Filter::Any)
    }

    fn condition(&mut self) -> Result<Filter, JsonError> {
        if self.take("!") {
            return Ok(Filter::Not(Box::new(self.nested(Self::condition)?)));
        }
        if self.take("(") {
            let filter = self.nested(Self::filter)?;
            return if self.take(")") { Ok(filter) } else { Err(self.expected("an operator, ')'")) };
        }
        let left = self.operand()?;
        if self.take("!=") {
            return Ok(Filter::Not(Box::new(Filter::Compare(left, Operator::Equal, self.operand()?))));
        }
        if self.take("=~") {
            let pattern =
                self.string(Quoted::Pattern)?.map(|pattern| Operand::Literal(Text::of_scalar(quote(&pattern))));
            return Ok(Filter::Compare(
                left,
                Operator::Matches(self.dialect),
                pattern.map_or_else(|| self.operand(), Ok)?,
            ));
        }
        Ok(match OPERATORS.into_iter().find(|(token, _)| self.take(token)) {
            Some((_, operator)) => Filter::Compare(left, operator, self.operand()?),
            None => Filter::Exists(left),
        })
    }

    fn operand(&mut self) -> Result<Operand, JsonError> {
        if self.take("@") {
            return self.steps(Vec::new()).map(Operand::Relative);
        }
        if self.take("$") {
            return self.steps(Vec::new()).map(Operand::Absolute);
        }
        if let Some(string) = self.string(Quoted::Text)? {
            return Ok(Operand::Literal(Text::of_scalar(quote(&string))));
        }
        let word = self.take_while(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '+' | '-' | '.'));
        let literal = Text::parse(word.to_ascii_lowercase().as_bytes());
        literal.map(Operand::Literal).map_err(|_| self.expected("'@', '$', a string, a number, true, false, null"))
    }

    /// Decodes the escapes of JSON, and `\'`. A pattern keeps any other backslash, and its `\b` is a word boundary.
    fn string(&mut self, quoted: Quoted) -> Result<Option<String>, JsonError> {
        let mut letters = self.rest.trim_ascii_start().chars();
        let Some(mark @ ('"' | '\'')) = letters.next() else { return Ok(None) };
        let mut string = String::new();
        loop {
            match letters.next().ok_or_else(|| self.expected("a string with a closing quote"))? {
                '\\' if letters.as_str().starts_with(['\\', '"', '\'']) => string.extend(letters.next()),
                '\\' if self.dialect == Dialect::Current => match unescape(letters.as_str()) {
                    Some((letter, rest)) if quoted == Quoted::Text || !letters.as_str().starts_with('b') => {
                        string.push(letter);
                        letters = rest.chars();
                    }
                    Some(_) | None if quoted == Quoted::Pattern => string.push('\\'),
                    Some(_) | None => {
                        self.rest = letters.as_str();
                        return Err(self.expected("an escape sequence of JSON"));
                    }
                },
                letter if letter == mark => break,
                letter => string.push(letter),
            }
        }
        self.rest = letters.as_str();
        Ok(Some(string))
    }

    fn integer(&mut self) -> Result<Option<i64>, JsonError> {
        match self.take_while(|letter| matches!(letter, '-' | '0'..='9')) {
            "" => Ok(None),
            digits => digits.parse().map(Some).map_err(|_| self.expected("an integer of 64 bits")),
        }
    }

    fn list<T>(&mut self, separator: &str, item: fn(&mut Self) -> Result<T, JsonError>) -> Result<Vec<T>, JsonError> {
        let mut items = vec![item(self)?];
        while self.take(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn nested(&mut self, inner: fn(&mut Self) -> Result<Filter, JsonError>) -> Result<Filter, JsonError> {
        if self.nesting == NESTING_MAX {
            return Err(JsonError::PathLimit(NESTING_MAX, "nested expressions"));
        }
        self.nesting += 1;
        inner(self).inspect(|_| self.nesting -= 1)
    }

    /// Skips white space, and then the token if it follows.
    fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let start = self.rest.trim_ascii_start();
        self.rest = start.trim_start_matches(belongs);
        &start[..start.len() - self.rest.len()]
    }

    fn expected(&self, expected: &'static str) -> JsonError {
        JsonError::PathSyntax { position: self.path_bytes - self.rest.len() + 1, expected }
    }
}

/// Reads what follows a backslash, and returns the character and the rest. A surrogate pair is two escapes.
fn unescape(text: &str) -> Option<(char, &str)> {
    ["n".len(), "u0041".len(), r"ud83d\ude00".len()].into_iter().find_map(|length| {
        let (escape, rest) = text.split_at_checked(length)?;
        Some((serde_json::from_str(&format!("\"\\{escape}\"")).ok()?, rest))
    })
}

fn member(name: &str) -> Selector {
    Selector::Member([&quote(name)[..], b":"].concat())
}
