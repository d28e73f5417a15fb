//! The leader's end of forwarding (`server/forward/`): remote sessions, which run the requests of other nodes' clients.
//!
//! `accept` starts a task for each channel that a peer opens, and `session` answers its calls.

mod accept;
mod session;

pub use accept::serve_peers;
