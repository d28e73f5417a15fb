//! Finds the documents that match a plan.
//!
//! Every condition is evaluated among a set of candidates. An intersection starts with its most selective operand and
//! passes the matches on, so its cost follows that operand and not the size of the index.

use roaring::RoaringBitmap;

use super::content::Content;
use super::error::SearchError;
use super::id_set::IdSet;
use super::index::Index;
use super::memory::doubling_bytes;
use super::part::Meter;
use super::plan::Plan;
use super::points::Extent;
use super::prepared::Entries;
use super::proximity::Confirmation;
use super::query::{Query, VectorClause};

/// Reading a value from a document costs about as much as scanning this many points.
const POINTS_PER_DOCUMENT: u64 = 32;

pub(super) struct Evaluation<'a, C> {
    pub index: &'a Index<C>,
    pub query: &'a Query,
    pub meter: &'a Meter<'a>,
    /// For each of the query's vector clauses that has been evaluated, its hits in the order of their ids.
    pub hits: Vec<Option<Vec<(u32, f32)>>>,
}

impl<C: Content> Evaluation<'_, C> {
    /// The members of `among` that match.
    pub(super) fn matches(&mut self, plan: &Plan<'_>, among: &RoaringBitmap) -> Result<RoaringBitmap, SearchError> {
        self.meter.spend(1 + among.len() as usize / 1024)?;
        match plan {
            Plan::All => Ok(among.clone()),
            Plan::Words(terms) => self.union(terms.iter().flatten().map(|word| &word.posting.ids), among),
            Plan::Sets(sets) => self.union(sets.iter().copied(), among),
            Plan::Ids(ids) => Ok(ids.iter().copied().filter(|id| among.contains(*id)).collect()),
            Plan::Points { field, extent } => self.points(*field, extent, among),
            Plan::VectorRange(range) => self.vector_range(*range, among),
            Plan::And(operands, proximity, _) => {
                let mut ranked: Vec<_> = operands.iter().collect();
                ranked.sort_by_cached_key(|operand| operand.rank());
                let mut ids = None;
                for operand in ranked {
                    ids = Some(self.matches(operand, ids.as_ref().unwrap_or(among))?);
                }
                let ids = ids.unwrap_or_else(|| among.clone());
                match Confirmation::new(operands, *proximity, self.meter)? {
                    Some(confirmation) => confirmation.filter(self.index, &ids, self.meter),
                    None => Ok(ids),
                }
            }
            Plan::Or(operands) => {
                operands.iter().try_fold(RoaringBitmap::new(), |ids, operand| Ok(ids | self.matches(operand, among)?))
            }
            Plan::Not(operand) => Ok(among - self.matches(operand, among)?),
            Plan::Optional(operand) => {
                if !self.query.ranges.is_empty() {
                    // A range in the operand yields its distances.
                    self.matches(operand, among)?;
                }
                Ok(among.clone())
            }
            Plan::Weighted(operand, _) => self.matches(operand, among),
        }
    }

    pub(super) fn union<'s>(
        &self,
        sets: impl Iterator<Item = &'s IdSet>,
        among: &RoaringBitmap,
    ) -> Result<RoaringBitmap, SearchError> {
        let mut ids = RoaringBitmap::new();
        for set in sets {
            self.meter.spend(16 + set.len() / 64)?;
            ids |= set.within(among);
        }
        Ok(ids)
    }

    /// A document's distance in one of the query's vector clauses.
    pub(super) fn distance(&self, clause: usize, id: u32) -> Option<f32> {
        let hits = self.hits.get(clause)?.as_ref()?;
        Some(hits[hits.binary_search_by_key(&id, |hit| hit.0).ok()?].1)
    }

    pub(super) fn keep_hits(&mut self, clause: usize, mut hits: Vec<(u32, f32)>) -> RoaringBitmap {
        hits.sort_unstable_by_key(|hit| hit.0);
        self.hits[clause].insert(hits).iter().map(|hit| hit.0).collect()
    }

    /// Scans the extent's points, unless there are so many that reading the candidates' values is cheaper.
    fn points(&self, field: usize, extent: &Extent, among: &RoaringBitmap) -> Result<RoaringBitmap, SearchError> {
        let mut steps_left = among.len() * POINTS_PER_DOCUMENT;
        let mut ids = Vec::new();
        for range in extent.ranges() {
            self.meter.spend(4)?;
            for &(point, id) in self.index.fields[field].points.range((*range.start(), 0)..=(*range.end(), u32::MAX)) {
                if steps_left == 0 {
                    return self.points_by_content(field, extent, among);
                }
                steps_left -= 1;
                self.meter.spend(1)?;
                if among.contains(id) && extent.contains(point) {
                    self.meter.budget.memory.reserve(doubling_bytes(&ids, ids.len() + 1))?;
                    ids.push(id);
                }
            }
        }
        ids.sort_unstable();
        Ok(ids.into_iter().collect())
    }

    fn points_by_content(
        &self,
        field: usize,
        extent: &Extent,
        among: &RoaringBitmap,
    ) -> Result<RoaringBitmap, SearchError> {
        let definition = &self.index.definition;
        let field = &definition.fields[field];
        let mut ids = RoaringBitmap::new();
        for id in among {
            self.index.reserve_reading(id, self.meter.budget.memory)?;
            let value = self.index.documents.get(id).content.value(&field.identifier);
            let Ok(Entries::Points(points)) = Entries::of(definition, field, value.as_ref()) else { continue };
            self.meter.spend(8 + points.len())?;
            if points.into_iter().any(|point| extent.contains(point)) {
                ids.insert(id);
            }
        }
        Ok(ids)
    }

    fn vector_range(&mut self, position: usize, among: &RoaringBitmap) -> Result<RoaringBitmap, SearchError> {
        // Scoring evaluates parts of the plan again, among fewer candidates.
        if let Some(hits) = &self.hits[position] {
            return Ok(hits.iter().map(|hit| hit.0).filter(|id| among.contains(*id)).collect());
        }
        let range = &self.query.ranges[position];
        let hits = self.within(&range.clause, range.radius, among)?;
        Ok(self.keep_hits(position, hits))
    }

    pub(super) fn within(
        &self,
        clause: &VectorClause,
        radius: f32,
        among: &RoaringBitmap,
    ) -> Result<Vec<(u32, f32)>, SearchError> {
        let vectors = self.index.vectors(clause);
        // Any candidate may be a hit, and the list is copied when it grows.
        self.meter.budget.memory.reserve(2 * size_of::<(u32, f32)>() * vectors.count_max(among))?;
        Ok(vectors.within(&clause.vector, radius, among, clause.epsilon, self.meter.budget.is_over)?)
    }
}
