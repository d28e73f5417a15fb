//! The edges of an HNSW graph (Malkov and Yashunin), and the states of its nodes. This file measures no distance:
//! `walk` searches the graph, and `link` and `sweep` choose its edges.
//!
//! Layer 0 holds every linked node, and each layer above holds one in `m` of the nodes below. A node is, in this order:
//!
//! | State | Meaning |
//! |---|---|
//! | queued | In the slab, and waiting to be linked |
//! | linked | In the graph. It is queued again if deletions leave it without edges to it or from it |
//! | dead | Removed by its owner. Walks still pass through it, and no query returns it |
//! | condemned | Dead, and chosen by the running sweep, which will free it |
//!
//! § A live node to which no live node has an edge in layer 0 is *unreached*, and queries scan it exactly. That covers
//! the nodes that were never linked, and those whose last edge came from a deleted node.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use super::slab::{BITMAP_MEMBER_BYTES, Node};
use super::table::Table;

/// The words of a row in layer 0: the number of edges to the node from live nodes, the number of its own edges, and
/// then those edges.
const IN_DEGREE: usize = 0;
const OUT_DEGREE: usize = 1;
const EDGES: usize = 2;
/// What an entry of an upper layer takes in a half-full B-tree, without its edges.
const UPPER_ENTRY_BYTES: usize = 2 * size_of::<(Node, Vec<Node>)>();

pub(super) struct Graph {
    m: usize,
    base: Table<u32>,
    /// Layers 1 and up. None is empty.
    upper: Vec<BTreeMap<Node, Vec<Node>>>,
    /// Where walks start.
    entry: Option<Node>,
    queued: RoaringBitmap,
    unreached: RoaringBitmap,
    dead: RoaringBitmap,
    /// How many entries of `upper` belong to live nodes.
    upper_live_count: usize,
    linked_live_count: usize,
}

/// The new edges of one node in one layer.
pub(super) struct EdgeList {
    pub(super) node: Node,
    pub(super) layer: usize,
    pub(super) edges: Vec<Node>,
}

impl Graph {
    /// A graph without edges, in which `nodes` are queued.
    pub(super) fn new(m: usize, nodes: RoaringBitmap) -> Self {
        Self {
            m,
            base: Table::new(EDGES + 2 * m),
            upper: Vec::new(),
            entry: None,
            queued: nodes.clone(),
            unreached: nodes,
            dead: RoaringBitmap::new(),
            upper_live_count: 0,
            linked_live_count: 0,
        }
    }

    pub(super) fn m(&self) -> usize {
        self.m
    }

    pub(super) fn degree_max(&self, layer: usize) -> usize {
        if layer == 0 { 2 * self.m } else { self.m }
    }

    /// The memory in use when `live_count` nodes are live, without that of dead nodes. A queued node counts as if it
    /// had its row, so that linking needs little memory beyond what was accounted.
    pub(super) fn bytes(&self, live_count: usize) -> usize {
        self.base.bytes_of(live_count)
            + self.upper_live_count * (UPPER_ENTRY_BYTES + self.m * size_of::<Node>())
            + live_count * 2 * BITMAP_MEMBER_BYTES
    }

    /// What [`Self::admit`] allocates.
    pub(super) fn growth_bytes(&self, node: Node, level: usize) -> usize {
        self.base.growth_bytes(1, node as usize + 1) + level * (UPPER_ENTRY_BYTES + self.m * size_of::<Node>())
    }

    pub(super) fn entry(&self) -> Option<Node> {
        self.entry
    }

    pub(super) fn queued(&self) -> &RoaringBitmap {
        &self.queued
    }

    pub(super) fn unreached(&self) -> &RoaringBitmap {
        &self.unreached
    }

    pub(super) fn dead(&self) -> &RoaringBitmap {
        &self.dead
    }

    pub(super) fn linked_live_count(&self) -> usize {
        self.linked_live_count
    }

    /// The highest layer of a node, or `None` if the node is not in the graph.
    pub(super) fn level(&self, node: Node) -> Option<usize> {
        self.base.contains(node).then(|| self.upper.iter().take_while(|layer| layer.contains_key(&node)).count())
    }

    pub(super) fn in_degree(&self, node: Node) -> usize {
        self.base.row(node)[IN_DEGREE] as usize
    }

