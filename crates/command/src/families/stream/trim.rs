//! XTRIM, and the trimming options that XADD shares. Hot path.
//!
//! § With `~`, Redis removes whole nodes of its tree. Kvorum's leaves differ between replicas, so it goes by counts
//! alone: it removes all entries, or so many that the entries ever removed make whole hundreds. With DELREF or
//! ACKED, `~` only brings the limit.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::stream::{Stream, StreamId};
use kvorum_protocol::Reply;
use kvorum_runtime::feature::Formerly;

use crate::errors::{StreamError, WireError};
use crate::families::stream::delete::References;
use crate::families::stream::ids::parse_id;
use crate::parse::{Argv, Keyword};
use crate::spec::{DbMut, commands};

commands! { [Stream]
    "xtrim" -4 [Write] key(1, Shrink) tips(Varies) counted_write(233, xtrim, 3) by_request(0, 1) plain(Walking)
        touches(StreamEnds) is(TrimsStream);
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
    references: Option<References>,
}

#[derive(Debug, Clone, Copy)]
enum Threshold {
    MaxLen(usize),
    MinId(StreamId),
}

impl Trim {
    /// Takes the arguments of `keyword`, if that is a trimming option and has those that it needs.
    pub fn parse_option(
        &mut self,
        keyword: Keyword,
        args: &mut Argv<'_>,
        db: &DbMut<'_, '_>,
    ) -> Result<bool, WireError> {
        if let (None, Some(references)) = (self.references, References::of_option(keyword)) {
            db.refuse_formerly(Formerly::NoRedis8Options)?;
            self.references = Some(references);
            return Ok(true);
        }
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

    /// Trims the stream, and returns how many entries it has lost.
    pub fn apply(&self, stream: &mut Stream) -> usize {
        let count = self.count(stream);
        match self.references.unwrap_or_default() {
            _ if count == 0 => (),
            References::Keep => (),
            References::Delete => acknowledge_first(stream, count),
            References::Await => return self.remove_acknowledged(stream, count),
        }
        stream.remove_first(count);
        count
    }

    /// Removes the oldest entries that no group awaits, at most `count_max` of them.
    fn remove_acknowledged(&self, stream: &mut Stream, count_max: usize) -> usize {
        let delivered = stream.groups().map(|(_, group)| stream.ranks_after(group.last_id).start);
        let end = if let Some(Threshold::MinId(id)) = self.threshold { stream.rank_of(id) } else { stream.len() };
        let end = delivered.fold(end, usize::min);
        // The entries ahead of every pending id go in one step.
        let first_pending = stream.groups().filter_map(|(_, group)| stream.pending_from(&group, StreamId::ZERO).next());
        let leading = first_pending.map(|pending| stream.rank_of(pending.id)).fold(end.min(count_max), usize::min);
        stream.remove_first(leading);
        let mut removed = leading;
        let mut awaited = 0;
        while removed < count_max && removed + awaited < end {
            let id = stream.id_at(awaited).expect("the rank is within the stream");
            if !stream.is_awaited(id) && stream.remove(id) { removed += 1 } else { awaited += 1 }
        }
        removed
    }

    /// How many entries are to go, if no group awaits them.
    fn count(&self, stream: &Stream) -> usize {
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
        if self.references.unwrap_or_default() != References::Keep {
            return count;
        }
        let removed_before = stream.figures().entries_added.cast_unsigned().wrapping_sub(stream.len() as u64);
        let beyond_node = (removed_before.wrapping_add(count as u64) % NODE_ENTRIES as u64) as usize;
        if count == stream.len() { count } else { count.saturating_sub(beyond_node) }
    }

    /// The work of freeing the entries that are to go.
    pub fn work_bytes(&self, stream: &Stream) -> usize {
        let count = self.count(stream);
        match self.references.unwrap_or_default() {
            _ if count == 0 => 0,
            References::Keep => stream.work_bytes(count),
            references @ (References::Delete | References::Await) => {
                let pending_counts =
                    stream.groups().map(|(_, group)| stream.pending_from(&group, StreamId::ZERO).len());
                let passed = if references == References::Await { pending_counts.sum() } else { 0 };
                stream.work_bytes(count).saturating_add(references.work_bytes(stream, count + passed))
            }
        }
    }
}

/// Acknowledges the oldest `count` entries in every group.
fn acknowledge_first(stream: &mut Stream, count: usize) {
    let first_id = stream.extent().first_id;
    let last_id = stream.id_at(count - 1);
    for group in stream.groups().map(|(_, group)| group).collect::<Vec<_>>() {
        let mut start = Some(first_id);
        while let Some(pending) = start.and_then(|start| stream.pending_from(&group, start).next())
            && Some(pending.id) <= last_id
        {
            if stream.entry(pending.id).is_some() {
                stream.acknowledge(&group, pending.id);
            }
            start = pending.id.next();
        }
    }
}

fn parse_count(args: &mut Argv<'_>, option: &'static str) -> Result<usize, WireError> {
    Ok(usize::try_from(args.integer()?).map_err(|_| StreamError::Negative(option))?)
}

fn xtrim(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let mut trim = Trim::default();
    while let Some(keyword) = args.keyword() {
        if !trim.parse_option(keyword, &mut args, db)? {
            return Err(WireError::Syntax);
        }
    }
    if trim.threshold.is_none() && trim.limit.unwrap_or(0) == 0 {
        return Err(StreamError::NoThreshold.into());
    }
    trim.check()?;
    let removed = db.update_long(key, |stream| trim.work_bytes(stream), |stream| Ok(trim.apply(stream)))?;
    db.notify_if(removed > 0, Event::Xtrim, key);
    reply.integer(removed as i64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::types::stream::Figures;
    use kvorum_keyspace::{Collection, HashSecret, MemberHasher, ValueType};

    use super::*;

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
            let trim = Trim { threshold: Some(threshold), is_approximate: true, limit, references: None };
            assert_eq!(trim.count(&stream), expected, "{trim:?}");
        }
        stream.remove_first(45);
        let trim = Trim { threshold: Some(Threshold::MaxLen(10_100)), is_approximate: true, ..Trim::default() };
        assert_eq!(trim.count(&stream), 55, "the rest of the first hundred");
    }
}
