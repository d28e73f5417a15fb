//! The write-ahead log: one per node, shared by all its replicas, written by one thread.
//!
//! | file | what |
//! |---|---|
//! | `format` | segments, batches and records, byte by byte |
//! | `tail` | one replica's log: the newest entries in memory, the places of the others |
//! | `held` | one entry of a tail, with or without its payload |
//! | `place` | entries that memory no longer holds, and reading them back |
//! | `store` | openraft's storage traits on a replica's log |
//! | `queue` | what waits for the writer, fairly between replicas |
//! | `writer` | the thread: drain, write, fdatasync, call back |
//! | `segments` | the files: batches go in, old ones go away |
//! | `background_sync` | the thread that syncs for `appendfsync everysec` |
//! | `durable_lsn` | how far the log was synced, for the next start |
//! | `recover` | reading the segments at start: torn tail or corruption |
//! | `search` | behind damage, for a batch that tells corruption from a torn tail |
//! | `salvage` | reading what is sound in the segments, for a backup from a directory |
//! | `history` | old segments and snapshots that `--history` keeps |
//! | `disk` | the file operations, also of snapshots, which tests replace (`memory_disk`) |
//! | `node_log` | opening, the handles, closing |
//! | `failed_sync` | the mark that a sync failed, where it was not waited for |
//! | `error` | what can go wrong |

mod background_sync;
mod direct;
mod disk;
mod durable_lsn;
mod error;
mod failed_sync;
mod format;
#[cfg(fuzzing)]
pub mod fuzzing;
mod held;
mod history;
#[cfg(test)]
mod memory_disk;
mod node_log;
mod place;
mod queue;
mod recover;
mod removal;
mod room;
mod salvage;
mod search;
mod segments;
#[cfg(test)]
mod simulated;
mod space;
mod store;
pub mod tail;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_faults;
#[cfg(test)]
mod tests_moved;
mod writer;

pub use disk::{Disk, DiskFile, RealDisk};
pub use durable_lsn::read as read_durable_lsn;
pub use error::LogError;
pub use format::{LogKey, Record, entries_of};
pub(crate) use history::{HISTORY_DIRECTORY, History, parse_retired, retire_replica};
#[cfg(test)]
pub use memory_disk::{Fault, MemoryDisk};
pub use node_log::{Fsync, LogOptions, NodeLog, Pin, Recovered};
pub use removal::mark_open;
pub use room::Room;
pub use salvage::{Salvaged, StoredSegment, salvage};
pub use segments::first_lsn;
#[cfg(test)]
pub use simulated::{SimulatedLog, SimulatedWriter};
pub use space::{Space, watch_space};
pub use store::{GroupLog, READ_BYTES_MAX, WRITTEN_AGAIN_MAX};
