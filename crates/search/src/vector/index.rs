//! The vectors of one field, by the caller's ids: the slab, and for HNSW the graph over it. This file checks a query's
//! options and chooses between the scan and the walk, which are in `query`.

use roaring::RoaringBitmap;

use super::distance::Vector;
use super::error::VectorError;
use super::graph::Graph;
use super::hnsw::{Hnsw, VectorUpkeep};
use super::query::{Goal, Query};
use super::slab::Slab;
use super::spec::{Algorithm, VectorSpec, check_ef_runtime, check_epsilon};
use super::walk::Beam;

/// Up to this many matching vectors are scanned exactly, even if there is a graph.
const SCANNED_MATCHES_MAX: usize = 8_000;
/// A range query has no `k` that widens its beam, and a narrow beam often misses a small range altogether.
const RANGE_BEAM_WIDTH_MIN: usize = 64;

/// Ids should be dense: the index keeps four bytes for every id up to the largest.
pub struct VectorIndex {
    algorithm: Algorithm,
    pub(super) slab: Slab,
    pub(super) hnsw: Option<Hnsw>,
    /// `SCANNED_MATCHES_MAX`, which tests lower so that they walk small graphs.
    pub(super) scanned_matches_max: usize,
}

impl VectorIndex {
    pub fn new(spec: VectorSpec) -> Self {
        let hnsw = match spec.algorithm {
            Algorithm::Flat => None,
            Algorithm::Hnsw { m, ef_construction, .. } => {
                Some(Hnsw::new(Graph::new(m, RoaringBitmap::new()), ef_construction))
            }
        };
        Self {
            algorithm: spec.algorithm,
            slab: Slab::new(spec.space()),
            hnsw,
            scanned_matches_max: SCANNED_MATCHES_MAX,
        }
    }

    /// Sets the vectors of `id`, which queries find at once. An unchanged vector keeps its node in the graph.
    pub fn put(&mut self, id: u32, mut vectors: Vec<Vector>) {
        vectors.sort_unstable_by(|one, other| one.point().0.cmp(other.point().0));
        vectors.dedup();
        let mut is_stored = vec![false; vectors.len()];
        let mut previous = None;
        while let Some(node) = self.slab.next_node(id, previous) {
            let point = self.slab.point(node);
            if let Ok(position) = vectors.binary_search_by(|vector| vector.point().0.cmp(point.0)) {
                is_stored[position] = true;
                previous = Some(node);
                continue;
            }
            self.slab.detach(id, previous);
            match &mut self.hnsw {
                Some(hnsw) => hnsw.remove(&mut self.slab, node),
                None => self.slab.release(node),
            }
        }
        for (vector, _) in vectors.iter().zip(is_stored).filter(|(_, is_stored)| !is_stored) {
            let node = self.slab.insert(id, vector.point());
            if let Some(hnsw) = &mut self.hnsw {
                hnsw.add(node);
            }
        }
    }

    pub fn remove(&mut self, id: u32) {
        self.put(id, Vec::new());
    }

    /// The memory in use. § A removed vector counts as freed at once, or eviction would empty a cache while it waits
    /// for a sweep. Such vectors add about a sixteenth to this figure while upkeep keeps up, and never more than half.
    pub fn bytes(&self) -> u64 {
        (self.slab.bytes() + self.hnsw.as_ref().map_or(0, |hnsw| hnsw.graph().bytes(self.len()))) as u64
    }

    /// What putting `count` vectors with ids below `id_bound` allocates. Their edges come later.
    pub fn growth_bytes(&self, count: usize, id_bound: usize) -> usize {
        self.slab.growth_bytes(count, id_bound)
    }

    pub(crate) fn len(&self) -> usize {
        self.slab.live_count()
    }

    /// A bound on the number of vectors that the ids of `among` have.
    pub(crate) fn count_max(&self, among: &RoaringBitmap) -> usize {
        if self.slab.has_chains() { self.len() } else { self.len().min(among.len() as usize) }
    }

