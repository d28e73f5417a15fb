//! Hot path. The best-first search through one layer of the graph, which queries and linking share.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap};

use super::distance::Point;
use super::graph::Graph;
use super::slab::{Node, Slab};

/// The beam in the layers above is this many times narrower than the beam in the layer that is searched for results.
const UPPER_BEAM_DIVISOR: usize = 8;
const UPPER_BEAM_WIDTH_MAX: usize = 64;

/// A node and its distance from some point. Ordered by distance, then by node.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Hit {
    pub(super) distance: f32,
    pub(super) node: Node,
}

/// How far a search spreads.
#[derive(Clone, Copy)]
pub(super) struct Beam {
    /// The number of nearest accepted nodes that the search keeps and expands: HNSW's "ef".
    pub(super) width: usize,
    /// Nodes up to this distance are kept and expanded as well. A range can span clusters that only the upper
    /// layers connect, so this holds in every layer.
    pub(super) reach: f32,
    /// Whether the width counts ids instead of nodes. The search then returns one node of each id.
    pub(super) counts_ids: bool,
}

/// One point's way through the layers.
pub(super) struct Walk<'a> {
    slab: &'a Slab,
    graph: &'a Graph,
    point: Point<'a>,
    /// Asked after each expanded node, with the number of distances measured so far.
    must_stop: &'a mut dyn FnMut(usize) -> bool,
    distance_count: usize,
    /// Where the next search starts: the nodes that the last search returned, ascending.
    starts: Vec<Hit>,
    /// One bit per node.
    visited: Vec<u64>,
    /// The nodes whose bit is set.
    trail: Vec<Node>,
}

/// The state of the search through one layer.
struct Front<'a> {
    slab: &'a Slab,
    beam: Beam,
    /// The distance of the farthest hit in `nearest`, once that is full.
    limit: f32,
    /// The nodes that are not expanded yet.
    open: BinaryHeap<Reverse<Hit>>,
    nearest: BinaryHeap<Hit>,
    /// If the beam counts ids: how many nodes each id has in `nearest`.
    node_counts: BTreeMap<Option<u32>, usize>,
    in_reach: Vec<Hit>,
}

impl Eq for Hit {}

impl Ord for Hit {
    fn cmp(&self, other: &Self) -> Ordering {
        self.distance.total_cmp(&other.distance).then(self.node.cmp(&other.node))
    }
}

impl PartialOrd for Hit {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Beam {
    pub(super) fn of_width(width: usize) -> Self {
        Self { width, reach: f32::NEG_INFINITY, counts_ids: false }
    }

    /// The beam for the layers that only lead to the searched layer. The usual greedy descent can end in the wrong
    /// cluster, and relies on the long edges of the graph's first nodes to get out. Deletions take those nodes away.
    pub(super) fn above(self) -> Self {
        Self { width: self.width.div_ceil(UPPER_BEAM_DIVISOR).min(UPPER_BEAM_WIDTH_MAX), ..self }
    }
}

impl<'a> Walk<'a> {
    /// Stands at the graph's entry, whose level comes with it. `None` if the graph is empty.
    pub(super) fn start(
        slab: &'a Slab,
        graph: &'a Graph,
        point: Point<'a>,
        must_stop: &'a mut dyn FnMut(usize) -> bool,
    ) -> Option<(Self, usize)> {
        let entry = graph.entry()?;
        let starts = vec![Hit { distance: slab.distance(point, entry), node: entry }];
        let visited = vec![0; (slab.node_bound() as usize).div_ceil(64)];
        let walk = Self { slab, graph, point, must_stop, distance_count: 1, starts, visited, trail: Vec::new() };
        Some((walk, graph.level(entry)?))
    }

