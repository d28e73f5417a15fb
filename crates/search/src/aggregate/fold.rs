//! Runs a *segment* of the stages over rows that come in any order, and keeps only what the result needs.
//!
//! A segment is some `APPLY` and `FILTER` stages, and then one `GROUPBY`, one arrangement or the end. Each leader folds
//! its matches through the first segment, and the origin merges the folds.
//!
//! § The result does not depend on the order of the rows or on how they were divided. Each row has a [`Rank`], which
//! decides ties, `FIRST_VALUE` and `LIMIT`, and sums are exact.

use std::cmp::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::aggregation::{Arrangement, Stage};
use super::error::AggregateError;
use super::group::Groups;
use super::limits::Meter;
use super::table::Record;
use crate::SearchError;

/// An arrangement drops its worst rows when it has twice the wanted ones, and at least so many or so many bytes more.
const SPARE_ROWS_MIN: usize = 256;
const SPARE_BYTES_MIN: usize = 1 << 20;

/// A row's place in the order in which the stages are defined to see the rows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Rank {
    pub number: f64,
    pub key: Bytes,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Fold {
    /// The rows that a `FILTER` has dropped.
    pub(super) dropped_count: u64,
    /// All matches of the search.
    pub(super) match_count: u64,
    groups: Groups,
    rows: Vec<(Rank, Record)>,
    /// The memory of `rows`: now, at its highest, and when the worst rows were last dropped.
    #[serde(skip)]
    row_bytes: RowBytes,
}

#[derive(Debug, Default)]
struct RowBytes {
    now: usize,
    highest: usize,
    pruned: usize,
}

impl Rank {
    pub fn of_position(position: usize) -> Self {
        Self { number: position as f64, key: Bytes::new() }
    }

    pub fn compare(&self, other: &Self) -> Ordering {
        self.number.total_cmp(&other.number).then_with(|| self.key.cmp(&other.key))
    }
}

impl Fold {
    /// Takes the record's contents if they are kept.
    pub(super) fn add(
        &mut self,
        segment: &[Stage],
        (rank, record): (Rank, &mut Record),
        meter: &mut Meter<'_>,
    ) -> Result<(), SearchError> {
        for stage in segment {
            match stage {
                Stage::Apply { expression, column } => {
                    let value = expression.evaluate(&record.cells, meter)?;
                    record.set(*column, value);
                }
                Stage::Filter(expression) if !expression.evaluate(&record.cells, meter)?.is_true() => {
                    self.dropped_count += 1;
                    return Ok(());
                }
                Stage::Group(grouping) => return self.groups.add(grouping, (&rank, &record.cells), meter),
                Stage::Filter(_) | Stage::Arrange(_) => (),
            }
        }
        self.keep(segment, (rank, std::mem::take(record)), meter)
    }

    /// `width` is the number of columns in the segment's rows.
    pub(super) fn merge(
        &mut self,
        (segment, width): (&[Stage], usize),
        other: Self,
        meter: &mut Meter<'_>,
    ) -> Result<(), SearchError> {
        self.dropped_count = self.dropped_count.saturating_add(other.dropped_count);
        self.match_count = self.match_count.saturating_add(other.match_count);
        if let Some(Stage::Group(grouping)) = segment.last() {
            return self.groups.merge(grouping, other.groups, meter);
        } else if other.rows.iter().any(|(_, record)| record.cells.len() != width) {
            return Err(AggregateError::Misunderstood.into());
        }
        self.rows.reserve(other.rows.len());
        other.rows.into_iter().try_for_each(|row| self.keep(segment, row, meter))
    }

    /// Drops the rows that cannot be in the result.
    pub(super) fn prune(&mut self, segment: &[Stage]) {
        let Some(Stage::Arrange(arrangement)) = segment.last() else { return };
        if self.rows.len() > arrangement.end() {
            self.rows.select_nth_unstable_by(arrangement.end(), |one, other| compare(Some(arrangement), one, other));
            self.rows.truncate(arrangement.end());
            self.row_bytes.now = self.rows.iter().map(|row| bytes_of(Some(arrangement), row)).sum();
        }
        self.row_bytes.pruned = self.row_bytes.now;
    }

    /// The segment's result, in order.
    pub(super) fn finish(mut self, segment: &[Stage], meter: &mut Meter<'_>) -> Result<Vec<Record>, SearchError> {
        if let Some(Stage::Group(grouping)) = segment.last() {
            return self.groups.finish(grouping, meter);
        }
        self.prune(segment);
        let arrangement = arrangement_of(segment);
        self.rows.sort_unstable_by(|one, other| compare(arrangement, one, other));
        Ok(self.rows.into_iter().skip(arrangement.map_or(0, |one| one.offset)).map(|(_, record)| record).collect())
    }

    fn keep(&mut self, segment: &[Stage], row: (Rank, Record), meter: &mut Meter<'_>) -> Result<(), SearchError> {
        let arrangement = arrangement_of(segment);
        let RowBytes { now, highest, pruned } = &mut self.row_bytes;
        let bytes = bytes_of(arrangement, &row);
        meter.step(bytes)?;
        *now += bytes;
        meter.keep(now.saturating_sub(*highest))?;
        *highest = *now.max(highest);
        let has_spare_bytes = *now >= 2 * *pruned + SPARE_BYTES_MIN;
        self.rows.push(row);
        let count_max =
            arrangement.map_or(usize::MAX, |one| one.end().saturating_mul(2).saturating_add(SPARE_ROWS_MIN));
        if has_spare_bytes || self.rows.len() > count_max {
            self.prune(segment);
        }
        Ok(())
    }
}

fn arrangement_of(segment: &[Stage]) -> Option<&Arrangement> {
    if let Some(Stage::Arrange(arrangement)) = segment.last() { Some(arrangement) } else { None }
}

fn compare(arrangement: Option<&Arrangement>, one: &(Rank, Record), other: &(Rank, Record)) -> Ordering {
    let keys = arrangement.iter().flat_map(|arrangement| &arrangement.keys);
    let mut orderings =
        keys.map(|&(column, direction)| direction.compare(&one.1.cells[column], &other.1.cells[column]));
    orderings.find(|ordering| ordering.is_ne()).unwrap_or_else(|| one.0.compare(&other.0))
}

/// § A sort cannot be interrupted, so a value counts again for each further sort key that it is.
fn bytes_of(arrangement: Option<&Arrangement>, (rank, record): &(Rank, Record)) -> usize {
    let further_keys = arrangement.iter().flat_map(|arrangement| arrangement.keys.iter().skip(1));
    let key_bytes: usize = further_keys.map(|(column, _)| record.cells[*column].bytes()).sum();
    size_of::<Rank>() + rank.key.len() + record.bytes() + key_bytes
}
