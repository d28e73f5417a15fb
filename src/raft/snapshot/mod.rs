//! Snapshot files, whatever they contain. A data group's contents are written by `raft/state_machine/snapshot.rs`.
//!
//! `io` is the file format, `file` is the handle that openraft passes around, `files` publishes and removes one
//! replica's snapshots, and `permits` lets one replica of a node write a snapshot at a time.

mod file;
mod files;
mod io;
mod permits;

pub use file::{EntriesBehind, SnapshotFile};
pub use files::{GroupSnapshot, PublishError, SnapshotFiles, wait_for_more};
pub use io::{SnapshotReader, SnapshotWriter, verify, write_in_steps};
#[cfg(fuzzing)]
pub use io::{put_block, put_end};
pub use permits::SnapshotTurns;
