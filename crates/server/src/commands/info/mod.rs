//! What a node reports of itself: INFO, MEMORY, SLOWLOG, LATENCY, DEBUG, its traffic, and figures of its keys.

pub mod activity;
mod command;
mod figures;
pub mod hot_keys;
mod key_prefixes;
mod key_scan;
pub mod key_surveys;
mod largest_keys;
mod latency_graph;
pub mod memory;
pub mod observe;
pub mod slow_commands;
mod text;
pub mod traffic;
mod write_stages;

pub use command::{info, info_at_once, lolwut, role};
pub use figures::lookups;
pub use key_prefixes::{PREFIX_COMMANDS, PrefixRow, PrefixTable, key_prefixes};
pub use key_surveys::{check_reader, hottest_keys, search_figures, spread_refusals};
pub use largest_keys::largest_keys;
pub use slow_commands::slow_commands;
pub use traffic::{record_traffic, traffic_everywhere};
