//! GROUPBY and REDUCE. Each leader reduces its own series as it reads them, and the client's node merges the results.
//!
//! § The result does not depend on where the series lie or in which order they come: sums are exact until the end, and
//! extremes follow a total order.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_keyspace::types::time_series::{Aggregator, Direction, Tally};
use kvorum_runtime::exact_sum::ExactSum;
use serde::{Deserialize, Serialize};

use crate::families::time_series::query::{RangeQuery, Rows};

/// A reduction takes more memory than fewer samples do.
const REDUCED_COUNT_MIN: usize = 12;
/// A group looks for times with many samples once it lists so many, and again whenever the list has doubled.
const LISTED_COUNT_MIN: usize = 1024;
/// A reduction with its sums' parts, in a B-tree that may be half empty.
const REDUCTION_BYTES: usize = 2 * size_of::<(u64, Reduction)>() + 64;
const GROUP_BYTES: usize = 2 * size_of::<(Vec<u8>, FoundGroup)>();
/// A key in a list that may have doubled, without its text.
const KEY_BYTES: usize = 2 * size_of::<Bytes>();

/// The groups by the value of their label.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FoundGroups(pub(super) BTreeMap<Vec<u8>, FoundGroup>);

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct FoundGroup {
    pub keys: Vec<Bytes>,
    /// The times that many members have.
    reduced: BTreeMap<u64, Reduction>,
    /// The other samples.
    listed: Vec<(u64, f64)>,
    /// The length of `listed` after it was last searched.
    #[serde(skip)]
    searched_count: usize,
}

/// What a reducer needs to know of the values of one time.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Reduction {
    count: u64,
    extremes: Option<(f64, f64)>,
    sum: ExactSum,
    squares: ExactSum,
}

impl FoundGroups {
    /// Adds one series. Returns how much memory that has taken, which may be negative.
    pub(super) fn add(
        &mut self,
        (value, key): (&[u8], Bytes),
        samples: impl Iterator<Item = (u64, f64)>,
        reducer: Aggregator,
    ) -> isize {
        let mut named_bytes = KEY_BYTES + key.len();
        if !self.0.contains_key(value) {
            named_bytes += GROUP_BYTES + value.len();
            self.0.insert(value.to_vec(), FoundGroup::default());
        }
        let group = self.0.get_mut(value).expect("it was just added");
        let before = group.sample_bytes();
        group.keys.push(key);
        group.add(samples, reducer);
        (named_bytes + group.sample_bytes()).cast_signed() - before.cast_signed()
    }

    /// Returns how much more memory the groups take together than they took apart, which is usually negative.
    pub(super) fn merge(&mut self, other: Self, reducer: Aggregator) -> isize {
        let mut added_bytes = 0;
        for (value, other) in other.0 {
            let Some(group) = self.0.get_mut(&value) else {
                self.0.insert(value, other);
                continue;
            };
            let before = group.sample_bytes() + other.sample_bytes() + GROUP_BYTES + value.len();
            group.keys.extend(other.keys);
            for (time_ms, reduction) in other.reduced {
                group.reduced.entry(time_ms).or_default().merge(&reduction);
            }
            group.add(other.listed.into_iter(), reducer);
            added_bytes += group.sample_bytes().cast_signed() - before.cast_signed();
        }
        added_bytes
    }

    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.0.values().flat_map(|group| &group.keys)
    }
}

impl FoundGroup {
    pub fn sample_bytes(&self) -> usize {
        size_of_val(&self.listed[..]) + self.reduced.len() * REDUCTION_BYTES
    }

    /// One sample for each time at which a member has one. Each member was cut to COUNT, which loses none of the first
    /// COUNT times.
    pub fn into_rows(mut self, range: &RangeQuery, reducer: Aggregator) -> Rows {
        self.listed.sort_unstable_by_key(time_of);
        let mut samples = Vec::new();
        for simultaneous in self.listed.chunk_by(|first, second| first.0 == second.0) {
            let mut reduction = self.reduced.remove(&simultaneous[0].0).unwrap_or_default();
            simultaneous.iter().for_each(|(_, value)| reduction.add(*value, reducer));
            samples.push((simultaneous[0].0, reduction.result(reducer)));
        }
        samples.extend(self.reduced.iter().map(|(time_ms, reduction)| (*time_ms, reduction.result(reducer))));
        samples.sort_unstable_by_key(time_of);
        if range.direction == Direction::Backward {
            samples.reverse();
        }
        let (times_ms, values) = samples.into_iter().take(range.count.unwrap_or(usize::MAX)).unzip();
        Rows { width: 1, times_ms, values }
    }

    fn add(&mut self, samples: impl Iterator<Item = (u64, f64)>, reducer: Aggregator) {
        for (time_ms, value) in samples {
            match self.reduced.get_mut(&time_ms) {
                Some(reduction) => reduction.add(value, reducer),
                None => self.listed.push((time_ms, value)),
            }
        }
        if self.keys.len() >= REDUCED_COUNT_MIN && self.listed.len() >= LISTED_COUNT_MIN.max(2 * self.searched_count) {
            self.reduce_shared_times(reducer);
        }
    }

