//! T-digest commands.

mod read;
mod write;

use crate::spec::Family;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[write::commands, read::commands] };
