//! Confirms phrases, SLOP and INORDER. The index stores no positions, so each candidate's text is split again.
//!
//! Positions run on through a document's text fields, and stop words take none. A phrase never spans two fields, nor
//! two elements of an array.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;

use super::content::Content;
use super::error::SearchError;
use super::index::Index;
use super::part::Meter;
use super::plan::{FieldWord, Plan};
use super::prepared::strings;
use super::query::Proximity;
use super::tokens::words;

/// The distance between the elements of an array, as in Redis.
const ELEMENT_GAP: u64 = 100;

pub(super) struct Confirmation<'a> {
    proximity: Proximity,
    operand_count: usize,
    /// By field and word, the operands that the word satisfies.
    operands: BTreeMap<usize, BTreeMap<&'a [u8], BTreeSet<usize>>>,
}

impl<'a> Confirmation<'a> {
    /// `None` if the intersection puts no condition on positions.
    pub(super) fn new(
        operands: &[Plan<'a>],
        proximity: Proximity,
        meter: &Meter<'_>,
    ) -> Result<Option<Self>, SearchError> {
        if proximity == Proximity::default() {
            return Ok(None);
        }
        let mut confirmation = Self { proximity, operand_count: 0, operands: BTreeMap::new() };
        for (position, operand) in operands.iter().enumerate() {
            let mut words = Vec::new();
            collect_words(operand, &mut words);
            meter.spend(1 + 4 * words.len())?;
            for FieldWord { field, word, .. } in words {
                confirmation.operands.entry(field).or_default().entry(word).or_default().insert(position);
                confirmation.operand_count = position + 1;
            }
        }
        Ok((confirmation.operand_count > 1).then_some(confirmation))
    }

    pub(super) fn filter<C: Content>(
        &self,
        index: &Index<C>,
        candidates: &RoaringBitmap,
        meter: &Meter<'_>,
    ) -> Result<RoaringBitmap, SearchError> {
        let mut ids = RoaringBitmap::new();
        for id in candidates {
            if self.holds(index, id, meter)? {
                ids.insert(id);
            }
        }
        Ok(ids)
    }

    fn holds<C: Content>(&self, index: &Index<C>, id: u32, meter: &Meter<'_>) -> Result<bool, SearchError> {
        // An operand without a position, such as a tag, is left out.
        let mut is_present = vec![false; self.operand_count];
        self.visit(index, id, meter, |_, operands| operands.iter().for_each(|&operand| is_present[operand] = true))?;
        let present: Vec<usize> = (0..self.operand_count).filter(|&operand| is_present[operand]).collect();
        let [first, .., last] = present[..] else { return Ok(true) };
        let span_max = self.proximity.slop.map_or(u64::MAX, |slop| u64::from(slop) + present.len() as u64 - 1);
        // In order: the latest start of a sequence that ends in each operand. Otherwise: its latest position.
        let mut latest: Vec<Option<u64>> = vec![None; self.operand_count];
        let mut does_hold = false;
        self.visit(index, id, meter, |position, operands| {
            // Backwards, so that one word does not serve two operands of a sequence.
            for &operand in operands.iter().rev() {
                latest[operand] = if self.proximity.is_in_order && operand != first {
                    latest[present[present.partition_point(|&other| other < operand) - 1]]
                } else {
                    Some(position)
                };
            }
            let start = if self.proximity.is_in_order {
                latest[last]
            } else {
                present.iter().map(|&operand| latest[operand]).min().flatten()
            };
            does_hold |= start.is_some_and(|start| position - start <= span_max);
        })?;
        Ok(does_hold)
    }

    /// Calls `visitor` with the position and the operands of each word that satisfies any.
    fn visit<C: Content>(
        &self,
        index: &Index<C>,
        id: u32,
        meter: &Meter<'_>,
        mut visitor: impl FnMut(u64, &BTreeSet<usize>),
    ) -> Result<(), SearchError> {
        let mut position = 0;
        for (&field, by_word) in &self.operands {
            let field = &index.definition.fields[field];
            meter.spend(8 + self.operand_count / 16)?;
            index.reserve_reading(id, meter.budget.memory)?;
            let Some(value) = index.documents.get(id).content.value(&field.identifier) else { continue };
            for (element, text) in strings(field, &value).unwrap_or_default().into_iter().enumerate() {
                position += if element == 0 { 1 } else { ELEMENT_GAP - 1 };
                for word in words(text) {
                    meter.spend(1 + word.len() / 64)?;
                    position += u64::from(!index.definition.is_stop_word(&word));
                    if let Some(operands) = by_word.get(&word[..]) {
                        meter.spend(self.operand_count)?;
                        visitor(position, operands);
                    }
                }
            }
        }
        Ok(())
    }
}

/// The words at whose positions an operand lies.
fn collect_words<'a>(plan: &Plan<'a>, words: &mut Vec<FieldWord<'a>>) {
    match plan {
        Plan::Words(terms) => words.extend(terms.iter().flatten()),
        Plan::And(operands, ..) | Plan::Or(operands) => {
            operands.iter().for_each(|operand| collect_words(operand, words))
        }
        Plan::Weighted(operand, _) => collect_words(operand, words),
        Plan::All
        | Plan::Sets(_)
        | Plan::Ids(_)
        | Plan::Points { .. }
        | Plan::VectorRange(_)
        | Plan::Not(_)
        | Plan::Optional(_) => {}
    }
}
