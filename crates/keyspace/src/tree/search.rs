//! Finding a place in a tree, by rank or by key. Hot path.
//!
//! A search yields a [`Path`], which a write then follows without comparing or counting again.

use std::cmp::Ordering;

use crate::tree::node::{Node, Tree, child_at, prefix_of};

/// A tree grows by a level only when its root has split, which takes 16 times as many insertions as the level before.
const HEIGHT_MAX: usize = 16;

/// Where an element is, or where one belongs. It is valid until the tree changes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Path {
    /// The child that is taken at each inner node, from the root down.
    turns: [u8; HEIGHT_MAX],
    height: usize,
    /// Within the leaf or the single element. It may be that node's length.
    pub(super) index: usize,
}

impl Path {
    pub(super) fn turns(&self) -> &[u8] {
        &self.turns[..self.height]
    }

    fn turn(&mut self, child: usize) {
        self.turns[self.height] = child as u8;
        self.height += 1;
    }
}

impl Tree {
    /// In a tree in bytewise order: the rank of the first element that is not below `key`.
    pub fn lower_bound(&self, key: &[u8]) -> usize {
        self.rank_of(&self.search(key).0)
    }

    /// In a tree in bytewise order: the first element that starts with `prefix` and its rank, or else the rank at which
    /// such an element belongs.
    pub fn find(&self, prefix: &[u8]) -> Result<(usize, &[u8]), usize> {
        let (path, element) = self.locate(prefix);
        let rank = self.rank_of(&path);
        element.map(|element| (rank, element)).ok_or(rank)
    }

    /// Like [`Self::find`], with a path in place of the rank.
    pub(crate) fn locate(&self, prefix: &[u8]) -> (Path, Option<&[u8]>) {
        let (path, element) = self.search(prefix);
        let is_match = |element: &&[u8]| element.starts_with(prefix);
        if element.is_some() {
            return (path, element.filter(is_match));
        }
        let rank = self.rank_of(&path);
        self.get(rank).filter(is_match).map_or((path, None), |element| (self.path_to(rank), Some(element)))
    }

    /// Like [`Self::locate`], in a tree whose elements start with distinct big-endian numbers of eight bytes.
    #[inline]
    pub(crate) fn locate_number(&self, number: u64) -> (Path, Option<&[u8]>) {
        let (tree, mut path, next_first) = self.descend_to_lowest(|child| child.first <= number);
        // A leaf without gaps needs no search, each step of which would wait for memory.
        if tree.first <= number && next_first.is_some_and(|next| next - tree.first == tree.len as u64) {
            path.index = (number - tree.first) as usize;
            return (path, Some(tree.element(path.index)));
        }
        let (within, element) = tree.descend(None, |_| false, |element| prefix_of(element) < number);
        (Path { index: within.index, ..path }, element.filter(|element| prefix_of(element) == number))
    }

    /// The rank of the first element for which `is_before` is false. It must be false for all later elements too.
    pub fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        self.rank_of(&self.descend(None, |child| child.first().is_some_and(&is_before), &is_before).0)
    }

    /// Walks to the first element that `is_wanted`, and returns it with its rank.
    #[inline]
    pub(crate) fn walk_to(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Option<(usize, &[u8])> {
        let mut start = 0;
        while start < self.len {
            let lowest = self.leaf_at(start).0;
            let found = match &lowest.node {
                Node::Leaf(leaf) => leaf.elements().iter().position(&is_wanted),
                Node::Empty | Node::Single(_) | Node::Inner(_) => is_wanted(lowest.element(0)).then_some(0),
            };
            if let Some(index) = found {
                return Some((start + index, lowest.element(index)));
            }
            start += lowest.len;
        }
        None
    }

    /// `rank` may be the length.
    #[inline]
    pub(crate) fn path_to(&self, rank: usize) -> Path {
        let mut tree = self;
        let mut path = Path { index: rank, ..Path::default() };
        while let Node::Inner(children) = &tree.node {
            let (child, start) = child_at(children, tree.len, path.index);
            path.turn(child);
            tree = &children[child];
            path.index -= start;
        }
        path
    }

    pub(super) fn rank_of(&self, path: &Path) -> usize {
        let mut tree = self;
        let mut rank = path.index;
        for turn in path.turns() {
            let Node::Inner(children) = &tree.node else { unreachable!("the path is of this tree") };
            rank += children[..usize::from(*turn)].iter().map(|child| child.len).sum::<usize>();
            tree = &children[usize::from(*turn)];
        }
        rank
    }

    /// The place of the first element that is not below `key`, and that element unless it is in the next leaf.
    pub(super) fn search(&self, key: &[u8]) -> (Path, Option<&[u8]>) {
        let key_prefix = prefix_of(key);
        let starts_before = |child: &Self| match child.first.cmp(&key_prefix) {
            Ordering::Less => true,
            Ordering::Greater => false,
            Ordering::Equal => child.first().is_some_and(|first| first < key),
        };
        let is_before = |element: &[u8]| prefix_of(element).cmp(&key_prefix).then_with(|| element.cmp(key)).is_lt();
        self.descend(Some(key_prefix), starts_before, is_before)
    }

    #[inline]
    fn descend(
        &self,
        key_prefix: Option<u64>,
        starts_before: impl Fn(&Self) -> bool,
        is_before: impl Fn(&[u8]) -> bool,
    ) -> (Path, Option<&[u8]>) {
        let (tree, mut path, next_first) = self.descend_to_lowest(starts_before);
        path.index = match &tree.node {
            Node::Leaf(leaf) => {
                let guess = key_prefix.zip(next_first).and_then(|(key, next)| tree.interpolate(key, next));
                leaf.elements().partition_point(guess, is_before)
            }
            Node::Single(element) => usize::from(is_before(element)),
            Node::Empty | Node::Inner(_) => 0,
        };
        (path, (path.index < tree.len).then(|| tree.element(path.index)))
    }

    /// The last leaf or single element that `starts_before`, the path to it, and how the next one starts.
    #[inline]
    fn descend_to_lowest(&self, starts_before: impl Fn(&Self) -> bool) -> (&Self, Path, Option<u64>) {
        let mut tree = self;
        let mut path = Path::default();
        let mut next_first = None;
        while let Node::Inner(children) = &tree.node {
            let child = children[1..].partition_point(&starts_before);
            path.turn(child);
            (tree, next_first) = (&children[child], children.get(child + 1).map(|next| next.first).or(next_first));
        }
        (tree, path, next_first)
    }

    /// Where in this leaf a key lies if the elements are spread evenly up to the next leaf's first, as hashes are.
    fn interpolate(&self, key_prefix: u64, next_first: u64) -> Option<usize> {
        let step = next_first.saturating_sub(self.first) / self.len as u64;
        let index = key_prefix.saturating_sub(self.first).checked_div(step)?;
        Some(index.min(self.len as u64 - 1) as usize)
    }
}
