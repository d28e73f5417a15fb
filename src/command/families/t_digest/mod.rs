//! T-digest commands. They use op codes 550 to 559.

mod read;
mod write;

use crate::command::spec::Family;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[write::commands, read::commands] };