    pub(super) fn edges(&self, node: Node, layer: usize) -> &[Node] {
        if layer > 0 {
            return &self.upper[layer - 1][&node];
        }
        let row = self.base.row(node);
        &row[EDGES..EDGES + row[OUT_DEGREE] as usize]
    }

    /// Queues a node to which no edge leads.
    pub(super) fn enqueue(&mut self, node: Node) {
        self.queued.insert(node);
        self.unreached.insert(node);
    }

    /// Gives every unreached node another attempt at being linked.
    pub(super) fn enqueue_unreached(&mut self) {
        self.queued |= &self.unreached;
    }

    /// Takes a node from the queue. A node that is new to the graph enters the layers up to `level`, without edges.
    pub(super) fn admit(&mut self, node: Node, level: usize) {
        assert!(self.queued.remove(node), "node {node} is not queued");
        if self.base.contains(node) {
            return;
        }
        if self.entry.and_then(|entry| self.level(entry)).is_none_or(|top| level > top) {
            self.entry = Some(node);
        }
        self.base.insert(node);
        self.upper.resize_with(self.upper.len().max(level), BTreeMap::new);
        for layer in &mut self.upper[..level] {
            layer.insert(node, Vec::with_capacity(self.m));
        }
        self.upper_live_count += level;
        self.linked_live_count += 1;
    }

    pub(super) fn set_edges(&mut self, list: &EdgeList) {
        let &EdgeList { node, layer, ref edges } = list;
        assert!(edges.len() <= self.degree_max(layer), "node {node} has too many edges in layer {layer}");
        if layer > 0 {
            return edges.clone_into(self.upper[layer - 1].get_mut(&node).expect("edges are set in the node's layers"));
        }
        if !self.dead.contains(node) {
            // The new edges are counted first, so that a target that stays never appears unreached.
            for &target in edges {
                let in_degree = &mut self.base.row_mut(target)[IN_DEGREE];
                *in_degree += 1;
                if *in_degree == 1 {
                    self.unreached.remove(target);
                }
            }
            if edges.is_empty() && !self.edges(node, 0).is_empty() {
                self.queued.insert(node);
            }
            self.uncount_edges(node);
        }
        let row = self.base.row_mut(node);
        row[OUT_DEGREE] = edges.len() as u32;
        row[EDGES..EDGES + edges.len()].copy_from_slice(edges);
    }

    /// Notes that a live node was removed. Returns true if the node is in the graph, where it stays as a dead node.
    pub(super) fn bury(&mut self, node: Node) -> bool {
        self.queued.remove(node);
        self.unreached.remove(node);
        let Some(level) = self.level(node) else { return false };
        self.dead.insert(node);
        self.uncount_edges(node);
        self.upper_live_count -= level;
        self.linked_live_count -= 1;
        true
    }

    /// Makes sure that walks start at a node that is not condemned, in the highest layer that has such a node.
    pub(super) fn move_entry_from(&mut self, condemned: &RoaringBitmap) {
        if self.entry.is_some_and(|entry| condemned.contains(entry)) {
            let upper = self.upper.iter().rev().flat_map(|layer| layer.keys().copied());
            let base = (0..self.base.key_bound()).filter(|&node| self.base.contains(node));
            self.entry = upper.chain(base).find(|&node| !condemned.contains(node));
        }
    }

    /// Takes a dead node out of the graph. § No walk may be able to reach it, because its number will be reused.
    pub(super) fn release(&mut self, node: Node) {
        assert!(self.dead.remove(node), "node {node} is not dead");
        assert!(self.in_degree(node) == 0 && self.entry != Some(node), "node {node} can still be reached");
        self.base.remove(node);
        for layer in &mut self.upper {
            layer.remove(&node);
        }
        self.upper.retain(|layer| !layer.is_empty());
    }

    /// Takes a node's edges in layer 0 off the in-degrees of their targets.
    fn uncount_edges(&mut self, node: Node) {
        for position in 0..self.edges(node, 0).len() {
            let target = self.edges(node, 0)[position];
            let in_degree = &mut self.base.row_mut(target)[IN_DEGREE];
            *in_degree -= 1;
            if *in_degree == 0 && !self.dead.contains(target) {
                self.enqueue(target);
            }
        }
    }
}
