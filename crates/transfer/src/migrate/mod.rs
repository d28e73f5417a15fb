//! `kvorum migrate`, which moves a running Redis into a cluster. The cluster does the copying (`follow/`), so the
//! command can be interrupted and run again at any step.
//!
//! `command` has the steps, and `sides` the connections to both servers. `checks` looks for obstacles beforehand.
//! `compare` checks the copy by the `digest` of each value, `differences` lists what is not copied, and `cut_over`
//! hands the writes over. `failure` cleans up after an error. `shards` and `shards_cut_over` have what differs for a
//! Redis Cluster.

mod checks;
mod command;
mod compare;
mod cut_over;
mod differences;
mod digest;
mod error;
mod failure;
mod shards;
mod shards_cut_over;
mod sides;

pub use command::{MigrateFlags, migrate};
