//! Changing a tree. Hot path. A node that a clone shares is copied before it is changed.
//!
//! `versions.rs` says what covers the memory of those copies, and of the shared nodes that a change cannot free.

use std::ops::{Deref, Range};
use std::sync::Arc;

use kvorum_runtime::meter;

use crate::tree::leaf::{LEAF_BYTES_MAX, PACKED_ELEMENT_BYTES_MAX};
use crate::tree::node::{Node, Tree, child_at};
use crate::tree::search::Path;

/// The most children of an inner node.
pub(super) const CHILDREN_MAX: usize = 32;

/// Two neighbouring leaves are merged if they hold at most this much together.
const MERGED_BYTES_MAX: usize = LEAF_BYTES_MAX / 4 * 3;

/// Where in the whole tree an element is inserted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Site {
    /// Before the first element or behind the last. More will follow there, so a full leaf is left full.
    Edge,
    Middle,
}

impl Tree {
    /// Panics if `rank` is above the length.
    pub fn insert(&mut self, rank: usize, element: &[u8]) {
        assert!(rank <= self.len, "rank {rank} of {}", self.len);
        self.insert_at(&self.path_to(rank), element);
    }

    pub(crate) fn insert_at(&mut self, path: &Path, element: &[u8]) {
        let is_done = self.edit(path.turns(), &mut |lowest| match lowest {
            Node::Leaf(leaf) if element.len() <= PACKED_ELEMENT_BYTES_MAX && leaf.has_capacity_for(element) => {
                leaf.insert(path.index, element);
                true
            }
            Node::Empty | Node::Leaf(_) | Node::Single(_) | Node::Inner(_) => false,
        });
        if !is_done {
            self.insert_and_split(self.rank_of(path), element);
        }
    }

    /// Inserts `elements` at `rank`, in their order. Each leaf takes all that fit in one step. Panics if `rank` is
    /// above the length.
    pub(crate) fn insert_all(&mut self, mut rank: usize, mut elements: &[impl Deref<Target = [u8]>]) {
        assert!(rank <= self.len, "rank {rank} of {}", self.len);
        while !elements.is_empty() {
            // At the front the last elements go in first, so that the old first leaf is filled before a new one begins.
            let all = elements.iter().map(|element| &**element);
            let count = match &self.leaf_at(rank).0.node {
                Node::Leaf(leaf) if rank == 0 => leaf.fitting_count(all.rev()).max(1),
                Node::Leaf(leaf) => leaf.fitting_count(all).max(1),
                Node::Empty | Node::Single(_) | Node::Inner(_) => 1,
            };
            let path = self.path_to(rank);
            let part = if rank == 0 { elements.len() - count } else { 0 };
            match &elements[part..part + count] {
                [only] => self.insert_at(&path, only),
                several => {
                    self.edit(path.turns(), &mut |lowest| {
                        let Node::Leaf(leaf) = lowest else { unreachable!("only a leaf takes several elements") };
                        leaf.insert_all(path.index, several);
                        true
                    });
                }
            }
            (rank, elements) = if rank == 0 { (0, &elements[..part]) } else { (rank + count, &elements[count..]) };
        }
    }

    /// Inserts into a tree in bytewise order.
    pub(crate) fn insert_sorted(&mut self, element: &[u8]) {
        self.insert_at(&self.search(element).0, element);
    }

    pub fn push(&mut self, element: &[u8]) {
        self.insert(self.len, element);
    }

    /// Removes a range in O(log n), apart from freeing it. Panics if it reaches beyond the length.
    pub fn remove(&mut self, range: Range<usize>) {
        assert!(range.end <= self.len, "ranks {range:?} of {}", self.len);
        match range.len() {
            0 => (),
            1 => self.remove_at(&self.path_to(range.start)),
            _ => self.remove_and_merge(range),
        }
    }

    /// `path` must lead to an element.
    pub(crate) fn remove_at(&mut self, path: &Path) {
        // Of two leaves that can be merged, one holds at most half of the bound.
        let kept_bytes_min = if path.turns().is_empty() { 0 } else { MERGED_BYTES_MAX / 2 };
        let is_done = self.edit(path.turns(), &mut |lowest| match lowest {
            Node::Leaf(leaf) if leaf.len() > 1 && leaf.packed().len() - leaf.get(path.index).len() > kept_bytes_min => {
                leaf.remove(path.index..path.index + 1);
                true
            }
            Node::Empty | Node::Leaf(_) | Node::Single(_) | Node::Inner(_) => false,
        });
        if !is_done {
            let rank = self.rank_of(path);
            self.remove_and_merge(rank..rank + 1);
        }
    }

    /// Panics if there is no element at `rank`.
    pub fn replace(&mut self, rank: usize, element: &[u8]) {
        assert!(rank < self.len, "rank {rank} of {}", self.len);
        self.replace_at(&self.path_to(rank), element);
    }

