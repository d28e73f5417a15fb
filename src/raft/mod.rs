//! Raft: the log, the transport, groups and the meta group. openraft appears here alone.
//!
//! Each folder imports only from those below it in this table; `tests/tidy/layers.rs` checks that.
//!
//! | folder | what it holds |
//! |---|---|
//! | `released` | the paths under which releases 0.1 to 0.3 offered the items of `bootstrap` and `replication` |
//! | `offline` | replaying data directories without Raft, for `kvorum backup --data-dir` |
//! | `group` | one running replica: its handle and its tasks |
//! | `memory` | the memory limit: what nodes use, and what each leader evicts |
//! | `state_machine` | a data group's replicated state, and applying entries to it |
//! | `indexing` | a replica's search indexes, and the cuts that keep them equal to its keys |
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
mod disk;
pub mod failpoints;
#[cfg(fuzzing)]
pub mod fuzzing;
mod group;
mod headroom;
mod indexing;
mod lease;
mod level;
mod log;
mod memory;
mod offline;
mod outcomes;
mod proposal;
mod released;
mod runtime;
mod snapshot;
mod state_machine;
mod transport;
mod types;
mod watch;

pub use batch::CHUNK_BYTES_MAX;
pub use blocking::blocking;
pub(crate) use blocking::rest;
#[cfg(test)]
pub use blocking::set_interleaving;
pub(crate) use disk::node_file::FILE_NAME as NODE_FILE_NAME;
pub(crate) use disk::{
    GROUPS_DIRECTORY, JOIN_OR_SALVAGE, LOG_DIRECTORY, SET_ASIDE, create_directory, is_full, named, sync_directory,
};
pub use disk::{JOIN_ANEW, Membership, NodeFile, NodeRecord, replace_file};
pub use failpoints as halts;
#[cfg(test)]
pub(crate) use group::TROUBLE_BYTES_MAX;
pub use group::{
    ChangeError, Confirmation, Group, Heir, MembershipStatus, NoLeader, OUTCOME_WAIT_MAX, ProposeError, Reads,
    ReplicaSeed, Staleness, Timers, TransferError, Waiting, Watch,
};
pub(crate) use group::{
    Founding, Late, LeaderSighting, Leaderships, MetaGroup, MetaReplica, MetaState, Replica, answer_read_index,
    leader_transfer, retention,
};
pub(crate) use group::{IndexFailure, IndexFigures};
pub(crate) use headroom::{Claims, Figures};
pub(crate) use indexing::IndexId;
pub(crate) use lease::{Acks, Walls};
pub use lease::{LeaseGuard, restart_vote_delay as promise};
pub use level::{check_level, known_level};
pub(crate) use level::{newer_format, version_in_magic};
pub use log::{Disk, Fsync, GroupLog, LogError, LogOptions, NodeLog, RealDisk, Recovered, Space, watch_space};
pub(crate) use log::{History, Room, Suspect, WRITTEN_AGAIN_MAX, retire_replica};
#[cfg(test)]
pub use log::{SimulatedLog, SimulatedWriter};
pub use memory::MemoryAccounts;
pub(crate) use memory::Report;
pub(crate) use offline::{GroupCopy, RecoveryEnd, Salvage, SalvageError, salvage_directories};
pub(crate) use outcomes::{CallId, CallOutcome, CallTicket, Finding, Floor, OUTCOME_BYTES_MAX, TICKET_LEVEL};
pub use proposal::{BlockingRequest, Chunk, ChunkJob, ChunkOutcome, Cue, Cycle, Evaluation};
pub(crate) use proposal::{FollowFence, Reach, WriteTrace};
pub use released::*;
pub use snapshot::{SnapshotFile, SnapshotTurns};
pub use state_machine::{Attempt, Held, MoveOp, Observation, Observer, Outcome, checksum_of};
pub(crate) use state_machine::{FollowOp, FollowSource, ObserverCell, ResumePoint};
#[cfg(test)]
pub use state_machine::{Witnessed, set_probe};
pub use transport::{
    ASK_BYTES_MAX, AskReply, CHANNEL_BYTES_MAX, CallError, Channel, ChannelSender, GroupNetwork, PUBLISHED_BYTES_MAX,
    PeerNetwork, PeerState, RaftPort, Receiver, Records, Refusal, ReplicaPlace, Tcp, Transport, TransportConfig, Wire,
};
pub(crate) use transport::{Ask, inquire, lease_objection};
#[cfg(test)]
pub use transport::{Copied, Listener, Stream, WrittenFrames};
pub(crate) use types::LeaderId;
#[cfg(test)]
pub use types::tests::log_id_at;
pub use types::{Batch, Completion, Entry, LogId, Member, SnapshotMeta, StoredMembership, TypeConfig, Vote};
