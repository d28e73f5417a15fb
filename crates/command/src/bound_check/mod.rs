//! A test hook that compares what each applied op allocates with its declared bound (`spec/peak.rs`).
//!
//! It is on only in a program that has installed [`CountingAllocator`], as the unit tests of this crate and of the
//! higher ones do.

mod allocator;
mod watch;

pub use allocator::CountingAllocator;
#[cfg(test)]
pub(crate) use allocator::Measurement;
pub(crate) use watch::Watch;
