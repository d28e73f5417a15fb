//! A Raft group's replica on one node: its data, and everything between a client's write and that data.
//!
//! `raft/` stores and carries entries without knowing their ops. This layer makes the entries and applies them. Each
//! folder imports only from those below it in this table; `tests/tidy/layers.rs` checks that.
//!
//! | folder | what it holds |
//! |---|---|
//! | `replica` | one running replica, of a data group or of the meta group: its handle and its tasks |
//! | `proposer` | the task that turns waiting writes into entries |
//! | `memory` | the memory limit: what nodes use, and what each leader evicts |
//! | `state_machine` | a data group's replicated state, and applying entries to it |
//! | `indexing` | a replica's search indexes, and the cuts that keep them equal to its keys |
//! | `proposal` | writes on their way into the log |
//! | `credit` | the memory that a leader's writes may take on its group's nodes |
//! | `outcomes` | what has become of forwarded writes |

mod credit;
#[cfg(fuzzing)]
pub mod fuzzing;
mod indexing;
mod memory;
mod outcomes;
mod proposal;
mod proposer;
mod replica;
mod state_machine;

pub(crate) use credit::{Application, Offer, Tally};
pub(crate) use indexing::{Fields, IndexId, Purse};
pub use memory::MemoryAccounts;
pub(crate) use memory::Report;
pub(crate) use outcomes::{
    CallId, CallOutcome, CallTicket, Finding, Floor, OUTCOME_BYTES_MAX, ReplyRoom, TICKET_LEVEL,
};
pub use proposal::{BlockingRequest, Chunk, ChunkJob, ChunkOutcome, Cue, Cycle, Evaluation};
pub(crate) use proposal::{FollowFence, Reach};
#[cfg(test)]
pub(crate) use replica::TROUBLE_BYTES_MAX;
pub(crate) use replica::{
    BackupImage, Founding, IndexFailure, IndexFigures, Late, Leaderships, MetaGroup, MetaReplica, MetaState, Replica,
    answer_read_index, leader_transfer, meta, retention,
};
pub use replica::{
    Confirmation, Group, Heir, NoLeader, OUTCOME_WAIT_MAX, ProposeError, Reads, ReplicaSeed, Staleness, Timers,
    TransferError, Waiting, Watch,
};
pub(crate) use replica::{Extract, ExtractedEntry, SlotImage, SupplyError};
pub use state_machine::{Attempt, Held, MoveOp, Observation, Observer, Outcome, checksum_of};
pub(crate) use state_machine::{
    BatchPlace, BatchResult, Cursor, FollowOp, GroupState, Head, ObserverCell, ResumePoint, SlotTable, StreamStep,
    Sweep, SweepSettings, apply_entry, newest_bucket, plan_flush_of, restore_offline,
};
pub(crate) use state_machine::{
    CopyHead, LogPlace, Mode, PairChange, PairDuties, PairState, StandbyOps, Track, flushed_slots,
};
#[cfg(test)]
pub use state_machine::{Witnessed, set_probe};