    /// The number of vectors that wait to be linked into the graph.
    pub fn unlinked_count(&self) -> usize {
        self.hnsw.as_ref().map_or(0, |hnsw| hnsw.graph().queued().len() as usize)
    }

    /// The `k` ids of `among` that are nearest to `query`, and those that tie with the last, by ascending distance.
    /// § An id with several vectors counts once, at the distance of its nearest vector. That holds for all queries.
    pub(crate) fn nearest(
        &self,
        query: &Vector,
        k: usize,
        among: &RoaringBitmap,
        ef_runtime: Option<usize>,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Vec<(u32, f32)>, VectorError> {
        let chosen_ef = ef_runtime.map(|ef| check_ef_runtime(Some(ef))).transpose()?;
        if k == 0 {
            return Ok(Vec::new());
        }
        let beam = match self.algorithm {
            Algorithm::Flat => None,
            Algorithm::Hnsw { ef_runtime, .. } => Some(Beam::of_width(chosen_ef.unwrap_or(ef_runtime).max(k))),
        };
        self.answer(query, Goal::Nearest { k }, among, beam, is_over)
    }

    /// Like [`Self::nearest`], but always by a scan.
    pub(crate) fn nearest_exactly(
        &self,
        query: &Vector,
        k: usize,
        among: &RoaringBitmap,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Vec<(u32, f32)>, VectorError> {
        if k == 0 { Ok(Vec::new()) } else { self.answer(query, Goal::Nearest { k }, among, None, is_over) }
    }

    /// The ids of `among` up to `radius` from `query`, by ascending distance. A walk follows nodes up to the distance
    /// `radius * (1 + epsilon)`.
    pub(crate) fn within(
        &self,
        query: &Vector,
        radius: f32,
        among: &RoaringBitmap,
        epsilon: Option<f64>,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Vec<(u32, f32)>, VectorError> {
        let chosen_epsilon = epsilon.map(|epsilon| check_epsilon(Some(epsilon))).transpose()?;
        if radius.is_nan() || radius < 0.0 {
            return Err(VectorError::BadRadius);
        }
        let beam = match self.algorithm {
            Algorithm::Flat => None,
            Algorithm::Hnsw { ef_runtime, epsilon, .. } => Some(Beam {
                reach: (f64::from(radius) * (1.0 + chosen_epsilon.unwrap_or(epsilon))) as f32,
                ..Beam::of_width(ef_runtime.max(RANGE_BEAM_WIDTH_MIN))
            }),
        };
        self.answer(query, Goal::Within { radius }, among, beam, is_over)
    }

    /// Plans one step of linking or sweeping: about the work of linking one vector. `None` if there is no work.
    pub fn plan_upkeep(&self) -> Option<VectorUpkeep> {
        self.hnsw.as_ref()?.plan(&self.slab)
    }

    /// Applies a step that this index planned. Puts and removals may have come in between.
    pub fn apply_upkeep(&mut self, upkeep: VectorUpkeep) {
        if let Some(hnsw) = &mut self.hnsw {
            hnsw.apply(&mut self.slab, upkeep);
        }
    }

    fn answer(
        &self,
        vector: &Vector,
        goal: Goal,
        among: &RoaringBitmap,
        beam: Option<Beam>,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Vec<(u32, f32)>, VectorError> {
        let point = vector.point();
        assert_eq!(point.0.len(), self.slab.space().point_size(), "the query was decoded for another field");
        let ids = self.slab.ids();
        let match_count = (among.intersection_len(ids) * self.len() as u64 / ids.len().max(1)) as usize;
        let query = Query { slab: &self.slab, point, among, match_count, goal, is_over };
        if let Some((hnsw, beam)) = self.hnsw.as_ref().zip(beam)
            && match_count > self.scanned_matches_max.max(beam.width)
            // A walk also goes through all unreached nodes, which is no gain over the scan if those are many.
            && match_count as u64 > 2 * hnsw.graph().unreached().len()
        {
            return query.walk(hnsw.graph(), beam);
        }
        query.scan()
    }
}
