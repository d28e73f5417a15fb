//! Regular expressions in writes of feature level 3, whose classes and case folding know only ASCII.
//!
//! § Logs of release 0.3 replay through this file, so neither its results nor its charges may change.

use std::collections::BTreeMap;

use regex_lite::{Regex, RegexBuilder};

use super::patterns::check_length;
use super::work::Work;
use crate::errors::JsonError;

/// A search takes time in proportion to the compiled size, which the crate does not tell. So these limits are tried in
/// turn, and the first that is enough sets the price.
const COMPILED_BYTES: [usize; 5] = [256, 1 << 10, 4 << 10, 16 << 10, 64 << 10];
/// The size of one state. A search visits each state at most once per byte, and usually only a few of them.
const COMPILED_BYTES_PER_WORK_BYTE: usize = 32;
/// Patterns can come from the document, so there may be many.
const CACHED_COUNT_MAX: usize = 16;

/// The compiled patterns of one search, each with its work per byte of a string.
#[derive(Debug, Default)]
pub(super) struct AsciiPatterns(BTreeMap<String, Option<(Regex, usize)>>);

impl AsciiPatterns {
    /// A pattern that does not compile matches nothing.
    pub(super) fn is_match(&mut self, pattern: &str, string: &str, work: &mut Work) -> Result<bool, JsonError> {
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

fn compile(pattern: &str, work: &mut Work) -> Result<Option<(Regex, usize)>, JsonError> {
    check_length(pattern)?;
    for bytes in COMPILED_BYTES {
        work.spend(bytes + 64 * pattern.len())?;
        if let Ok(regex) = RegexBuilder::new(pattern).size_limit(bytes).build() {
            return Ok(Some((regex, bytes / COMPILED_BYTES_PER_WORK_BYTE)));
        }
    }
    Ok(None)
}
