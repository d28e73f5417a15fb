//! The arguments of a command, taken one by one. Hot path.
//!
//! No method panics on too few words, so a command's function is safe on any request and on any logged op.

use bytes::Bytes;
use kvorum_keyspace::Value;
use kvorum_protocol::{Args, OwnedArgs};

use crate::errors::WireError;
use crate::parse::number::integer_argument;

/// A value at least this long shares its log entry's memory instead of being copied under the bucket's lock. A whole
/// batch of small ops is no longer than this, so a shared value pins at most about twice its own size.
pub const SHARED_VALUE_BYTES_MIN: usize = 64 * 1024;
/// No keyword of any command is longer.
const KEYWORD_BYTES_MAX: usize = 24;

/// A cursor over the words behind a command's name. As an iterator it yields the remaining words.
#[derive(Debug, Clone)]
pub struct Argv<'a> {
    words: Args<'a>,
    next: usize,
    /// The op's body, if the words lie in one.
    body: Option<&'a Bytes>,
}

/// A word in lower case, to be matched against a command's keywords: `match keyword.as_bytes() { b"nx" => .. }`.
#[derive(Debug, Clone, Copy)]
pub struct Keyword {
    bytes: [u8; KEYWORD_BYTES_MAX],
    len: usize,
}

impl<'a> Argv<'a> {
    /// The arguments of a client's request.
    pub fn of_request(words: Args<'a>) -> Self {
        Self { words, next: 1, body: None }
    }

    /// The arguments of a logged op; `words` lie in `body` and lack the command's name.
    pub(crate) fn of_logged(words: Args<'a>, body: &'a Bytes) -> Self {
        Self { words, next: 0, body: Some(body) }
    }

    /// The arguments that [`Self::to_owned_words`] has copied.
    pub fn of_words(words: Args<'a>) -> Self {
        Self { words, next: 0, body: None }
    }

    /// A copy of the remaining words.
    pub(crate) fn to_owned_words(&self) -> OwnedArgs {
        OwnedArgs::from_words(&self.clone().collect::<Vec<_>>())
    }

    /// Skips the subcommand's word if `row_name` has one, as `object|freq` does.
    #[inline]
    pub(crate) fn behind_subcommand(self, row_name: &str) -> Self {
        Self { next: self.next + usize::from(row_name.as_bytes().contains(&b'|')), ..self }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The next word; a syntax error if there is none.
    pub fn word(&mut self) -> Result<&'a [u8], WireError> {
        self.next().ok_or(WireError::Syntax)
    }

    pub fn integer(&mut self) -> Result<i64, WireError> {
        integer_argument(self.word()?)
    }

    /// The next word as a value to store.
    pub(crate) fn value(&mut self) -> Result<Value<'a>, WireError> {
        let word = self.word()?;
        Ok(self.body.map_or(Value::Slice(word), |body| stored_value(body, word)))
    }

    /// The next word as a keyword; `None` at the end.
    pub fn keyword(&mut self) -> Option<Keyword> {
        self.next().map(Keyword::new)
    }
}

impl<'a> Iterator for Argv<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let word = self.words.get(self.next)?;
        self.next += 1;
        Some(word)
    }

    fn nth(&mut self, skipped: usize) -> Option<&'a [u8]> {
        self.next += skipped.min(self.len());
        self.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let remaining = self.words.len().saturating_sub(self.next);
        (remaining, Some(remaining))
    }
}

impl ExactSizeIterator for Argv<'_> {}

impl Keyword {
    /// A word that is too long to be a keyword becomes the empty one, which matches none.
    pub fn new(word: &[u8]) -> Self {
        let mut bytes = [0; KEYWORD_BYTES_MAX];
        let Some(start) = bytes.get_mut(..word.len()) else { return Self { bytes, len: 0 } };
        start.copy_from_slice(word);
        start.make_ascii_lowercase();
        Self { bytes, len: word.len() }
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

const COPIED_VALUE_BYTES_MAX: usize = 4 << 20;

/// `bytes`, a part of `body`, as a value to store. § A large one is shared, not copied under the bucket's lock.
#[inline]
pub fn stored_value<'a>(body: &Bytes, bytes: &'a [u8]) -> Value<'a> {
    if is_stored_as_slice(body, bytes) { Value::Shared(body.slice_ref(bytes).into()) } else { Value::Slice(bytes) }
}

/// Whether the stored value shares the memory of `body`, and so keeps all of it.
#[inline]
pub(crate) fn is_stored_as_slice(body: &[u8], bytes: &[u8]) -> bool {
    // One value of an MSET would keep all the others in memory after they are evicted.
    let is_one_of_several = || bytes.len() <= COPIED_VALUE_BYTES_MAX && body.len() - bytes.len() > bytes.len() / 4;
    bytes.len() >= SHARED_VALUE_BYTES_MIN && !is_one_of_several()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_taken_in_order_and_a_missing_one_is_a_syntax_error() {
        let request =
            OwnedArgs::from_words(&["MEMORY", "USAGE", "k", "SaMpLeS", "5", "nx-followed-by-far-too-many-letters"]);
        let mut args = Argv::of_request(request.args()).behind_subcommand("memory|usage");
        assert_eq!((args.len(), args.word()), (4, Ok(&b"k"[..])));
        assert_eq!(args.keyword().unwrap().as_bytes(), b"samples");
        assert_eq!(args.integer(), Ok(5));
        assert_eq!(args.keyword().unwrap().as_bytes(), b"");
        assert!(args.is_empty() && args.keyword().is_none());
        assert_eq!(args.integer(), Err(WireError::Syntax));
    }
}
