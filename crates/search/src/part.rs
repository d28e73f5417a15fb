//! What one group contributes to a search or to FT.INFO, and the budget of a query.

use std::cell::Cell;
use std::ops::AddAssign;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::error::SearchError;
use super::memory::Allowance;

/// Limit on the rows of a [`Part`], and on the offset plus the count of LIMIT.
pub(crate) const ROWS_MAX: usize = 1_000_000;
/// Limit on the sum of [`Row::bytes`] in one group's part.
pub(crate) const PART_BYTES_MAX: usize = 128 << 20;
const STEPS_PER_CHECK: usize = 4096;

/// The matches of one group, or of all groups after the merge.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Part<Key = Bytes, Fields = Vec<(Bytes, Bytes)>> {
    /// The number of matches, including those without a row.
    pub total: u64,
    /// The highest score of all matches, if scores were computed.
    pub best_score: f64,
    pub rows: Vec<Row<Key, Fields>>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Row<Key = Bytes, Fields = Vec<(Bytes, Bytes)>> {
    pub key: Key,
    pub score: f64,
    /// Names and values, starting with the distances that the query yields.
    pub fields: Fields,
    pub sort_value: SortValue,
    /// The distance in a KNN query.
    pub distance: Option<f32>,
}

/// A row's value of the SORTBY field.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub enum SortValue {
    #[default]
    Missing,
    Number(f64),
    Text(Bytes),
}

/// The figures of one replica's index. They add up over groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexStats {
    pub documents: u64,
    /// Versions of keys that were kept out of the index because a value did not fit its field.
    pub failures: u64,
    /// Distinct words and tags, counted per field.
    pub terms: u64,
    /// Pairs of a document and one of its words, tags, numbers, places or vectors.
    pub records: u64,
    /// All of the index's memory, including `vector_bytes`.
    pub bytes: u64,
    pub vector_bytes: u64,
    /// Vectors that are not yet linked into their HNSW graph.
    pub unlinked_vectors: u64,
    /// The last of the `failures`. § It is sent apart from the figures, whose encoding earlier releases read.
    #[serde(skip)]
    pub last_failure: Option<Arc<IndexingFailure>>,
}

/// Why a version of a key was kept out of an index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexingFailure {
    /// A long key is cut off.
    pub key: Bytes,
    pub reason: String,
}

/// Tells a query when to give up. The engine has no clock.
#[derive(Clone, Copy)]
pub struct Budget<'a> {
    pub is_over: &'a dyn Fn() -> bool,
    pub memory: &'a dyn Allowance,
}

/// Counts a query's steps, and asks the budget after every few thousand.
pub(super) struct Meter<'a> {
    pub budget: Budget<'a>,
    steps: Cell<usize>,
}

impl Row {
    /// The row's memory, which is more than its encoded size.
    pub(crate) fn bytes(&self) -> usize {
        let fields: usize = self.fields.iter().map(|(name, value)| Self::field_bytes(name, value)).sum();
        size_of::<Self>() + self.key.len() + self.sort_value.bytes() + fields
    }

    pub(super) fn field_bytes(name: &[u8], value: &[u8]) -> usize {
        size_of::<(Bytes, Bytes)>() + name.len() + value.len()
    }
}

impl AddAssign for IndexStats {
    fn add_assign(&mut self, other: Self) {
        self.documents += other.documents;
        self.failures += other.failures;
        self.terms += other.terms;
        self.records += other.records;
        self.bytes += other.bytes;
        self.vector_bytes += other.vector_bytes;
        self.unlinked_vectors += other.unlinked_vectors;
        self.last_failure = self.last_failure.take().or(other.last_failure);
    }
}

impl<'a> Meter<'a> {
    pub(super) fn new(budget: &Budget<'a>) -> Self {
        Self { budget: *budget, steps: Cell::new(0) }
    }

    pub(super) fn spend(&self, steps: usize) -> Result<(), SearchError> {
        let steps = self.steps.get() + steps;
        self.steps.set(steps % STEPS_PER_CHECK);
        if steps >= STEPS_PER_CHECK && (self.budget.is_over)() { Err(SearchError::Timeout) } else { Ok(()) }
    }
}
