//! The replicated state of a data group, and how committed entries change it.
//!
//! `machine` implements openraft's state machine over `group_state`. `apply` applies an entry's ops; `group_op` and
//! `move_op` apply those that concern the whole group or a slot move. `slots` records which slots the group holds, and
//! `snapshot` saves and loads all of this state.

mod apply;
mod group_op;
mod group_state;
mod machine;
mod move_op;
mod slots;
mod snapshot;

#[cfg(test)]
pub use group_state::Witnessed;
pub use group_state::{Applied, GroupState, Moved};
pub use machine::{GroupMachine, GroupRaft};
pub use slots::{Attempt, Held, MoveOp, Outcome, checksum_of};
pub use snapshot::SnapshotStore;
#[cfg(fuzzing)]
pub(super) use snapshot::{empty_head, load};
