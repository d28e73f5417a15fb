//! The union, intersection and difference of sorted sets. A plain set counts as a sorted set whose scores are all 1.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use kvorum_keyspace::types::set::{self, Set};
use kvorum_keyspace::types::zset::SortedSet;
use kvorum_keyspace::{Collection, ValueType};
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::spec::{check_scratch, push_scratch};

/// Looking a member up in another input, or sorting it into the result, takes about as long as copying this many bytes.
const LOOKUP_WORK_BYTES: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Union,
    Intersection,
    Difference,
}

#[derive(Debug, Clone, Copy, Default)]
pub enum Aggregate {
    #[default]
    Sum,
    Min,
    Max,
    /// The sum of the weights, whatever the scores are.
    Count,
}

/// What a request's keys hold. A key that is named many times is fetched once.
pub struct Sources<'a>(BTreeMap<&'a [u8], Source>);

enum Source {
    Missing,
    Sorted(SortedSet),
    Plain(Set),
}

/// The sources of one operation with their weights, in the order in which they are combined.
pub struct Inputs<'a> {
    operation: Operation,
    weighted: Vec<(&'a Source, f64)>,
}

/// A member of either kind of source. It dereferences to its bytes, and is compared by them.
pub enum Member<'a> {
    Sorted(&'a [u8]),
    Plain(set::Member<'a>),
}

impl<'a> Sources<'a> {
    pub fn fetch(
        keys: impl Iterator<Item = &'a [u8]>,
        mut collection_of: impl FnMut(&[u8]) -> Result<Option<Collection>, WireError>,
    ) -> Result<Self, WireError> {
        let mut sources = BTreeMap::new();
        for key in keys {
            if sources.contains_key(key) {
                continue;
            }
            let source = match collection_of(key)? {
                None => Source::Missing,
                Some(zset) if zset.value_type() == ValueType::SortedSet => Source::Sorted(zset.into()),
                Some(set) if set.value_type() == ValueType::Set => Source::Plain(set.into()),
                Some(_) => return Err(WireError::WrongType),
            };
            sources.insert(key, source);
        }
        Ok(Self(sources))
    }
}

impl<'a> Inputs<'a> {
    /// `keys` are those of `sources`, and at least one. Keys beyond `weights` have the weight 1.
    pub fn new(
        operation: Operation,
        sources: &'a Sources<'_>,
        keys: impl Iterator<Item = &'a [u8]>,
        weights: &[f64],
    ) -> Self {
        let weights = weights.iter().copied().chain(std::iter::repeat(1.0));
        let mut weighted: Vec<_> = keys.map(|key| &sources.0[key]).zip(weights).collect();
        if operation != Operation::Difference {
            // § A sum of doubles depends on the order of its terms. Ours is Redis's: smaller inputs first, and those of
            // equal size as the request names them.
            weighted.sort_by_key(|(source, _)| source.len());
        }
        Self { operation, weighted }
    }

    pub fn work_bytes(&self) -> usize {
        let walk = |(source, _): &(&Source, f64)| source.work_bytes().saturating_add(source.len() * LOOKUP_WORK_BYTES);
        match self.operation {
            Operation::Union => self.weighted.iter().map(walk).fold(0, usize::saturating_add),
            Operation::Intersection | Operation::Difference => {
                walk(&self.weighted[0]).saturating_mul(self.weighted.len())
            }
        }
    }

    /// The number of members in the result, and their bytes, found without building it. `None` if that would take far
    /// longer than the operation itself.
    pub fn measure(&self) -> Option<(usize, usize)> {
        const LOOKUPS_MAX: usize = 1 << 28;
        let add = |(len, bytes): (usize, usize), (member, _): (Member<'_>, f64)| (len + 1, bytes + member.len());
        let all_count: usize = self.weighted.iter().map(|(source, _)| source.len()).sum();
        match self.operation {
            Operation::Intersection => Some(self.intersection(Aggregate::Sum).fold((0, 0), add)),
            Operation::Difference => Some(self.difference().fold((0, 0), add)),
            Operation::Union if all_count.saturating_mul(self.weighted.len()) > LOOKUPS_MAX => None,
            Operation::Union => {
                let only_here = |index: usize| {
                    let is_later = move |member: &[u8]| {
                        self.weighted[index + 1..].iter().rev().any(|(larger, _)| larger.score(member).is_some())
                    };
                    self.weighted[index].0.members().filter(move |(member, _)| !is_later(member))
                };
                Some((0..self.weighted.len()).flat_map(only_here).fold((0, 0), add))
            }
        }
    }

    /// The result in the order of a sorted set.
    pub fn combine(&self, aggregate: Aggregate, reply: &mut Reply) -> Result<Vec<(Member<'a>, f64)>, WireError> {
        let mut members = Vec::new();
        let push = |member| push_scratch(&mut members, member, reply);
        match self.operation {
            Operation::Union => members = self.union(aggregate, reply)?,
            Operation::Intersection => self.intersection(aggregate).try_for_each(push)?,
            Operation::Difference => self.difference().try_for_each(push)?,
        }
        // § The members are distinct, so the order in which they were found leaves no trace.
        members.sort_unstable_by(|(left, left_score), (right, right_score)| {
            left_score.partial_cmp(right_score).unwrap_or(Ordering::Equal).then_with(|| left[..].cmp(&right[..]))
        });
        Ok(members)
    }

    pub fn intersection(&self, aggregate: Aggregate) -> impl Iterator<Item = (Member<'a>, f64)> {
        let (first, first_weight) = self.weighted[0];
        first.members().filter_map(move |(member, score)| {
            let add = |total, (source, weight): &(&Source, f64)| {
                Some(aggregate.of(total, aggregate.term(source.score(&member)?, *weight)))
            };
            let total = self.weighted[1..].iter().try_fold(nan_to_zero(aggregate.term(score, first_weight)), add)?;
            Some((member, total))
        })
    }

    fn union(&self, aggregate: Aggregate, reply: &mut Reply) -> Result<Vec<(Member<'a>, f64)>, WireError> {
        let member_bytes = size_of::<(Member<'_>, f64)>();
        let table_bytes = |count: usize| (count * 8 / 7).next_power_of_two() * (member_bytes + 1);
        let count_min = self.weighted.last().map_or(0, |(largest, _)| largest.len());
        check_scratch(reply, table_bytes(count_min))?;
        let mut totals = HashMap::with_capacity(count_min);
        for (source, weight) in &self.weighted {
            for (member, score) in source.members() {
                if totals.len() == totals.capacity() && !totals.contains_key(&member) {
                    check_scratch(reply, table_bytes(2 * totals.len()))?;
                }
                let score = nan_to_zero(aggregate.term(score, *weight));
                totals.entry(member).and_modify(|total| *total = aggregate.of(*total, score)).or_insert(score);
            }
        }
        check_scratch(reply, totals.len() * member_bytes)?;
        Ok(totals.into_iter().collect())
    }

    fn difference(&self) -> impl Iterator<Item = (Member<'a>, f64)> {
        let is_elsewhere = |member: &[u8]| self.weighted[1..].iter().any(|(other, _)| other.score(member).is_some());
        self.weighted[0].0.members().filter(move |(member, _)| !is_elsewhere(member))
    }
}

impl Source {
    fn len(&self) -> usize {
        match self {
            Self::Missing => 0,
            Self::Sorted(zset) => zset.len(),
            Self::Plain(set) => set.len(),
        }
    }

    fn work_bytes(&self) -> usize {
        match self {
            Self::Missing => 0,
            Self::Sorted(zset) => zset.work_bytes(zset.len()),
            Self::Plain(set) => set.work_bytes(set.len()),
        }
    }

    fn score(&self, member: &[u8]) -> Option<f64> {
        match self {
            Self::Missing => None,
            Self::Sorted(zset) => zset.score(member),
            Self::Plain(set) => set.contains(member).then_some(1.0),
        }
    }

    fn members(&self) -> Box<dyn Iterator<Item = (Member<'_>, f64)> + '_> {
        match self {
            Self::Missing => Box::new(std::iter::empty()),
            Self::Sorted(zset) => Box::new(zset.iter().map(|(member, score)| (Member::Sorted(member), score))),
            Self::Plain(set) => Box::new(set.iter().map(|member| (Member::Plain(member), 1.0))),
        }
    }
}

impl Deref for Member<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Sorted(bytes) => bytes,
            Self::Plain(member) => member,
        }
    }
}

impl PartialEq for Member<'_> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Member<'_> {}

impl Hash for Member<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl Aggregate {
    /// What one input contributes to a member's score.
    fn term(self, score: f64, weight: f64) -> f64 {
        if matches!(self, Self::Count) { weight } else { score * weight }
    }

    /// Never NaN, even if `score` is.
    fn of(self, total: f64, score: f64) -> f64 {
        match self {
            Self::Sum | Self::Count => nan_to_zero(total + score),
            Self::Min if score < total => score,
            Self::Max if score > total => score,
            Self::Min | Self::Max => total,
        }
    }
}

/// Redis counts the sum of opposite infinities, and an infinity times zero, as 0.
fn nan_to_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
