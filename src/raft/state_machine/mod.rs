//! The replicated state of a data group, and how committed entries change it.
//!
//! `machine` implements openraft's state machine over `group_state`. `apply` applies an entry's ops; `group_op` and
//! `move_op` apply those that concern the whole group or a slot move. `slots` records which slots the group holds, and
//! `snapshot` saves and loads all of this state; `live_snapshot` does so without files.
//! `ahead` applies a lone replica's entries before openraft asks for it. `catch_up` keeps replicas that are behind within the memory limit.
//! `observer` tells the node what has changed. `following` is the state of a group that follows a Redis.

mod ahead;
mod apply;
mod catch_up;
mod following;
mod group_op;
mod group_state;
mod live_snapshot;
mod machine;
mod move_op;
mod observer;
#[cfg(test)]
mod probe;
mod slots;
mod snapshot;

pub use apply::apply_entry;
pub use catch_up::{CatchUp, GrowthGate};
pub(crate) use following::{FollowOp, FollowSource, FollowState, ResumePoint};
#[cfg(test)]
pub use group_state::Witnessed;
pub use group_state::{Applied, GroupState, Moved};
pub use machine::{GroupMachine, GroupRaft};
pub use observer::{Observation, Observer, ObserverCell, Reporter};
#[cfg(test)]
pub use probe::set_probe;
pub use slots::{Attempt, Held, MoveOp, Outcome, SlotTable, checksum_of};
pub use snapshot::{Head, SnapshotStore, newest_bucket, restore_offline};
#[cfg(fuzzing)]
pub(super) use snapshot::{empty_head, load};
