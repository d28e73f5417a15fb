//! Key specifications: which words of a request are keys, and what the command does to them. Hot path.
//!
//! The model is that of Redis 7: <https://redis.io/docs/latest/develop/reference/key-specs/>.

use std::iter::StepBy;
use std::ops::Range;

use kvorum_protocol::Args;

use crate::parse::parse_integer;

/// Indexes of words, ascending.
pub type Positions = StepBy<Range<usize>>;

/// The words that are keys: `first`, then every `step`-th up to `last`. All zero: no keys. A negative `last` counts
/// from the end: -1 is the last word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyRange {
    pub first: i16,
    pub last: i16,
    pub step: i16,
}

/// One run of keys in a request.
#[derive(Debug, Clone, Copy)]
pub struct KeySpec {
    pub notes: Option<&'static str>,
    pub flags: &'static [KeyFlag],
    pub begin: KeyBegin,
    pub find: KeyFind,
    /// What one request does to the keys, where that depends on its options.
    pub access_of: Option<fn(&Args<'_>) -> Access>,
    /// Finds the first key, if any, where `begin` only approximates the command's syntax for clients.
    pub index_of: Option<fn(&Args<'_>) -> Option<usize>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyFlag {
    ReadOnly,
    ReadWrite,
    Overwrite,
    Remove,
    Access,
    Update,
    Insert,
    Delete,
    NotKey,
    VariableFlags,
}

/// What a command does to a key: the combinations of [`KeyFlag`]s that occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Looks at the key without revealing its value (STRLEN).
    Peek,
    /// The word is no key, but routes the request like one (SPUBLISH).
    Route,
    /// Reveals the value (GET).
    Read,
    /// Reveals the value and changes it (INCR).
    Update,
    /// Changes the value without revealing it (SETRANGE).
    Edit,
    /// Only adds to the value (APPEND).
    Grow,
    /// Reveals the value and adds to it (PFMERGE).
    Merge,
    /// Reveals the value and changes only its encoding (PFDEBUG).
    Convert,
    /// Removes parts of the value without revealing them (LTRIM).
    Shrink,
    /// Reveals the value and deletes it (GETDEL).
    Take,
    /// Overwrites the value (MSET).
    Replace,
    /// Writes a key that does not exist (SETNX).
    Create,
    /// Deletes the key without revealing its value (DEL).
    Delete,
}

/// Where the search for keys begins.
#[derive(Debug, Clone, Copy)]
pub enum KeyBegin {
    /// At the word with this index.
    Index(i16),
    /// Behind the first `keyword` at or after the index `from`. Without the keyword there are no keys.
    Keyword { keyword: &'static str, from: i16 },
}

/// Which words are keys, counted from where the search begins.
#[derive(Debug, Clone, Copy)]
pub enum KeyFind {
    /// Every `step`-th word up to `last`, which counts from the request's end when negative. A `limit` above 1 keeps
    /// only that part of the remaining words: with 2, the first half.
    Range { last: i16, step: i16, limit: i16 },
    /// The first word is the number of keys. They follow it, one every `step` words.
    Counted { step: i16 },
}

impl KeyRange {
    pub const NONE: Self = Self { first: 0, last: 0, step: 0 };

    /// The one range that covers the leading specifications with fixed positions, and whether those are all.
    pub fn covering(specs: &[KeySpec]) -> (Self, bool) {
        let mut range = Self::NONE;
        for spec in specs {
            let (KeyBegin::Index(first), KeyFind::Range { last, step, limit: 0 }) = (spec.begin, spec.find) else {
                return (range, false);
            };
            let last = if last < 0 { last } else { first + last };
            if range == Self::NONE {
                range = Self { first, last, step };
            } else if (range.step, step, range.last + 1) == (1, 1, first) {
                range.last = last;
            } else {
                return (range, false);
            }
        }
        (range, true)
    }

    /// The range's words in a request of `word_count` words.
    #[inline]
    pub fn positions(self, word_count: usize) -> Positions {
        let end = match self.last {
            _ if self.first == 0 => 0,
            last @ 0.. => index(last) + 1,
            last => (word_count + 1).saturating_sub(index(last)),
        };
        (index(self.first)..end.min(word_count)).step_by(index(self.step).max(1))
    }
}

impl KeySpec {
    /// The keys of this run in a request; `None` if the request's count of keys is malformed or too large.
    pub fn positions(&self, args: &Args<'_>) -> Option<Positions> {
        let begin = match (self.index_of, self.begin) {
            (Some(index_of), _) => index_of(args).unwrap_or(args.len()),
            (None, KeyBegin::Index(at)) => index(at),
            (None, KeyBegin::Keyword { keyword, from }) => {
                let is_keyword = |at: &usize| args[*at].eq_ignore_ascii_case(keyword.as_bytes());
                (index(from)..args.len()).find(is_keyword).map_or(args.len(), |at| at + 1)
            }
        };
        match self.find {
            KeyFind::Range { last, step, limit } => {
                let remaining = args.len().saturating_sub(begin);
                let span = match last {
                    0.. => index(last) + 1,
                    _ => (remaining / index(limit).max(1) + 1).saturating_sub(index(last)),
                };
                Some((begin..begin + span.min(remaining)).step_by(index(step)))
            }
            KeyFind::Counted { step } => {
                let count = usize::try_from(parse_integer(args.get(begin)?)?).ok()?;
                let end = count.checked_mul(index(step))?.checked_add(begin + 1)?;
                (end <= args.len()).then(|| (begin + 1..end).step_by(index(step)))
            }
        }
    }

