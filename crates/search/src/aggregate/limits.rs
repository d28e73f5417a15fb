//! The limits of an aggregation, and the meter that enforces those on memory and time while its stages run.

use crate::error::check_limit;
use crate::{Budget, SearchError, part};

#[derive(Debug, Clone, Copy)]
pub(super) struct Limit {
    pub what: &'static str,
    pub max: usize,
}

pub(super) const STAGES: Limit = Limit { what: "stages in an aggregation", max: 64 };
/// Counts the properties that are loaded or computed between two groupings.
pub(super) const PROPERTIES: Limit = Limit { what: "properties in a row", max: 1024 };
pub(super) const SORT_KEYS: Limit = Limit { what: "properties in SORTBY", max: 8 };
pub(super) const GROUPS: Limit = Limit { what: "groups in GROUPBY", max: 1_000_000 };
/// For all expressions of a command together.
pub(super) const EXPRESSION_BYTES: Limit = Limit { what: "bytes of expressions", max: 64 * 1024 };
pub(super) const EXPRESSION_DEPTH: Limit = Limit { what: "levels in an expression", max: 64 };
/// Bounds what a segment of the stages keeps, with what it allocates for one row, and also the size of the result.
pub(super) const MADE_BYTES: Limit = Limit { what: "bytes in an aggregation", max: 256 << 20 };

/// Reading or writing this many bytes counts as one step.
const BYTES_PER_STEP: usize = 64;

/// Counts the steps and the allocations of one aggregation.
pub(super) struct Meter<'a> {
    time: part::Meter<'a>,
    /// For the present row.
    made_bytes: usize,
    kept_bytes: usize,
}

impl Limit {
    pub fn check(self, count: usize) -> Result<(), SearchError> {
        check_limit(count, self.max, self.what)
    }
}

impl<'a> Meter<'a> {
    pub fn new(budget: &Budget<'a>) -> Self {
        Self { time: part::Meter::new(budget), made_bytes: 0, kept_bytes: 0 }
    }

    /// Counts one step of work that reads `bytes`, and fails once the query's time is over.
    pub fn step(&self, bytes: usize) -> Result<(), SearchError> {
        self.time.spend(1 + bytes / BYTES_PER_STEP)
    }

    /// Counts memory that lasts until the row ends.
    ///
    /// § Must be called before the bytes are allocated: a short chain of `format` calls can ask for any amount.
    pub fn allocate(&mut self, bytes: usize) -> Result<(), SearchError> {
        self.made_bytes = self.made_bytes.saturating_add(bytes);
        MADE_BYTES.check(self.made_bytes.saturating_add(self.kept_bytes))?;
        self.time.budget.memory.reserve(self.made_bytes)?;
        self.step(bytes)
    }

    /// Counts memory that lasts until the segment ends.
    pub fn keep(&mut self, bytes: usize) -> Result<(), SearchError> {
        self.kept_bytes = self.kept_bytes.saturating_add(bytes);
        MADE_BYTES.check(self.kept_bytes)?;
        Ok(self.time.budget.memory.spend(bytes)?)
    }

    pub fn kept_bytes(&self) -> usize {
        self.kept_bytes
    }

    pub fn end_row(&mut self) {
        self.made_bytes = 0;
    }

    /// The next segment frees the rows of this one as it reads them.
    pub fn end_segment(&mut self) {
        self.kept_bytes = 0;
    }
}
