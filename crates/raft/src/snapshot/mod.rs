//! Snapshot files, whatever they contain. A data group's contents are written by `group/state_machine/snapshot.rs`.
//!
//! `io` is the file format, `file` is the handle that openraft passes around, `files` publishes and removes one
//! replica's snapshots, and `permits` lets one replica of a node write a snapshot at a time. `threshold` says how much
//! is logged between two snapshots. `in_memory` and `arriving` are for snapshots that have no file.
//! `received` keeps another node's snapshot until it is installed.

mod arriving;
mod file;
mod files;
mod in_memory;
mod io;
mod permits;
mod received;
mod threshold;

pub use arriving::Arriving;
pub use file::{EntriesBehind, SnapshotFile};
pub use files::{GroupSnapshot, PublishError, SnapshotFiles, newest_in, wait_for_more};
pub use in_memory::{InMemory, LiveOutput, LiveReplica};
pub(crate) use io::Stream;
pub use io::{BLOCK_BYTES_MAX, SnapshotReader, SnapshotWriter, put_block, put_end, put_magic, verify};
pub use permits::SnapshotTurns;
pub use received::ReceivedFile;
pub use threshold::{DiskPlan, LogSize, SnapshotThreshold};
