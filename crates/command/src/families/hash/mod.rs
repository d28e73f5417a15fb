//! Hash commands. The views remove the fields that are due, so no command here ever sees one.

mod expiry;
mod extended;
mod read;
#[cfg(test)]
mod tests;
mod write;

use crate::spec::Family;

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[read::commands, write::commands, expiry::commands, extended::commands],
};
