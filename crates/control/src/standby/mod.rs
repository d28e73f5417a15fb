//! A standby: a cluster that follows another Kvorum cluster, its *source*, and can take its place.
//!
//! The standby reads the source's own log entries. Their ops are deterministic, their indexes survive failovers, and
//! the log is already a backlog on disk. The leader of each of the standby's groups holds a *link*, which polls all of
//! the source's groups for the ops on its own slots. So the standby's groups never wait for each other, and the source
//! remembers nothing about them.
//!
//! | file | holds |
//! |---|---|
//! | `supervisor` | the node's task: has led groups log their role, and runs their links and the errands |
//! | `link` | one group's loop: read, plan, log |
//! | `fetcher`, `backlog` | polling the source, and the entries that wait to be logged |
//! | `planner`, `freshness` | which of the source's ops count, and how far behind the group is. Pure |
//! | `copying`, `copy_memory` | replacing slots by a copy, if all groups' copies fit |
//! | `writer` | logging a batch when there is room |
//! | `remote_tasks` | on the meta leader: copying definitions, and the steps of a promotion |
//! | `orders`, `way_back` | what an operator asks for, and the check ahead of a promotion |
//! | `source`, `line` | calls to the other cluster, and their connection |
//!
//! `topology/pairing.rs` has the roles, `group/state_machine/tracks.rs` a group's replicated state, and
//! `plane/supply/` the source's side.

mod backlog;
mod copy_memory;
mod copying;
mod error;
mod fetcher;
mod freshness;
mod line;
mod link;
mod orders;
mod planner;
mod remote_tasks;
mod source;
mod supervisor;
mod way_back;
mod writer;

#[cfg(debug_assertions)]
pub use error::LinkError;
pub use error::OrderError;
#[cfg(debug_assertions)]
pub use line::{Dial, Line};
pub use line::{dial_by_tcp, parse_login};
pub use source::{Site, introduce};
pub use way_back::try_way_back;
