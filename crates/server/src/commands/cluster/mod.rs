//! CLUSTER, and what nodes ask each other at the client port. `subcommands` finds the function.

mod change;
mod migrations;
mod node_calls;
pub mod node_questions;
mod replicas;
mod slot_stats;
mod slots;
mod subcommands;

pub use node_calls::begin_meeting;
pub use node_questions::{PROTECTED_MODE_TEXT, QUESTIONERS_MAX};
pub use slots::key_slot as parse_key_slot;
pub use subcommands::run;
