//! The factors that many estimates of memory share. A factor of a single estimate stands beside that estimate.

/// A buffer or list that grows by doubling takes at most this many times its content. Derived from how `Vec` grows.
pub const DOUBLING_FACTOR: u64 = 2;

/// The memory of a tree's leaves that hold `bytes`, if the leaves are a third empty. A split leaves two halves, which
/// then fill up, so the third is an average and not a limit. `command/allocation_tests` checks the bounds that use it.
pub const fn in_leaves(bytes: u64) -> u64 {
    bytes * 3 / 2
}
