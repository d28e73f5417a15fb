//! Bringing groups to the membership and the leaders that the topology wants, and the topology to where replicas and leaders should be: pure
//! planning, and the tasks that drive it. Also moving slots between groups, and
//! resetting groups that have lost their quorum.

mod absence;
mod balance;
mod driver;
mod leaders;
mod lost_groups;
mod moves;
mod placement;
mod plan;
mod quorum_loss;
mod resets;
mod rests;
mod scheduler;
mod sending;
mod slots;
mod turns;
mod votes;

pub use balance::slot_weights_now;
pub use driver::drive;
pub(crate) use lost_groups::{LostGroups, find_lost_groups, give_up_groups};
pub use moves::drive_moves;
pub use placement::{Plan, PlannedStep, Situation, next_placement, whole_plan};
pub use resets::reset_lost_groups;
pub use rests::REST_MAX;
pub use scheduler::{schedule, situation};
