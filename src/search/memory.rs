//! Estimates of heap memory. An index counts towards `maxmemory`, so the estimates err on the high side.

/// An allocation, rounded up as an allocator's size classes do on average.
pub(super) const fn heap_bytes(size: usize) -> usize {
    (size + size / 8).next_multiple_of(16)
}

/// A B-tree of `count` entries of type `T`. A node has room for 11 entries, and ascending insertions leave 6 in it.
/// An emptied tree keeps its root.
pub(super) const fn tree_bytes<T>(count: usize) -> usize {
    (count + 6) * (2 * size_of::<T>() + 6)
}
