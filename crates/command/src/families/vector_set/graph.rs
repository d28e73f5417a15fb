//! The HNSW graph that one replica has derived from one vector set. Hot path. `graphs.rs` keeps them.
//!
//! A graph holds a clone of exactly the vectors that it has indexed: the first so many of some version of the set.
//!
//! § A search compares that clone with its own, which takes time in proportion to the difference. It uses the graph
//! only for the vectors that both have, and scans all others. So a search is never stale, however far the graph lags,
//! and even if the key holds another set by now.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use kvorum_keyspace::DOUBLING_FACTOR;
use kvorum_keyspace::types::vector_set::{Quantization, Settings, StoredVector, VectorSet, Vectors};
use kvorum_search::{Demand, Vector, VectorAlgorithm, VectorElement, VectorIndex, VectorMetric, VectorSpec};

use super::nearest::{Hit, Nearest, Query};

/// A larger M only makes linking slower.
const M_MAX: usize = 64;
/// With the default M, this comes to about Redis's default effort of linking.
const LINKING_WIDTH_PER_M: usize = 12;
/// The index ranks by a slightly different distance, so it is asked for more elements than the search returns.
const CANDIDATES_PER_RESULT: usize = 2;
/// An entry of `ids` in a half-full B-tree.
const ID_ENTRY_BYTES: usize = 2 * size_of::<(u64, u32)>();
/// About what a vector takes beside its components and edges: padding, its norm, and its entries in the maps.
const OVERHEAD_BYTES: usize = 192;

pub struct SetGraph {
    settings: Settings,
    spec: VectorSpec,
    pub index: VectorIndex,
    indexed: Vectors,
    /// The index needs dense ids, and the numbers of elements have gaps.
    ids: BTreeMap<u64, u32>,
    numbers: Vec<u64>,
    vacant_ids: Vec<u32>,
}

/// What brings a graph up to date.
pub struct Update {
    vectors: Vectors,
    removed: Vec<u64>,
    put: Vec<u64>,
    /// The graph holds this very clone already.
    pub is_idle: bool,
}

/// The elements among which a search finds its results. They are measured after the graph's lock is released.
pub struct Candidates {
    numbers: Vec<u64>,
    /// The ranks of the vectors that the graph may lack.
    scanned: Vec<Range<usize>>,
}

impl SetGraph {
    pub fn new(settings: Settings) -> Self {
        let (element, dimensions, metric) = match settings.quantization {
            Quantization::Float32 => (VectorElement::Float32, settings.dimensions, VectorMetric::InnerProduct),
            Quantization::Int8 => (VectorElement::Int8, settings.dimensions, VectorMetric::Cosine),
            Quantization::Binary => (VectorElement::Bits, settings.component_bytes(), VectorMetric::L2),
        };
        let m = settings.m.min(M_MAX);
        // Searches bring their own width.
        let algorithm =
            VectorAlgorithm::Hnsw { m, ef_construction: m * LINKING_WIDTH_PER_M, ef_runtime: 1, epsilon: 0.0 };
        let spec = VectorSpec { algorithm, element, dimensions, metric, vamana: None };
        let index = VectorIndex::new(spec.clone());
        let indexed = Vectors::default();
        Self { settings, spec, index, indexed, ids: BTreeMap::new(), numbers: Vec::new(), vacant_ids: Vec::new() }
    }

    /// Without the clone, which shares the set's memory.
    pub fn bytes(&self) -> u64 {
        let ids_bytes = self.ids.len() * ID_ENTRY_BYTES + self.vacant_ids.capacity() * size_of::<u32>();
        self.index.bytes() + (ids_bytes + self.numbers.capacity() * size_of::<u64>()) as u64
    }

    /// About how much more memory the graph takes once it has all of `set`.
    pub fn lacking_bytes(&self, set: &VectorSet) -> u64 {
        // A node of the lowest layer has up to twice `m` edges.
        let edge_bytes = 2 * self.settings.m.min(M_MAX) * size_of::<u32>();
        let each_bytes = self.settings.component_bytes() + edge_bytes + OVERHEAD_BYTES;
        (set.len().saturating_sub(self.indexed.len()) * each_bytes) as u64
    }

