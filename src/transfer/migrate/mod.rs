//! `kvorum migrate`, which moves a running Redis into a cluster. The cluster does the copying (`follow/`), so the
//! command can be interrupted and run again at any step.
//!
//! `command` has the steps, and `sides` the connections to both servers. `compare` checks the copy by the `digest` of
//! each value, and `cut_over` hands the writes over.

mod command;
mod compare;
mod cut_over;
mod digest;
mod error;
mod sides;

pub use command::{MigrateFlags, migrate};
