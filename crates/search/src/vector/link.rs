//! Chooses the edges that link one node into the graph. It only reads; `hnsw` applies the result.

use super::graph::{EdgeList, Graph};
use super::slab::{Node, Slab};
use super::walk::{Beam, Hit, Walk};

/// Thinning a full edge list compares up to all pairs of its nodes. This bounds one step's pairs when `m` is large.
const THINNED_PAIRS_MAX: usize = 1 << 20;

struct Linker<'a> {
    slab: &'a Slab,
    graph: &'a Graph,
    node: Node,
    lists: Vec<EdgeList>,
    /// The targets of the edges that `lists` drop from layer 0, once per edge.
    dropped: Vec<Node>,
    thinned_pair_count: usize,
}

/// The edge lists that link `node` in the layers up to `level`. § Every new edge leads to a live node.
pub(super) fn plan(slab: &Slab, graph: &Graph, node: Node, level: usize, ef_construction: usize) -> Vec<EdgeList> {
    let mut linker = Linker { slab, graph, node, lists: Vec::new(), dropped: Vec::new(), thinned_pair_count: 0 };
    let mut never = |_| false;
    let Some((mut walk, top)) = Walk::start(slab, graph, slab.point(node), &mut never) else { return Vec::new() };
    let beam = Beam::of_width(ef_construction.max(graph.m()));
    // A node that is linked into the wrong cluster stays there, so the descent is never narrower than `m`.
    let upper_beam = Beam::of_width(beam.above().width.max(graph.m()));
    for layer in (0..=top).rev() {
        let beam = if layer > level { upper_beam } else { beam };
        let candidates = walk.search(layer, beam, |other| other != node && slab.id(other).is_some());
        if layer <= level {
            linker.link_in(layer, &candidates.expect("this walk is never stopped"));
        }
    }
    linker.lists
}

/// The hits of `nodes` as seen from `origin`, ascending.
pub(super) fn rank(slab: &Slab, origin: Node, nodes: impl Iterator<Item = Node>) -> Vec<Hit> {
    let point = slab.point(origin);
    let mut hits: Vec<_> = nodes.map(|node| Hit { distance: slab.distance(point, node), node }).collect();
    hits.sort_unstable();
    hits
}

/// HNSW's heuristic: adds candidates, which are ascending, to `chosen` until it has `count_max` hits. A candidate is
/// skipped if it is nearer to a chosen node than to the origin, since a walk gets to it through that node. The edges
/// thus point in different directions, and keep clusters connected.
pub(super) fn choose(slab: &Slab, candidates: &[Hit], chosen: &mut Vec<Hit>, count_max: usize) {
    for &candidate in candidates {
        if chosen.len() >= count_max {
            return;
        }
        let point = slab.point(candidate.node);
        let is_covered = chosen.iter().filter(|other| other.distance <= candidate.distance).any(|other| {
            // Copies of one vector would otherwise fill each other's lists, and trap every walk that enters them.
            let is_copy = other.distance == candidate.distance && slab.point(other.node) == point;
            is_copy || slab.distance(point, other.node) < candidate.distance
        });
        if !is_covered {
            chosen.push(candidate);
        }
    }
}

impl Linker<'_> {
    fn link_in(&mut self, layer: usize, candidates: &[Hit]) {
        let graph = self.graph;
        let node = self.node;
        let mut chosen = Vec::new();
        choose(self.slab, candidates, &mut chosen, graph.degree_max(layer));
        // A node that is linked again keeps the edges that it has.
        if graph.level(node).is_none() || graph.edges(node, layer).is_empty() {
            self.lists.push(EdgeList { node, layer, edges: chosen.iter().map(|hit| hit.node).collect() });
        }
        let mut is_reached = false;
        for neighbour in &chosen {
            is_reached |= self.link_back(neighbour.node, layer);
        }
        // An outlier may be refused by all its neighbours. The nearest node with fewer than M edges then takes the
        // edge.
        if layer == 0
            && !is_reached
            && let Some(host) = candidates.iter().find(|hit| graph.edges(hit.node, 0).len() < graph.m())
        {
            self.link_back(host.node, 0);
        }
    }

    /// Offers `neighbour` an edge to the node. Returns true if it has that edge afterwards.
    fn link_back(&mut self, neighbour: Node, layer: usize) -> bool {
        let old = self.graph.edges(neighbour, layer);
        let degree_max = self.graph.degree_max(layer);
        if old.contains(&self.node) {
            return true;
        }
        let mut edges = [old, &[self.node]].concat();
        if edges.len() > degree_max {
            if self.thinned_pair_count >= THINNED_PAIRS_MAX {
                return false;
            }
            self.thinned_pair_count += degree_max * degree_max / 2;
            let mut chosen = Vec::new();
            choose(self.slab, &rank(self.slab, neighbour, edges.iter().copied()), &mut chosen, degree_max);
            edges = chosen.iter().map(|hit| hit.node).collect();
            if layer == 0 && !self.keep_last_edges(old, &mut edges) {
                return false;
            }
        }
        let has_edge = edges.contains(&self.node);
        self.lists.push(EdgeList { node: neighbour, layer, edges });
        has_edge
    }

    /// Puts back each dropped edge that is the last edge to its target. Returns false if those edges do not fit.
    /// § Linking one node thus never queues another, so upkeep comes to an end.
    fn keep_last_edges(&mut self, old: &[Node], edges: &mut Vec<Node>) -> bool {
        let is_last = |&target: &Node| {
            self.graph.in_degree(target) <= 1 + self.dropped.iter().filter(|&&other| other == target).count()
        };
        let (last, dropped): (Vec<Node>, Vec<Node>) =
            old.iter().copied().filter(|target| !edges.contains(target)).partition(is_last);
        edges.extend(last);
        let fits = edges.len() <= self.graph.degree_max(0);
        if fits {
            self.dropped.extend(dropped);
        }
        fits
    }
}
