//! A standby: a cluster that follows another Kvorum cluster, its *source*, and can take its place.
//!
//! The standby reads the source's own Raft log entries. Their ops are deterministic, their indexes survive failovers,
//! and the log is already a backlog on disk. The leader of each of the standby's groups runs a *link*: a replication
//! client that polls all of the source's groups for the ops on its own group's slots. So the standby's groups never
//! wait for each other, and the source keeps no state about them. A link logs one *track* for each of the source's
//! groups. The track says how far the link has replicated that group's log, and holds that group's slot table at that
//! point.
//!
//! | file | holds |
//! |---|---|
//! | `supervisor` | the node's task: logs role changes in the groups that it leads; runs links and remote tasks |
//! | `link` | one group's loop: read, plan, log |
//! | `fetcher`, `backlog` | polling the source, and the entries that wait to be logged |
//! | `planner`, `freshness` | which of the source's ops to apply, and how far the group lags. Pure |
//! | `copying`, `copy_memory` | replacing slots by a copy, if all groups' copies fit |
//! | `loss`, `history` | why slots need a copy, and the proof that the copy loses no write |
//! | `source_clock` | keeping the group's clock at the source's |
//! | `writer` | logging a batch once there is memory and disk space for it |
//! | `remote_tasks` | on the meta leader: copying definitions, and the steps of a promotion |
//! | `old_sources` | on the meta leader: stopping the source's writes after a forced promotion |
//! | `orders`, `way_back` | operator commands, and the check before a promotion that the source can connect back |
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
mod history;
mod line;
mod link;
mod loss;
mod old_sources;
mod orders;
mod planner;
mod remote_tasks;
mod source;
mod source_clock;
mod supervisor;
mod way_back;
mod writer;

#[cfg(debug_assertions)]
pub use error::LinkError;
pub use error::OrderError;
#[cfg(debug_assertions)]
pub use line::{Dial, Line};
pub use line::{dial_by_tcp, parse_login};
pub use orders::{MissingSlots, SourceFate};
pub use source::{Site, check_source_is_open, introduce};
pub use way_back::try_way_back;
