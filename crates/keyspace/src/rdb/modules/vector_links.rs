//! Makes the HNSW graph that Redis expects in a saved vector set, and searches from then on.
//!
//! § Redis refuses a graph unless each link has a reverse link in the same layer, and no link is repeated or leads to
//! its own node. So links are made in pairs and never dropped; a node that is full just gets no more. Each new node is
//! linked to an older one, so every layer is connected.
//!
//! § The work per element is bounded, and falls as the set grows, so the time is at most linear in the set's size. The
//! graph follows from the vectors and their order alone.
//!
//! § Linking millions of vectors takes longer than a backup's reader waits for its next bytes. So the oldest nodes are
//! closed to further links and written while the rest are still being linked.

use std::ops::RangeInclusive;

use smallvec::SmallVec;

use crate::Dice;
use crate::types::vector_set::{Metric, Settings, StoredVector};

/// A new node chooses at most this many neighbours in each layer, whatever the set's M.
const CHOSEN_MAX: usize = 16;
/// A node is full when it has this many times as many links as it may choose.
const LINKS_PER_CHOSEN_MAX: usize = 4;
/// Each layer has one in 2^3 of the nodes below it.
const LEVEL_BITS: u32 = 3;
const LEVEL_MAX: u32 = 12;
/// The widths of the search for a new node's neighbours.
const WIDTHS: RangeInclusive<usize> = 24..=96;
/// The width times the bytes of all vectors that takes a few seconds. A larger set gets a narrower search.
const WIDTH_BYTES_BUDGET: usize = 1 << 30;
/// Fetching a vector takes about as long as comparing this many bytes.
const FETCH_BYTES: usize = 512;
const CACHE_LINE_BYTES: usize = 64;
const ADDED_PER_YIELDED: usize = 256;
const UPPER_WIDTH: usize = 4;
/// A search expands at most this many times its width.
const EXPANSIONS_PER_WIDTH_MAX: usize = 4;

/// A node's neighbours by their ranks, for each of its layers from 0 up.
pub type Layers = Vec<Vec<u32>>;

#[derive(Clone, Copy)]
struct Hit {
    distance: f32,
    node: usize,
    is_expanded: bool,
}

/// Yields the layers of each node, in the order of the vectors.
pub struct Linker<'a> {
    vectors: &'a [StoredVector<'a>],
    metric: Metric,
    chosen_max: usize,
    width: usize,
    nodes: Vec<Layers>,
    /// The nodes below this one have been yielded, and get no more links.
    first_open: usize,
    /// The newest node of each layer.
    newest: Vec<usize>,
    /// The first node of the top layer.
    entry: usize,
    dice: Dice,
    /// For each node, the number of the last search that has measured it.
    visits: Vec<usize>,
    search_count: usize,
}

impl Iterator for Linker<'_> {
    type Item = Layers;

    fn next(&mut self) -> Option<Layers> {
        while self.nodes.len() < self.vectors.len().min((self.first_open + 1) * ADDED_PER_YIELDED) {
            self.add();
        }
        self.first_open += 1;
        self.nodes.get(self.first_open - 1).cloned()
    }
}

