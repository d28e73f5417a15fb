//! A Raft group's replica on one node: its data, and everything between a client's write and that data.
//!
//! `kvorum-raft` stores and carries entries without knowing their ops. This crate makes the entries and applies them.
//! Each folder imports only from those below it in this table; `tests/tidy/layers.rs` checks that.
//!
//! | folder | what it holds |
//! |---|---|
//! | `offline` | replaying data directories without Raft |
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
pub mod offline;
mod outcomes;
mod proposal;
mod proposer;
mod replica;
mod state_machine;

pub use credit::{Application, Offer, Tally, needed_bytes};
pub use indexing::{Fields, IndexId, MemoryBudget};
pub use memory::{CacheUse, MemoryAccounts, Report};
pub use outcomes::{CallId, CallOutcome, CallTicket, Finding, Floor, OUTCOME_BYTES_MAX, ReplyMemory};
pub use proposal::{
    ApplyTimes, BlockingRequest, Chunk, ChunkJob, ChunkOutcome, Cycle, Evaluation, FollowFence, Halt, MemoryWait,
    Reach, Relief, TrackingNotice, script_peak_bytes,
};
#[cfg(debug_assertions)]
pub use replica::TROUBLE_BYTES_MAX;
pub(crate) use replica::meta;
pub use replica::{
    BackupImage, BatchSizer, BatchWant, Confirmation, Extract, ExtractedEntry, Founding, Group, Heir, IndexFailure,
    IndexFigures, Late, Leaderships, LogEnd, MetaGroup, MetaReplica, MetaState, NoLeader, OUTCOME_WAIT_MAX,
    ProposeError, Reads, Replica, ReplicaSeed, SlotImage, Staleness, SupplyError, Timers, TransferError, Waiting,
    Watch, answer_read_index, leader_transfer, retention,
};
pub use state_machine::{
    Anchor, Attempt, BatchPlace, BatchResult, ClientPause, CopyHead, Cursor, EventPlace, EventRange, FollowOp,
    FollowState, GroupState, Held, LogPlace, Mode, MoveOp, Observation, Observer, ObserverCell, Outcome, PairChange,
    PairDuties, PairState, ResumePoint, StandbyOps, StreamStep, Sweep, SweepSettings, Track, checksum_of,
    flushed_slots, is_shifted_adoption, numbered_event, plan_flush_of, replay_failure,
};
pub(crate) use state_machine::{Head, SlotTable, apply_entry, newest_bucket, restore_offline};
#[cfg(debug_assertions)]
pub use state_machine::{Witnessed, set_probe};

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: kvorum_runtime::meter::Metered<std::alloc::System> =
    kvorum_runtime::meter::Metered(std::alloc::System);
