//! Chooses replacements for the edges that lead to dead nodes. It only reads; `hnsw` applies the result.
//!
//! The graph stores no reverse edges, so a sweep visits every node, a few in each step. A lost edge is replaced by an
//! edge to a live node behind the dead node, which keeps the paths that led through it.

use roaring::RoaringBitmap;

use super::graph::{EdgeList, Graph};
use super::link::{choose, rank};
use super::slab::{Node, Slab};
use super::walk::Hit;

/// A step ends after this many nodes, or once it has ranked this many.
const STEP_NODES_MAX: u32 = 512;
const STEP_RANKED_MAX: usize = 1024;
/// The search for live nodes behind one list's dead nodes passes through at most this many further dead nodes.
const DETOUR_NODES_MAX: usize = 64;

/// Mends the nodes from `first` on. Returns their new edge lists, and the first node that is left for the next step.
pub(super) fn plan(slab: &Slab, graph: &Graph, condemned: &RoaringBitmap, first: Node) -> (Vec<EdgeList>, Node) {
    let mut lists = Vec::new();
    let mut ranked_count = 0;
    let mut node = first;
    while node < slab.node_bound() && node - first < STEP_NODES_MAX && ranked_count < STEP_RANKED_MAX {
        // § A node that died after the sweep began is mended too: it outlasts the sweep, and walks pass through it.
        if let Some(level) = graph.level(node).filter(|_| !condemned.contains(node)) {
            for layer in 0..=level {
                if graph.edges(node, layer).iter().any(|&target| graph.dead().contains(target)) {
                    let edges = mend(slab, graph, node, layer, &mut ranked_count);
                    lists.push(EdgeList { node, layer, edges });
                }
            }
        }
        node += 1;
    }
    (lists, node)
}

/// A node's edges in one layer, with those to dead nodes replaced.
///
/// The few long edges between clusters need care, since near candidates alone would fill the list. An edge is lost with
/// either of its ends, so each end is handed on.
fn mend(slab: &Slab, graph: &Graph, node: Node, layer: usize, ranked_count: &mut usize) -> Vec<Node> {
    let old = graph.edges(node, layer);
    let degree_max = graph.degree_max(layer);
    let is_dead = |hit: &Hit| graph.dead().contains(hit.node);
    let is_new = |candidate: &Node| *candidate != node && !old.contains(candidate);
    let ranked = rank(slab, node, old.iter().copied());
    let (lost, mut chosen): (Vec<Hit>, Vec<Hit>) = ranked.iter().copied().partition(is_dead);

    // An edge among the longest quarter goes to the live node that is nearest to its dead target.
    for long in ranked[old.len() * 3 / 4..].iter().filter(|hit| is_dead(hit)) {
        let heirs = rank(slab, long.node, live_nodes_behind(graph, layer, vec![long.node]).into_iter().filter(is_new));
        *ranked_count += heirs.len();
        choose(slab, &rank(slab, node, heirs.iter().take(1).map(|hit| hit.node)), &mut chosen, degree_max);
    }

    let behind = live_nodes_behind(graph, layer, lost.iter().map(|hit| hit.node).collect());
    let unchosen = behind.into_iter().filter(|candidate| chosen.iter().all(|hit| hit.node != *candidate));
    let candidates = rank(slab, node, unchosen.filter(is_new));
    *ranked_count += old.len() + candidates.len();
    // One place is left for the farthest candidate, so that the neighbours of a dead node inherit its long edge.
    if let Some((&farthest, nearer)) = candidates.split_last() {
        choose(slab, nearer, &mut chosen, degree_max - 1);
        choose(slab, &[farthest], &mut chosen, degree_max);
    }
    // The heuristic refuses most candidates, so without this a list would grow shorter with every sweep.
    for candidate in candidates {
        if chosen.len() < old.len().min(graph.m()) && !chosen.contains(&candidate) {
            chosen.push(candidate);
        }
    }
    chosen.iter().map(|hit| hit.node).collect()
}

/// The live neighbours of the nodes in `dead`. If those are few, as when a whole cluster was deleted, the search goes
/// on through further dead nodes.
fn live_nodes_behind(graph: &Graph, layer: usize, mut dead: Vec<Node>) -> Vec<Node> {
    let lost_count = dead.len();
    let mut live = Vec::new();
    let mut position = 0;
    while position < dead.len() && (position < lost_count || live.len() < graph.m()) {
        for &target in graph.edges(dead[position], layer) {
            if !graph.dead().contains(target) {
                live.push(target);
            } else if dead.len() < lost_count + DETOUR_NODES_MAX && !dead.contains(&target) {
                dead.push(target);
            }
        }
        live.sort_unstable();
        live.dedup();
        position += 1;
    }
    live
}
