//! `FT.HYBRID`: a text search and a vector search, the two *sides*, whose best rows are fused into one ranking. The
//! stages of an aggregation then run over the fused rows. `hybrid_plan.rs` parses the command.

use bytes::Bytes;

use super::aggregation::{Aggregation, Stage};
use super::table::Table;
use crate::vector::Metric;
use crate::{Budget, Part, Request, Row, SearchError};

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
        for request in [self.aggregation.request(), &self.vector_request] {
            match search(available_bytes / 2, request) {
                Err(SearchError::NeedsMemory(bytes)) => return Err(SearchError::NeedsMemory(2 * bytes)),
                part => answer.extend_from_slice(&part?),
            }
        }
        Ok(answer.into())
    }

    /// The result from the answers of groups that cover disjoint slots.
    pub fn merge(&self, answers: Vec<(Part, Part)>, budget: &Budget<'_>) -> Result<Table, SearchError> {
        let (texts, vectors) = answers.into_iter().unzip();
        // § Each side is merged and cut to the window before its rows get ranks, so that no rank depends on the groups.
        let mut sides = [self.aggregation.request().merge(texts).rows, self.vector_request.merge(vectors).rows];
        for (side, rows) in sides.iter_mut().enumerate() {
            for (rank, row) in (1_u32..).zip(rows) {
                self.score(row, side, rank);
            }
        }
        let [mut rows, mut vector_rows] = sides;
        rows.append(&mut vector_rows);
        // The sort is stable, so the text side's row comes first.
        rows.sort_by(|one, other| one.key.cmp(&other.key));
        rows.dedup_by(|vector_row, text_row| {
            let is_same_key = vector_row.key == text_row.key;
            if is_same_key {
                text_row.score += vector_row.score;
                if self.score_names[1].is_some() {
                    text_row.fields.extend(vector_row.fields.pop());
                }
            }
            is_same_key
        });
        rows.sort_by(|one, other| other.score.total_cmp(&one.score));
        self.aggregation.run(Part { total: rows.len() as u64, best_score: 0.0, rows }, budget)
    }

    /// Replaces the row's score by its share of the fused score. The side's own score becomes the row's last field.
    fn score(&self, row: &mut Row, side: usize, rank: u32) {
        let own = row.distance.map_or(row.score, |distance| self.similarity(distance.into()));
        row.score = match self.fusion {
            Fusion::ReciprocalRank { constant } => 1.0 / (constant + f64::from(rank)),
            // Negative zero would sort below zero.
            Fusion::Linear { weights } => weights[side] * own + 0.0,
        };
        // A field of the document must not pass for the score of a side that lacks the document.
        row.fields.retain(|(name, _)| !self.score_names.iter().flatten().any(|score_name| score_name == name));
        if let Some(name) = &self.score_names[side] {
            row.fields.reserve_exact(self.score_names.len());
            row.fields.push((name.clone(), own.to_string().into()));
        }
    }

    /// § The similarity falls as the distance grows. Redis's formula for the inner product rises instead.
    fn similarity(&self, distance: f64) -> f64 {
        match self.metric {
            Metric::L2 => 1.0 / (1.0 + distance),
            Metric::Cosine | Metric::InnerProduct => 1.0 - distance / 2.0,
        }
    }
}
