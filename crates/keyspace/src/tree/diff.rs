//! Finds where two versions of a tree differ, by the nodes that they share. This takes time in proportion to what
//! changed, not to the tree's size.

use std::collections::BTreeMap;
use std::ops::Range;

use kvorum_runtime::collections::CollectTree;

use crate::tree::node::{Node, Tree};

/// Ranks of the older tree that may have become those ranks of the newer. Between runs the trees are equal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedRun {
    pub older: Range<usize>,
    pub newer: Range<usize>,
}

impl Tree {
    /// The runs in ascending order.
    pub fn changes_since(&self, older: &Self) -> Vec<ChangedRun> {
        let mut old_nodes = vec![older];
        let mut new_nodes = vec![self];
        for height in (1..=older.height().max(self.height())).rev() {
            let old_ranks = ranks_by_address(&old_nodes);
            let new_ranks = ranks_by_address(&new_nodes);
            old_nodes = open_unshared(old_nodes, height, &new_ranks);
            new_nodes = open_unshared(new_nodes, height, &old_ranks);
        }
        let old_ranks = ranks_by_address(&old_nodes);
        let mut runs = Vec::new();
        let mut old_from = 0;
        let mut new_from = 0;
        let mut rank = 0;
        for node in new_nodes {
            if let Some(old_rank) = old_ranks.get(&node.address()).filter(|old_rank| **old_rank >= old_from) {
                runs.push(ChangedRun { older: old_from..*old_rank, newer: new_from..rank });
                (old_from, new_from) = (old_rank + node.len(), rank + node.len());
            }
            rank += node.len();
        }
        runs.push(ChangedRun { older: old_from..older.len(), newer: new_from..self.len() });
        runs.retain(|run| !run.older.is_empty() || !run.newer.is_empty());
        runs
    }

    pub(super) fn height(&self) -> usize {
        match &self.node {
            Node::Inner(children) => 1 + children[0].height(),
            Node::Empty | Node::Leaf(_) | Node::Single(_) => 0,
        }
    }
}

/// The rank at which each of these adjacent nodes starts.
fn ranks_by_address(nodes: &[&Tree]) -> BTreeMap<usize, usize> {
    let starts = nodes.iter().scan(0, |rank, node| Some(std::mem::replace(rank, *rank + node.len())));
    nodes.iter().map(|node| node.address()).zip(starts).collect_tree()
}

/// Replaces each node of this height that the other tree lacks by its children.
fn open_unshared<'a>(nodes: Vec<&'a Tree>, height: usize, others: &BTreeMap<usize, usize>) -> Vec<&'a Tree> {
    let open = |tree: &'a Tree| match &tree.node {
        Node::Inner(children) if !others.contains_key(&tree.address()) && tree.height() == height => &children[..],
        Node::Empty | Node::Leaf(_) | Node::Single(_) | Node::Inner(_) => std::slice::from_ref(tree),
    };
    nodes.into_iter().flat_map(open).collect()
}
