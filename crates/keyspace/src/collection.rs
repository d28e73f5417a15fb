//! A value that is not a string, as storage sees it: a shape and a few trees of byte strings. Hot path.
//!
//! Snapshots, moves, digests and memory accounting know no more than this. What the elements mean is the business of
//! the types in `types/`. A collection whose trees are all empty does not exist: its key is removed.

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::feature::Formerly;
use kvorum_runtime::hash_secret::HashSecret;
use siphasher::sip::SipHasher13;
use smallvec::SmallVec;

use crate::memory::allocated;
use crate::shape::{Encoding, Shape, ValueType};
use crate::tree::{Leaf, Tree};
use crate::types::hash;

/// The most trees of one collection.
pub const PARTS_MAX: usize = 16;
/// § Release 0.2 refuses a collection with more trees than this.
const LEVEL_2_PARTS_MAX: usize = 8;

/// The types' functions that insert several elements need no temporary allocation for this many.
pub const INSERTED_AT_ONCE: usize = 16;

/// One value for each of the elements that are inserted together.
pub(crate) type PerElement<T> = SmallVec<T, INSERTED_AT_ONCE>;

/// Cloning takes O(1).
#[derive(Debug, Clone)]
pub struct Collection {
    shape: Shape,
    hasher: MemberHasher,
    parts: SmallVec<Tree, 2>,
}

/// A view of a [`Collection`] as one of Redis's types.
pub trait CollectionType: From<Collection> + Into<Collection> + Clone {
    const TYPE: ValueType;
}

/// SipHash-1-3 under the cluster's secret. § Its output is specified and equal on every node, so the order of a large
/// hash or set may follow it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct MemberHasher([u64; 2]);

impl MemberHasher {
    pub fn new(HashSecret([a, b, c, d]): HashSecret) -> Self {
        Self([a ^ c.rotate_left(32), b ^ d.rotate_left(32)])
    }

    pub fn hash(self, bytes: &[u8]) -> u64 {
        SipHasher13::new_with_keys(self.0[0], self.0[1]).hash(bytes)
    }
}

impl std::fmt::Debug for MemberHasher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemberHasher(..)")
    }
}

impl Collection {
    /// An empty collection in the type's first encoding.
    pub fn new(value_type: ValueType, hasher: MemberHasher) -> Self {
        Self::of_shape(Shape::first_of(value_type), hasher)
    }

    pub(super) fn of_shape(shape: Shape, hasher: MemberHasher) -> Self {
        Self { shape, hasher, parts: SmallVec::new() }
    }

    pub fn value_type(&self) -> ValueType {
        self.shape.value_type()
    }

    pub fn encoding(&self) -> Encoding {
        self.shape.encoding()
    }

    /// The lowest feature level at which the collection may be stored.
    pub fn level(&self) -> u16 {
        let has_later_parts = self.parts.iter().skip(LEVEL_2_PARTS_MAX).any(|part| !part.is_empty());
        self.value_type().level().max(if has_later_parts { Formerly::PlainStreams.end_level() } else { 1 })
    }

    /// Panics if the type has no such encoding.
    pub fn set_encoding(&mut self, encoding: Encoding) {
        self.shape = Shape::new(self.value_type(), encoding);
    }

    pub fn hasher(&self) -> MemberHasher {
        self.hasher
    }

    /// One of the trees. A collection that uses only the first, and fits one leaf, is stored inside its key's record.
    pub fn part(&self, number: usize) -> &Tree {
        static EMPTY: Tree = Tree::EMPTY;
        self.parts.get(number).unwrap_or(&EMPTY)
    }

    #[inline]
    pub fn part_mut(&mut self, number: usize) -> &mut Tree {
        if number >= self.parts.len() {
            self.add_parts(number + 1);
        }
        &mut self.parts[number]
    }

    #[cold]
    fn add_parts(&mut self, count: usize) {
        assert!(count <= PARTS_MAX, "{count} parts");
        self.parts.resize(count, Tree::EMPTY);
    }

    pub fn is_empty(&self) -> bool {
        self.parts.iter().all(Tree::is_empty)
    }

    /// The earliest time at which an element expires. Only the fields of a hash do.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        if self.value_type() == ValueType::Hash { hash::next_expiry(self) } else { None }
    }

    /// The time at which the last element expires, if they all do.
    pub(super) fn last_expiry(&self) -> Option<Timestamp> {
        if self.value_type() == ValueType::Hash { hash::last_expiry(self) } else { None }
    }

    /// How many elements are due at `stamp`.
    pub fn due_count(&self, stamp: Timestamp) -> usize {
        if self.next_expiry().is_some_and(|at| at <= stamp) { hash::due_count(self, stamp) } else { 0 }
    }

    /// Removes the elements that are due at `stamp`.
    pub fn remove_due(&mut self, stamp: Timestamp) {
        if self.value_type() == ValueType::Hash {
            hash::remove_due(self, stamp);
        }
    }

    pub(super) fn shape(&self) -> Shape {
        self.shape
    }

    pub(super) fn set_shape(&mut self, shape: Shape) {
        self.shape = shape;
    }

    pub(super) fn parts(&self) -> &[Tree] {
        &self.parts
    }

    pub(super) fn into_parts(self) -> impl Iterator<Item = Tree> {
        self.parts.into_iter()
    }

    /// The leaf to store as a record's body, if the collection is no more than that and the flags can hold its shape.
    pub(super) fn sole_leaf(&self) -> Option<&Leaf> {
        let (first, others) = self.parts.split_first().filter(|_| self.shape.further_number().is_none())?;
        first.sole_leaf().filter(|_| others.iter().all(Tree::is_empty))
    }

    pub(super) fn of_leaf(shape: Shape, hasher: MemberHasher, leaf: Leaf) -> Self {
        Self { shape, hasher, parts: SmallVec::inline_with_length([Tree::of_leaf(leaf), Tree::EMPTY], 1) }
    }

    /// Moves the content out, and leaves an empty collection.
    pub(super) fn take(&mut self) -> Self {
        Self { parts: std::mem::take(&mut self.parts), ..*self }
    }

    /// Whether the two are the same memory, and therefore equal.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        (0..PARTS_MAX).all(|number| self.part(number).is_same(other.part(number)))
    }

    /// The most that a write copies if a clone shares the collection. It changes `first_count` places of the first
    /// tree, and `other_count` places of each other tree.
    pub fn copied_bytes_max(&self, first_count: u64, other_count: u64) -> u64 {
        let counts = std::iter::once(first_count).chain(std::iter::repeat(other_count));
        self.parts.iter().zip(counts).map(|(part, count)| part.copied_bytes_max(count)).sum()
    }

    pub fn memory_bytes(&self) -> usize {
        let spilled = if self.parts.spilled() { allocated(self.parts.capacity() * size_of::<Tree>()) } else { 0 };
        allocated(size_of::<Self>()) + spilled + self.parts.iter().map(Tree::memory_bytes).sum::<usize>()
    }
}
