//! The vectors of one field, by document id. Every query is an exact scan.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use super::distance::{Space, Vector};
use super::error::VectorError;
use super::spec::{VectorSpec, check_ef_runtime, check_epsilon};

pub(crate) struct VectorIndex {
    space: Space,
    vectors: BTreeMap<u32, Vector>,
}

/// A step of background work. A scan needs none.
pub(crate) struct VectorUpkeep(());

impl VectorIndex {
    pub(crate) fn new(spec: VectorSpec) -> Self {
        Self { space: spec.space(), vectors: BTreeMap::new() }
    }

    pub(crate) fn put(&mut self, id: u32, vector: Vector) {
        self.vectors.insert(id, vector);
    }

    pub(crate) fn remove(&mut self, id: u32) {
        self.vectors.remove(&id);
    }

    pub(crate) fn bytes(&self) -> u64 {
        (self.vectors.len() * (self.space.vector_size() + size_of::<(u32, Vector)>())) as u64
    }

    pub(crate) fn len(&self) -> usize {
        self.vectors.len()
    }

    pub(crate) fn unlinked_count(&self) -> usize {
        0
    }

    pub(crate) fn nearest(
        &self,
        query: &Vector,
        k: usize,
        among: &RoaringBitmap,
        ef_runtime: Option<usize>,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Vec<(u32, f32)>, VectorError> {
        check_ef_runtime(ef_runtime.or(Some(1)))?;
        let mut found = self.scan(query, among, is_over)?;
        let limit = k.checked_sub(1).map_or(f32::NAN, |last| found.get(last).map_or(f32::INFINITY, |hit| hit.1));
        found.retain(|hit| hit.1 <= limit);
        Ok(found)
    }

    pub(crate) fn within(
        &self,
        query: &Vector,
        radius: f32,
        among: &RoaringBitmap,
        epsilon: Option<f64>,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Vec<(u32, f32)>, VectorError> {
        check_epsilon(epsilon.or(Some(1.0)))?;
        if radius.is_nan() || radius < 0.0 {
            return Err(VectorError::BadRadius);
        }
        let mut found = self.scan(query, among, is_over)?;
        found.retain(|hit| hit.1 <= radius);
        Ok(found)
    }

    pub(crate) fn plan_upkeep(&self) -> Option<VectorUpkeep> {
        None
    }

    pub(crate) fn apply_upkeep(&mut self, _upkeep: VectorUpkeep) {}

    fn scan(
        &self,
        query: &Vector,
        among: &RoaringBitmap,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Vec<(u32, f32)>, VectorError> {
        if is_over() {
            return Err(VectorError::Timeout);
        }
        let mut found: Vec<_> =
            among.iter().filter_map(|id| Some((id, self.space.distance(query, self.vectors.get(&id)?)))).collect();
        found.sort_by(|a, b| a.1.total_cmp(&b.1));
        Ok(found)
    }
}
