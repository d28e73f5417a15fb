//! Answers a request from one index: filter, mask by slots, choose the nearest, score, rank, and load the rows.

use bytes::Bytes;
use kvorum_protocol::slot::SlotSet;
use roaring::RoaringBitmap;

use super::content::{Content, FieldValue};
use super::encoded::PartWriter;
use super::error::{SearchError, check_limit};
use super::evaluate::Evaluation;
use super::field::FieldKind;
use super::index::Index;
use super::memory::{Allowance, Passing};
use super::order::{Order, Rank, SortKey};
use super::part::{Budget, Meter, PART_BYTES_MAX, ROWS_MAX, Row, SortValue};
use super::plan::Plan;
use super::query::{Knn, VectorClause};
use super::reply::distance_text;
use super::request::{Request, Source};
use super::vector::VectorIndex;

/// Ranking collects at least this many matches beyond the wanted ones before it drops the worst.
const SPARE_CANDIDATES_MIN: usize = 256;
/// The expected size of a row before any is loaded.
const ROW_BYTES_GUESS: usize = 4 * size_of::<Row>();
/// A neighbour in the heaps of a walk and in the list of hits.
const NEIGHBOUR_BYTES: usize = 64;
/// Groups stop growing when all their keys have been seen, so an estimate is at most this many times what was needed.
const EXTRAPOLATED_MAX: usize = 16;
/// The work of loading a row or one of its fields, beside that of copying it.
const ROW_STEPS: usize = 8;
/// How many documents ahead a scan prefetches.
const WARMED_AHEAD: usize = 4;
const PART_BYTES: &str = "bytes in the results of one group";

/// A match that may become a row.
struct Candidate<'a> {
    id: u32,
    key: &'a [u8],
    score: f64,
    sort_value: SortValue,
    distance: Option<f32>,
}

impl Candidate<'_> {
    fn rank(&self) -> Rank<'_> {
        Rank { key: self.key, score: self.score, sort_value: &self.sort_value, distance: self.distance }
    }
}

/// A match of a scan.
pub(super) struct Match<'a> {
    pub key: &'a [u8],
    pub score: f64,
    /// A value for each of the request's columns, which the visitor may take.
    pub columns: &'a mut [Option<Bytes>],
    /// The other fields, if the request loads all.
    pub others: Vec<(Bytes, Bytes)>,
}

impl<C: Content> Index<C> {
    #[cfg(any(debug_assertions, fuzzing))]
    pub fn search(&self, request: &Request, slots: &SlotSet, budget: &Budget<'_>) -> Result<super::Part, SearchError> {
        let encoded = self.search_within(usize::MAX, request, slots, budget, &mut |_| ())?;
        Ok(postcard::from_bytes(&encoded).expect("a part"))
    }

