//! Commands on strings.

mod basic;
mod edit;
mod if_equal;
mod lcs;
mod mset;
mod numeric;
mod options;
mod set;

use crate::command::spec::Family;

pub use edit::large_patch;
pub use if_equal::{SET_IF_EQUAL, set_if_equal};

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[
        basic::commands,
        set::commands,
        if_equal::commands,
        mset::commands,
        numeric::commands,
        edit::commands,
        lcs::commands,
    ],
};
