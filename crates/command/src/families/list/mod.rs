//! List commands.

mod edit;
mod ends;
mod moves;
mod pop;
mod read;

use crate::spec::Family;

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[edit::commands, pop::commands, moves::commands, read::commands],
};