    /// The encoded part of the documents in `slots`. The request must have been parsed with this index's definition.
    /// `note` gets the key of each row. Fails with [`SearchError::NeedsMemory`] as soon as the rows exceed
    /// `available_bytes`.
    pub fn search_within(
        &self,
        available_bytes: usize,
        request: &Request,
        slots: &SlotSet,
        budget: &Budget<'_>,
        note: &mut dyn FnMut(&[u8]),
    ) -> Result<Vec<u8>, SearchError> {
        let query = &request.query;
        let meter = &Meter::new(budget);
        self.check_filled(query.field_count())?;
        let plan = Plan::new(&query.filter, self, meter)?;
        let mut evaluation = Evaluation { index: self, query, meter, hits: vec![None; query.vector_clauses().count()] };
        // § The mask comes before the count and before the choice of the nearest. Otherwise a slot that is moving
        // would be counted twice, or its documents would take the places of wanted ones.
        let mut ids = self.documents.mask(evaluation.matches(&plan, self.documents.ids())?, slots);
        let mut row_count = request.page.end;
        if let Some(knn) = &query.knn {
            ids = evaluation.nearest(knn, &ids)?;
            // § In any other order, the merge needs all k to tell which of them are among the k nearest of all groups.
            if request.order != Order::Nearest && row_count > 0 {
                row_count = knn.k;
            }
        }
        let total = ids.len();
        row_count = row_count.min(ids.len() as usize);
        check_limit(row_count, ROWS_MAX, "results in one group")?;
        if row_count == 0 {
            return Ok(PartWriter::new((total, 0.0, 0), available_bytes).finish());
        } else if row_count * size_of::<Row>() > available_bytes {
            return Err(SearchError::NeedsMemory(row_count * ROW_BYTES_GUESS));
        } else if request.order == Order::Any {
            ids = ids.iter().take(row_count).collect();
        }
        let needs_scores = request.has_scores || request.order == Order::Score;
        let scores = if needs_scores { evaluation.scores(request.scorer, &plan, &ids)? } else { None };
        let best_score =
            scores.as_deref().map_or(self.definition.score, |scores| scores.iter().copied().fold(0.0, f64::max));
        let best = evaluation.best(request.order, &ids, scores.as_deref(), row_count)?;
        let mut bytes = 0;
        let mut part = PartWriter::new((total, best_score, row_count), available_bytes);
        for (position, candidate) in best.into_iter().enumerate() {
            note(candidate.key);
            let row = evaluation.row(request, candidate, &Passing::new(budget.memory), &mut bytes)?;
            if bytes > available_bytes {
                return Err(SearchError::NeedsMemory(bytes / (position + 1) * row_count));
            }
            part.push(&row, budget.memory)?;
        }
        Ok(part.finish())
    }

    /// Hands each match in `slots` to `visit`, in any order, and returns their number. The request has no KNN clause.
    /// If `visit` needs more memory, the error has an estimate for all matches.
    pub(super) fn scan(
        &self,
        request: &Request,
        slots: &SlotSet,
        budget: &Budget<'_>,
        visit: &mut dyn FnMut(Match<'_>) -> Result<(), SearchError>,
    ) -> Result<u64, SearchError> {
        let query = &request.query;
        let meter = &Meter::new(budget);
        self.check_filled(query.field_count())?;
        let plan = Plan::new(&query.filter, self, meter)?;
        let mut evaluation = Evaluation { index: self, query, meter, hits: vec![None; query.vector_clauses().count()] };
        let ids = self.documents.mask(evaluation.matches(&plan, self.documents.ids())?, slots);
        let scores = if request.has_scores { evaluation.scores(request.scorer, &plan, &ids)? } else { None };
        let mut columns = Vec::new();
        let mut ahead = ids.iter().skip(WARMED_AHEAD);
        for (position, id) in ids.iter().enumerate() {
            if let Some(later) = ahead.next() {
                self.documents.get(later).content.warm();
            }
            let key = &self.documents.get(id).key;
            let score = scores.as_ref().map_or(self.definition.score, |scores| scores[position]);
            meter.spend(ROW_STEPS + key.len() / 64)?;
            let others = evaluation.load(request, id, &mut columns, &Passing::new(budget.memory), &mut 0)?;
            match visit(Match { key, score, columns: &mut columns, others }) {
                Err(SearchError::NeedsMemory(bytes)) => {
                    let factor = (ids.len() as usize).div_ceil(position + 1).min(EXTRAPOLATED_MAX);
                    return Err(SearchError::NeedsMemory(bytes * factor));
                }
                visited => visited?,
            }
        }
        Ok(ids.len())
    }

    /// The distinct tags of the documents in `slots`, in ascending order.
    pub fn tag_values(&self, field: &[u8], slots: &SlotSet, memory: &dyn Allowance) -> Result<Vec<Bytes>, SearchError> {
        let (position, field) = self.definition.field(field).ok_or(SearchError::NoSuchField)?;
        if !matches!(field.kind, FieldKind::Tag { .. }) {
            return Err(SearchError::NotTagField);
        }
        self.check_filled(position + 1)?;
        let wanted = self.documents.mask(self.documents.ids().clone(), slots);
        let is_all_wanted = wanted.len() == self.documents.len() as u64;
        let mut tags = Vec::new();
        let mut bytes = 0;
        for (tag, posting) in self.fields[position].terms.starting_with(b"") {
            if is_all_wanted || !posting.ids.within(&wanted).is_empty() {
                bytes += size_of::<Bytes>() + tag.len();
                check_limit(bytes, PART_BYTES_MAX, PART_BYTES)?;
                memory.spend(2 * size_of::<Bytes>() + tag.len())?;
                tags.push(Bytes::copy_from_slice(tag));
            }
        }
        Ok(tags)
    }

    pub(super) fn vectors(&self, clause: &VectorClause) -> &VectorIndex {
        self.fields[clause.field].vectors.as_ref().expect("the parser checked the field's type")
    }
}

impl<'a, C: Content> Evaluation<'a, C> {
    fn nearest(&mut self, knn: &Knn, among: &RoaringBitmap) -> Result<RoaringBitmap, SearchError> {
        let clause = &knn.clause;
        let is_over = self.meter.budget.is_over;
        let vectors = self.index.vectors(clause);
        let kept_count = knn.k.max(clause.ef_runtime.unwrap_or(0)).min(vectors.len());
        self.meter.budget.memory.reserve(kept_count * NEIGHBOUR_BYTES)?;
        let mut hits = if let Some(radius) = knn.radius {
            self.within(clause, radius, among)?
        } else if clause.is_exact {
            vectors.nearest_exactly(&clause.vector, knn.k, among, is_over)?
        } else {
            vectors.nearest(&clause.vector, knn.k, among, clause.ef_runtime, is_over)?
        };
        if hits.len() > knn.k {
            let key = |hit: &(u32, f32)| &self.index.documents.get(hit.0).key;
            hits.select_nth_unstable_by(knn.k, |one, other| {
                one.1.total_cmp(&other.1).then_with(|| key(one).cmp(key(other)))
            });
            hits.truncate(knn.k);
        }
        Ok(self.keep_hits(self.query.ranges.len(), hits))
    }