impl<'a> Linker<'a> {
    pub fn new(vectors: &'a [StoredVector<'a>], settings: Settings) -> Self {
        let bytes = vectors.len() * (settings.component_bytes() + FETCH_BYTES);
        Self {
            vectors,
            metric: Metric::new(settings),
            chosen_max: settings.m.min(CHOSEN_MAX),
            width: (WIDTH_BYTES_BUDGET / bytes.max(1)).clamp(*WIDTHS.start(), *WIDTHS.end()),
            nodes: Vec::with_capacity(vectors.len()),
            first_open: 0,
            newest: Vec::new(),
            entry: 0,
            dice: Dice::new(0),
            visits: vec![0; vectors.len()],
            search_count: 0,
        }
    }

    /// How many nodes are yielded before the graph is complete, each after some work.
    pub fn early_count(&self) -> usize {
        self.vectors.len() / ADDED_PER_YIELDED
    }

    fn add(&mut self) {
        let node = self.nodes.len();
        // A sparse layer could fall apart at a node that gets no more links.
        let level_max = if node < self.early_count() { 0 } else { LEVEL_MAX };
        let level = (self.dice.roll().leading_zeros() / LEVEL_BITS).min(level_max) as usize;
        self.nodes.push(vec![Vec::new(); level + 1]);
        let mut hits = vec![self.hit(node, self.entry)];
        for layer in (0..self.newest.len()).rev() {
            self.search(node, layer, if layer > level { UPPER_WIDTH } else { self.width }, &mut hits);
            if layer <= level {
                self.connect(node, layer, &hits);
            }
        }
        if level >= self.newest.len() {
            self.newest.resize(level + 1, node);
            self.entry = node;
        }
    }

    fn hit(&self, from: usize, node: usize) -> Hit {
        Hit { distance: self.metric.distance(self.vectors[from], self.vectors[node]), node, is_expanded: false }
    }

    /// Starts at `hits`, and leaves there the `width` nearest nodes that it has found, ascending.
    fn search(&mut self, node: usize, layer: usize, width: usize, hits: &mut Vec<Hit>) {
        self.search_count += 1;
        for hit in hits.iter_mut() {
            hit.is_expanded = false;
            self.visits[hit.node] = self.search_count;
        }
        for _ in 0..width * EXPANSIONS_PER_WIDTH_MAX {
            let Some(next) = hits.iter_mut().find(|hit| !hit.is_expanded) else { return };
            next.is_expanded = true;
            let neighbours = self.nodes[next.node][layer].iter().map(|rank| *rank as usize);
            let is_new =
                |other: &usize| std::mem::replace(&mut self.visits[*other], self.search_count) != self.search_count;
            let unseen: SmallVec<usize, { CHOSEN_MAX * LINKS_PER_CHOSEN_MAX }> = neighbours.filter(is_new).collect();
            // Loads that do not depend on each other wait for the memory together.
            let lines = unseen.iter().flat_map(|other| self.vectors[*other].0.iter().step_by(CACHE_LINE_BYTES));
            std::hint::black_box(lines.fold(0, |all, byte| all | byte));
            for neighbour in unseen {
                let hit = self.hit(node, neighbour);
                if hits.get(width - 1).is_none_or(|last| hit.distance < last.distance) {
                    hits.insert(hits.partition_point(|other| other.distance <= hit.distance), hit);
                    hits.truncate(width);
                }
            }
        }
    }

    /// Links the node to those candidates that lie in different directions, and to the nearest others if they are few.
    /// If all candidates are full, the layer's previous node has capacity for another link.
    fn connect(&mut self, node: usize, layer: usize, candidates: &[Hit]) {
        let spare = std::mem::replace(&mut self.newest[layer], node);
        let links_max = self.chosen_max * LINKS_PER_CHOSEN_MAX;
        let has_capacity = |hit: &&Hit| hit.node >= self.first_open && self.nodes[hit.node][layer].len() < links_max;
        let mut chosen = Vec::new();
        let mut skipped = Vec::new();
        for candidate in candidates.iter().filter(has_capacity) {
            if chosen.len() == self.chosen_max {
                break;
            }
            let is_covered = chosen.iter().any(|other| self.hit(candidate.node, *other).distance < candidate.distance);
            if is_covered { skipped.push(candidate.node) } else { chosen.push(candidate.node) }
        }
        skipped.truncate((self.chosen_max / 2).saturating_sub(chosen.len()));
        chosen.extend(skipped);
        if chosen.is_empty() {
            chosen.push(spare);
        }
        for other in chosen {
            self.nodes[node][layer].push(other as u32);
            self.nodes[other][layer].push(node as u32);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::vector_set::Quantization;

    #[test]
    fn links_are_reciprocal_distinct_and_bounded_and_reach_every_node() {
        let settings = Settings { quantization: Quantization::Int8, m: 4, dimensions: 3, input_dimensions: 0 };
        let mut dice = Dice::new(7);
        // With one value for each component, all vectors are equal and every candidate is soon full.
        for value_count in [1, 3, 1000] {
            let mut draw = || (0..3).map(|_| (dice.below(value_count) + 1) as f32 - value_count as f32 / 2.0).collect();
            let stored: Vec<_> = (0..600).map(|_| settings.quantize(draw())).collect();
            let vectors: Vec<_> = stored.iter().map(|bytes| StoredVector(bytes)).collect();
            let mut linker = Linker::new(&vectors, settings);
            let first = linker.next();
            assert_eq!(linker.nodes.len(), ADDED_PER_YIELDED, "the first node is yielded early");
            let nodes: Vec<_> = first.into_iter().chain(linker).collect();
            assert_eq!(nodes.len(), vectors.len());
            for (node, layers) in (0..).zip(&nodes) {
                for (layer, links) in layers.iter().enumerate() {
                    let is_mutual = |other: &u32| nodes[*other as usize][layer].iter().filter(|n| **n == node).count();
                    assert!(links.iter().all(|other| *other != node && is_mutual(other) == 1));
                    assert!(links.len() <= settings.m * LINKS_PER_CHOSEN_MAX);
                }
                assert!(node == 0 || layers[0].iter().any(|other| *other < node), "node {node} is cut off");
            }
        }
    }
}
