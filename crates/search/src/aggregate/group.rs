//! `GROUPBY`. Groups come out in the order of their keys; `reducer.rs` has what is kept for each.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::error::AggregateError;
use super::fold::Rank;
use super::limits::{GROUPS, Meter};
use super::reducer::{Reducer, State};
use super::table::Record;
use super::value::Value;
use crate::SearchError;

/// An estimate of a group's entry in the map, without its key's values and its states.
const GROUP_OVERHEAD_BYTES: usize = 96;

#[derive(Debug)]
pub(super) struct Grouping {
    pub key_columns: Vec<usize>,
    pub reducers: Vec<Reducer>,
}

/// For each key, one state for each reducer.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Groups(BTreeMap<Vec<Value>, Vec<State>>);

impl Grouping {
    pub fn uses_ranks(&self) -> bool {
        self.reducers.iter().any(|reducer| matches!(reducer, Reducer::FirstValue { .. }))
    }
}

impl Groups {
    /// A row whose key has lists joins one group for each combination of their items.
    pub fn add(
        &mut self,
        grouping: &Grouping,
        row: (&Rank, &[Value]),
        meter: &mut Meter<'_>,
    ) -> Result<(), SearchError> {
        if let [column] = grouping.key_columns[..]
            && let key @ [_] = row.1[column].items()
        {
            return self.add_to(grouping, key, row, meter);
        }
        let choices = grouping.key_columns.iter().map(|column| match row.1[*column].items() {
            [] => &[Value::Null],
            items => items,
        });
        let combination_count = choices.clone().fold(1, |count: usize, items| count.saturating_mul(items.len()));
        GROUPS.check(combination_count)?;
        for mut combination in 0..combination_count {
            let chosen = choices.clone().map(|items| {
                let index = combination % items.len();
                combination /= items.len();
                items[index].clone()
            });
            self.add_to(grouping, &chosen.collect::<Vec<_>>(), row, meter)?;
        }
        Ok(())
    }

    fn add_to(
        &mut self,
        grouping: &Grouping,
        key: &[Value],
        row: (&Rank, &[Value]),
        meter: &mut Meter<'_>,
    ) -> Result<(), SearchError> {
        meter.step(key.iter().map(Value::bytes).sum())?;
        let states = match self.0.get_mut(key) {
            Some(states) => states,
            None => self.begin(grouping, key.iter().map(Value::or_null).collect(), meter)?,
        };
        grouping.reducers.iter().zip(states).try_for_each(|(reducer, state)| reducer.add(state, row, meter))
    }

    pub fn merge(&mut self, grouping: &Grouping, other: Self, meter: &mut Meter<'_>) -> Result<(), SearchError> {
        for (key, others) in other.0 {
            if (key.len(), others.len()) != (grouping.key_columns.len(), grouping.reducers.len()) {
                return Err(AggregateError::Misunderstood.into());
            }
            meter.step(key.iter().map(Value::bytes).sum())?;
            let states = match self.0.get_mut(&key) {
                Some(states) => states,
                None => self.begin(grouping, key, meter)?,
            };
            for ((reducer, state), other) in grouping.reducers.iter().zip(states).zip(others) {
                reducer.merge(state, other, meter)?;
            }
        }
        Ok(())
    }

    /// One record for each group: its key's values, and then its reducers' results.
    pub fn finish(self, grouping: &Grouping, meter: &mut Meter<'_>) -> Result<Vec<Record>, SearchError> {
        let mut records = Vec::new();
        for (mut cells, states) in self.0 {
            meter.step(states.len() * size_of::<State>())?;
            cells.reserve_exact(states.len());
            cells.extend(grouping.reducers.iter().zip(states).map(|(reducer, state)| reducer.finish(state)));
            records.push(Record { cells, other_fields: Vec::new() });
        }
        Ok(records)
    }

    fn begin(
        &mut self,
        grouping: &Grouping,
        key: Vec<Value>,
        meter: &mut Meter<'_>,
    ) -> Result<&mut Vec<State>, SearchError> {
        GROUPS.check(self.0.len() + 1)?;
        let key_bytes: usize = key.iter().map(Value::bytes).sum();
        meter.keep(GROUP_OVERHEAD_BYTES + key_bytes + grouping.reducers.iter().map(Reducer::bytes).sum::<usize>())?;
        Ok(self.0.entry(key).or_insert(grouping.reducers.iter().map(Reducer::begin).collect()))
    }
}