    /// Follows the set's changes to the indexed vectors, and takes in up to `added_max` more. `None` if so little of
    /// the graph would remain that it should be built anew.
    pub fn plan(&self, set: &VectorSet, added_max: usize) -> Option<Update> {
        let mut vectors = (set.settings() == self.settings).then(|| set.vectors())?;
        vectors.truncate(vectors.count_up_to(self.indexed.last_number()).min(self.indexed.len()) + added_max);
        let mut removed = Vec::new();
        let mut put = Vec::new();
        let changes_max = self.indexed.len() / 2 + added_max;
        let runs = vectors.changes_since(&self.indexed);
        let is_idle = runs.is_empty();
        for run in runs {
            let older = self.indexed.range(run.older);
            let newer = vectors.range(run.newer);
            removed.extend(older.map(|(number, _)| number).filter(|number| vectors.get(*number).is_none()));
            put.extend(newer.filter(|(number, new)| self.indexed.get(*number) != Some(*new)).map(|(number, _)| number));
        }
        (removed.len() + put.len() <= changes_max).then_some(Update { vectors, removed, put, is_idle })
    }

    /// What [`Self::apply`] allocates.
    pub fn growth_bytes(&self, update: &Update) -> usize {
        let count = update.put.len();
        let id_bound = update.vectors.len();
        let numbers_bytes =
            if id_bound > self.numbers.capacity() { DOUBLING_FACTOR as usize * id_bound * size_of::<u64>() } else { 0 };
        self.index.growth_bytes(count, id_bound) + count * ID_ENTRY_BYTES + numbers_bytes
    }

    /// Applies the last plan. Afterwards `update` holds the old clone, to be freed without a lock.
    pub fn apply(&mut self, update: &mut Update) {
        std::mem::swap(&mut self.indexed, &mut update.vectors);
        for number in &update.removed {
            let id = self.ids.remove(number).expect("every indexed vector has an id");
            self.index.remove(id);
            self.vacant_ids.push(id);
        }
        for &number in &update.put {
            let id = *self.ids.entry(number).or_insert_with(|| {
                self.vacant_ids.pop().unwrap_or_else(|| {
                    self.numbers.push(number);
                    self.numbers.len() as u32 - 1
                })
            });
            self.numbers[id as usize] = number;
            self.index.put(id, vec![self.decode(self.indexed.get(number).expect("the plan has this vector"))]);
        }
    }

    /// `None` if the set has to be scanned. `effort` is HNSW's "ef".
    pub fn candidates(&self, set: &VectorSet, query: Query<'_>, effort: usize) -> Option<Candidates> {
        let runs = (set.settings() == self.settings).then(|| set.vectors().changes_since(&self.indexed))?;
        let numbers_of = |ranks: Range<usize>| {
            let number = |vector: Option<(u64, _)>| vector.map(|(number, _)| number);
            Some(number(self.indexed.range(ranks.clone()).next())?..=number(self.indexed.range(ranks).next_back())?)
        };
        let outdated: Vec<RangeInclusive<u64>> = runs.iter().filter_map(|run| numbers_of(run.older.clone())).collect();
        let accept = |id: u32| {
            let number = self.numbers[id as usize];
            let next = outdated.get(outdated.partition_point(|numbers| *numbers.end() < number));
            !next.is_some_and(|numbers| numbers.contains(&number)) && query.admits(set, number)
        };
        let demand = Demand {
            count_min: query.count,
            count_max: query.count.saturating_mul(CANDIDATES_PER_RESULT),
            width: effort.max(query.count),
        };
        let ids = self.index.candidates(&self.decode(query.vector), demand, accept)?;
        let numbers = ids.into_iter().map(|id| self.numbers[id as usize]).collect();
        Some(Candidates { numbers, scanned: runs.into_iter().map(|run| run.newer).collect() })
    }

    /// A vector that is not finite has no direction, like a zero vector.
    fn decode(&self, vector: StoredVector<'_>) -> Vector {
        let zeros = |_| self.spec.decode(&vec![0; vector.components().len()]);
        self.spec.decode(vector.components()).or_else(zeros).expect("the vector has the set's dimensions")
    }
}

impl Update {
    pub fn is_change(&self) -> bool {
        !(self.removed.is_empty() && self.put.is_empty())
    }
}

impl Candidates {
    /// `set` must be the clone for which they were chosen.
    pub fn rank(self, set: &VectorSet, query: Query<'_>) -> Vec<Hit> {
        let vectors = set.vectors();
        let mut nearest = Nearest::new(set, query);
        for number in self.numbers {
            nearest.offer(number, vectors.get(number).expect("both clones have this vector"));
        }
        for (number, vector) in self.scanned.into_iter().flat_map(|ranks| vectors.range(ranks)) {
            nearest.offer(number, vector);
        }
        nearest.into_sorted()
    }
}
