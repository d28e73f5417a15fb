//! An aggregation, and how the leaders and the origin run its stages. `plan.rs` parses it.

use bytes::Bytes;
use kvorum_protocol::slot::SlotSet;

use super::columns::Columns;
use super::expression::Expression;
use super::fold::{Fold, Rank};
use super::group::Grouping;
use super::limits::Meter;
use super::table::{Record, Table};
use super::value::Direction;
use crate::scoring::Scorer;
use crate::{Budget, Content, Index, Part, Request, Row, SearchError};

/// `SORTBY` without `MAX` or `LIMIT` keeps this many rows, as in Redis.
const SORTED_COUNT_DEFAULT: usize = 10;

pub struct Aggregation {
    pub(super) request: Request,
    pub(super) cursor: Option<CursorOptions>,
    pub(super) documents: Columns,
    pub(super) stages: Vec<Stage>,
    /// The names and columns of the last stage's rows.
    pub(super) properties: Vec<(Bytes, usize)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CursorOptions {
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
    pub fn request(&self) -> &Request {
        &self.request
    }

    pub fn cursor(&self) -> Option<CursorOptions> {
        self.cursor
    }

    /// Whether each leader can run the first stages by itself. The nearest neighbours and normalized scores depend on
    /// all groups, and a leading `LIMIT` needs only its own rows.
    pub fn can_fold(&self) -> bool {
        let Request { query, page, has_scores, scorer, .. } = &self.request;
        query.knn.is_none() && page.end == usize::MAX && !(*has_scores && *scorer == Scorer::Bm25Normalized)
    }

    /// One group's part, if [`Self::can_fold`]. `note` gets the key of each match. Fails with
    /// [`SearchError::NeedsMemory`] as soon as the part exceeds `available_bytes`.
    pub fn fold<C: Content>(
        &self,
        (index, slots): (&Index<C>, &SlotSet),
        available_bytes: usize,
        budget: &Budget<'_>,
        note: &mut dyn FnMut(&[u8]),
    ) -> Result<Fold, SearchError> {
        let segment = self.segments().next().unwrap_or_default();
        let reader = self.documents.reader(&self.request);
        let mut fold = Fold::default();
        let mut record = Record::default();
        let mut meter = Meter::new(budget);
        let uses_ranks = !matches!(segment.last(), Some(Stage::Group(grouping)) if !grouping.uses_ranks());
        let match_count = index.scan(&self.request, slots, budget, &mut |found| {
            note(found.key);
            let key = if uses_ranks { Bytes::copy_from_slice(found.key) } else { Bytes::new() };
            let rank = Rank { number: -found.score, key };
            reader.read(found, &mut record, &mut meter)?;
            fold.add(segment, (rank, &mut record), &mut meter)?;
            meter.end_row();
            if meter.kept_bytes() > available_bytes {
                Err(SearchError::NeedsMemory(meter.kept_bytes()))
            } else {
                Ok(())
            }
        });
        fold.match_count = match_count?;
        fold.prune(segment);
        Ok(fold)
    }

    /// The result from the parts of groups that cover disjoint slots.
    pub fn merge(&self, parts: Vec<Fold>, budget: &Budget<'_>) -> Result<Table, SearchError> {
        let segment = (self.segments().next().unwrap_or_default(), self.documents.width());
        let mut fold = Fold::default();
        let mut meter = Meter::new(budget);
        parts.into_iter().try_for_each(|part| fold.merge(segment, part, &mut meter))?;
        self.finish(fold, meter)
    }

    /// The result from rows. § `merged` must come from [`Request::merge`], which puts them in order.
    pub fn run(&self, merged: Part, budget: &Budget<'_>) -> Result<Table, SearchError> {
        self.run_rows(merged.total, merged.rows.into_iter(), budget)
    }

    pub(super) fn run_rows(
        &self,
        match_count: u64,
        rows: impl Iterator<Item = Row>,
        budget: &Budget<'_>,
    ) -> Result<Table, SearchError> {
        let segment = self.segments().next().unwrap_or_default();
        let reader = self.documents.reader(&self.request);
        let mut fold = Fold::default();
        let mut record = Record::default();
        let mut meter = Meter::new(budget);
        fold.match_count = match_count;
        for (position, row) in rows.enumerate() {
            reader.read_row(row, &mut record, &mut meter)?;
            fold.add(segment, (Rank::of_position(position), &mut record), &mut meter)?;
            meter.end_row();
        }
        self.finish(fold, meter)
    }

    /// Ends the first segment, and runs the others.
    fn finish(&self, mut fold: Fold, mut meter: Meter<'_>) -> Result<Table, SearchError> {
        let mut segments = self.segments();
        let mut total = fold.match_count;
        let mut segment = segments.next().unwrap_or_default();
        loop {
            total = total.saturating_sub(fold.dropped_count);
            let records = fold.finish(segment, &mut meter)?;
            if let Some(Stage::Group(_)) = segment.last() {
                total = records.len() as u64;
            }
            let Some(next) = segments.next() else {
                return Table::new(self.properties.clone(), records, total as usize);
            };
            segment = next;
            fold = Fold::default();
            meter.end_segment();
            for (position, mut record) in records.into_iter().enumerate() {
                fold.add(segment, (Rank::of_position(position), &mut record), &mut meter)?;
                meter.end_row();
            }
        }
    }

    fn segments(&self) -> impl Iterator<Item = &[Stage]> {
        self.stages.split_inclusive(|stage| matches!(stage, Stage::Group(_) | Stage::Arrange(_)))
    }
}

impl Arrangement {
    /// How many rows it needs, with those that the offset skips.
    pub fn end(&self) -> usize {
        self.offset.saturating_add(self.count.unwrap_or(SORTED_COUNT_DEFAULT))
    }
}
