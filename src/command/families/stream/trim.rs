//! XTRIM, and the trimming options that XADD shares. Hot path.
//!
//! § With `~`, Redis removes whole nodes of its tree. Kvorum's leaves differ between replicas, so it goes by counts
//! alone: it removes all entries, or so many that the entries ever removed make whole hundreds.

use crate::command::errors::{StreamError, WireError};
use crate::command::families::stream::ids::parse_id;
use crate::command::parse::{Argv, Keyword};
use crate::command::spec::{DbMut, commands};
use crate::keyspace::Event;
use crate::keyspace::types::stream::{Stream, StreamId};
use crate::protocol::Reply;

commands! { [Stream]
    "xtrim" -4 [Write] key(1, Shrink) tips(Varies) write(233, xtrim);
}

/// Redis's default for `stream-node-max-entries`.
pub const NODE_ENTRIES: usize = 100;
const LIMIT_DEFAULT: usize = 100 * NODE_ENTRIES;

#[derive(Debug, Default)]
pub struct Trim {
    threshold: Option<Threshold>,
    is_approximate: bool,
    /// The most entries to remove; 0 means any number.
    limit: Option<usize>,
}

#[derive(Debug, Clone, Copy)]
enum Threshold {
    MaxLen(usize),
    MinId(StreamId),
}

impl Trim {
    /// Takes the arguments of `keyword`, if that is a trimming option and has any.
    pub fn parse_option(&mut self, keyword: Keyword, args: &mut Argv<'_>) -> Result<bool, WireError> {
        match keyword.as_bytes() {
            _ if Argv::is_empty(args) => return Ok(false),
            b"limit" => self.limit = Some(parse_count(args, "LIMIT")?),
            b"maxlen" | b"minid" if self.threshold.is_some() => return Err(StreamError::TwoThresholds.into()),
            name @ (b"maxlen" | b"minid") => {
                if args.len() >= 2 && matches!(args.clone().word()?, b"~" | b"=") {
                    self.is_approximate = args.word()? == b"~";
                }
                self.threshold = Some(match name {
                    b"maxlen" => Threshold::MaxLen(parse_count(args, "MAXLEN")?),
                    _ => Threshold::MinId(parse_id(args.word()?)?),
                });
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Whether the options go together.
    pub fn check(&self) -> Result<(), StreamError> {
        match self.limit {
            Some(1..) if self.threshold.is_none() => Err(StreamError::LimitWithoutThreshold),
            Some(_) if !self.is_approximate => Err(StreamError::LimitWhenExact),
            Some(_) | None => Ok(()),
        }
    }

    /// How many of the oldest entries are to go.
    pub fn count(&self, stream: &Stream) -> usize {
        let excess = match self.threshold {
            None => return 0,
            Some(Threshold::MaxLen(len)) => stream.len().saturating_sub(len),
            Some(Threshold::MinId(id)) => stream.rank_of(id),
        };
        if !self.is_approximate {
            return excess;
        }
        let count = match self.limit.unwrap_or(LIMIT_DEFAULT) {
            0 => excess,
            limit => excess.min(limit),
        };
        let removed_before = stream.figures().entries_added.cast_unsigned().wrapping_sub(stream.len() as u64);
        let beyond_node = (removed_before.wrapping_add(count as u64) % NODE_ENTRIES as u64) as usize;
        if count == stream.len() { count } else { count.saturating_sub(beyond_node) }
    }

    /// The work of freeing the entries that are to go.
    pub fn work_bytes(&self, stream: &Stream) -> usize {
        self.threshold.map_or(0, |_| stream.work_bytes(self.count(stream)))
    }
}

fn parse_count(args: &mut Argv<'_>, option: &'static str) -> Result<usize, WireError> {
    Ok(usize::try_from(args.integer()?).map_err(|_| StreamError::Negative(option))?)
}

fn xtrim(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let (key, mut trim) = (args.word()?, Trim::default());
    while let Some(keyword) = args.keyword() {
        if !trim.parse_option(keyword, &mut args)? {
            return Err(WireError::Syntax);
        }
    }
    if trim.threshold.is_none() && trim.limit == Some(0) {
        return Err(StreamError::NoThreshold.into());
    }
    trim.check()?;
    let remove = |stream: &mut Stream| {
        let count = trim.count(stream);
        stream.remove_first(count);
        Ok(count)
    };
    let removed = db.update_long(key, |stream| trim.work_bytes(stream), remove)?;
    db.notify_if(removed > 0, Event::Xtrim, key);
    reply.integer(removed as i64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::types::stream::Figures;
    use crate::keyspace::{Collection, HashSecret, MemberHasher, ValueType};

    #[test]
    fn approximate_trimming_removes_whole_hundreds_within_its_limit() {
        let mut stream = Stream::from(Collection::new(ValueType::Stream, MemberHasher::new(HashSecret([1; 4]))));
        (1..=10_250).for_each(|ms| stream.push(StreamId { ms, sequence: 0 }, ["f", "v"].iter()));
        stream.set_figures(Figures { entries_added: 10_250, ..Figures::default() });
        for (threshold, limit, expected) in [
            (Threshold::MaxLen(10_151), None, 0),
            (Threshold::MaxLen(10_150), None, 100),
            (Threshold::MinId(StreamId { ms: 300, sequence: 0 }), None, 200),
            (Threshold::MaxLen(0), Some(399), 300),
            (Threshold::MaxLen(0), None, 10_000),
            (Threshold::MaxLen(1), Some(0), 10_200),
            (Threshold::MaxLen(0), Some(0), 10_250),
        ] {
            let trim = Trim { threshold: Some(threshold), is_approximate: true, limit };
            assert_eq!(trim.count(&stream), expected, "{trim:?}");
        }
        stream.remove_first(45);
        let trim = Trim { threshold: Some(Threshold::MaxLen(10_100)), is_approximate: true, limit: None };
        assert_eq!(trim.count(&stream), 55, "the rest of the first hundred");
    }
}