    /// `path` must lead to an element.
    pub(crate) fn replace_at(&mut self, path: &Path, element: &[u8]) {
        let is_done = self.edit(path.turns(), &mut |lowest| match lowest {
            Node::Leaf(leaf) => leaf.replace(path.index, element),
            Node::Single(old) if element.len() > PACKED_ELEMENT_BYTES_MAX => {
                meter::note_unfreed(if Arc::strong_count(old) > 1 { old.len() } else { 0 });
                *old = Arc::new(element.to_vec());
                true
            }
            Node::Empty | Node::Single(_) | Node::Inner(_) => false,
        });
        if !is_done {
            let rank = self.rank_of(path);
            self.remove_and_merge(rank..rank + 1);
            self.insert(rank, element);
        }
    }

    /// Lets `change` overwrite bytes of the element that `path` leads to.
    pub(crate) fn overwrite_at(&mut self, path: &Path, change: impl Fn(&mut [u8])) {
        self.edit(path.turns(), &mut |lowest| {
            let element = match lowest {
                Node::Leaf(leaf) => leaf.get_mut(path.index),
                Node::Single(element) => unshared(element).as_mut_slice(),
                Node::Empty | Node::Inner(_) => unreachable!("the path leads to an element"),
            };
            change(element);
            true
        });
    }

    /// Appends bytes to the element at `rank`, which is how a long element arrives in parts.
    pub(crate) fn extend_element(&mut self, rank: usize, bytes: &[u8]) {
        let Some(element) = self.get(rank) else { return };
        if element.len() <= PACKED_ELEMENT_BYTES_MAX {
            let longer = [element, bytes].concat();
            return self.replace(rank, &longer);
        }
        self.edit(self.path_to(rank).turns(), &mut |lowest| {
            if let Node::Single(element) = lowest {
                let element = unshared(element);
                if element.capacity() < element.len() + bytes.len() {
                    element.reserve_exact(bytes.len().max(element.len() / 8));
                }
                element.extend_from_slice(bytes);
            }
            true
        });
    }

    /// Lets `change` edit the lowest node on the path `turns`. The node must not become empty. Returns the result of
    /// `change`, which is false if the write needs other nodes and so was not made.
    fn edit(&mut self, turns: &[u8], change: &mut impl FnMut(&mut Node) -> bool) -> bool {
        let (Node::Inner(children), Some((turn, rest))) = (&mut self.node, turns.split_first()) else {
            let is_done = change(&mut self.node);
            self.recount();
            return is_done;
        };
        let child = &mut unshared(children)[usize::from(*turn)];
        let len = self.len - child.len;
        let memory_bytes = self.memory_bytes - child.memory_bytes;
        let is_done = child.edit(rest, change);
        self.len = len + child.len;
        self.memory_bytes = memory_bytes + child.memory_bytes;
        if *turn == 0 {
            self.first = child.first;
        }
        is_done
    }

    fn insert_and_split(&mut self, rank: usize, element: &[u8]) {
        let site = if rank == 0 || rank == self.len { Site::Edge } else { Site::Middle };
        let mut siblings = self.insert_below(rank, element, site);
        if !siblings.is_empty() {
            siblings.insert(0, std::mem::take(self));
            *self = Self::of_node(Node::Inner(Arc::new(siblings)));
        }
    }

    fn remove_and_merge(&mut self, range: Range<usize>) {
        self.remove_below(range);
        while let Node::Inner(children) = &self.node
            && let [only] = &children[..]
        {
            *self = only.clone();
        }
    }

    /// Returns the new nodes that belong behind this one, at its depth.
    fn insert_below(&mut self, rank: usize, element: &[u8], site: Site) -> Vec<Self> {
        let Node::Inner(children) = &mut self.node else { return self.insert_into_lowest(rank, element, site) };
        let children = unshared(children);
        let (index, start) = child_at(children, self.len, rank);
        let bytes_before = children[index].memory_bytes;
        let siblings = children[index].insert_below(rank - start, element, site);
        if siblings.is_empty() {
            self.memory_bytes = self.memory_bytes - bytes_before + children[index].memory_bytes;
            self.first = children[0].first;
            self.len += 1;
            return siblings;
        }
        let last = index + siblings.len();
        children.splice(index + 1..=index, siblings);
        merge_neighbours(children, index..last + 1);
        let upper = (children.len() > CHILDREN_MAX).then(|| children.split_off(children.len() / 2));
        children.shrink_to_fit();
        self.recount();
        upper.map(|upper| Self::of_node(Node::Inner(Arc::new(upper)))).into_iter().collect()
    }

