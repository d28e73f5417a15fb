//! Forwarding, for nodes with `--cluster-enabled no`: what travels between a client's node and a leader, and the sending end.
//!
//! The client's node, the *origin*, sends a *call* and waits for its *response*. `messages` has their format, and
//! `exchange` sends a call and decides when to give up on it. `leader` puts a question about a whole group to
//! its leader. `server/remote/` is the leader's end. `outgoing` and `incoming` carry a long response in pieces.

mod exchange;
mod incoming;
mod leader;
mod messages;
mod outgoing;

pub use exchange::{Exchange, Received, Subject, note_written};
pub use incoming::Incoming;
pub use leader::{AtLeader, ask_leader};
pub use messages::{
    Call, CallHead, CallWriter, LONG_LEVEL, Opening, Remainder, Response, Tail, WHOLE_BYTES_MAX, read_commands, seal,
    unseal,
};
pub use outgoing::Outgoing;
