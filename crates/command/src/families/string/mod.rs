//! Commands on strings.

mod basic;
mod conditional;
mod edit;
mod increx;
mod lcs;
mod mset;
mod numeric;
mod options;
mod set;

use crate::spec::Family;

pub use conditional::{SET_IF, SET_IF_EQUAL, set_if};
pub use edit::large_patch;
pub(crate) use set::{set_is_unconditional, set_returns_old_value};

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[
        basic::commands,
        set::commands,
        conditional::commands,
        mset::commands,
        numeric::commands,
        increx::commands,
        edit::commands,
        lcs::commands,
    ],
};
