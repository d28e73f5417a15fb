//! Compares JSON values, and matches strings against regular expressions.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use regex_lite::{Regex, RegexBuilder};

use super::work::Work;
use crate::command::errors::JsonError;
use crate::keyspace::types::json::{Kind, Node};

const PATTERN_BYTES_MAX: usize = 1024;
/// A search takes time in proportion to the compiled size, which the crate does not tell. So these limits are tried in
/// turn, and the first that is enough sets the price.
const COMPILED_BYTES: [usize; 5] = [256, 1 << 10, 4 << 10, 16 << 10, 64 << 10];
/// The size of one state. A search visits each state at most once per byte, and usually only a few of them.
const COMPILED_BYTES_PER_WORK_BYTE: usize = 32;
/// Patterns can come from the document, so there may be many.
const CACHED_COUNT_MAX: usize = 16;

/// The compiled patterns of one search, each with its work per byte of a string.
#[derive(Debug, Default)]
pub struct Patterns(BTreeMap<String, Option<(Regex, usize)>>);

impl Patterns {
    /// As in Redis, a pattern that does not compile matches nothing.
    pub fn is_match(&mut self, pattern: &str, string: &str, work: &mut Work) -> Result<bool, JsonError> {
        if !self.0.contains_key(pattern) {
            if self.0.len() == CACHED_COUNT_MAX {
                self.0.clear();
            }
            self.0.insert(pattern.to_owned(), compile(pattern, work)?);
        }
        let Some((regex, work_per_byte)) = &self.0[pattern] else { return Ok(false) };
        work.spend((string.len() + 1) * work_per_byte).map(|()| regex.is_match(string))
    }
}

/// `None` unless the two are scalars of one kind.
pub fn order(left: Node<'_>, right: Node<'_>) -> Option<Ordering> {
    match Some(left.kind()).filter(|kind| *kind == right.kind())? {
        Kind::Null | Kind::Boolean => Some(left.is_true().cmp(&right.is_true())),
        Kind::Number => left.number()?.compare(right.number()?),
        Kind::String => Some(left.string().cmp(&right.string())),
        Kind::Array | Kind::Object => None,
    }
}

/// The order of an object's members does not matter. As in Redis, 1 and 1.0 differ.
pub fn are_equal(left: Node<'_>, right: Node<'_>, work: &mut Work) -> Result<bool, JsonError> {
    work.visit(left).and_then(|()| work.visit(right))?;
    if !left.is_container() {
        return Ok(left.number() == right.number() && order(left, right) == Some(Ordering::Equal));
    }
    if left.kind() != right.kind() || left.child_count() != right.child_count() {
        return Ok(false);
    }
    for (child, mut other) in left.children().zip(right.children()) {
        work.spend(child.label.len() + other.label.len())?;
        if child.label != other.label {
            work.visit(right)?;
            let Some((_, member)) = right.member(child.label) else { return Ok(false) };
            other.node = member;
        }
        if !are_equal(child.node, other.node, work)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn compile(pattern: &str, work: &mut Work) -> Result<Option<(Regex, usize)>, JsonError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(JsonError::PathLimit(PATTERN_BYTES_MAX, "bytes in a regular expression"));
    }
    for bytes in COMPILED_BYTES {
        work.spend(bytes + 64 * pattern.len())?;
        if let Ok(regex) = RegexBuilder::new(pattern).size_limit(bytes).build() {
            return Ok(Some((regex, bytes / COMPILED_BYTES_PER_WORK_BYTE)));
        }
    }
    Ok(None)
}
