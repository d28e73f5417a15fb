//! The paths under which releases 0.1 to 0.4 offered the items of higher layers. Code in `src/` imports these items
//! from their own layers, which `tests/tidy/layers.rs` checks.

pub use crate::bootstrap::{Callee, FormationConfig, FormationError, Formed, Newcomer, form, power_loss};
pub use crate::group::{
    Attempt, BlockingRequest, Chunk, ChunkJob, ChunkOutcome, Confirmation, Cue, Cycle, Evaluation, Group, Heir, Held,
    MemoryAccounts, MoveOp, NoLeader, OUTCOME_WAIT_MAX, Observation, Observer, Outcome, ProposeError, Reads,
    ReplicaSeed, Staleness, Timers, TransferError, Waiting, Watch, checksum_of,
};
pub use crate::replication::{
    AwaitedSnapshot, CallMoveError, ConfigureError, Coordinator, LedGroup, LibraryFailure, MoveAnswer, PART_BYTES,
    PeerInbox, Question, ReplicaReport, Replication, Route, STEP_WAIT_MAX, SlotLoad, Start, UserFailure,
    announce_address, answer_questions, check_name, check_no_copy, check_no_copy_over, find_peers, follow_config,
    join_other, report_memory, report_rollbacks, watch_membership, watch_stalls,
};
