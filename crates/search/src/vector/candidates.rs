//! Hot path. A walk for a caller that keeps the vectors too, and ranks the results by its own distance.

use super::distance::Vector;
use super::index::VectorIndex;
use super::walk::{Beam, Walk};

/// A vector in the graph costs several times as much as one in a scan, so at most one in this many is looked at.
const VECTORS_PER_VISIT_MIN: usize = 2;

/// How many ids a walk is asked for.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    pub count_min: usize,
    pub count_max: usize,
    /// HNSW's "ef".
    pub width: usize,
}

impl VectorIndex {
    /// The nearest ids that `accept` takes, and all that it takes of those which the graph does not reach, each once.
    /// `None` if the caller has to scan, because the walk has found too few or would cost as much.
    pub fn candidates(&self, query: &Vector, demand: Demand, accept: impl Fn(u32) -> bool) -> Option<Vec<u32>> {
        let graph = self.hnsw.as_ref()?.graph();
        let unreached = graph.unreached();
        let beam = Beam::of_width(demand.width);
        let visits_max = (self.len() / VECTORS_PER_VISIT_MIN).checked_sub(unreached.len() as usize)?;
        let mut must_stop = |distance_count| distance_count > visits_max;
        let (mut walk, top) = Walk::start(&self.slab, graph, query.point(), &mut must_stop)?;
        for layer in (1..=top).rev() {
            walk.search(layer, beam.above(), |_| true)?;
        }
        let hits = walk.search(0, beam, |node| !unreached.contains(node) && self.slab.id(node).is_some_and(&accept))?;
        let near = hits.iter().take(demand.count_max).filter_map(|hit| self.slab.id(hit.node));
        let others = unreached.iter().filter_map(|node| self.slab.id(node)).filter(|id| accept(*id));
        (hits.len() >= demand.count_min).then(|| near.chain(others).collect())
    }
}