    /// The first `count` of `ids` in the order, sorted. `count` is not zero.
    fn best(
        &self,
        order: Order,
        ids: &RoaringBitmap,
        scores: Option<&[f64]>,
        count: usize,
    ) -> Result<Vec<Candidate<'a>>, SearchError> {
        let compare = |one: &Candidate<'_>, other: &Candidate<'_>| order.compare(&one.rank(), &other.rank());
        let listed_max = count + (count / 4).max(SPARE_CANDIDATES_MIN);
        let capacity = listed_max.min(ids.len() as usize);
        // The minimum spare capacity is not counted, since it is small and the same for every query. So a short page
        // works on a full node.
        self.meter.budget.memory.spend(capacity.min(count + count / 4) * size_of::<Candidate<'_>>())?;
        let mut best: Vec<Candidate<'a>> = Vec::with_capacity(capacity);
        // Once pruned, `best[count - 1]` is the worst candidate that can still be a row.
        let mut is_pruned = false;
        let mut bytes = 0;
        for (position, id) in ids.iter().enumerate() {
            let candidate = Candidate {
                id,
                key: &self.index.documents.get(id).key,
                score: scores.map_or(self.index.definition.score, |scores| scores[position]),
                sort_value: self.sort_value(order, id)?,
                distance: self.distance(self.query.ranges.len(), id),
            };
            self.meter.spend(2 + candidate.sort_value.bytes() / 64)?;
            if is_pruned && compare(&candidate, &best[count - 1]).is_gt() {
                continue;
            }
            bytes += candidate.sort_value.bytes();
            self.meter.budget.memory.spend(candidate.sort_value.bytes())?;
            best.push(candidate);
            if best.len() == listed_max || bytes > 2 * PART_BYTES_MAX {
                if best.len() > count {
                    best.select_nth_unstable_by(count - 1, compare);
                    best.truncate(count);
                    is_pruned = true;
                }
                bytes = best.iter().map(|candidate| candidate.sort_value.bytes()).sum();
                check_limit(bytes, PART_BYTES_MAX, PART_BYTES)?;
            }
        }
        best.sort_unstable_by(compare);
        best.truncate(count);
        Ok(best)
    }

