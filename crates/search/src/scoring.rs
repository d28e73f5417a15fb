//! Text scores. A score is the sum over the matching words, with the statistics of one group's index. Other conditions
//! add nothing, and a query without words gives every match the index's default score.

use roaring::RoaringBitmap;

use super::arguments::keyword;
use super::content::Content;
use super::error::{SearchError, echo};
use super::evaluate::Evaluation;
use super::field::FieldKind;
use super::part::Meter;
use super::plan::{FieldWord, Plan, Term};
use super::prepared::TextSize;

const BM25_K1: f64 = 1.2;
const BM25_B: f64 = 0.75;
/// The older BM25 of Redis has another b, and ignores the document's length.
const OLD_BM25_B: f64 = 0.5;
/// BM25STD.TANH divides by this before it applies the hyperbolic tangent.
const TANH_STRETCH: f64 = 4.0;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Scorer {
    #[default]
    Bm25Standard,
    Bm25Tanh,
    /// Divided by the best score of all groups, when their parts are merged.
    Bm25Normalized,
    Bm25,
    TfIdf,
    TfIdfByLength,
    /// The sum of the frequencies, where a union counts only its best operand.
    DisMax,
    DocumentScore,
}

/// What a scorer knows of a term and of the index.
struct TermFigures {
    document_count: f64,
    match_count: f64,
    mean_word_count: f64,
}

/// The scores of some documents, in the order of their ids.
struct Scores {
    ids: Vec<u32>,
    values: Vec<f64>,
}

impl Scorer {
    pub(super) fn parse(word: &[u8]) -> Result<Self, SearchError> {
        Ok(match keyword(word).as_str() {
            "BM25STD" => Self::Bm25Standard,
            "BM25STD.TANH" => Self::Bm25Tanh,
            "BM25STD.NORM" => Self::Bm25Normalized,
            "BM25" => Self::Bm25,
            "TFIDF" => Self::TfIdf,
            "TFIDF.DOCNORM" => Self::TfIdfByLength,
            "DISMAX" => Self::DisMax,
            "DOCSCORE" => Self::DocumentScore,
            _ => return Err(SearchError::Unsupported(format!("SCORER {}", echo(word)))),
        })
    }

    fn term_score(self, figures: &TermFigures, frequency: f64, text: TextSize) -> f64 {
        let &TermFigures { document_count, match_count, mean_word_count } = figures;
        let coarse_idf = || (1.0 + document_count / match_count).log2().floor();
        match self {
            Self::Bm25Standard | Self::Bm25Tanh | Self::Bm25Normalized => {
                let idf = (1.0 + (document_count - match_count + 0.5) / (match_count + 0.5)).ln();
                let length = 1.0 - BM25_B + BM25_B * f64::from(text.word_count) / mean_word_count;
                idf * frequency * (BM25_K1 + 1.0) / (frequency + BM25_K1 * length)
            }
            Self::Bm25 => {
                coarse_idf() * frequency / (frequency + BM25_K1 * (1.0 - OLD_BM25_B + OLD_BM25_B * mean_word_count))
            }
            Self::TfIdf => coarse_idf() * frequency / f64::from(text.frequency_max),
            Self::TfIdfByLength => coarse_idf() * frequency / f64::from(text.word_count),
            Self::DisMax => frequency,
            Self::DocumentScore => 0.0,
        }
    }
}

impl Scores {
    fn zero(ids: &RoaringBitmap, meter: &Meter<'_>) -> Result<Self, SearchError> {
        let count = ids.len() as usize;
        meter.budget.memory.spend(count * (size_of::<u32>() + size_of::<f64>()))?;
        Ok(Self { ids: ids.iter().collect(), values: vec![0.0; count] })
    }

    fn of(&mut self, id: u32) -> &mut f64 {
        &mut self.values[self.ids.binary_search(&id).expect("only matches are scored")]
    }
}

