//! Top-k commands.

mod add;
mod read;

use crate::spec::Family;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[add::commands, read::commands] };
