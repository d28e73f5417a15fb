//! Asking a group's leader, which may be another node.

mod leader;

pub use leader::{AtLeader, ask_leader};
