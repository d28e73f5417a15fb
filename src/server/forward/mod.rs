//! Forwarding, for nodes with `--cluster-enabled no`: what travels between a client's node and a leader, and the sending end.
//!
//! The client's node, the *origin*, sends a *call* and waits for its *response*. `messages` has their format, and
//! `exchange` sends a call and decides when to give up on it. `leader` puts a question about a whole group to
//! its leader. `server/remote/` is the leader's end.

mod exchange;
mod leader;
mod messages;

pub use exchange::{Exchange, Received, Subject};
pub use leader::{AtLeader, ask_leader};
pub use messages::{Call, CallHead, CallWriter, Opening, Remainder, Response, read_commands, seal, unseal};