    /// What this request does to the keys, for `COMMAND GETKEYSANDFLAGS`.
    pub fn flags_for(&self, args: &Args<'_>) -> &'static [KeyFlag] {
        self.access_of.map_or(self.flags, |access_of| access_of(args).flags())
    }
}

fn index(number: i16) -> usize {
    usize::from(number.unsigned_abs())
}

impl Access {
    pub fn flags(self) -> &'static [KeyFlag] {
        match self {
            Self::Peek => &[KeyFlag::ReadOnly],
            Self::Route => &[KeyFlag::NotKey],
            Self::Read => &[KeyFlag::ReadOnly, KeyFlag::Access],
            Self::Update => &[KeyFlag::ReadWrite, KeyFlag::Access, KeyFlag::Update],
            Self::Edit => &[KeyFlag::ReadWrite, KeyFlag::Update],
            Self::Grow => &[KeyFlag::ReadWrite, KeyFlag::Insert],
            Self::Merge => &[KeyFlag::ReadWrite, KeyFlag::Access, KeyFlag::Insert],
            Self::Convert => &[KeyFlag::ReadWrite, KeyFlag::Access],
            Self::Shrink => &[KeyFlag::ReadWrite, KeyFlag::Delete],
            Self::Take => &[KeyFlag::ReadWrite, KeyFlag::Access, KeyFlag::Delete],
            Self::Replace => &[KeyFlag::Overwrite, KeyFlag::Update],
            Self::Create => &[KeyFlag::Overwrite, KeyFlag::Insert],
            Self::Delete => &[KeyFlag::Remove, KeyFlag::Delete],
        }
    }
}

impl KeyFlag {
    pub fn text(self) -> &'static str {
        match self {
            Self::ReadOnly => "RO",
            Self::ReadWrite => "RW",
            Self::Overwrite => "OW",
            Self::Remove => "RM",
            Self::Access => "access",
            Self::Update => "update",
            Self::Insert => "insert",
            Self::Delete => "delete",
            Self::NotKey => "not_key",
            Self::VariableFlags => "variable_flags",
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;

    fn keys(begin: KeyBegin, find: KeyFind, request: &str) -> Option<String> {
        let words: Vec<&str> = request.split(' ').collect();
        let spec = KeySpec { notes: None, flags: &[], begin, find, access_of: None, index_of: None };
        let positions = spec.positions(&OwnedArgs::from_words(&words).args())?;
        Some(positions.map(|position| words[position]).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_count_says_how_many_keys_follow() {
        let counted = |step, request| keys(KeyBegin::Index(1), KeyFind::Counted { step }, request);
        assert_eq!(counted(1, "zunion 2 a b WITHSCORES").unwrap(), "a b");
        assert_eq!(counted(2, "msetex 2 a 1 b 2 NX").unwrap(), "a b");
        assert_eq!(counted(1, "eval 0 a").unwrap(), "");
        for request in ["msetex 2 a 1 b", "msetex -1 a 1", "msetex x a 1", "msetex 9223372036854775807 a 1", "msetex"] {
            assert_eq!(counted(2, request), None, "{request}");
        }
    }

    #[test]
    fn a_keyword_says_where_keys_begin() {
        let after = |keyword, last, limit, request| {
            keys(KeyBegin::Keyword { keyword, from: 1 }, KeyFind::Range { last, step: 1, limit }, request).unwrap()
        };
        assert_eq!(after("STREAMS", -1, 2, "xread COUNT 2 streams a b 0 0"), "a b");
        assert_eq!(after("STREAMS", -1, 2, "xread COUNT 2 streams"), "");
        assert_eq!(after("STORE", 0, 0, "sort a STORE b ALPHA"), "b");
        assert_eq!(after("STORE", 0, 0, "sort a ALPHA"), "");
    }

    #[test]
    fn a_range_may_end_before_the_last_word() {
        let range = KeyFind::Range { last: -2, step: 1, limit: 0 };
        assert_eq!(keys(KeyBegin::Index(1), range, "blpop a b 0").unwrap(), "a b");
    }
}
