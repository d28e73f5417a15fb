//! How the engine asks for memory, and its estimates of heap memory, which err on the high side.

use std::cell::Cell;

/// Derived: size classes are up to a quarter apart, so rounding up adds about `1 / ROUNDING_PART` on average.
const ROUNDING_PART: usize = 8;
const ALIGNMENT_BYTES: usize = 16;
/// Derived from the standard B-tree: a node has a capacity of 11 entries, and ascending insertions leave 6 in it. So an
/// entry takes the space of about two.
const ENTRIES_PER_NODE: usize = 6;
const SPACES_PER_ENTRY: usize = 2;
/// A margin for an entry's share of its node's header and of the inner nodes.
const NODE_SHARE_BYTES: usize = 6;

/// The memory that one job may take. A small allocation may be counted after it is made, and a large one before.
pub trait Allowance {
    /// Makes sure that `bytes` can be used until the next call, without counting them.
    fn reserve(&self, bytes: usize) -> Result<(), Shortage>;

    fn spend(&self, bytes: usize) -> Result<(), Shortage>;
}

pub struct Unlimited;

/// For memory that is freed again before the job goes on: it is reserved in the job's allowance, and never counted.
pub struct Passing<'a> {
    memory: &'a dyn Allowance,
    bytes: Cell<usize>,
}

/// A request for this many bytes was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortage(pub usize);

impl Allowance for Unlimited {
    fn reserve(&self, _: usize) -> Result<(), Shortage> {
        Ok(())
    }

    fn spend(&self, _: usize) -> Result<(), Shortage> {
        Ok(())
    }
}

impl<'a> Passing<'a> {
    pub fn new(memory: &'a dyn Allowance) -> Self {
        Self { memory, bytes: Cell::new(0) }
    }
}

impl Allowance for Passing<'_> {
    fn reserve(&self, bytes: usize) -> Result<(), Shortage> {
        self.memory.reserve(self.bytes.get().saturating_add(bytes))
    }

    fn spend(&self, bytes: usize) -> Result<(), Shortage> {
        self.reserve(bytes).map(|()| self.bytes.set(self.bytes.get() + bytes))
    }
}

/// The block that `items` allocates if its length rises to `len`.
pub(super) fn doubling_bytes<T>(items: &Vec<T>, len: usize) -> usize {
    if len > items.capacity() { len.max(2 * items.capacity()) * size_of::<T>() } else { 0 }
}

/// An allocation, rounded up as an allocator's size classes do on average.
pub(super) const fn heap_bytes(size: usize) -> usize {
    (size + size / ROUNDING_PART).next_multiple_of(ALIGNMENT_BYTES)
}

/// A B-tree of `count` entries of type `T`. An emptied tree keeps its root.
pub(super) const fn tree_bytes<T>(count: usize) -> usize {
    (count + ENTRIES_PER_NODE) * (SPACES_PER_ENTRY * size_of::<T>() + NODE_SHARE_BYTES)
}
