//! Where requests go (`handle`, `view`), which nodes should be given a leadership (`eligibility`), and how many
//! requests each slot gets (`slot_requests`).

mod eligibility;
mod handle;
mod slot_requests;
mod view;

pub(super) use handle::{Leaders, Routes};
pub use view::{Route, RouteView};
