//! Figures about the cluster.
//!
//! | for | files |
//! |---|---|
//! | operators | `status`, `led_groups`, `stalls`, `splits`, `distances`, `spread_sizes`, `cache_sizes` |
//! | the scheduler | `led_groups`, `slot_loads` |
//! | eviction, and the admission of writes | `memory_reports` |

mod cache_sizes;
mod distances;
mod handle;
mod led_groups;
mod memory_reports;
mod slot_loads;
mod splits;
mod spread_sizes;
mod stalls;
mod status;

pub(super) use handle::Reports;
pub use led_groups::LedGroup;
pub use slot_loads::SlotLoad;
pub use splits::Unity;
