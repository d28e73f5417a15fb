//! Raft: one node's log, its snapshot files, its transport and its leases, on top of openraft.
//!
//! Nothing here knows what an entry's ops mean, or what a snapshot's blocks hold: that is `group/`. Each folder imports
//! only from those below it in this table; `tests/tidy/layers.rs` checks both rules.
//!
//! | folder | what it holds |
//! |---|---|
//! | `released` | the paths under which earlier releases offered the items of higher layers |
//! | `membership` `election` | changing a group's voters and learners; who leads it |
//! | `transport` | connections and messages between nodes |
//! | `snapshot` | snapshot files |
//! | `log` | the node's write-ahead log, shared by all groups, and free disk space |
//! | `lease` | the leader lease |
//! | `disk` | the data directory's small files |
//! | `batch` `level` | the entry format; feature levels |
//! | `types` `runtime` `watch` `blocking` `failpoints` | openraft's types and runtime, tools for all folders |

pub(crate) mod batch;
mod blocking;
mod disk;
pub(crate) mod election;
pub mod failpoints;
mod lease;
mod level;
pub(crate) mod log;
pub(crate) mod membership;
mod released;
mod runtime;
pub(crate) mod snapshot;
mod transport;
mod types;
mod watch;

pub use batch::CHUNK_BYTES_MAX;
pub use blocking::blocking;
#[cfg(test)]
pub use blocking::set_interleaving;
pub(crate) use blocking::{blocking_interleaved, blocking_on_new_thread, interleave, pause, rest, run_unpaused};
pub(crate) use disk::node_file::FILE_NAME as NODE_FILE_NAME;
pub(crate) use disk::{
    GROUPS_DIRECTORY, JOIN_OR_SALVAGE, LOG_DIRECTORY, SET_ASIDE, create_directory, is_full, named, sync_directory,
};
pub use disk::{JOIN_ANEW, Membership, NodeFile, NodeRecord, replace_file};
pub(crate) use election::LeaderSighting;
pub use failpoints as halts;
pub(crate) use lease::{Acks, DISK_WAIT_MAX, LeaseCell, Progress, Walls, lease_of};
pub use lease::{LeaseGuard, restart_vote_delay as promise};
pub use level::{check_level, known_level};
pub(crate) use level::{newer_format, version_in_magic};
pub use log::{Disk, Fsync, GroupLog, LogError, LogOptions, NodeLog, RealDisk, Recovered, Space, watch_space};
pub(crate) use log::{History, Room, Suspect, WRITTEN_AGAIN_MAX, WriteTrace, retire_replica};
#[cfg(test)]
pub use log::{SimulatedLog, SimulatedWriter};
pub use membership::{ChangeError, MembershipStatus};
pub use released::*;
pub use snapshot::{SnapshotFile, SnapshotTurns};
pub(crate) use transport::ChannelLoad;
#[cfg(fuzzing)]
pub use transport::fuzzing::messages as fuzz_messages;
pub use transport::{
    ASK_BYTES_MAX, AskReply, CHANNEL_BYTES_MAX, CallError, Channel, ChannelSender, GroupNetwork, PUBLISHED_BYTES_MAX,
    PeerNetwork, PeerState, RaftPort, Receiver, Records, Refusal, ReplicaPlace, Tcp, Transport, TransportConfig, Wire,
};
pub(crate) use transport::{Ask, MESSAGE_BYTES_MAX, OfferedSnapshot, inquire, lease_objection, stand_in};
#[cfg(test)]
pub use transport::{Copied, Listener, Stream, WrittenFrames};
pub(crate) use types::LeaderId;
#[cfg(test)]
pub use types::tests::{log_id_at, membership as stored_membership};
pub use types::{Batch, Completion, Entry, LogId, Member, SnapshotMeta, StoredMembership, TypeConfig, Vote};
