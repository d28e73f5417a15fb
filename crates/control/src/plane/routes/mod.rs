//! Where requests go (`handle`), which nodes should be given a leadership (`eligibility`), and how many requests each
//! slot gets (`slot_requests`).

mod eligibility;
mod handle;
mod slot_requests;

pub use handle::Route;
pub(super) use handle::{Leaders, Routes};
