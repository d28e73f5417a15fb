//! Text scores. A score is the sum over the matching words, with the statistics of one group's index. Other conditions
//! add nothing, and a query without words gives every match the index's default score.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use super::arguments::keyword;
use super::content::Content;
use super::error::{SearchError, echo};
use super::evaluate::Evaluation;
use super::field::FieldKind;
use super::plan::{Plan, Term};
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
    fn zero(ids: &RoaringBitmap) -> Self {
        Self { ids: ids.iter().collect(), values: vec![0.0; ids.len() as usize] }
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
        let mut scores = Scores::zero(ids);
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
                let mut best = BTreeMap::new();
                for term in terms {
                    for (id, frequency) in self.frequencies(term, ids)? {
                        best.entry(id).and_modify(|best| *best = frequency.max(*best)).or_insert(frequency);
                    }
                }
                best.into_iter().for_each(|(id, frequency)| *scores.of(id) += weight * frequency);
            }
            Plan::Words(terms) => {
                for term in terms {
                    self.add_term_scores(scorer, term, ids, weight, scores)?;
                }
            }
            Plan::And(operands, _) => {
                operands.iter().try_for_each(|operand| self.add_scores(scorer, operand, ids, weight, scores))?;
            }
            Plan::Or(operands) if scorer == Scorer::DisMax => {
                let mut best = Scores::zero(ids);
                for operand in operands.iter().filter(|operand| operand.has_words()) {
                    let matches = self.matches(operand, ids)?;
                    let mut own = Scores::zero(&matches);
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
        for (id, frequency) in self.frequencies(term, ids)? {
            *scores.of(id) += weight * scorer.term_score(&figures, frequency, documents.get(id).text);
        }
        Ok(())
    }

    /// How often each of `ids` that has the term has it. An occurrence counts as its field's weight.
    fn frequencies(&self, term: &Term<'_>, ids: &RoaringBitmap) -> Result<Vec<(u32, f64)>, SearchError> {
        let mut frequencies = Vec::new();
        for word in term {
            let FieldKind::Text { weight } = self.index.definition.fields[word.field].kind else { continue };
            let matches = word.posting.ids.within(ids);
            self.meter.spend(16 + 4 * matches.len() as usize)?;
            frequencies.extend(matches.iter().map(|id| (id, weight * f64::from(word.posting.frequency(id)))));
        }
        frequencies.sort_by_key(|&(id, _)| id);
        let by_document = frequencies.chunk_by(|one, other| one.0 == other.0);
        Ok(by_document.map(|run| (run[0].0, run.iter().map(|&(_, frequency)| frequency).sum())).collect())
    }
}
