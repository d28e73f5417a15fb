//! The arguments that select a range of a sorted set, and the ranks that they come to. Hot path.

use std::ops::Range;

use kvorum_keyspace::types::zset::SortedSet;

use crate::errors::{SortedSetError, WireError};
use crate::parse::{Argv, Ranks, integer_argument, parse_lax_double};

/// What the bounds of a range are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum By {
    Rank,
    Score,
    Member,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Ascending,
    Descending,
}

/// Which options a command takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// ZRANGE.
    General,
    /// ZRANGESTORE, which lacks WITHSCORES.
    Store,
    /// A command whose name says what BYSCORE, BYLEX and REV say.
    Fixed(By, Direction),
}

#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    bounds: Bounds<'a>,
    pub direction: Direction,
    /// LIMIT's numbers. A negative offset selects nothing, and a negative count all.
    offset: i64,
    count: i64,
    pub with_scores: bool,
}

/// The lower and the upper bound.
#[derive(Debug, Clone, Copy)]
enum Bounds<'a> {
    Ranks(Ranks),
    Cuts(Cut<'a>, Cut<'a>),
}

/// A place between two members.
#[derive(Debug, Clone, Copy)]
enum Cut<'a> {
    Start,
    End,
    Score(Side, f64),
    Member(Side, &'a [u8]),
}

#[derive(Debug, Clone, Copy)]
enum Side {
    Before,
    Behind,
}

impl<'a> Selection<'a> {
    /// Parses two bounds and the options behind them.
    pub fn parse(mut args: Argv<'a>, form: Form) -> Result<Self, WireError> {
        let first = args.word()?;
        let second = args.word()?;
        let (mut by, mut direction) = match form {
            Form::General | Form::Store => (None, None),
            Form::Fixed(by, direction) => (Some(by), Some(direction)),
        };
        let mut offset = 0;
        let mut count = -1;
        let mut with_scores = false;
        while let Some(option) = args.keyword() {
            match option.as_bytes() {
                b"withscores" if form != Form::Store => with_scores = true,
                b"limit" if args.len() >= 2 => (offset, count) = (args.integer()?, args.integer()?),
                b"rev" if direction.is_none() => direction = Some(Direction::Descending),
                b"byscore" if by.is_none() => by = Some(By::Score),
                b"bylex" if by.is_none() => by = Some(By::Member),
                _ => return Err(WireError::Syntax),
            }
        }
        let by = by.unwrap_or(By::Rank);
        let direction = direction.unwrap_or(Direction::Ascending);
        let (lower, upper) = if direction == Direction::Ascending { (first, second) } else { (second, first) };
        let bounds = match by {
            // Redis lets a LIMIT with the count -1 pass, and ignores its offset.
            By::Rank if count != -1 => return Err(SortedSetError::LimitByRank.into()),
            By::Rank => Bounds::Ranks(Ranks { start: integer_argument(first)?, stop: integer_argument(second)? }),
            By::Score => Bounds::Cuts(Cut::of_score(lower, Side::Before)?, Cut::of_score(upper, Side::Behind)?),
            By::Member if with_scores => return Err(SortedSetError::ScoresByMember.into()),
            By::Member => Bounds::Cuts(Cut::of_member(lower, Side::Before)?, Cut::of_member(upper, Side::Behind)?),
        };
        Ok(Self { bounds, direction, offset, count, with_scores })
    }

    /// The selected ranks, counted from the lowest score whatever the direction.
    pub fn ranks(&self, zset: &SortedSet) -> Range<usize> {
        // `within` counts from the end of `whole` at which the direction starts.
        let (whole, within) = match self.bounds {
            Bounds::Ranks(ranks) => (0..zset.len(), ranks.within(zset.len())),
            Bounds::Cuts(lower, upper) => {
                let start = lower.rank(zset);
                let whole = start..upper.rank(zset).max(start);
                let at_most = |number: i64, max: usize| usize::try_from(number).map_or(max, |number| number.min(max));
                let skipped = at_most(self.offset, whole.len());
                let within = skipped..skipped + at_most(self.count, whole.len() - skipped);
                (whole, within)
            }
        };
        match self.direction {
            Direction::Ascending => whole.start + within.start..whole.start + within.end,
            Direction::Descending => whole.end - within.end..whole.end - within.start,
        }
    }
}

impl<'a> Cut<'a> {
    /// `inclusive` is the side of the score on which an inclusive bound lies.
    fn of_score(word: &[u8], inclusive: Side) -> Result<Self, SortedSetError> {
        let (side, text) = word.strip_prefix(b"(").map_or((inclusive, word), |text| (inclusive.opposite(), text));
        parse_lax_double(text).map(|score| Self::Score(side, score)).ok_or(SortedSetError::ScoreBound)
    }

    fn of_member(word: &'a [u8], inclusive: Side) -> Result<Self, SortedSetError> {
        match word {
            b"-" => Ok(Self::Start),
            b"+" => Ok(Self::End),
            [b'[', member @ ..] => Ok(Self::Member(inclusive, member)),
            [b'(', member @ ..] => Ok(Self::Member(inclusive.opposite(), member)),
            _ => Err(SortedSetError::MemberBound),
        }
    }

    /// How many members lie before the cut.
    fn rank(self, zset: &SortedSet) -> usize {
        match self {
            Self::Start => 0,
            Self::End => zset.len(),
            Self::Score(Side::Before, score) => zset.count_below(score),
            Self::Score(Side::Behind, score) => zset.count_up_to(score),
            Self::Member(Side::Before, bound) => zset.partition_point(|member| member < bound),
            Self::Member(Side::Behind, bound) => zset.partition_point(|member| member <= bound),
        }
    }
}

impl Side {
    fn opposite(self) -> Self {
        match self {
            Self::Before => Self::Behind,
            Self::Behind => Self::Before,
        }
    }
}
