//! Commands on keys of any type.

mod evict;
mod expiry;
mod keys;
mod object;
mod transfer;

use crate::spec::Family;

pub use evict::{apply_evict, eviction_code, plan_eviction};
pub use expiry::{apply_expire_due, apply_expire_step, plan_expire_due};

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[keys::commands, transfer::commands, expiry::commands, object::commands],
};
