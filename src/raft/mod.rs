//! Replication: the log, the transport, groups and the meta group. openraft appears here alone.
//!
//! Each folder imports only from those below it in this table; `tests/tidy/layers.rs` checks that.
//!
//! | folder | what it holds |
//! |---|---|
//! | `offline` | replaying data directories without Raft, for `kvorum backup --data-dir` |
//! | `replication` | all replicas of a node, the topology, routing, calls between nodes |
//! | `group` | one running replica: its handle and its tasks |
//! | `memory` | the memory limit: what nodes use, and what each leader evicts |
//! | `bootstrap` | founding or joining a cluster |
//! | `calls` | authenticated questions at other nodes' client ports |
//! | `state_machine` | a data group's replicated state, and applying entries to it |
//! | `transport` | connections and messages between nodes |
//! | `snapshot` | snapshot files |
//! | `log` | the node's write-ahead log, shared by all groups, and free disk space |
//! | `proposal` | writes on their way into the log |
//! | `headroom` | the memory that the nodes have left below their own limits |
//! | `outcomes` | what has become of forwarded writes |
//! | `lease` | the leader lease |
//! | `disk` | the data directory's small files |
//! | `batch` `types` `runtime` `blocking` `failpoints` | the entry format, openraft's types, tools for all folders |

mod batch;
mod blocking;
mod bootstrap;
mod calls;
mod disk;
pub mod failpoints;
#[cfg(fuzzing)]
pub mod fuzzing;
mod group;
mod headroom;
mod lease;
mod level;
mod log;
mod memory;
mod offline;
mod outcomes;
mod proposal;
mod replication;
mod runtime;
mod snapshot;
mod state_machine;
mod transport;
mod types;

pub use batch::CHUNK_BYTES_MAX;
pub use blocking::blocking;
pub(crate) use blocking::rest;
#[cfg(test)]
pub use blocking::set_interleaving;
pub(crate) use bootstrap::formation::{demands_password, form_keeping_port};
pub(crate) use bootstrap::{EarlyClient, OpenPort, ProxyRequest, ProxyWelcome, join_as_proxy};
pub use bootstrap::{FormationConfig, FormationError, Formed, Newcomer, form, power_loss};
pub use calls::Callee;
pub(crate) use calls::{Answer, Call, Origin, Proof};
pub use disk::{JOIN_ANEW, Membership, NodeFile, NodeRecord, replace_file};
pub(crate) use disk::{JOIN_OR_SALVAGE, is_full, named, sync_directory};
pub use failpoints as halts;
pub use group::{
    ChangeError, Confirmation, Group, Heir, MembershipStatus, NoLeader, OUTCOME_WAIT_MAX, ProposeError, Reads,
    ReplicaSeed, Staleness, Timers, TransferError, Waiting, Watch,
};
pub use lease::{LeaseGuard, restart_vote_delay as promise};
pub use level::{check_level, known_level};
pub(crate) use level::{newer_format, version_in_magic};
pub use log::{Disk, Fsync, GroupLog, LogError, LogOptions, NodeLog, RealDisk, Recovered, Space, watch_space};
pub(crate) use log::{History, Room, Suspect};
#[cfg(test)]
pub use log::{SimulatedLog, SimulatedWriter};
pub use memory::MemoryAccounts;
pub(crate) use offline::{GroupCopy, RecoveryEnd, Salvage, SalvageError, salvage_directories};
pub(crate) use outcomes::{CallId, CallOutcome, CallTicket, Finding, Floor, OUTCOME_BYTES_MAX, TICKET_LEVEL};
pub use proposal::{BlockingRequest, Chunk, ChunkJob, ChunkOutcome, Cue, Cycle, Evaluation};
pub(crate) use proposal::{FollowFence, Reach};
pub(crate) use replication::watch_headroom;
pub use replication::{
    AwaitedSnapshot, CallMoveError, ConfigureError, Coordinator, LedGroup, LibraryFailure, MoveAnswer, PART_BYTES,
    PeerInbox, Question, ReplicaReport, Replication, Route, STEP_WAIT_MAX, SlotLoad, Start, UserFailure,
    announce_address, answer_questions, check_name, check_no_copy, check_no_copy_over, find_peers, follow_config,
    join_other, report_memory, report_rollbacks, watch_membership, watch_stalls,
};
pub(crate) use replication::{FollowChange, FollowError, ProxyRouter, ProxyStart};
pub use snapshot::{SnapshotFile, SnapshotTurns};
pub use state_machine::{Attempt, Held, MoveOp, Observation, Observer, Outcome, checksum_of};
pub(crate) use state_machine::{FollowOp, FollowSource, ResumePoint};
#[cfg(test)]
pub use state_machine::{Witnessed, set_probe};
pub use transport::{
    ASK_BYTES_MAX, AskReply, CHANNEL_BYTES_MAX, CallError, Channel, ChannelSender, GroupNetwork, PUBLISHED_BYTES_MAX,
    PeerNetwork, PeerState, RaftPort, Receiver, Records, Refusal, ReplicaPlace, Tcp, Transport, TransportConfig, Wire,
};
#[cfg(test)]
pub use transport::{Copied, Listener, Stream, WrittenFrames};
#[cfg(test)]
pub use types::tests::log_id_at;
pub use types::{Batch, Completion, Entry, LogId, Member, SnapshotMeta, StoredMembership, TypeConfig, Vote};
