//! The nodes of a tree, and reading it by rank. Hot path. `search.rs` finds keys, and `write.rs` changes the tree.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::memory::{ARC_BYTES, allocated};
use crate::tree::leaf::{Leaf, PACKED_ELEMENT_BYTES_MAX};

/// Handling an element takes about as long as copying this many bytes, beside the element's own.
const ELEMENT_WORK_BYTES: usize = 64;
/// The allocation of a full leaf.
const LEAF_BLOCK_BYTES: u64 = 4096;
/// The inner nodes above one leaf: five levels of 32 children, in a tree of many gigabytes.
const PATH_BYTES_MAX: u64 = 8 << 10;
/// All inner nodes together are at most this part of a tree.
const INNER_PART: u64 = 8;

/// The longest element that any tree of this process has held. Most applications have only short elements, and a write
/// that copies one element can then be bounded without a look at its key.
static LONGEST_BYTES: AtomicUsize = AtomicUsize::new(PACKED_ELEMENT_BYTES_MAX);

/// A sequence of byte strings. Every subtree is a `Tree` too, so a parent has its children's figures at hand.
#[derive(Debug, Clone, Default)]
pub struct Tree {
    /// The first eight bytes of the first element, which decide most steps of a search without visiting a leaf.
    pub(super) first: u64,
    pub(super) len: usize,
    pub(super) memory_bytes: usize,
    pub(super) node: Node,
}

/// All leaves and single elements are at the same depth, and only a root is ever empty.
#[derive(Debug, Clone, Default)]
pub(super) enum Node {
    #[default]
    Empty,
    Leaf(Leaf),
    /// One element that is too long for a leaf.
    Single(Arc<Vec<u8>>),
    Inner(Arc<Vec<Tree>>),
}

impl Tree {
    pub const EMPTY: Self = Self { first: 0, len: 0, memory_bytes: 0, node: Node::Empty };

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// An estimate of the work on `count` elements of average size, in the unit of the views' `work` and `compute`.
    pub fn work_bytes(&self, count: usize) -> usize {
        count.saturating_mul(ELEMENT_WORK_BYTES + self.memory_bytes / self.len.max(1))
    }

    /// The most that changes at `place_count` places copy, if a clone shares the tree.
    pub(crate) fn copied_bytes_max(&self, place_count: u64) -> u64 {
        let bytes = self.memory_bytes as u64;
        let inner_bytes = place_count.saturating_mul(PATH_BYTES_MAX).min(bytes / INNER_PART);
        place_count.saturating_mul(LEAF_BLOCK_BYTES).saturating_add(inner_bytes).min(bytes)
    }

    /// The memory of the nodes that another tree holds too.
    pub(crate) fn shared_bytes(&self) -> usize {
        let holder_count = match &self.node {
            Node::Empty => 0,
            Node::Leaf(leaf) => Arc::strong_count(&leaf.0),
            Node::Single(element) => Arc::strong_count(element),
            Node::Inner(children) if Arc::strong_count(children) == 1 => {
                return children.iter().map(Self::shared_bytes).sum();
            }
            Node::Inner(children) => Arc::strong_count(children),
        };
        if holder_count > 1 { self.memory_bytes } else { 0 }
    }

    /// No element of any tree is longer than this.
    pub fn any_element_bytes_max() -> usize {
        LONGEST_BYTES.load(Relaxed)
    }

    /// The length of the longest element, or `least` if that is more. `least` must be at least a leaf's size.
    pub fn longest_bytes(&self, least: usize) -> usize {
        match &self.node {
            Node::Single(element) => element.len().max(least),
            Node::Inner(children) if self.memory_bytes > least => {
                children.iter().fold(least, |longest, child| child.longest_bytes(longest))
            }
            Node::Empty | Node::Leaf(_) | Node::Inner(_) => least,
        }
    }

    pub fn get(&self, rank: usize) -> Option<&[u8]> {
        (rank < self.len).then(|| {
            let (leaf, start) = self.leaf_at(rank);
            leaf.element(rank - start)
        })
    }

    pub fn first(&self) -> Option<&[u8]> {
        self.get(0)
    }

    pub fn last(&self) -> Option<&[u8]> {
        self.get(self.len.checked_sub(1)?)
    }