    fn insert_into_lowest(&mut self, rank: usize, element: &[u8], site: Site) -> Vec<Self> {
        let is_short = element.len() <= PACKED_ELEMENT_BYTES_MAX;
        let siblings = match &mut self.node {
            Node::Empty => {
                *self = Self::of_element(element);
                Vec::new()
            }
            Node::Leaf(leaf) if is_short && leaf.has_capacity_for(element) => {
                leaf.insert(rank, element);
                Vec::new()
            }
            Node::Leaf(leaf) if is_short && site == Site::Middle => {
                let mut upper = Self::of_node(Node::Leaf(leaf.split()));
                self.recount();
                // Either half has space for the element now.
                match rank.checked_sub(self.len) {
                    Some(rank) => upper.insert_into_lowest(rank, element, site),
                    None => self.insert_into_lowest(rank, element, site),
                };
                vec![upper]
            }
            Node::Leaf(leaf) if 0 < rank && rank < leaf.len() => {
                let mut upper = leaf.clone();
                upper.remove(0..rank);
                leaf.remove(rank..leaf.len());
                vec![Self::of_element(element), Self::of_node(Node::Leaf(upper))]
            }
            Node::Leaf(_) | Node::Single(_) if rank == 0 => vec![std::mem::replace(self, Self::of_element(element))],
            Node::Leaf(_) | Node::Single(_) => vec![Self::of_element(element)],
            Node::Inner(_) => unreachable!("the caller descends through inner nodes"),
        };
        self.recount();
        siblings
    }

    fn remove_below(&mut self, range: Range<usize>) {
        match &mut self.node {
            _ if range.len() == self.len => {
                meter::note_unfreed(self.shared_bytes());
                self.node = Node::Empty;
            }
            Node::Leaf(leaf) => leaf.remove(range),
            Node::Inner(children) => {
                let children = unshared(children);
                let (first, mut start) = child_at(children, self.len, range.start);
                let mut index = first;
                while start < range.end {
                    let child = &mut children[index];
                    let end = start + child.len;
                    child.remove_below(range.start.saturating_sub(start)..range.end.min(end) - start);
                    start = end;
                    if child.is_empty() { drop(children.remove(index)) } else { index += 1 }
                }
                merge_neighbours(children, first..index);
            }
            Node::Empty | Node::Single(_) => unreachable!("a range within one element is the whole of it"),
        }
        self.recount();
    }

    /// Whether this node and its upper neighbour would together be at most three quarters full.
    fn fits_with(&self, upper: &Self) -> bool {
        match (&self.node, &upper.node) {
            (Node::Leaf(lower), Node::Leaf(upper)) => lower.packed().len() + upper.packed().len() <= MERGED_BYTES_MAX,
            (Node::Inner(lower), Node::Inner(upper)) => lower.len() + upper.len() <= CHILDREN_MAX / 4 * 3,
            (Node::Empty | Node::Leaf(_) | Node::Single(_) | Node::Inner(_), _) => false,
        }
    }

    fn absorb(&mut self, upper: Self) {
        match (&mut self.node, upper.node) {
            (Node::Leaf(lower), Node::Leaf(upper)) => {
                meter::note_unfreed(if Arc::strong_count(&upper.0) > 1 { upper.0.len() } else { 0 });
                lower.append(&upper);
            }
            (Node::Inner(lower), Node::Inner(mut upper)) => {
                let children = unshared(lower);
                let seam = std::mem::take(unshared(&mut upper));
                let at = children.len();
                children.extend(seam);
                merge_neighbours(children, at..at);
            }
            (Node::Empty | Node::Leaf(_) | Node::Single(_) | Node::Inner(_), _) => unreachable!("`fits_with` said so"),
        }
        self.recount();
    }
}

/// Like [`Arc::make_mut`], and sets the copy aside in the meter.
#[inline]
fn unshared<T: Clone>(node: &mut Arc<T>) -> &mut T {
    if Arc::strong_count(node) > 1 {
        *node = meter::set_aside(|| Arc::new(T::clone(node)));
    }
    Arc::make_mut(node)
}

/// Merges the children in `changed`, and those next to them, where two neighbours are small.
fn merge_neighbours(children: &mut Vec<Tree>, changed: Range<usize>) {
    for upper in (changed.start.max(1)..=changed.end.min(children.len() - 1)).rev() {
        if children[upper - 1].fits_with(&children[upper]) {
            let absorbed = children.remove(upper);
            children[upper - 1].absorb(absorbed);
        }
    }
}

impl<E: AsRef<[u8]>> FromIterator<E> for Tree {
    fn from_iter<I: IntoIterator<Item = E>>(elements: I) -> Self {
        let mut tree = Self::EMPTY;
        elements.into_iter().for_each(|element| tree.push(element.as_ref()));
        tree
    }
}
