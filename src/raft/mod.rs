//! Replication: the log, the transport, groups and the meta group. openraft appears here alone.

mod acks;
mod addresses;
mod apply;
mod batch;
mod blocking;
mod chunk;
mod cohort;
mod directory;
mod discovered;
mod election;
mod formation;
#[cfg(fuzzing)]
pub mod fuzzing;
mod group;
mod group_op;
mod group_state;
pub mod halts;
mod leadership;
mod lease;
mod log;
mod machine;
mod members;
mod membership;
mod meta;
mod move_calls;
mod move_op;
mod moves;
mod node_file;
mod page_parts;
mod peers;
mod pending;
pub mod power_loss;
pub mod promise;
mod proposer;
mod replica;
mod replication;
mod retention;
mod runtime;
mod settings;
mod slot_loads;
mod slot_requests;
mod slots;
mod snapshot;
mod snapshot_file;
mod snapshot_files;
mod snapshot_io;
mod snapshot_turns;
mod space;
mod standing;
mod status;
mod submissions;
mod succession;
mod terms;
mod transport;
mod types;
mod upkeep;
mod walls;
mod window;

pub use addresses::{announce_address, check_name, check_no_copy, find_peers};
pub use batch::{CHUNK_BYTES_MAX, check_level};
pub use blocking::blocking;
pub use chunk::{Chunk, ChunkJob, ChunkOutcome};
pub use directory::replace_file;
pub use formation::{FormationConfig, FormationError, Formed, Newcomer, form};
pub use group::{Group, NoLeader, OUTCOME_WAIT_MAX, TransferError};
#[cfg(test)]
pub use group_state::Witnessed;
pub use lease::LeaseGuard;
pub use log::{Disk, Fsync, GroupLog, LogError, LogOptions, NodeLog, RealDisk, Recovered};
#[cfg(test)]
pub use log::{SimulatedLog, SimulatedWriter};
pub use members::join_other;
pub use membership::{ChangeError, MembershipStatus};
pub use meta::ProposeError;
pub use move_calls::{CallMoveError, MoveAnswer, PART_BYTES, STEP_WAIT_MAX};
pub use node_file::{JOIN_ANEW, Membership, NodeFile, NodeRecord};
pub use peers::{PeerInbox, Question, answer_questions};
pub use replica::ReplicaSeed;
pub use replication::{AwaitedSnapshot, Coordinator, Replication, Route, Start};
pub use settings::{Reads, Timers};
pub use slot_loads::SlotLoad;
pub use slots::{Attempt, Held, MoveOp, Outcome, checksum_of};
pub use snapshot_file::SnapshotFile;
pub use snapshot_turns::SnapshotTurns;
pub use space::{Space, watch_space};
pub use standing::watch_membership;
pub use status::LedGroup;
pub use succession::Heir;
pub use transport::{
    ASK_BYTES_MAX, AskReply, CallError, GroupNetwork, PeerNetwork, PeerState, RaftPort, Receiver, Refusal,
    ReplicaPlace, Tcp, Transport, TransportConfig, Wire,
};
#[cfg(test)]
pub use transport::{Copied, Listener, Stream, WrittenFrames};
pub use types::{Batch, Completion, Entry, LogId, Member, SnapshotMeta, StoredMembership, TypeConfig, Vote};