    fn sort_value(&self, order: Order, id: u32) -> Result<SortValue, SearchError> {
        let value = match order {
            Order::By(SortKey::Field(position), _) => {
                let field = &self.index.definition.fields[position];
                self.index.reserve_reading(id, self.meter.budget.memory)?;
                let value = self.index.documents.get(id).content.value(&field.identifier);
                if let Some(FieldValue::Bytes(text)) = &value {
                    // Folding its case may copy the text twice.
                    self.meter.budget.memory.reserve(2 * text.len())?;
                }
                value.map(|value| SortValue::of(field, self.index.definition.key_type, &value))
            }
            Order::By(SortKey::Distance(clause), _) => {
                self.distance(clause, id).map(|distance| SortValue::Number(distance.into()))
            }
            Order::Score | Order::Nearest | Order::Key | Order::Any => None,
        };
        Ok(value.unwrap_or_default())
    }

    /// Loads a row, and adds its size to `part_bytes`.
    fn row(
        &self,
        request: &Request,
        candidate: Candidate<'_>,
        memory: &dyn Allowance,
        part_bytes: &mut usize,
    ) -> Result<Row, SearchError> {
        let Candidate { id, key, score, sort_value, distance } = candidate;
        let mut columns = Vec::new();
        let mut row = Row { key: Bytes::copy_from_slice(key), score, fields: Vec::new(), sort_value, distance };
        self.count(row.bytes(), memory, part_bytes)?;
        row.fields = self.load(request, id, &mut columns, memory, part_bytes)?;
        let named = request.columns.iter().zip(columns).filter_map(|(one, value)| Some((one.name.clone(), value?)));
        row.fields.splice(..0, named);
        Ok(row)
    }

    /// Fills `columns`, and returns the other fields. The limit is checked after each column, since a request can name
    /// one large value many times.
    fn load(
        &self,
        request: &Request,
        id: u32,
        columns: &mut Vec<Option<Bytes>>,
        memory: &dyn Allowance,
        part_bytes: &mut usize,
    ) -> Result<Vec<(Bytes, Bytes)>, SearchError> {
        let document = self.index.documents.get(id);
        columns.clear();
        for column in &request.columns {
            let value = match &column.source {
                Source::Content(identifier) => document.content.shown(identifier, memory)?,
                Source::Distance(clause) => self.distance(*clause, id).map(|distance| distance_text(distance).into()),
                Source::Key => Some(Bytes::copy_from_slice(&document.key)),
            };
            self.count(value.as_ref().map_or(0, |value| Row::field_bytes(&column.name, value)), memory, part_bytes)?;
            columns.push(value);
        }
        if !request.loads_all {
            return Ok(Vec::new());
        }
        memory.reserve(document.content.all_bytes())?;
        let mut others = document.content.all();
        self.meter.spend(others.len() * columns.len() / 64)?;
        let loaded = || request.columns.iter().zip(columns.iter()).filter(|(_, value)| value.is_some());
        others.retain(|(name, _)| loaded().all(|(column, _)| column.name != *name));
        others.iter().try_for_each(|(name, value)| self.count(Row::field_bytes(name, value), memory, part_bytes))?;
        Ok(others)
    }

    #[inline]
    fn count(&self, bytes: usize, memory: &dyn Allowance, part_bytes: &mut usize) -> Result<(), SearchError> {
        *part_bytes += bytes;
        memory.spend(bytes)?;
        self.meter.spend(ROW_STEPS + bytes / 64)?;
        check_limit(*part_bytes, PART_BYTES_MAX, PART_BYTES)
    }
}
