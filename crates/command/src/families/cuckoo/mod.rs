//! Cuckoo filter commands.

mod add;
mod chunks;
mod options;
mod read;
mod remove;

use crate::spec::Family;

pub(super) const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[add::commands, remove::commands, read::commands, chunks::commands],
};
