//! Stream commands.

mod add;
mod claim;
mod delete;
mod group;
mod idempotence;
mod ids;
mod info;
mod pending;
mod range;
mod read;
mod read_group;
mod release;
mod trim;
mod worst_case;

use crate::spec::Family;

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[
        add::commands,
        idempotence::commands,
        delete::commands,
        trim::commands,
        range::commands,
        read::commands,
        group::commands,
        read_group::commands,
        pending::commands,
        claim::commands,
        release::commands,
        info::commands,
    ],
};
