//! The write-ahead log: one per node, shared by all its replicas, written by one thread.
//!
//! | File | Subject |
//! |---|---|
//! | `format` | segments, batches and records, byte by byte |
//! | `tail` | one replica's log: the newest entries in memory, and the disk locations of the others |
//! | `held` | one entry of a tail, with or without its payload |
//! | `place` | where an entry's payload is on disk, and reading it back |
//! | `store` | openraft's storage traits on a replica's log |
//! | `committed` | reading committed entries in pieces, for the state machines |
//! | `queue` | the writer's input queue, which is fair between replicas |
//! | `writer` | the writer thread: drain the queue, write, fdatasync, call back |
//! | `segments` | the segment files: appending batches and deleting old segments |
//! | `segments/keeping` | storing the segments again that another program has deleted |
//! | `spares` | old segments that are kept to be written over |
//! | `marks` | what is recorded of each replica, and which old segments are still needed |
//! | `direct` | direct I/O for `appendfsync always` |
//! | `in_place` | keeping btrfs from copying the log's files on write |
//! | `background_sync` | the thread that syncs for `appendfsync everysec` |
//! | `durable_lsn` | the file that tells the next start how far the log was synced |
//! | `recover` | reading the segments at start, and telling a torn tail from corruption |
//! | `torn_end` | whether a log ends in a torn tail, and whether that tail may have been acknowledged |
//! | `window` | the piece of a segment that recovery has in memory |
//! | `search` | searching past damage for an intact batch |
//! | `salvage` | reading the intact parts of the segments, for a backup from a directory |
//! | `history` | old segments and snapshots that `--history` keeps |
//! | `needed` | keeping the files that another program deletes or replaces |
//! | `removal` | deleting large files without stalling the disk |
//! | `disk_state`, `space` | free disk space on this node, and on the nodes of a group |
//! | `disk` | the file operations of the log and of snapshots, which tests replace (`memory_disk`) |
//! | `node_log` | opening and closing the log, and the replicas' handles |
//! | `failed_sync` | the marker file for a sync that failed after its writes were acknowledged |
//! | `doubt` | the marker file for a cut end that may have been acknowledged, and that end's bytes |
//! | `long_write` | the note which proves that a kill has torn the last batch |
//! | `floors`, `resumption` | what a replica in doubt must reach before it votes freely; ending the doubt |
//! | `starts` | the starts of this node and of its peers, which show that a directory is an older copy |
//! | `apply_marks` | the file that tells the next start which entries the process died in |
//! | `write_trace` | the times at which sampled writes pass their stages |
//! | `error` | the log's errors |

mod apply_marks;
mod background_sync;
mod committed;
mod direct;
mod disk;
mod disk_state;
mod doubt;
mod durable_lsn;
mod error;
mod failed_sync;
mod floors;
mod format;
#[cfg(fuzzing)]
pub mod fuzzing;
mod held;
mod history;
mod in_place;
mod long_write;
mod marks;
#[cfg(debug_assertions)]
mod memory_disk;
mod needed;
mod node_log;
mod place;
mod queue;
mod recover;
mod removal;
mod resumption;
mod salvage;
mod search;
mod segments;
#[cfg(debug_assertions)]
mod simulated;
mod space;
mod spares;
mod starts;
mod store;
pub(crate) mod tail;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_faults;
#[cfg(test)]
mod tests_moved;
mod torn_end;
mod window;
mod write_trace;
mod writer;

pub use apply_marks::{ReplicaMarks, Suspect};
pub use committed::Committed;
pub(crate) use disk::DiskFile;
pub use disk::{Disk, RealDisk};
pub use disk_state::Room;
pub use durable_lsn::read as read_durable_lsn;
pub use error::LogError;
pub use floors::Floor;
pub use format::{LogKey, Record, entries_of};
pub use history::{HISTORY_DIRECTORY, History, parse_retired, retire_replica};
#[cfg(debug_assertions)]
pub use memory_disk::{Fault, MemoryDisk};
pub(crate) use needed::NeededFile;
pub use needed::{KEEP_INTERVAL, LossReport, LostFile, warn_of_repair};
pub use node_log::{Fsync, LogLock, LogOptions, NodeLog, Pin, Recovered};
pub use removal::mark_open;
pub use resumption::LossBound;
pub use salvage::{Salvaged, StoredSegment, may_lack_acknowledged, salvage};
pub use segments::first_lsn;
#[cfg(debug_assertions)]
pub use simulated::{SimulatedLog, SimulatedWriter};
pub use space::{Space, watch_space};
pub use starts::{PeerStarts, StartId, Starts, Suspicion};
pub use store::{GroupLog, READ_BYTES_MAX, WRITTEN_AGAIN_MAX};
pub use write_trace::WriteTrace;
