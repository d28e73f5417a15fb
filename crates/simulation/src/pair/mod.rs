//! Two clusters in one run: a source and its standby. `standby_scripts.rs` has what happens to them.

mod lines;
mod load;
mod regions;

pub use lines::Gateway;
pub use regions::{Order, Pair};
