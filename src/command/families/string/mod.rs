//! Commands on strings.

pub mod lcs;
pub mod numeric;
pub mod set;
pub mod strings;
