//! `GROUPBY` and its reducers. Every reducer is exact, and groups come out in the order of their keys.

use std::collections::{BTreeMap, BTreeSet};

use super::error::AggregateError;
use super::limits::{GROUPS, Meter};
use super::table::Record;
use super::value::{Direction, Value, parse_number};
use crate::search::SearchError;
use crate::search::error::echo;

/// An estimate of a group's entry in the map, without its key's values and its members.
const GROUP_OVERHEAD_BYTES: usize = 128;

#[derive(Debug)]
pub(super) struct Grouping {
    pub key_columns: Vec<usize>,
    pub reducers: Vec<Reducer>,
}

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

impl Grouping {
    /// Returns one record for each group: its key's values, and then its reducers' results.
    pub fn run(&self, records: &[Record], meter: &mut Meter<'_>) -> Result<Vec<Record>, SearchError> {
        let mut groups = BTreeMap::new();
        for record in records {
            self.add(record, &mut groups, meter)?;
        }
        let mut reduced = Vec::with_capacity(groups.len());
        for (key, members) in groups {
            meter.allocate((key.len() + self.reducers.len()) * size_of::<Value>())?;
            let mut cells = Vec::with_capacity(key.len() + self.reducers.len());
            cells.extend(key.into_iter().map(Value::or_null));
            for reducer in &self.reducers {
                cells.push(reducer.reduce(&members, meter)?);
            }
            reduced.push(Record { cells, other_fields: Vec::new() });
        }
        Ok(reduced)
    }

    /// A record whose key has lists joins one group for each combination of their items.
    fn add<'a>(
        &self,
        record: &'a Record,
        groups: &mut BTreeMap<Vec<&'a Value>, Vec<&'a [Value]>>,
        meter: &mut Meter<'_>,
    ) -> Result<(), SearchError> {
        let choices = self.key_columns.iter().map(|column| match record.cells[*column].items() {
            [] => &[Value::Null],
            items => items,
        });
        let combination_count = choices.clone().fold(1, |count: usize, items| count.saturating_mul(items.len()));
        GROUPS.check(combination_count)?;
        for mut combination in 0..combination_count {
            let choose = |items: &'a [Value]| {
                let item = &items[combination % items.len()];
                combination /= items.len();
                item
            };
            let key: Vec<&Value> = choices.clone().map(choose).collect();
            meter.step(key.iter().map(|value| value.bytes()).sum())?;
            meter.allocate(size_of::<&[Value]>())?;
            if let Some(members) = groups.get_mut(&key) {
                members.push(&record.cells);
            } else {
                GROUPS.check(groups.len() + 1)?;
                meter.allocate(GROUP_OVERHEAD_BYTES + size_of_val(&key[..]))?;
                groups.insert(key, vec![&record.cells]);
            }
        }
        Ok(())
    }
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

    fn reduce(&self, members: &[&[Value]], meter: &mut Meter<'_>) -> Result<Value, SearchError> {
        Ok(match *self {
            Self::Count => Value::Number(members.len() as f64),
            Self::CountDistinct(column) => {
                Value::Number(distinct(members.iter().map(|cells| &cells[column]), meter)?.len() as f64)
            }
            Self::ToList(column) => {
                let items = distinct(members.iter().flat_map(|cells| cells[column].items()), meter)?;
                meter.allocate(items.len() * size_of::<Value>())?;
                Value::List(items.into_iter().cloned().collect())
            }
            Self::FirstValue { column, by: None } => members[0][column].or_null(),
            Self::FirstValue { column, by: Some((key, direction)) } => {
                let mut first = members[0];
                for cells in members {
                    meter.step(cells[key].bytes())?;
                    if direction.compare(&cells[key], &first[key]).is_lt() {
                        first = cells;
                    }
                }
                first[column].or_null()
            }
            Self::Statistic(column, statistic) => {
                let mut numbers = Vec::new();
                for cells in members {
                    meter.step(cells[column].bytes())?;
                    numbers.extend(cells[column].number());
                }
                Value::Number(statistic.of(numbers))
            }
        })
    }
}

impl Statistic {
    fn of(self, mut numbers: Vec<f64>) -> f64 {
        let (count, sum) = (numbers.len() as f64, numbers.iter().sum::<f64>());
        match self {
            Self::Sum => sum,
            Self::Min => numbers.into_iter().fold(f64::INFINITY, f64::min),
            Self::Max => numbers.into_iter().fold(f64::NEG_INFINITY, f64::max),
            Self::Average => sum / count,
            Self::StandardDeviation if numbers.len() < 2 => 0.0,
            Self::StandardDeviation => {
                let deviations = numbers.iter().map(|number| number - sum / count);
                (deviations.map(|deviation| deviation * deviation).sum::<f64>() / (count - 1.0)).sqrt()
            }
            Self::Quantile(_) if numbers.is_empty() => f64::NAN,
            Self::Quantile(quantile) => {
                let rank = ((quantile * count).ceil() as usize).clamp(1, numbers.len());
                *numbers.select_nth_unstable_by(rank - 1, f64::total_cmp).1
            }
        }
    }
}

fn distinct<'a>(
    values: impl Iterator<Item = &'a Value>,
    meter: &mut Meter<'_>,
) -> Result<BTreeSet<&'a Value>, SearchError> {
    let mut set = BTreeSet::new();
    for value in values {
        meter.step(value.bytes())?;
        if !value.is_absent() {
            set.insert(value);
        }
    }
    Ok(set)
}
