//! An index beside a plain map of the same vectors, with seeded vectors and the checks that tests share.

use std::collections::BTreeMap;

use kvorum_runtime::random::simulated::Chance;
use roaring::RoaringBitmap;

use super::super::graph::Graph;
use super::super::hnsw::LIVE_PER_DEAD_MIN;
use super::super::{Vector, VectorError, VectorIndex, VectorSpec};

pub(super) const CLUSTER_COUNT: u64 = 8;

pub(super) struct Model {
    pub(super) spec: VectorSpec,
    pub(super) index: VectorIndex,
    pub(super) vectors: BTreeMap<u32, Vec<Vector>>,
    pub(super) chance: Chance,
}

pub(super) fn parse(text: &str) -> Result<VectorSpec, VectorError> {
    let words: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
    VectorSpec::parse(words[0], &words[1..])
}

/// A number from -1 to 1.
pub(super) fn draw_unit(chance: &mut Chance) -> f64 {
    chance.below(2_000_001) as f64 / 1e6 - 1.0
}

impl Model {
    /// The index walks its graph however few vectors match.
    pub(super) fn new(text: &str, seed: u64) -> Self {
        println!("{text}, seed {seed}");
        let spec = parse(text).expect("the test's field is valid");
        let mut index = VectorIndex::new(spec.clone());
        index.scanned_matches_max = 0;
        Self { spec, index, vectors: BTreeMap::new(), chance: Chance(seed) }
    }

    /// A small graph with `count` linked vectors.
    pub(super) fn linked(metric: &str, count: u32) -> Self {
        let mut model =
            Self::new(&format!("HNSW TYPE FLOAT32 DIM 8 DISTANCE_METRIC {metric} M 4 EF_CONSTRUCTION 20"), 1);
        (0..count).for_each(|id| model.put_drawn(id));
        model.settle();
        model
    }

    pub(super) fn graph(&self) -> &Graph {
        self.index.hnsw.as_ref().expect("the field is HNSW").graph()
    }

    pub(super) fn draw_in(&mut self, cluster: u64) -> Vector {
        let mut centre = Chance(cluster);
        let numbers: Vec<f64> =
            (0..self.spec.dimensions).map(|_| draw_unit(&mut centre) + 0.5 * draw_unit(&mut self.chance)).collect();
        self.spec.of_numbers(&numbers).expect("the numbers are small")
    }

    pub(super) fn draw(&mut self) -> Vector {
        let cluster = self.chance.below(CLUSTER_COUNT);
        self.draw_in(cluster)
    }

    pub(super) fn put(&mut self, id: u32, vector: Vector) {
        self.put_several(id, vec![vector]);
    }

    /// The vectors are distinct.
    pub(super) fn put_several(&mut self, id: u32, vectors: Vec<Vector>) {
        self.index.put(id, vectors.clone());
        self.vectors.insert(id, vectors);
    }

    /// Puts a new vector in the cluster `id % CLUSTER_COUNT`.
    pub(super) fn put_drawn(&mut self, id: u32) {
        let vector = self.draw_in(u64::from(id) % CLUSTER_COUNT);
        self.put(id, vector);
    }

    pub(super) fn remove(&mut self, id: u32) {
        self.index.remove(id);
        self.vectors.remove(&id);
    }

    /// Runs one step of upkeep. Returns false if there was none.
    pub(super) fn step(&mut self) -> bool {
        self.index.plan_upkeep().map(|upkeep| self.index.apply_upkeep(upkeep)).is_some()
    }

    pub(super) fn settle(&mut self) {
        let steps_max = 4 * self.index.len() + 20;
        assert!((0..steps_max).any(|_| !self.step()), "upkeep does not end");
        assert_eq!(self.index.unlinked_count(), 0);
    }

    pub(super) fn ids(&self) -> RoaringBitmap {
        self.vectors.keys().collect()
    }

    pub(super) fn nearest(&self, query: &Vector, k: usize, among: &RoaringBitmap, ef: usize) -> Vec<(u32, f32)> {
        self.index.nearest(query, k, among, Some(ef), &|| false).expect("the query is valid")
    }

    /// All ids of `among`, by the distance of their nearest vector and then by id.
    pub(super) fn ranking(&self, query: &Vector, among: &RoaringBitmap) -> Vec<(u32, f32)> {
        let space = self.spec.space();
        let matches = self.vectors.iter().filter(|(id, _)| among.contains(**id));
        let distance = |vector: &Vector| space.distance(query.point(), vector.point());
        let mut hits: Vec<_> =
            matches.map(|(&id, vectors)| (id, vectors.iter().map(distance).fold(f32::MAX, f32::min))).collect();
        hits.sort_by(|a, b| a.1.total_cmp(&b.1));
        hits
    }

    /// The share of the 10 nearest that a beam of 20 finds. Every hit must be a match with its true distance, once.
    pub(super) fn recall(&mut self, among: &RoaringBitmap, query_count: usize) -> f64 {
        let mut found_count = 0;
        let mut wanted_count = 0;
        for _ in 0..query_count {
            let query = self.draw();
            let hits = self.nearest(&query, 10, among, 20);
            let ranking = self.ranking(&query, among);
            let wanted = &ranking[..ranking.len().min(10)];
            assert!(hits.len() >= wanted.len() && hits.iter().all(|hit| ranking.contains(hit)), "{hits:?}");
            assert!(hits.is_sorted_by(|a, b| (a.1, a.0) < (b.1, b.0)), "{hits:?}");
            found_count += wanted.iter().zip(&hits).filter(|(_, hit)| hit.1 <= wanted[wanted.len() - 1].1).count();
            wanted_count += wanted.len();
        }
        found_count as f64 / wanted_count as f64
    }

    /// Checks the graph's invariants against a count from scratch.
    pub(super) fn check_graph(&self) {
        let slab = &self.index.slab;
        let graph = self.graph();
        let count: usize = self.vectors.values().map(Vec::len).sum();
        assert_eq!((self.index.len(), slab.dead_count()), (count, graph.dead().len() as usize));
        assert!(slab.dead_count() * LIVE_PER_DEAD_MIN <= count);
        let live: RoaringBitmap = self.vectors.keys().flat_map(|&id| slab.nodes(id)).collect();
        let mut in_degrees = vec![0; slab.node_bound() as usize];
        // No edge that a walk can follow leads to a freed place, even through dead nodes.
        let mut pending: Vec<u32> = live.iter().chain(graph.entry()).collect();
        let mut seen = RoaringBitmap::new();
        while let Some(node) = pending.pop() {
            let Some(level) = graph.level(node).filter(|_| seen.insert(node)) else { continue };
            for layer in 0..=level {
                let edges = graph.edges(node, layer);
                for (position, &target) in edges.iter().enumerate() {
                    assert!(
                        graph.level(target) >= Some(layer) && target != node && !edges[..position].contains(&target)
                    );
                    in_degrees[target as usize] += usize::from(layer == 0 && live.contains(node));
                    pending.push(target);
                }
            }
        }
        for node in &live {
            match graph.level(node) {
                Some(_) => assert_eq!(graph.in_degree(node), in_degrees[node as usize]),
                None => assert!(graph.queued().contains(node)),
            }
        }
        assert_eq!(*graph.unreached(), live.iter().filter(|&node| in_degrees[node as usize] == 0).collect());
        assert!(graph.queued().is_subset(&live));
    }
}
