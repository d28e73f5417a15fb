//! Indexes as LRANGE and ZRANGE take them: 0 is the first element and -1 is the last. Hot path.

use std::ops::Range;

use crate::errors::WireError;
use crate::parse::argv::Argv;

/// A start and a stop index. Both are included in the range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ranks {
    pub start: i64,
    pub stop: i64,
}

impl Ranks {
    /// Takes the next two words.
    pub fn parse(args: &mut Argv<'_>) -> Result<Self, WireError> {
        Ok(Self { start: args.integer()?, stop: args.integer()? })
    }

    /// The ranks that exist in a collection of `len` elements; `0..0` if there are none.
    pub fn within(self, len: usize) -> Range<usize> {
        let start = rank_of(self.start, len).unwrap_or(0);
        let end = rank_of(self.stop, len).map_or(0, |stop| stop.saturating_add(1).min(len));
        if start < end { start..end } else { 0..0 }
    }
}

/// The rank that `index` stands for among `len` elements. It may lie behind the last element, and is `None` if it would
/// lie before the first.
pub fn rank_of(index: i64, len: usize) -> Option<usize> {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    if index < 0 { len.checked_sub(distance) } else { Some(distance) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_count_from_either_end_and_are_clamped() {
        for (start, stop, expected) in [
            (0, -1, 0..5),
            (1, 1, 1..2),
            (-2, 100, 3..5),
            (-100, -5, 0..1),
            (i64::MIN, i64::MAX, 0..5),
            (0, -6, 0..0),
            (3, 2, 0..0),
            (5, 9, 0..0),
            (i64::MAX, i64::MIN, 0..0),
        ] {
            assert_eq!(Ranks { start, stop }.within(5), expected, "{start} {stop}");
            assert_eq!(Ranks { start, stop }.within(0), 0..0);
        }
    }
}
