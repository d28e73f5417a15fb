//! Blocking commands. `blocking_command` follows one from leader to leader, and `waiter` is its wait at one of them.

mod blocking_command;
mod waiter;

pub use blocking_command::{BlockingCommand, QUORUM_CHECK_INTERVAL};
pub use waiter::{Waited, Waiter};
