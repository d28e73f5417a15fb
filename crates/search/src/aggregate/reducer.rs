//! The reducers of `GROUPBY`, and the state that each keeps for a group.
//!
//! Every reducer is exact. Only those that need all distinct values, and `QUANTILE`, keep more than a few figures.

use std::collections::BTreeSet;

use kvorum_runtime::exact_sum::ExactSum;
use serde::{Deserialize, Serialize};

use super::error::AggregateError;
use super::fold::Rank;
use super::limits::Meter;
use super::value::{Direction, Value, parse_number};
use crate::SearchError;
use crate::error::echo;

#[derive(Debug)]
pub(super) enum Reducer {
    Count,
    CountDistinct(usize),
    ToList(usize),
    FirstValue {
        column: usize,
        by: Option<(usize, Direction)>,
    },
    /// Skips the values that are not numbers.
    Statistic(usize, Statistic),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Statistic {
    Sum,
    Min,
    Max,
    Average,
    StandardDeviation,
    Quantile(f64),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum State {
    Count(u64),
    Distinct(BTreeSet<Value>),
    First(Option<Box<First>>),
    Extreme(f64),
    Sums(Box<Sums>),
    Numbers(Vec<f64>),
}

/// The row that is first so far.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct First {
    by: Value,
    rank: Rank,
    value: Value,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Sums {
    count: u64,
    sum: ExactSum,
    squares: ExactSum,
}

impl Reducer {
    /// `resolve` returns the column of a property.
    pub fn parse(
        name: &[u8],
        arguments: &[&[u8]],
        mut resolve: impl FnMut(&[u8]) -> Result<usize, SearchError>,
    ) -> Result<Self, SearchError> {
        let bad = |expected| SearchError::from(AggregateError::BadArguments { option: "REDUCE", expected });
        let mut only_column = || if let [property] = arguments { resolve(property) } else { Err(bad("one property")) };
        Ok(match &name.to_ascii_uppercase()[..] {
            b"COUNT" if arguments.is_empty() => Self::Count,
            b"COUNT" => return Err(bad("no arguments for COUNT")),
            b"COUNT_DISTINCT" | b"COUNT_DISTINCTISH" => Self::CountDistinct(only_column()?),
            b"TOLIST" => Self::ToList(only_column()?),
            b"SUM" => Self::Statistic(only_column()?, Statistic::Sum),
            b"MIN" => Self::Statistic(only_column()?, Statistic::Min),
            b"MAX" => Self::Statistic(only_column()?, Statistic::Max),
            b"AVG" => Self::Statistic(only_column()?, Statistic::Average),
            b"STDDEV" => Self::Statistic(only_column()?, Statistic::StandardDeviation),
            b"QUANTILE" => {
                let bad = bad("a property and a quantile from 0 to 1");
                let [property, quantile] = arguments else { return Err(bad) };
                let quantile = parse_number(quantile).filter(|quantile| (0.0..=1.0).contains(quantile)).ok_or(bad)?;
                Self::Statistic(resolve(property)?, Statistic::Quantile(quantile))
            }
            b"FIRST_VALUE" => {
                let bad = bad("property [BY property [ASC|DESC]]");
                let by = match arguments {
                    [_] => None,
                    [_, by, key, direction @ ..] if by.eq_ignore_ascii_case(b"BY") && direction.len() <= 1 => {
                        let direction = direction.first().map_or(Some(Direction::Ascending), |w| Direction::parse(w));
                        Some((resolve(key)?, direction.ok_or(bad)?))
                    }
                    _ => return Err(bad),
                };
                Self::FirstValue { column: resolve(arguments[0])?, by }
            }
            _ => return Err(AggregateError::UnknownReducer(echo(name)).into()),
        })
    }

    /// The state of a group without rows.
    pub fn begin(&self) -> State {
        match self {
            Self::Count => State::Count(0),
            Self::CountDistinct(_) | Self::ToList(_) => State::Distinct(BTreeSet::new()),
            Self::FirstValue { .. } => State::First(None),
            Self::Statistic(_, Statistic::Min) => State::Extreme(f64::INFINITY),
            Self::Statistic(_, Statistic::Max) => State::Extreme(f64::NEG_INFINITY),
            Self::Statistic(_, Statistic::Quantile(_)) => State::Numbers(Vec::new()),
            Self::Statistic(_, Statistic::Sum | Statistic::Average | Statistic::StandardDeviation) => {
                State::Sums(Box::default())
            }
        }
    }

    /// The memory of that state.
    pub fn bytes(&self) -> usize {
        let has_sums =
            matches!(self, Self::Statistic(_, Statistic::Sum | Statistic::Average | Statistic::StandardDeviation));
        size_of::<State>() + if has_sums { size_of::<Sums>() } else { 0 }
    }

    pub fn add(
        &self,
        state: &mut State,
        (rank, cells): (&Rank, &[Value]),
        meter: &mut Meter<'_>,
    ) -> Result<(), SearchError> {
        match (self, state) {
            (Self::Count, State::Count(count)) => *count += 1,
            (Self::CountDistinct(column), State::Distinct(set)) => insert(set, &cells[*column], meter)?,
            (Self::ToList(column), State::Distinct(set)) => {
                cells[*column].items().iter().try_for_each(|item| insert(set, item, meter))?;
            }
            (Self::FirstValue { column, by }, State::First(first)) => {
                self.offer(first, (by.map_or(&Value::Null, |(key, _)| &cells[key]), rank, &cells[*column]), meter)?;
            }
            (Self::Statistic(column, statistic), state) => {
                meter.step(cells[*column].bytes())?;
                if let Some(number) = cells[*column].number() {
                    meter.keep(statistic.add(state, number))?;
                }
            }
            (_, _) => unreachable!("the reducer has begun the state"),
        }
        Ok(())
    }

    /// `other` comes from another node.
    pub fn merge(&self, state: &mut State, other: State, meter: &mut Meter<'_>) -> Result<(), SearchError> {
        match (self, state, other) {
            (_, State::Count(count), State::Count(other)) => *count = count.saturating_add(other),
            (_, State::Distinct(set), State::Distinct(other)) => {
                other.into_iter().try_for_each(|value| insert(set, &value, meter))?;
            }
            (_, State::First(first), State::First(other)) => {
                other.into_iter().try_for_each(|one| self.offer(first, (&one.by, &one.rank, &one.value), meter))?;
            }
            (Self::Statistic(_, statistic), state @ State::Extreme(_), State::Extreme(other)) => {
                statistic.add(state, other);
            }
            (_, State::Sums(sums), State::Sums(other)) => {
                meter.keep(other.heap_bytes().saturating_sub(sums.heap_bytes()))?;
                sums.count = sums.count.saturating_add(other.count);
                sums.sum.merge(&other.sum);
                sums.squares.merge(&other.squares);
            }
            (_, State::Numbers(numbers), State::Numbers(other)) => {
                meter.keep(size_of_val(&other[..]))?;
                numbers.reserve_exact(other.len());
                numbers.extend(other);
            }
            (_, _, _) => return Err(AggregateError::Misunderstood.into()),
        }
        Ok(())
    }

    pub fn finish(&self, state: State) -> Value {
        Value::Number(match (self, state) {
            (_, State::First(first)) => return first.map_or(Value::Null, |first| first.value.or_null()),
            (Self::ToList(_), State::Distinct(set)) => return Value::List(set.into_iter().collect()),
            (_, State::Distinct(set)) => set.len() as f64,
            (_, State::Count(count)) => count as f64,
            (_, State::Extreme(extreme)) => extreme,
            (Self::Statistic(_, Statistic::Average), State::Sums(sums)) => sums.sum.divided_by(sums.count as f64),
            (Self::Statistic(_, Statistic::StandardDeviation), State::Sums(sums)) => sums.deviation(),
            (_, State::Sums(sums)) => sums.sum.total(),
            (Self::Statistic(_, Statistic::Quantile(quantile)), State::Numbers(mut numbers)) if !numbers.is_empty() => {
                let rank = ((quantile * numbers.len() as f64).ceil() as usize).clamp(1, numbers.len());
                *numbers.select_nth_unstable_by(rank - 1, f64::total_cmp).1
            }
            (_, State::Numbers(_)) => f64::NAN,
        })
    }

    /// Makes a row the first, if it comes before the row that was.
    fn offer(
        &self,
        first: &mut Option<Box<First>>,
        (by, rank, value): (&Value, &Rank, &Value),
        meter: &mut Meter<'_>,
    ) -> Result<(), SearchError> {
        let direction = if let Self::FirstValue { by: Some((_, direction)), .. } = self {
            *direction
        } else {
            Direction::Ascending
        };
        meter.step(by.bytes())?;
        if first.as_ref().is_none_or(|old| direction.compare(by, &old.by).then_with(|| rank.compare(&old.rank)).is_lt())
        {
            let new = First { by: by.clone(), rank: rank.clone(), value: value.clone() };
            meter.keep(new.bytes().saturating_sub(first.as_ref().map_or(0, |old| old.bytes())))?;
            *first = Some(Box::new(new));
        }
        Ok(())
    }
}

impl Statistic {
    /// Returns the memory that the state has taken for the number.
    fn add(self, state: &mut State, number: f64) -> usize {
        let before = state.number_bytes();
        match state {
            State::Extreme(extreme) if matches!(self, Self::Min) => *extreme = extreme.min(number),
            State::Extreme(extreme) => *extreme = extreme.max(number),
            State::Numbers(numbers) => numbers.push(number),
            State::Sums(sums) => {
                sums.count += 1;
                sums.sum.add(number);
                if matches!(self, Self::StandardDeviation) {
                    sums.squares.add_product(number, number);
                }
            }
            State::Count(_) | State::Distinct(_) | State::First(_) => unreachable!("the reducer has begun the state"),
        }
        state.number_bytes().saturating_sub(before)
    }
}

impl State {
    fn number_bytes(&self) -> usize {
        match self {
            Self::Numbers(numbers) => numbers.capacity() * size_of::<f64>(),
            Self::Sums(sums) => sums.heap_bytes(),
            Self::Count(_) | Self::Distinct(_) | Self::First(_) | Self::Extreme(_) => 0,
        }
    }
}

impl First {
    fn bytes(&self) -> usize {
        self.by.bytes() + size_of::<Rank>() + self.rank.key.len() + self.value.bytes()
    }
}

impl Sums {
    fn heap_bytes(&self) -> usize {
        self.sum.heap_bytes() + self.squares.heap_bytes()
    }

    /// § The two terms of `count * squares - sum * sum` can be nearly equal, so they are subtracted exactly.
    fn deviation(&self) -> f64 {
        let count = self.count as f64;
        let mut spread = ExactSum::default();
        self.squares.terms().for_each(|term| spread.add_product(count, term));
        for one in self.sum.terms() {
            self.sum.terms().for_each(|other| spread.add_product(-one, other));
        }
        // The squares have overflowed.
        if self.count >= 2 && spread.total().is_nan() && self.sum.total().is_finite() {
            return f64::INFINITY;
        }
        // Squares that underflow can leave a negative spread.
        if self.count < 2 || spread.total() < 0.0 { 0.0 } else { spread.divided_by(count * (count - 1.0)).sqrt() }
    }
}

fn insert(set: &mut BTreeSet<Value>, value: &Value, meter: &mut Meter<'_>) -> Result<(), SearchError> {
    meter.step(value.bytes())?;
    if !value.is_absent() && !set.contains(value) {
        // The set's nodes may be half empty.
        meter.keep(size_of::<Value>() + value.bytes())?;
        set.insert(value.clone());
    }
    Ok(())
}
