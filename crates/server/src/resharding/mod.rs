//! Slot moves, as clients see them. The moves themselves are made by `control/rebalance/`.
//!
//! `migrations` tracks the moves that clients have requested, and `slot_intents` those that they have announced.
//! `notifications` tells clients of moves.

mod migrations;
mod notifications;
mod slot_intents;

pub use migrations::{KeySlotRange, Migration, MigrationState, Migrations, Resharding};
pub use notifications::notify_clients;
pub use slot_intents::{SlotIntents, Stay};
