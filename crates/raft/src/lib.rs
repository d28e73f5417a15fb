//! Raft: one node's log, its snapshot files, its transport and its leases, on top of openraft.
//!
//! Nothing here knows what an entry's ops mean, or what a snapshot's blocks hold: that is `kvorum-group`. Each folder
//! imports only from those below it in this table; `tests/tidy/layers.rs` checks that.
//!
//! | folder | what it holds |
//! |---|---|
//! | `membership` `election` | changing a group's voters and learners; who leads it |
//! | `transport` | connections and messages between nodes |
//! | `snapshot` | snapshot files |
//! | `log` | the node's write-ahead log, shared by all groups, and free disk space |
//! | `lease` | the leader lease |
//! | `disk` | the data directory's small files |
//! | `batch` `level` | the entry format; feature levels |
//! | `types` `runtime` `watch` `blocking` `failpoints` | openraft's types and runtime, tools for all folders |

pub mod batch;
mod blocking;
mod disk;
pub mod election;
pub mod failpoints;
mod lease;
mod level;
pub mod log;
pub mod membership;
mod runtime;
pub mod snapshot;
mod transport;
mod types;
mod watch;

pub use batch::CHUNK_BYTES_MAX;
#[cfg(debug_assertions)]
pub use blocking::set_interleaving;
pub use blocking::{blocking, blocking_interleaved, blocking_on_new_thread, interleave, pause, rest, run_unpaused};
pub use disk::node_file::FILE_NAME as NODE_FILE_NAME;
pub use disk::{
    GROUPS_DIRECTORY, JOIN_ANEW, JOIN_OR_SALVAGE, LOG_DIRECTORY, Membership, NodeFile, NodeRecord, SET_ASIDE,
    create_directory, is_full, named, replace_file, sync_directory,
};
pub use election::LeaderSighting;
pub use lease::{
    Acks, AgreedTime, DISK_WAIT_MAX, LeaseCell, LeaseGuard, Progress, Walls, lease_of, restart_vote_delay,
};
pub use level::{check_level, check_running_level, known_level, newer_format, version_in_magic};
pub use log::{
    Disk, Floor, Fsync, GroupLog, History, LogError, LogOptions, LossBound, NodeLog, PeerStarts, RealDisk, Recovered,
    Room, Space, StartId, Starts, Suspect, Suspicion, WRITTEN_AGAIN_MAX, WriteTrace, retire_replica, watch_space,
};
#[cfg(debug_assertions)]
pub use log::{SimulatedLog, SimulatedWriter};
pub use membership::{ChangeError, MembershipStatus};
pub use snapshot::{SnapshotFile, SnapshotTurns};
#[cfg(fuzzing)]
pub use transport::fuzzing::messages as fuzz_messages;
pub use transport::{
    ASK_BYTES_MAX, Ask, AskReply, CHANNEL_BYTES_MAX, CallError, Channel, ChannelLoad, ChannelSender, GroupNetwork,
    Inquired, MESSAGE_BYTES_MAX, OfferedSnapshot, PUBLISHED_BYTES_MAX, PeerNetwork, PeerState, RaftPort, Receiver,
    Record, Records, Refusal, ReplicaPlace, Tcp, Transport, TransportConfig, Wire, inquire, lease_objection,
    reserve_message, stand_in,
};
#[cfg(debug_assertions)]
pub use transport::{Copied, Listener, Stream, WrittenFrames};
#[cfg(debug_assertions)]
pub use types::fixture::{log_id_at, membership as stored_membership};
pub use types::{Batch, Completion, Entry, LeaderId, LogId, Member, SnapshotMeta, StoredMembership, TypeConfig, Vote};
