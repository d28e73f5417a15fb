//! `FT.HYBRID`: a text search and a vector search, the two *sides*, whose best rows are fused into one ranking. The
//! stages of an aggregation then run over the fused rows. `hybrid_plan.rs` parses the command.

use bytes::Bytes;

use super::aggregation::{Aggregation, Stage};
use super::error::AggregateError;
use super::table::Table;
use crate::encoded::{EncodedFields, EncodedRow};
use crate::vector::Metric;
use crate::{Budget, EncodedPart, Request, Row, SearchError};

/// Every row has a cell for each column, even if its document lacks the field.
const QUICK_COLUMNS_MAX: usize = 16;

pub struct Hybrid {
    /// Its request is the text side.
    pub(super) aggregation: Aggregation,
    pub(super) vector_request: Request,
    pub(super) metric: Metric,
    pub(super) fusion: Fusion,
    /// The names under which rows have their text score and their similarity.
    pub(super) score_names: [Option<Bytes>; 2],
}

/// What a side adds to the score of each of its rows.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fusion {
    /// One divided by the sum of the constant and the row's rank, which starts at 1.
    ReciprocalRank { constant: f64 },
    /// The row's text score or similarity, times the side's weight.
    Linear { weights: [f64; 2] },
}

/// A row of either side or of both. It points into a group's answer, since decoded rows are several times as large.
struct Fused<'a> {
    key: &'a [u8],
    fields: EncodedFields<'a>,
    score: f64,
    /// The text score and the similarity.
    side_scores: [Option<f64>; 2],
}

impl Hybrid {
    pub fn timeout_ms(&self) -> Option<u64> {
        self.vector_request.timeout_ms()
    }

    /// Whether the work of the stages may be out of proportion to the size of the answers.
    pub fn has_long_stages(&self) -> bool {
        let Aggregation { stages, documents, .. } = &self.aggregation;
        documents.width() > QUICK_COLUMNS_MAX || stages.iter().any(|stage| !matches!(stage, Stage::Arrange(_)))
    }

    /// One group's answer: the encoded part of each side. `search` runs a side within so many bytes. § Both sides must
    /// see the same cut, or a row could join two versions of a key.
    pub fn answer(
        &self,
        available_bytes: usize,
        mut search: impl FnMut(usize, &Request) -> Result<Bytes, SearchError>,
    ) -> Result<Bytes, SearchError> {
        let mut answer = Vec::new();
        for request in self.sides() {
            match search(available_bytes / 2, request) {
                Err(SearchError::NeedsMemory(bytes)) => return Err(SearchError::NeedsMemory(2 * bytes)),
                part => answer.extend_from_slice(&part?),
            }
        }
        Ok(answer.into())
    }

    /// The result from the answers of groups that cover disjoint slots.
    pub fn merge(&self, answers: &[Bytes], budget: &Budget<'_>) -> Result<Table, SearchError> {
        let mut unread: Vec<&[u8]> = answers.iter().map(|answer| &answer[..]).collect();
        let mut rows = Vec::new();
        for (side, request) in self.sides().into_iter().enumerate() {
            let parts: Option<_> = unread.iter_mut().map(EncodedPart::take).collect();
            // § A side is merged and cut to the window before its rows get ranks, so no rank depends on the groups.
            let ranked = request.merge(parts.ok_or(AggregateError::Misunderstood)?).rows;
            rows.extend((1..).zip(ranked).map(|(rank, row)| self.share(side, rank, &row)));
        }
        rows.sort_unstable_by_key(|row| row.key);
        rows.dedup_by(|row, kept| {
            if row.key == kept.key {
                kept.score += row.score;
                kept.side_scores = [0, 1].map(|side| kept.side_scores[side].or(row.side_scores[side]));
            }
            row.key == kept.key
        });
        rows.shrink_to_fit();
        rows.sort_unstable_by(|one, other| other.score.total_cmp(&one.score).then_with(|| one.key.cmp(other.key)));
        self.aggregation.run_rows(rows.len() as u64, rows.into_iter().map(|row| self.decode(&row)), budget)
    }

    fn sides(&self) -> [&Request; 2] {
        [self.aggregation.request(), &self.vector_request]
    }

    /// A row of one side, with what that side adds to its score.
    fn share<'a>(&self, side: usize, rank: u32, row: &EncodedRow<'a>) -> Fused<'a> {
        let own = row.distance.map_or(row.score, |distance| self.similarity(distance.into()));
        let score = match self.fusion {
            Fusion::ReciprocalRank { constant } => 1.0 / (constant + f64::from(rank)),
            // Negative zero would sort below zero.
            Fusion::Linear { weights } => weights[side] * own + 0.0,
        };
        Fused { key: row.key, fields: row.fields, score, side_scores: [0, 1].map(|at| (at == side).then_some(own)) }
    }

    fn decode(&self, row: &Fused<'_>) -> Row {
        let copy = Bytes::copy_from_slice;
        // A field of the document must not pass for the score of a side that lacks the document.
        let is_hidden = |name: &[u8]| self.score_names.iter().flatten().any(|score_name| score_name == name);
        let loaded = row.fields.iter().filter(|(name, _)| !is_hidden(name));
        let named = self.score_names.iter().zip(row.side_scores);
        let scores = named.filter_map(|(name, score)| Some((name.clone()?, score?.to_string().into())));
        let fields = loaded.map(|(name, value)| (copy(name), copy(value))).chain(scores).collect();
        Row { key: copy(row.key), score: row.score, fields, ..Row::default() }
    }

    /// § The similarity falls as the distance grows. Redis's formula for the inner product rises instead.
    fn similarity(&self, distance: f64) -> f64 {
        match self.metric {
            Metric::L2 => 1.0 / (1.0 + distance),
            Metric::Cosine | Metric::InnerProduct => 1.0 - distance / 2.0,
        }
    }
}
