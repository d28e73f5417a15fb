//! The commands that a node answers itself, one file per family; `run` finds the function.
//!
//! Those that read nothing replicated and change nothing that the requests around them depend on run in place, between reads and writes of
//! the same batch. All others run alone, when everything before them is complete.

mod acl;
mod acl_reports;
mod across;
mod client;
mod client_search;
mod cluster;
mod cluster_change;
mod cluster_migrations;
mod cluster_replicas;
mod cluster_slots;
mod config;
mod connection;
mod context;
#[cfg(test)]
mod fixture;
mod function;
mod function_reports;
mod info;
mod info_figures;
mod info_text;
mod keyspace;
mod latency_graph;
mod led;
mod memory;
mod node_calls;
pub mod node_questions;
mod observe;
mod peer_answers;
mod peer_questions;
mod pubsub;
mod run;
mod scan;
mod script;
mod script_sharing;
mod tracking;
mod traffic;
mod wait;
mod watch;

pub use across::run_split;
pub use context::{CommandContext, REDIS_VERSION};
pub use info::info_at_once;
pub use keyspace::is_flush_mode;
pub use node_questions::{PROTECTED_MODE_TEXT, QUESTIONERS_MAX};
pub use peer_answers::answer_peers;
pub use pubsub::refusal_to_listener;
pub use run::{run, run_at_top_level, run_barrier, runs_inline};
pub use scan::{keys_at, scan_at};
pub use script_sharing::fetch_scripts;
pub use traffic::{record_traffic, traffic_everywhere};
pub use watch::watch_here;
