//! Commands on keys of any type.

pub mod expiry;
pub mod keys;
pub mod object;