    /// Returns the nodes of a layer that `accept` takes and that are in the beam or its reach, ascending. `None` if
    /// `must_stop` ended the search. The search passes through nodes that are not accepted. Layers must be searched
    /// from the top down.
    pub(super) fn search(&mut self, layer: usize, beam: Beam, accept: impl Fn(Node) -> bool) -> Option<Vec<Hit>> {
        for node in self.trail.drain(..) {
            self.visited[node as usize / 64] = 0;
        }
        let mut front = Front {
            slab: self.slab,
            beam,
            limit: f32::INFINITY,
            open: BinaryHeap::new(),
            nearest: BinaryHeap::new(),
            node_counts: BTreeMap::new(),
            in_reach: Vec::new(),
        };
        for position in 0..self.starts.len() {
            self.visit(self.starts[position].node);
            front.offer(self.starts[position], &accept);
        }
        while let Some(next) = front.pop() {
            let known_count = self.trail.len();
            for &node in self.graph.edges(next.node, layer) {
                self.visit(node);
            }
            let fresh = &self.trail[known_count..];
            // The first line of each vector, so that their page walks overlap.
            fresh.iter().for_each(|&node| self.slab.space().prefetch(Point(&self.slab.point(node).0[..1])));
            if let Some(&first) = fresh.first() {
                self.slab.space().prefetch(self.slab.point(first));
            }
            for (position, &node) in fresh.iter().enumerate() {
                if let Some(&following) = fresh.get(position + 1) {
                    self.slab.space().prefetch(self.slab.point(following));
                }
                front.offer(Hit { distance: self.slab.distance(self.point, node), node }, &accept);
            }
            self.distance_count += fresh.len();
            if (self.must_stop)(self.distance_count) {
                return None;
            }
        }
        let mut hits = front.nearest.into_vec();
        hits.retain(|hit| hit.distance > beam.reach);
        hits.append(&mut front.in_reach);
        hits.sort_unstable();
        if beam.counts_ids {
            hits.retain(|hit| front.node_counts.remove(&self.slab.id(hit.node)).is_some());
        }
        if layer > 0 && !hits.is_empty() {
            self.starts.clone_from(&hits);
        }
        Some(hits)
    }

    fn visit(&mut self, node: Node) {
        let word = &mut self.visited[node as usize / 64];
        let bit = 1 << (node % 64);
        if *word & bit == 0 {
            *word |= bit;
            self.trail.push(node);
        }
    }
}

impl Front<'_> {
    fn offer(&mut self, hit: Hit, accept: &impl Fn(Node) -> bool) {
        if hit.distance >= self.limit && hit.distance > self.beam.reach {
            return;
        }
        self.open.push(Reverse(hit));
        if !accept(hit.node) {
            return;
        }
        if hit.distance <= self.beam.reach {
            self.in_reach.push(hit);
        }
        if self.beam.counts_ids {
            return self.keep_by_id(hit);
        } else if self.nearest.len() < self.beam.width {
            self.nearest.push(hit);
        } else if let Some(mut farthest) = self.nearest.peek_mut() {
            *farthest = hit.min(*farthest);
        }
        if let Some(farthest) = self.nearest.peek().filter(|_| self.nearest.len() == self.beam.width) {
            self.limit = farthest.distance;
        }
    }

    /// Afterwards the farthest hit is the only one of its id, so its distance is what another id has to beat.
    #[inline(never)]
    fn keep_by_id(&mut self, hit: Hit) {
        self.nearest.push(hit);
        *self.node_counts.entry(self.slab.id(hit.node)).or_default() += 1;
        while let Some(&farthest) = self.nearest.peek() {
            let id = self.slab.id(farthest.node);
            let id_count = self.node_counts.len();
            let count = self.node_counts.get_mut(&id).expect("every hit is counted");
            if *count > 1 {
                *count -= 1;
            } else if id_count > self.beam.width {
                self.node_counts.remove(&id);
            } else {
                if id_count == self.beam.width {
                    self.limit = farthest.distance;
                }
                return;
            }
            self.nearest.pop();
        }
    }

    /// The next node to expand, or `None` if the search is complete.
    fn pop(&mut self) -> Option<Hit> {
        self.open.pop().map(|next| next.0).filter(|next| next.distance <= self.limit.max(self.beam.reach))
    }
}
