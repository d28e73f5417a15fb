//! One running replica of a Raft group: its handle and the tasks that serve it.
//!
//! `handle` is what the rest of the node calls, and `moves` adds the calls that slot moves need. `replica` starts a
//! replica with the given `settings`. Its tasks are `proposer` (packs writes into entries), `leadership` (opens and
//! closes the lease and the proposer's intake) and `maintenance` (expiry, snapshots, log purging). `election` reports
//! who leads, `leader_transfer` picks the next leader, `membership` changes voters and learners, and `retention` frees
//! log segments and directories. `room` keeps the proposer's entries within `maxmemory`, and `fitting` within the
//! nodes' own limits. `evaluating` forms those of transactions and scripts, with `overlay` on top of entries in flight.
//! `waiting` and `watching` serve blocking commands and WATCH. `meta` is the group that holds the topology.
//! `replica_reads` and `read_rounds` let a follower answer reads. `trimming` purges a log that is kept in memory.
//! `open_entry` is the direct path of a lone replica in memory.
//! `indexer` keeps the search indexes, and `index_reads` runs searches on them.
//! `control` and `meta_group` keep openraft's handle from the code outside `raft/`.
//! `liveness` decides whether the deadlines of requests run. `inquiry` tells what has become of a forwarded call.
//!
//! # Tasks
//!
//! Each replica runs these, beside openraft's own:
//!
//! | task | wakes on | does | in |
//! |---|---|---|---|
//! | proposer | chunks | forms and proposes entries | `proposer` |
//! | leadership | openraft's state; 20 ms, or 100 ms without a lease | keeps the lease and the clock | `leadership` |
//! | maintenance | a timer | expires keys, takes snapshots | `maintenance` |
//! | memory account | applied entries | updates the node's memory use | `maintenance` |
//! | indexer | applied entries, searches | takes cuts for the search indexes, links vectors | `indexer` |
//! | trimming | a growing log, a timer | drops applied entries of a log in memory | `trimming` |
//! | graph keeper | VSIM, applied entries | builds the graphs of large vector sets | `graph_keeper` |
//! | read rounds | READONLY reads | asks the leader for a read index | `read_rounds` |
//! | supervisor | openraft's state | reports a failure; stops openraft's timer in a group of one | `replica` |

mod amplification;
mod control;
mod election;
mod evaluating;
mod fitting;
mod following;
mod graph_keeper;
mod handle;
mod image;
mod index_reads;
mod indexer;
mod inquiry;
pub mod leader_transfer;
mod leadership;
mod liveness;
mod maintenance;
pub(super) mod membership;
pub mod meta;
mod meta_group;
mod moves;
mod open_entry;
mod overlay;
mod proposer;
mod read_rounds;
mod replica;
mod replica_reads;
pub mod retention;
mod room;
mod settings;
mod trimming;
mod waiting;
mod watching;

pub use election::LeaderSighting;
#[cfg(test)]
pub(crate) use election::RoleChanges;
pub use handle::{Group, NoLeader, TransferError};
pub(crate) use index_reads::{IndexFailure, IndexFigures};
pub use leader_transfer::{Heir, Late, Leaderships};
pub use liveness::OUTCOME_WAIT_MAX;
pub use membership::{ChangeError, MembershipStatus};
#[cfg(test)]
pub use meta::MetaMachine;
pub use meta::{MetaState, ProposeError};
pub(crate) use meta_group::MetaGroup;
#[cfg(test)]
pub use moves::TROUBLE_BYTES_MAX;
pub use read_rounds::{Confirmation, Staleness};
pub(crate) use replica::MetaReplica;
pub use replica::{Founding, Replica, ReplicaSeed};
pub use replica_reads::answer_read_index;
pub use settings::{Reads, Timers};
pub use waiting::Waiting;
pub use watching::Watch;
