//! Blocking commands. `blocking_command` follows one from leader to leader, and `waiter` is its wait at one of them.
//! `patience` limits its wait for memory.

mod blocking_command;
mod patience;
mod waiter;

pub use blocking_command::{BlockingCommand, QUORUM_CHECK_INTERVAL};
pub use patience::Patience;
pub use waiter::{Waited, Waiter};
