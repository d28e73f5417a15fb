//! The files that hold a node's cold strings (`keyspace/cold/`). `group/state_machine/sweep.rs` fills them.
//!
//! A *segment* is an unlinked, append-only file of bare strings. It has no format and is never synced: the stubs in
//! memory are its only index, and a restart rebuilds everything from the log or from a peer.
//!
//! `file` opens segments for direct I/O, `disk` reads them and stops the node if that fails, and `writer` appends to
//! them, keeps them within their allowed disk space and chooses the segments to compact.

mod disk;
mod file;
#[cfg(test)]
mod tests;
mod writer;

pub use disk::SpillDisk;
pub use file::{Directory, SpillError};
pub use writer::{Allowance, SegmentWriter, segment_count_max};
