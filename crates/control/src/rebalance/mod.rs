//! Keeps replicas, leaders and slots where they should be. Each job has a pure planner and a task that runs it:
//!
//! - `scheduler.rs` decides where replicas, leaders and slots belong, and records that in the topology.
//! - `driver.rs` changes each group's membership and leader to match the topology.
//! - `moves.rs` moves slots between groups.
//! - `resets.rs` replaces groups that have lost their quorum.
//!
//! In this folder, a replica's *home* is its node, and a *draining* node is leaving the cluster. A node is *absent*
//! while the meta leader has no connection to it, and *given up* or *lost* once it has been absent for so long that its
//! replicas are rebuilt elsewhere.

mod absence;
mod balance;
mod driver;
mod leaders;
mod lost_groups;
mod moves;
mod outlook;
mod placement;
mod plan;
mod quorum_loss;
mod resets;
mod rests;
mod rounds;
mod scheduler;
mod sending;
mod slots;
mod turns;
mod votes;

pub use balance::slot_weights_now;
pub use driver::drive;
pub use lost_groups::{LostGroups, find_lost_groups, give_up_groups};
pub use moves::drive_moves;
pub use outlook::{plan_now, slots_to_come};
pub use placement::{Plan, PlannedStep, Situation, next_placement, whole_plan};
pub use resets::reset_lost_groups;
pub use rests::REST_MAX;
pub use scheduler::{schedule, situation};
