//! The leader lease, which lets a leader answer reads without a round trip, and the timing it depends on.
//!
//! `cell` holds the lease and `acks` tracks the followers' acknowledgements that extend it. `restart_vote_delay` keeps
//! a restarted node from voting while an earlier lease may still run. `clock_offsets` tracks the peers' wall clocks.
//! `progress` keeps followers from applying ahead of the leader, so that they can answer reads too.

mod acks;
mod cell;
mod clock_offsets;
mod progress;
pub mod restart_vote_delay;

pub use acks::{Acks, DISK_WAIT_MAX, Hold};
pub use cell::{LeaseCell, LeaseGuard, lease_of};
pub use clock_offsets::{AgreedTime, Walls};
pub use progress::Progress;
