//! The link by which a cluster follows a Redis, its *source*, as one of that server's replicas.
//!
//! A group's leader holds the link, on two threads:
//!
//! ```text
//! source ──► feed ──► spool (disk) ──► applier ──► the group's log
//!        ◄── acknowledgements ◄── committed offset ──┘
//! ```
//! `supervisor` starts and retries `link`s, `handshake` asks for the stream, and `snapshot` reads what may precede it.
//! `intake` takes the memory for large values.
//!
//! With several groups, or for a Redis Cluster, there is one link for each stream (`topology/followed.rs`). Its
//! `dispatcher` brings each batch to the groups' leaders, and one `surveyor` watches the source's shards.
//!
//! The replicated side is in `group/state_machine/following.rs` and `group/replica/following.rs`.

mod applier;
mod dispatcher;
mod feed;
mod handshake;
mod intake;
mod link;
mod snapshot;
mod supervisor;
mod surveyor;

pub(super) use handshake::check_kind;
pub(super) use link::LinkError;
pub use supervisor::keep_link;
