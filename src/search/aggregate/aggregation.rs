//! An aggregation, and how the origin runs its stages over the rows of all groups. `plan.rs` parses it.

use std::cmp::Ordering;

use bytes::Bytes;

use super::columns::Columns;
use super::expression::Expression;
use super::group::Grouping;
use super::limits::{MADE_BYTES, Meter};
use super::table::{Record, Table};
use super::value::{Direction, Value};
use crate::search::{Budget, Part, Request, SearchError};

/// `SORTBY` without `MAX` or `LIMIT` keeps this many rows, as in Redis.
const SORTED_COUNT_DEFAULT: usize = 10;

pub(crate) struct Aggregation {
    pub(super) request: Request,
    pub(super) cursor: Option<CursorOptions>,
    pub(super) documents: Columns,
    pub(super) stages: Vec<Stage>,
    /// The names and columns of the last stage's rows.
    pub(super) properties: Vec<(Bytes, usize)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CursorOptions {
    /// The rows in each reply. At least 1.
    pub count: usize,
    pub idle_ms_max: u64,
}

#[derive(Debug)]
pub(super) enum Stage {
    Apply { expression: Expression, column: usize },
    Filter(Expression),
    Group(Grouping),
    Arrange(Arrangement),
}

/// `SORTBY` and `LIMIT`.
#[derive(Debug, Default)]
pub(super) struct Arrangement {
    pub keys: Vec<(usize, Direction)>,
    pub offset: usize,
    pub count: Option<usize>,
}

impl Aggregation {
    /// The search that each group's leader runs.
    pub(crate) fn request(&self) -> &Request {
        &self.request
    }

    pub(crate) fn cursor(&self) -> Option<CursorOptions> {
        self.cursor
    }

    /// § `merged` must come from [`Request::merge`], which orders the rows whichever group answered first. Ties,
    /// `FIRST_VALUE`, `LIMIT` and the rounding of sums all depend on that order.
    pub(crate) fn run(&self, merged: Part, budget: &Budget<'_>) -> Result<Table, SearchError> {
        let meter = &mut Meter::new(budget);
        let mut total = merged.total as usize;
        let mut records = self.documents.records(merged.rows, meter)?;
        for stage in &self.stages {
            match stage {
                Stage::Apply { expression, column } => apply(expression, *column, &mut records, meter)?,
                Stage::Filter(expression) => {
                    let count_before = records.len();
                    records = filter(expression, records, meter)?;
                    total -= count_before - records.len();
                }
                Stage::Group(grouping) => {
                    records = grouping.run(&records, meter)?;
                    total = records.len();
                }
                Stage::Arrange(arrangement) => arrangement.run(&mut records, meter)?,
            }
        }
        Table::new(self.properties.clone(), records, total)
    }
}

impl Arrangement {
    fn run(&self, records: &mut Vec<Record>, meter: &Meter<'_>) -> Result<(), SearchError> {
        if !self.keys.is_empty() {
            // The sort cannot be interrupted, so a few shared values must not make its keys huge.
            let mut keys_bytes = 0;
            for record in records.iter() {
                let bytes = self.keys.iter().map(|(column, _)| record.cells[*column].bytes()).sum();
                keys_bytes += bytes;
                MADE_BYTES.check(keys_bytes)?;
                meter.step(bytes)?;
            }
            records.sort_by(|left, right| self.compare(&left.cells, &right.cells));
        }
        records.drain(..self.offset.min(records.len()));
        records.truncate(self.count.unwrap_or(SORTED_COUNT_DEFAULT));
        Ok(())
    }

    fn compare(&self, left: &[Value], right: &[Value]) -> Ordering {
        let mut orderings =
            self.keys.iter().map(|&(column, direction)| direction.compare(&left[column], &right[column]));
        orderings.find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
    }
}

fn apply(
    expression: &Expression,
    column: usize,
    records: &mut [Record],
    meter: &mut Meter<'_>,
) -> Result<(), SearchError> {
    for Record { cells, .. } in records {
        let value = expression.evaluate(cells, meter)?;
        // A document's row has all its columns from the start, and a group's row grows.
        if let Some(cell) = cells.get_mut(column) {
            *cell = value;
        } else {
            meter.allocate(size_of::<Value>())?;
            cells.reserve_exact(1);
            cells.push(value);
        }
    }
    Ok(())
}

fn filter(expression: &Expression, records: Vec<Record>, meter: &mut Meter<'_>) -> Result<Vec<Record>, SearchError> {
    let kept = |record: Record| Ok(expression.evaluate(&record.cells, meter)?.is_true().then_some(record));
    records.into_iter().map(kept).filter_map(Result::transpose).collect()
}
