//! The link by which a cluster follows a Redis, its *source*, as one of that server's replicas.
//!
//! The leader of the cluster's only group holds the link, on two threads:
//!
//! ```text
//! source ──► feed ──► spool (disk) ──► applier ──► the group's log
//!        ◄── acknowledgements ◄── committed offset ──┘
//! ```
//! `supervisor` starts and retries `link`s, `handshake` asks for the stream, and `snapshot` reads what may precede it.
//! The replicated side is in `group/state_machine/following.rs` and `group/replica/following.rs`.

mod applier;
mod feed;
mod handshake;
mod link;
mod snapshot;
mod spool;
mod supervisor;

pub(super) use handshake::check_kind;
pub(super) use link::LinkError;
pub use supervisor::keep_link;
