//! What a node reports of itself: INFO, MEMORY, SLOWLOG, LATENCY, DEBUG, and its traffic.

mod command;
mod figures;
mod latency_graph;
pub mod memory;
pub mod observe;
mod text;
pub mod traffic;
mod write_stages;

pub use command::{info, info_at_once, lolwut, role};
pub use figures::lookups;
pub use traffic::{record_traffic, traffic_everywhere};
