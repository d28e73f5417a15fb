//! Stream ids in requests and replies. Hot path.

use std::io::Write;
use std::iter::Take;

use kvorum_keyspace::types::stream::StreamId;
use kvorum_protocol::Reply;

use crate::errors::{StreamError, WireError};
use crate::parse::{Argv, count_from, parse_integer};

/// Redis reads no longer id, even if it is padded with zeros.
const ID_WORD_BYTES_MAX: usize = 127;
/// Two numbers of 20 digits and a dash.
const ID_TEXT_BYTES_MAX: usize = 41;

/// The id that XADD is asked to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewId {
    /// `*`
    Automatic,
    /// `ms-*`
    Within(u64),
    Exact(StreamId),
}

impl NewId {
    pub fn parse(word: &[u8]) -> Result<Self, WireError> {
        match word {
            b"*" => Ok(Self::Automatic),
            [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => Ok(Self::Within(parse_id(ms)?.ms)),
            _ => parse_id(word).map(Self::Exact),
        }
    }
}

/// `ms-sequence`, or `ms` with sequence number 0.
pub fn parse_id(word: &[u8]) -> Result<StreamId, WireError> {
    parse_with_default(word, 0)
}

/// Like [`parse_id`], and `-` and `+` for the smallest and the largest id.
pub fn parse_id_or_extreme(word: &[u8]) -> Result<StreamId, WireError> {
    extreme(word).map_or_else(|| parse_id(word), Ok)
}

/// The first id of a range. A leading `(` excludes the id that it precedes.
pub fn parse_start(word: &[u8]) -> Result<StreamId, WireError> {
    match word.strip_prefix(b"(") {
        Some(id) => Ok(parse_id(id)?.next().ok_or(StreamError::InvalidBound("start"))?),
        None => parse_id_or_extreme(word),
    }
}

/// The last id of a range. Without a sequence number it includes the whole millisecond.
pub fn parse_end(word: &[u8]) -> Result<StreamId, WireError> {
    match word.strip_prefix(b"(") {
        Some(id) => Ok(parse_with_default(id, u64::MAX)?.previous().ok_or(StreamError::InvalidBound("end"))?),
        None => extreme(word).map_or_else(|| parse_with_default(word, u64::MAX), Ok),
    }
}

/// Takes the `numids id...` behind IDS, without parsing the ids. Commands word the two errors differently.
pub fn take_id_words<'a>(
    args: &mut Argv<'a>,
    bad_count: StreamError,
    too_few: StreamError,
) -> Result<Take<Argv<'a>>, WireError> {
    let count = count_from(1, args.word()?).ok_or(bad_count)?;
    let words = args.clone().take(count);
    args.nth(count - 1).ok_or(too_few)?;
    Ok(words)
}

pub fn reply_id(id: StreamId, reply: &mut Reply) {
    if reply.is_discarded() {
        return;
    }
    let mut text = [0; ID_TEXT_BYTES_MAX];
    let mut available = &mut text[..];
    write!(available, "{id}").expect("every id fits");
    let len = ID_TEXT_BYTES_MAX - available.len();
    reply.bulk(&text[..len]);
}

fn extreme(word: &[u8]) -> Option<StreamId> {
    match word {
        b"-" => Some(StreamId::ZERO),
        b"+" => Some(StreamId::MAX),
        _ => None,
    }
}

fn parse_with_default(word: &[u8], sequence: u64) -> Result<StreamId, WireError> {
    let parse = || {
        let mut halves = word.splitn(2, |byte| *byte == b'-');
        let ms = parse_half(halves.next()?)?;
        Some(StreamId { ms, sequence: halves.next().map_or(Some(sequence), parse_half)? })
    };
    Ok((word.len() <= ID_WORD_BYTES_MAX).then(parse).flatten().ok_or(StreamError::InvalidId)?)
}

/// As in Redis, leading spaces, a plus sign and leading zeros are allowed.
fn parse_half(text: &[u8]) -> Option<u64> {
    match parse_integer(text) {
        Some(number) => u64::try_from(number).ok(),
        None => str::from_utf8(text.trim_ascii_start()).ok()?.parse().ok(),
    }
}
