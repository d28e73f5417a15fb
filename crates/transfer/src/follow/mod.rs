//! Replication from a Redis. The cluster *follows* that server, its *source*, by connecting as one of its replicas. A
//! *link* is the replication client.
//!
//! A group's leader runs the link, on two threads:
//!
//! ```text
//! source ──► feed ──► spool (disk) ──► applier ──► the group's log
//!        ◄── acknowledgements ◄── committed offset ──┘
//! ```
//! `supervisor` starts and retries `link`s, `handshake` asks for the replication stream, and `snapshot` reads the RDB
//! file that precedes the stream in a full resync. `history` decides whether that file may replace the
//! cluster's keys, and `intake` reserves the memory for large values.
//!
//! With several groups, or for a Redis Cluster, there is one link for each shard's replication stream
//! (`topology/followed.rs`). The link's `dispatcher` sends each batch to the groups' leaders, and one `surveyor`
//! watches the source's shards.
//!
//! The replicated side is in `group/state_machine/following.rs` and `group/replica/following.rs`.

mod applier;
mod dispatcher;
mod feed;
mod handshake;
mod history;
mod intake;
mod link;
mod snapshot;
mod supervisor;
mod surveyor;

pub(super) use handshake::check_kind;
pub(super) use link::LinkError;
pub use supervisor::keep_link;