    fn reduce_shared_times(&mut self, reducer: Aggregator) {
        self.listed.sort_unstable_by_key(time_of);
        for simultaneous in self.listed.chunk_by(|first, second| first.0 == second.0) {
            if simultaneous.len() >= REDUCED_COUNT_MIN || self.reduced.contains_key(&simultaneous[0].0) {
                let reduction = self.reduced.entry(simultaneous[0].0).or_default();
                simultaneous.iter().for_each(|(_, value)| reduction.add(*value, reducer));
            }
        }
        self.listed.retain(|(time_ms, _)| !self.reduced.contains_key(time_ms));
        self.listed.shrink_to_fit();
        self.searched_count = self.listed.len();
    }
}

impl Reduction {
    fn add(&mut self, value: f64, reducer: Aggregator) {
        use Aggregator::{Avg, Max, Min, Range, StdP, StdS, Sum, VarP, VarS};
        if reducer.accepts(value) {
            self.count += 1;
            if matches!(reducer, Min | Max | Range) {
                self.widen((value, value));
            } else if matches!(reducer, Sum | Avg) {
                self.sum.add(value);
            } else if matches!(reducer, StdP | StdS | VarP | VarS) {
                self.sum.add(value);
                self.squares.add(value * value);
            }
        }
    }

    fn merge(&mut self, other: &Self) {
        self.count = self.count.saturating_add(other.count);
        other.extremes.into_iter().for_each(|extremes| self.widen(extremes));
        self.sum.merge(&other.sum);
        self.squares.merge(&other.squares);
    }

    fn widen(&mut self, (low, high): (f64, f64)) {
        let (min, max) = self.extremes.unwrap_or((low, high));
        self.extremes = Some((std::cmp::min_by(min, low, f64::total_cmp), std::cmp::max_by(max, high, f64::total_cmp)));
    }

    fn result(&self, reducer: Aggregator) -> f64 {
        let is_count = matches!(reducer, Aggregator::Count | Aggregator::CountNan | Aggregator::CountAll);
        if self.count == 0 && !is_count {
            return f64::NAN;
        } else if reducer == Aggregator::Avg {
            return self.sum.divided_by(self.count as f64);
        }
        let (value, second) = self.extremes.unwrap_or_else(|| (self.sum.total(), self.squares.total()));
        Tally { count: self.count, value, second, ..Tally::default() }.result(reducer)
    }
}

fn time_of(sample: &(u64, f64)) -> u64 {
    sample.0
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::Dice;
    use kvorum_keyspace::types::time_series::Sample;
    use kvorum_protocol::OwnedArgs;

    use super::*;
    use crate::parse::Argv;

    #[test]
    fn a_group_has_the_same_samples_however_its_series_are_divided_and_takes_little_memory() {
        let mut dice = Dice::new(3);
        let bounds = OwnedArgs::from_words(&["-", "+"]);
        let range = RangeQuery::parse_bounds(&mut Argv::of_words(bounds.args()), Direction::Forward).unwrap();
        // All series have the first 20 times, and each has a rare one.
        let mut draw_series = |_| {
            let times_ms: Vec<u64> = (0..20).chain([20 + dice.below(300) as u64]).collect();
            times_ms.into_iter().map(|time_ms| (time_ms, [f64::NAN, -2.0, 0.25, 7.0][dice.below(4)])).collect()
        };
        let all: Vec<Vec<(u64, f64)>> = (0..900).map(&mut draw_series).collect();
        for name in "sum avg min max range count countnan countall std.p std.s var.p var.s".split(' ') {
            let reducer = Aggregator::of_name(name.as_bytes()).unwrap();
            let mut tallies = BTreeMap::<u64, Tally>::new();
            for &(time_ms, value) in all.iter().flatten() {
                tallies.entry(time_ms).or_default().add(reducer, Sample { time_ms, value }, 0);
            }
            let result = |tally: &Tally| match tally.count > 0 || name.starts_with("count") {
                true => tally.result(reducer),
                false => f64::NAN,
            };
            let expected: Vec<f64> = tallies.values().map(result).collect();
            for part_len in [900, 400, 7] {
                let mut merged = FoundGroups::default();
                for series in all.chunks(part_len).rev() {
                    let mut part = FoundGroups::default();
                    let add = |one: &Vec<_>| part.add((b"g", Bytes::new()), one.iter().copied(), reducer);
                    assert!(series.iter().map(add).sum::<isize>() < 100_000);
                    merged.merge(postcard::from_bytes(&postcard::to_vec(&part).unwrap()).unwrap(), reducer);
                }
                let rows = merged.0.into_values().next().unwrap().into_rows(&range, reducer);
                assert!(rows.times_ms.iter().eq(tallies.keys()));
                assert_eq!(format!("{:?}", rows.values), format!("{expected:?}"), "{name} in parts of {part_len}");
            }
        }
    }
}
