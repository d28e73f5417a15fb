//! Walking over a range of a tree's elements, from either end. Hot path.

use std::ops::Range;

use crate::tree::node::Tree;

/// The elements of a range of ranks. Skipping with `nth` or `nth_back` takes O(log n).
#[derive(Debug, Clone)]
pub struct Elements<'a> {
    tree: &'a Tree,
    ranks: Range<usize>,
    /// The leaf that was used last, and the ranks that it holds.
    leaf: &'a Tree,
    leaf_ranks: Range<usize>,
}

impl Tree {
    pub fn iter(&self) -> Elements<'_> {
        self.range(0..self.len())
    }

    /// The elements of those `ranks` that exist.
    pub fn range(&self, ranks: Range<usize>) -> Elements<'_> {
        Elements { tree: self, ranks: ranks.start..ranks.end.min(self.len()), leaf: self, leaf_ranks: 0..0 }
    }
}

impl<'a> Elements<'a> {
    fn at(&mut self, rank: usize) -> &'a [u8] {
        if !self.leaf_ranks.contains(&rank) {
            let (leaf, start) = self.tree.leaf_at(rank);
            (self.leaf, self.leaf_ranks) = (leaf, start..start + leaf.len());
        }
        self.leaf.element(rank - self.leaf_ranks.start)
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        self.ranks.next().map(|rank| self.at(rank))
    }

    fn nth(&mut self, skipped: usize) -> Option<&'a [u8]> {
        self.ranks.nth(skipped).map(|rank| self.at(rank))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl DoubleEndedIterator for Elements<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.ranks.next_back().map(|rank| self.at(rank))
    }

    fn nth_back(&mut self, skipped: usize) -> Option<Self::Item> {
        self.ranks.nth_back(skipped).map(|rank| self.at(rank))
    }
}

impl ExactSizeIterator for Elements<'_> {}
