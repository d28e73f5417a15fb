//! Set commands.

mod algebra;
mod read;
mod write;

use crate::spec::Family;

pub const FAMILY: Family =
    Family { docs: include_str!("docs.txt"), blocks: &[read::commands, write::commands, algebra::commands] };
