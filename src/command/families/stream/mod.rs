//! Stream commands.

mod add;
mod claim;
mod group;
mod ids;
mod info;
mod pending;
mod range;
mod read;
mod read_group;
mod trim;

use crate::command::spec::Family;

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[
        add::commands,
        trim::commands,
        range::commands,
        read::commands,
        group::commands,
        read_group::commands,
        pending::commands,
        claim::commands,
        info::commands,
    ],
};