impl<C: Content> Evaluation<'_, C> {
    /// The scores of `ids`, which match the plan, in the order of the ids. `None` if all have the default score.
    pub(super) fn scores(
        &mut self,
        scorer: Scorer,
        plan: &Plan<'_>,
        ids: &RoaringBitmap,
    ) -> Result<Option<Vec<f64>>, SearchError> {
        if scorer == Scorer::DocumentScore || !plan.has_words() {
            return Ok(None);
        }
        let mut scores = Scores::zero(ids, self.meter)?;
        self.add_scores(scorer, plan, ids, self.index.definition.score, &mut scores)?;
        if scorer == Scorer::Bm25Tanh {
            scores.values.iter_mut().for_each(|score| *score = (*score / TANH_STRETCH).tanh());
        }
        Ok(Some(scores.values))
    }

    /// All of `ids` match the plan.
    fn add_scores(
        &mut self,
        scorer: Scorer,
        plan: &Plan<'_>,
        ids: &RoaringBitmap,
        weight: f64,
        scores: &mut Scores,
    ) -> Result<(), SearchError> {
        match plan {
            Plan::Words(terms) if scorer == Scorer::DisMax => {
                let mut best = Scores::zero(ids, self.meter)?;
                for term in terms {
                    self.visit_frequencies(term, ids, |id, frequency| *best.of(id) = frequency.max(*best.of(id)))?;
                }
                best.ids.into_iter().zip(best.values).for_each(|(id, frequency)| *scores.of(id) += weight * frequency);
            }
            Plan::Words(terms) => {
                for term in terms {
                    self.add_term_scores(scorer, term, ids, weight, scores)?;
                }
            }
            Plan::And(operands, ..) => {
                operands.iter().try_for_each(|operand| self.add_scores(scorer, operand, ids, weight, scores))?;
            }
            Plan::Or(operands) if scorer == Scorer::DisMax => {
                let mut best = Scores::zero(ids, self.meter)?;
                for operand in operands.iter().filter(|operand| operand.has_words()) {
                    let matches = self.matches(operand, ids)?;
                    let mut own = Scores::zero(&matches, self.meter)?;
                    self.add_scores(scorer, operand, &matches, weight, &mut own)?;
                    own.ids.into_iter().zip(own.values).for_each(|(id, score)| *best.of(id) = score.max(*best.of(id)));
                }
                best.ids.into_iter().zip(best.values).for_each(|(id, score)| *scores.of(id) += score);
            }
            Plan::Or(operands) => {
                for operand in operands.iter().filter(|operand| operand.has_words()) {
                    let matches = self.matches(operand, ids)?;
                    self.add_scores(scorer, operand, &matches, weight, scores)?;
                }
            }
            Plan::Optional(operand) => {
                let matches = self.matches(operand, ids)?;
                self.add_scores(scorer, operand, &matches, weight, scores)?;
            }
            Plan::Weighted(operand, factor) => {
                // Nested weights must not overflow: infinity times zero would make a score NaN.
                self.add_scores(scorer, operand, ids, (weight * factor).min(f64::from(f32::MAX)), scores)?;
            }
            Plan::All | Plan::Sets(_) | Plan::Ids(_) | Plan::Points { .. } | Plan::VectorRange(_) | Plan::Not(_) => {}
        }
        Ok(())
    }

    fn add_term_scores(
        &self,
        scorer: Scorer,
        term: &Term<'_>,
        ids: &RoaringBitmap,
        weight: f64,
        scores: &mut Scores,
    ) -> Result<(), SearchError> {
        let documents = &self.index.documents;
        let match_count = match &term[..] {
            [word] => word.posting.ids.len() as u64,
            words => self.union(words.iter().map(|word| &word.posting.ids), documents.ids())?.len(),
        };
        let figures = TermFigures {
            document_count: documents.len() as f64,
            match_count: match_count as f64,
            mean_word_count: documents.mean_word_count(),
        };
        self.visit_frequencies(term, ids, |id, frequency| {
            *scores.of(id) += weight * scorer.term_score(&figures, frequency, documents.get(id).text);
        })
    }

    /// Shows `visit` each of `ids` that has the term, and how often. An occurrence counts as its field's weight.
    fn visit_frequencies(
        &self,
        term: &Term<'_>,
        ids: &RoaringBitmap,
        mut visit: impl FnMut(u32, f64),
    ) -> Result<(), SearchError> {
        for id in &self.union(term.iter().map(|word| &word.posting.ids), ids)? {
            self.meter.spend(4 * term.len())?;
            let weighted = |word: &FieldWord<'_>| {
                let FieldKind::Text { weight } = self.index.definition.fields[word.field].kind else { return None };
                word.posting.ids.contains(id).then(|| weight * f64::from(word.posting.frequency(id)))
            };
            visit(id, term.iter().filter_map(weighted).sum());
        }
        Ok(())
    }
}
