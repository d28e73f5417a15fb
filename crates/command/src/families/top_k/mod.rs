//! Top-k commands.

mod add;
mod read;

use crate::spec::Family;

pub(crate) use add::top_k_bytes;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[add::commands, read::commands] };
