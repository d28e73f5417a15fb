//! One running replica of a Raft group: its handle and the tasks that serve it.
//!
//! | file | holds |
//! |---|---|
//! | `start`, `settings` | starting and stopping a replica, and what it is started with |
//! | `handle` | what the rest of the node calls |
//! | `moves`, `following`, `image` | the calls of slot moves, of the link to a followed Redis, and of backups |
//! | `waiting`, `watching`, `inquiry` | blocking commands, WATCH, and what has become of a forwarded call |
//! | `leadership`, `leader_transfer` | opening and closing the lease and the proposer's intake; the next leader |
//! | `timekeeper` | what the leader does when the wall clocks are stepped |
//! | `liveness` | whether the deadlines of requests run |
//! | `replica_reads`, `read_rounds` | reads at a follower |
//! | `maintenance`, `trimming`, `retention` | expiry and snapshots; purging a log in memory; freeing log segments |
//! | `extract`, `standby_cursors` | the entries that a standby fetches; how far it has fetched |
//! | `indexer`, `index_reads`, `graph_keeper` | keeping the search indexes, searching them; vector sets' graphs |
//! | `index_memory` | the memory of backfills, and suspending an index that does not fit |
//! | `meta` | the group that holds the topology |
//! | `control`, `meta_group` | keep openraft's handle from the code outside `group/` |
//!
//! # Tasks
//!
//! Each replica runs these, beside openraft's own:
//!
//! | task | wakes on | does | in |
//! |---|---|---|---|
//! | proposer | chunks | forms and proposes entries | `group/proposer/` |
//! | leadership | openraft's state; 20 ms, or 100 ms without a lease | keeps the lease and the clock | `leadership` |
//! | maintenance | a timer | logs the time, expires keys, takes snapshots | `maintenance` |
//! | memory account | applied entries | updates the node's memory use | `maintenance` |
//! | indexer | applied entries, searches | takes cuts for the search indexes, links vectors | `indexer` |
//! | trimming | a growing log, a timer | drops applied entries of a log in memory | `trimming` |
//! | graph keeper | VSIM, applied entries | builds the graphs of large vector sets | `graph_keeper` |
//! | read rounds | READONLY reads | asks the leader for a read index | `read_rounds` |
//! | snapshot keeper | a timer | stores a deleted snapshot file again | `raft/snapshot/files.rs` |
//! | supervisor | openraft's state | reports a failure; stops openraft's timer in a group of one | `start` |

mod anchors;
mod batch_sizer;
mod control;
mod expiring;
mod extract;
mod following;
mod graph_keeper;
mod handle;
mod image;
mod index_memory;
mod index_reads;
mod indexer;
mod inquiry;
pub mod leader_transfer;
mod leadership;
mod liveness;
mod log_end;
mod maintenance;
pub mod meta;
mod meta_group;
mod moves;
mod read_rounds;
mod replica_reads;
pub mod retention;
mod settings;
mod slot_copy;
mod standby_cursors;
mod start;
#[cfg(test)]
mod storage_tests;
mod timekeeper;
mod trimming;
mod waiting;
mod watching;

pub use batch_sizer::{BatchSizer, BatchWant};
pub use extract::{Extract, ExtractedEntry, SupplyError};
pub use handle::{Group, NoLeader, TransferError};
pub use image::BackupImage;
pub use index_reads::{IndexFailure, IndexFigures};
pub use leader_transfer::{Heir, Late, Leaderships};
pub use liveness::OUTCOME_WAIT_MAX;
pub use log_end::LogEnd;
pub use meta::{MetaState, ProposeError};
pub use meta_group::MetaGroup;
#[cfg(debug_assertions)]
pub use moves::TROUBLE_BYTES_MAX;
pub use read_rounds::{Confirmation, Staleness};
pub use replica_reads::answer_read_index;
pub use settings::{Reads, Timers};
pub use slot_copy::SlotImage;
pub use start::{Founding, MetaReplica, Replica, ReplicaSeed};
pub use waiting::Waiting;
pub use watching::Watch;
