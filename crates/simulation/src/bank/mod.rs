//! The workloads of transactions and scripts, and the checks of their replies.
//!
//! | Workload | What must hold |
//! |---|---|
//! | Transfers between accounts, by WATCH, MULTI and script | Every read sums to zero and agrees with a journal |
//! | A counter, raised by script and by INCR | No two clients get the same number, and no increment is lost |
//! | Queues with blocking consumers, and a set that a script pops at random | Each element comes out exactly once |
//!
//! This folder does no I/O and imports nothing from the crate, because `tests/faults/` compiles it too and runs the
//! same workloads on real nodes. `requests` draws the commands, and `ledger` judges the replies with `accounts`,
//! `counter` and `pools`.

mod accounts;
mod client_kind;
mod counter;
mod ledger;
mod pools;
mod requests;

pub use accounts::view_of;
pub use client_kind::ClientKind;
pub use ledger::{Answer, Bank};
pub use requests::{CLIENT_ROLES, Request, Role};
