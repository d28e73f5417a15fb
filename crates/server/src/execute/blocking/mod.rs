//! Blocking commands. `blocking_command` follows one from leader to leader, and `waiter` is its wait at one of them.
//! `deadline` limits its wait for memory.

mod blocking_command;
mod deadline;
mod waiter;

pub use blocking_command::{BlockingCommand, QUORUM_CHECK_INTERVAL};
pub use deadline::BlockingDeadline;
pub use waiter::{Waited, Waiter};
