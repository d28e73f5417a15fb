//! The upkeep of the graph: linking new nodes and sweeping dead nodes, in small steps.
//!
//! `plan` measures all distances and only reads, so it can run beside queries. `apply` only sets edges. Vectors may be
//! put and removed between the two:
//!
//! * A new node is in no edge list, so it changes no plan.
//! * A linked node that is removed stays in the graph. An edge to it is harmless, and a later sweep mends that edge.
//! * A node that was never linked is freed at once. A plan to link it is dropped.
//! * Everything else that changes the graph raises `version`, which voids all earlier plans.
//!
//! A sweep condemns the nodes that are dead at its start, mends every edge to them, and then frees them. § No edge to a
//! condemned node can appear behind the sweep, because plans add edges only to nodes that are live at their version.

use roaring::RoaringBitmap;

use super::distance::Vector;
use super::graph::{EdgeList, Graph};
use super::slab::{Node, Slab};
use super::{link, sweep};
use crate::memory::Allowance;

/// A sweep starts when there is more than one dead node for this many live nodes in the graph.
pub(super) const LIVE_PER_DEAD_AT_SWEEP: usize = 16;
/// There are always at least this many live vectors per dead node.
pub(super) const LIVE_PER_DEAD_MIN: usize = 2;
const STEP_RELEASES_MAX: usize = 256;
const LEVEL_MAX: usize = 24;

pub(super) struct Hnsw {
    graph: Graph,
    ef_construction: usize,
    version: u64,
    /// The queue is served in a circle from here, so that a vector that keeps changing cannot hold up the others.
    link_cursor: Node,
    sweep: Sweep,
    condemned: RoaringBitmap,
}

/// One planned step of background work.
pub struct VectorUpkeep {
    version: u64,
    step: Step,
}

enum Step {
    Link { node: Node, vector: Vector, level: usize, lists: Vec<EdgeList>, bytes: usize },
    Pass,
    Condemn,
    Mend { lists: Vec<EdgeList>, next: Node },
    Release,
}

#[derive(Clone, Copy)]
enum Sweep {
    Idle,
    Mending { next: Node },
    Releasing,
}

impl VectorUpkeep {
    /// False if a link gets no memory. The step then only gives the turn to the sweep, which frees memory.
    pub fn pay(&mut self, memory: &dyn Allowance) -> bool {
        let is_refused = matches!(self.step, Step::Link { bytes, .. } if memory.spend(bytes).is_err());
        if is_refused {
            self.step = Step::Pass;
        }
        !is_refused
    }
}

impl Hnsw {
    pub(super) fn new(graph: Graph, ef_construction: usize) -> Self {
        Self { graph, ef_construction, version: 0, link_cursor: 0, sweep: Sweep::Idle, condemned: RoaringBitmap::new() }
    }

    pub(super) fn graph(&self) -> &Graph {
        &self.graph
    }

    pub(super) fn add(&mut self, node: Node) {
        self.graph.enqueue(node);
    }

    /// Takes over a node that the slab has detached, and releases it now or after a sweep.
    pub(super) fn remove(&mut self, slab: &mut Slab, node: Node) {
        if !self.graph.bury(node) {
            slab.release(node);
        }
        // § Dead nodes are not counted as memory, so they must be bounded even if upkeep lags. Mending so much of the
        // graph would cost about as much as building it again, so the graph is dropped. Queries scan meanwhile.
        if slab.dead_count() * LIVE_PER_DEAD_MIN > slab.live_count() {
            for dead in self.graph.dead() {
                slab.release(dead);
            }
            let live = slab.ids().iter().flat_map(|id| slab.nodes(id)).collect();
            let graph = Graph::new(self.graph.m(), live);
            *self = Self { version: self.version + 1, ..Self::new(graph, self.ef_construction) };
        }
    }

    pub(super) fn plan(&self, slab: &Slab) -> Option<VectorUpkeep> {
        // Linking and sweeping take turns, so that neither starves the other.
        let step = if self.version.is_multiple_of(2) {
            self.plan_sweep(slab).or_else(|| self.plan_link(slab))
        } else {
            self.plan_link(slab).or_else(|| self.plan_sweep(slab))
        };
        Some(VectorUpkeep { version: self.version, step: step? })
    }

    pub(super) fn apply(&mut self, slab: &mut Slab, upkeep: VectorUpkeep) {
        if upkeep.version != self.version {
            return;
        }
        self.version += 1;
        match upkeep.step {
            Step::Link { node, vector, level, lists, .. } => {
                self.link_cursor = node + 1;
                // § The node may have been removed, and its number given to another vector.
                if self.graph.queued().contains(node) && slab.point(node) == vector.point() {
                    self.graph.admit(node, level);
                    lists.iter().for_each(|list| self.graph.set_edges(list));
                }
            }
            Step::Pass => (),
            Step::Condemn => {
                self.condemned = self.graph.dead().clone();
                self.sweep = Sweep::Mending { next: 0 };
            }
            Step::Mend { lists, next } => {
                lists.iter().for_each(|list| self.graph.set_edges(list));
                self.sweep = Sweep::Mending { next };
                if next >= slab.node_bound() {
                    self.graph.move_entry_from(&self.condemned);
                    self.graph.enqueue_unreached();
                    self.sweep = Sweep::Releasing;
                }
            }
            Step::Release => {
                for node in self.condemned.iter().take(STEP_RELEASES_MAX) {
                    self.graph.release(node);
                    slab.release(node);
                }
                self.condemned.remove_smallest(STEP_RELEASES_MAX as u64);
                if self.condemned.is_empty() {
                    self.sweep = Sweep::Idle;
                }
            }
        }
    }

    fn plan_link(&self, slab: &Slab) -> Option<Step> {
        let queued = self.graph.queued();
        let node = queued.range(self.link_cursor..).next().or_else(|| queued.min())?;
        let level = self.graph.level(node).unwrap_or_else(|| draw_level(self.version, self.graph.m()));
        let lists = link::plan(slab, &self.graph, node, level, self.ef_construction);
        Some(Step::Link {
            node,
            vector: slab.point(node).to_vector(),
            level,
            lists,
            bytes: self.graph.growth_bytes(node, level),
        })
    }

    fn plan_sweep(&self, slab: &Slab) -> Option<Step> {
        match self.sweep {
            Sweep::Idle => {
                (slab.dead_count() * LIVE_PER_DEAD_AT_SWEEP > self.graph.linked_live_count()).then_some(Step::Condemn)
            }
            Sweep::Mending { next } => {
                let (lists, next) = sweep::plan(slab, &self.graph, &self.condemned, next);
                Some(Step::Mend { lists, next })
            }
            Sweep::Releasing => Some(Step::Release),
        }
    }
}

/// A level of at least `n` with the probability `m^-n`, from a hash of the seed (SplitMix64).
fn draw_level(seed: u64, m: usize) -> usize {
    let mut hash = seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((u64::MAX / (hash ^ (hash >> 31)).max(1)).ilog(m as u64) as usize).min(LEVEL_MAX)
}
