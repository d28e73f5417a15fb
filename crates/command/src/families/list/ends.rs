//! The ways in which requests and events name an end of a list.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::list::End;

use crate::errors::WireError;
use crate::parse::{Argv, Keyword};

/// `word` is in lower case.
pub fn end_of(word: &[u8]) -> Option<End> {
    match word {
        b"left" => Some(End::Left),
        b"right" => Some(End::Right),
        _ => None,
    }
}

pub fn push_event(end: End) -> Event {
    match end {
        End::Left => Event::Lpush,
        End::Right => Event::Rpush,
    }
}

pub fn pop_event(end: End) -> Event {
    match end {
        End::Left => Event::Lpop,
        End::Right => Event::Rpop,
    }
}

/// Takes LEFT or RIGHT.
pub fn parse_end(args: &mut Argv<'_>) -> Result<End, WireError> {
    end_of(Keyword::new(args.word()?).as_bytes()).ok_or(WireError::Syntax)
}

/// Takes a count whose sign says where counting starts: a negative one starts at the right end.
pub fn parse_signed_count(args: &mut Argv<'_>) -> Result<(End, usize), WireError> {
    let count = args.integer()?;
    let size = count.checked_abs().ok_or(WireError::OutOfRange { min: -i64::MAX, max: i64::MAX })?;
    Ok((if count < 0 { End::Right } else { End::Left }, usize::try_from(size).unwrap_or(usize::MAX)))
}