    /// The leaf or single element that holds `rank`, and the rank at which it starts.
    pub(super) fn leaf_at(&self, rank: usize) -> (&Self, usize) {
        let mut tree = self;
        let mut within = rank;
        while let Node::Inner(children) = &tree.node {
            let (index, start) = child_at(children, tree.len, within);
            tree = &children[index];
            within -= start;
        }
        (tree, rank - within)
    }

    /// An element of a leaf, or a single one.
    pub(super) fn element(&self, index: usize) -> &[u8] {
        match &self.node {
            Node::Leaf(leaf) => leaf.get(index),
            Node::Single(element) => element,
            Node::Empty | Node::Inner(_) => unreachable!("only the lowest nodes hold elements"),
        }
    }

    /// The tree's only leaf, for storing it as a record's body.
    pub(crate) fn sole_leaf(&self) -> Option<&Leaf> {
        match &self.node {
            Node::Leaf(leaf) => Some(leaf),
            Node::Empty | Node::Single(_) | Node::Inner(_) => None,
        }
    }

    pub(crate) fn of_leaf(leaf: Leaf) -> Self {
        Self::of_node(Node::Leaf(leaf))
    }

    /// Whether the two are the same memory, and therefore equal.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.address() == other.address()
    }

    pub(super) fn address(&self) -> usize {
        match &self.node {
            Node::Empty => 0,
            Node::Leaf(leaf) => leaf.address(),
            Node::Single(element) => Arc::as_ptr(element).addr(),
            Node::Inner(children) => Arc::as_ptr(children).addr(),
        }
    }

    /// Frees the root alone, and returns the subtrees that nobody else holds, to be freed one by one.
    pub(crate) fn into_subtrees(self) -> Vec<Self> {
        match self.node {
            Node::Inner(children) => Arc::into_inner(children).unwrap_or_default(),
            Node::Empty | Node::Leaf(_) | Node::Single(_) => Vec::new(),
        }
    }

    pub(super) fn of_element(element: &[u8]) -> Self {
        Self::of_node(if element.len() <= PACKED_ELEMENT_BYTES_MAX {
            Node::Leaf(Leaf::of(element))
        } else {
            Node::Single(Arc::new(element.to_vec()))
        })
    }

    pub(super) fn of_node(node: Node) -> Self {
        let mut tree = Self { node, ..Self::EMPTY };
        tree.recount();
        tree
    }

    /// Computes the figures anew from the node.
    pub(super) fn recount(&mut self) {
        let shared_vector = |bytes| allocated(ARC_BYTES + size_of::<Vec<u8>>()) + allocated(bytes);
        (self.first, self.len, self.memory_bytes) = match &self.node {
            Node::Empty => (0, 0, 0),
            Node::Leaf(leaf) => (prefix_of(leaf.get(0)), leaf.len(), leaf.memory_bytes()),
            Node::Single(element) => {
                if element.len() > LONGEST_BYTES.load(Relaxed) {
                    LONGEST_BYTES.fetch_max(element.len(), Relaxed);
                }
                (prefix_of(element), 1, shared_vector(element.capacity()))
            }
            Node::Inner(children) => {
                let sum = |figure: fn(&Self) -> usize| children.iter().map(figure).sum::<usize>();
                let own_bytes = shared_vector(children.len() * size_of::<Self>());
                (children[0].first, sum(|child| child.len), own_bytes + sum(|child| child.memory_bytes))
            }
        };
    }
}

/// The index of the child that holds `rank`, or of the last child for `len`, and the rank at which that child starts.
pub(super) fn child_at(children: &[Tree], len: usize, rank: usize) -> (usize, usize) {
    if rank < len / 2 {
        let mut index = 0;
        let mut start = 0;
        while start + children[index].len <= rank {
            (index, start) = (index + 1, start + children[index].len);
        }
        return (index, start);
    }
    let mut index = children.len() - 1;
    let mut start = len - children[index].len;
    while start > rank {
        index -= 1;
        start -= children[index].len;
    }
    (index, start)
}

/// A number that orders as the first eight bytes do.
#[inline]
pub(super) fn prefix_of(element: &[u8]) -> u64 {
    match element.first_chunk() {
        Some(first) => u64::from_be_bytes(*first),
        None => element.iter().zip((0..8).rev()).map(|(byte, place)| u64::from(*byte) << (8 * place)).sum(),
    }
}
