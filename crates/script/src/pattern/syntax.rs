//! Reads a pattern one step at a time.
//!
//! Nothing is compiled ahead, so a pattern of any length takes no memory. It also means that a malformed part is an
//! error only if a match gets that far, as scripts know it from Lua.

#[derive(Debug, Clone, Copy, thiserror::Error)]
pub enum PatternError {
    #[error("malformed pattern (ends with '%')")]
    DanglingEscape,
    #[error("malformed pattern (missing ']')")]
    UnclosedSet,
    #[error("missing '[' after '%f' in pattern")]
    FrontierWithoutSet,
    #[error("unbalanced pattern")]
    BalancedWithoutPair,
    #[error("invalid pattern capture")]
    UnopenedCapture,
    #[error("unfinished capture")]
    UnclosedCapture,
    #[error("invalid capture index")]
    NoSuchCapture,
    #[error("too many captures")]
    TooManyCaptures,
    #[error("pattern too complex")]
    TooManyChoices,
}

#[derive(Debug, Clone, Copy)]
pub enum Step<'a> {
    /// A class without a quantifier.
    One(Class<'a>),
    /// `*`, `+` and `?`.
    Greedy { class: Class<'a>, count_min: usize, count_max: usize },
    /// `-`
    Lazy(Class<'a>),
    /// `%bxy`
    Balanced { open: u8, close: u8 },
    /// `%f[set]`
    Frontier(Class<'a>),
    /// `%1` to `%9`, counted from 0.
    Backreference(usize),
    /// The start or the end of a capture.
    Parenthesis(Parenthesis),
    /// `$` at the end of the pattern.
    EndOfText,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parenthesis {
    Open,
    Close,
    /// `()`, which captures a position.
    Empty,
}

/// A set of bytes.
#[derive(Debug, Clone, Copy)]
pub enum Class<'a> {
    Any,
    Literal(u8),
    /// The byte behind a `%`.
    Escaped(u8),
    /// `members` is the text between `[` or `[^` and `]`.
    Set {
        members: &'a [u8],
        is_negated: bool,
    },
}

impl From<PatternError> for mlua::Error {
    fn from(error: PatternError) -> Self {
        Self::runtime(error)
    }
}

/// The first step of `pattern`, and the rest. `None` at the end.
#[inline]
pub fn split_step(pattern: &[u8]) -> Result<Option<(Step<'_>, &[u8])>, PatternError> {
    Ok(Some(match pattern {
        [] => return Ok(None),
        [b'$'] => (Step::EndOfText, &[]),
        [b'(', b')', rest @ ..] => (Step::Parenthesis(Parenthesis::Empty), rest),
        [b'(', rest @ ..] => (Step::Parenthesis(Parenthesis::Open), rest),
        [b')', rest @ ..] => (Step::Parenthesis(Parenthesis::Close), rest),
        [b'%'] => return Err(PatternError::DanglingEscape),
        [b'%', b'b', open, close, rest @ ..] => (Step::Balanced { open: *open, close: *close }, rest),
        [b'%', b'b', ..] => return Err(PatternError::BalancedWithoutPair),
        [b'%', b'f', b'[', rest @ ..] => split_set(rest).map(|(set, rest)| (Step::Frontier(set), rest))?,
        [b'%', b'f', ..] => return Err(PatternError::FrontierWithoutSet),
        [b'%', b'0', ..] => return Err(PatternError::NoSuchCapture),
        [b'%', digit @ b'1'..=b'9', rest @ ..] => (Step::Backreference(usize::from(digit - b'1')), rest),
        [b'%', escaped, rest @ ..] => quantify(Class::Escaped(*escaped), rest),
        [b'[', rest @ ..] => split_set(rest).map(|(set, rest)| quantify(set, rest))?,
        [b'.', rest @ ..] => quantify(Class::Any, rest),
        [literal, rest @ ..] => quantify(Class::Literal(*literal), rest),
    }))
}

fn quantify<'a>(class: Class<'a>, pattern: &'a [u8]) -> (Step<'a>, &'a [u8]) {
    match pattern {
        [b'*', rest @ ..] => (Step::Greedy { class, count_min: 0, count_max: usize::MAX }, rest),
        [b'+', rest @ ..] => (Step::Greedy { class, count_min: 1, count_max: usize::MAX }, rest),
        [b'?', rest @ ..] => (Step::Greedy { class, count_min: 0, count_max: 1 }, rest),
        [b'-', rest @ ..] => (Step::Lazy(class), rest),
        rest => (Step::One(class), rest),
    }
}

/// `pattern` begins behind the `[`. A `]` that comes first is a member.
fn split_set(pattern: &[u8]) -> Result<(Class<'_>, &[u8]), PatternError> {
    let (body, is_negated) = pattern.strip_prefix(b"^").map_or((pattern, false), |body| (body, true));
    let mut is_escaped = false;
    for (index, byte) in body.iter().enumerate() {
        if *byte == b']' && index > 0 && !is_escaped {
            return Ok((Class::Set { members: &body[..index], is_negated }, &body[index + 1..]));
        }
        is_escaped = *byte == b'%' && !is_escaped;
    }
    Err(PatternError::UnclosedSet)
}

impl Class<'_> {
    #[inline]
    pub fn contains(self, byte: u8) -> bool {
        match self {
            Self::Any => true,
            Self::Literal(literal) => byte == literal,
            Self::Escaped(letter) => is_in_escaped(letter, byte),
            Self::Set { members, is_negated } => is_member(members, byte) != is_negated,
        }
    }

    /// The work that [`Self::contains`] takes at most.
    #[inline]
    pub fn cost(self) -> usize {
        match self {
            Self::Any | Self::Literal(_) | Self::Escaped(_) => 1,
            Self::Set { members, .. } => members.len(),
        }
    }
}

/// The manual's classes in the C locale. A capital letter means the complement, and any other byte means itself.
fn is_in_escaped(letter: u8, byte: u8) -> bool {
    let is_inside = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == letter,
    };
    is_inside == letter.is_ascii_lowercase()
}

fn is_member(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_match, rest) = match members {
            [] => return false,
            // Left over from a range that ends in an escape, as in `[a-%%]`. Lua lets it escape the closing bracket.
            [b'%'] => return byte == b']',
            [b'%', escaped, rest @ ..] => (is_in_escaped(*escaped, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [literal, rest @ ..] => (byte == *literal, rest),
        };
        if is_match {
            return true;
        }
        members = rest;
    }
}
