//! The replicated state of a data group, and how committed entries change it.
//!
//! `machine` implements openraft's state machine over `group_state`. `apply` applies an entry's ops; `group_op` and
//! `move_op` apply those that concern the whole group or a slot move. `slots` records which slots the group holds, and
//! `snapshot` saves and loads all of this state; `live_snapshot` and `refill` do so without files.
//! `direct` applies a lone replica's ops before they are logged. `apply_memory` waits for the memory that `need`
//! expects an entry to take, and `copies` for those who hold the values that it changes. `catch_up` keeps a node's
//! replicas in step while they are behind. `stall` replaces a snapshot that cannot fit. `sweep` moves strings to the
//! spill disk, and `cold_keys` fetches those that an entry needs. `observer` tells the node what has changed,
//! and `numbering` gives each keyspace event its place.
//! `following` is the state of a group that follows a Redis, with `cursors` for several streams. `tracks` and
//! `standby_ops` are the same for a standby, and `proposers` lets a source prove its history to its standby.
//! `pause` is `CLIENT PAUSE` in plain mode.
//!
//! Three choices here are not obvious:
//!
//! * An op such as BITOP logs little but takes long to replay, so a sixteenth of the bytes that it reads counts as log
//!   towards the next snapshot.
//! * A snapshot is sent with the entries that its sender has applied since, so no replica's state is ahead of its log.
//!   After an accepted loss, new entries could otherwise arrive at indexes that the state would skip.
//! * A slot's adoption checks the count and checksum of the pages, not of the keys, because a replay can meet buckets
//!   that a snapshot has at a later position. The source's leader compares the keys before it commits.

mod apply;
mod apply_memory;
mod catch_up;
mod cold_keys;
mod copies;
mod cursors;
mod direct;
mod following;
mod group_op;
mod group_state;
mod live_snapshot;
mod machine;
mod move_op;
mod need;
mod numbering;
mod observer;
mod pause;
#[cfg(debug_assertions)]
mod probe;
mod proposers;
mod refill;
mod slots;
mod snapshot;
mod stall;
mod standby_ops;
mod sweep;
mod tracks;

pub(super) use apply::EntryPlace;
pub use apply::apply_entry;
pub(crate) use apply_memory::{ApplyMemory, WaitsEnd};
pub use catch_up::{CatchUp, GrowthGate};
pub use cursors::{BatchPlace, BatchResult, Cursor, StreamStep};
pub use following::{FollowOp, FollowState, ResumePoint, replay_failure};
pub use group_op::{flushed_slots, plan_flush_of};
#[cfg(debug_assertions)]
pub use group_state::Witnessed;
pub use group_state::{Applied, GroupState, Moved};
pub use machine::{GroupMachine, GroupRaft};
pub use move_op::is_shifted_adoption;
pub use numbering::{EventPlace, EventRange, numbered_event};
pub use observer::{Observation, Observer, ObserverCell, Reporter};
pub use pause::ClientPause;
#[cfg(debug_assertions)]
pub use probe::set_probe;
pub use refill::MemoryReplica;
pub use slots::{Attempt, Held, MoveOp, Outcome, SlotTable, checksum_of};
pub use snapshot::{Head, SnapshotStore, newest_bucket, restore_offline};
#[cfg(fuzzing)]
pub(super) use snapshot::{empty_head, load};
pub use standby_ops::{PairDuties, StandbyOps};
pub use sweep::{Sweep, SweepSettings};
pub use tracks::{Anchor, CopyHead, LogPlace, Mode, PairChange, PairState, Track};
