//! How the engine asks for memory, and its estimates of heap memory, which err on the high side.

use std::cell::Cell;

/// The memory that one job may take. A small allocation may be counted after it is made, and a large one before.
pub trait Allowance {
    /// Makes sure that `bytes` can be used until the next call, without counting them.
    fn reserve(&self, bytes: usize) -> Result<(), Shortage>;

    fn spend(&self, bytes: usize) -> Result<(), Shortage>;
}

pub struct Unlimited;

/// For memory that is freed again before the job goes on: it is reserved in the job's allowance, and never counted.
pub(super) struct Passing<'a> {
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
    (size + size / 8).next_multiple_of(16)
}

/// A B-tree of `count` entries of type `T`. A node has a capacity of 11 entries, and ascending insertions leave 6 in
/// it. An emptied tree keeps its root.
pub(super) const fn tree_bytes<T>(count: usize) -> usize {
    (count + 6) * (2 * size_of::<T>() + 6)
}
