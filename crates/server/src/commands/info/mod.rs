//! What a node reports of itself: INFO, MEMORY, SLOWLOG, LATENCY, DEBUG, its traffic, and its hot and large keys.

mod command;
mod figures;
pub mod hot_keys;
pub mod key_surveys;
mod largest_keys;
mod latency_graph;
pub mod memory;
pub mod observe;
mod text;
pub mod traffic;
mod write_stages;

pub use command::{info, info_at_once, lolwut, role};
pub use figures::lookups;
pub use key_surveys::{hottest_keys, spread_refusals};
pub use largest_keys::largest_keys;
pub use traffic::{record_traffic, traffic_everywhere};
