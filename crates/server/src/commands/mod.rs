//! The commands that a node answers itself, by subject. `run` finds the function.
//!
//! A command that reads nothing replicated, and changes nothing that its neighbours depend on, runs *inline*, inside a
//! batch. Every other is a *barrier*: it runs when everything before it is complete.

mod across;
mod clients;
mod cluster;
mod config;
mod context;
#[cfg(test)]
mod fixture;
mod following;
mod info;
mod keyspace;
mod labels;
mod led;
mod peer_answers;
mod peer_questions;
mod proxy;
mod pubsub;
mod run;
mod scan;
mod scripts;
mod search;
mod standby;
mod subscribers;
mod wait;
mod watch;

pub use across::run_split;
pub use clients::cluster_pause::{copy_pause, follow_pause};
pub use clients::connection::{Hello, check_client_text};
pub use cluster::{PROTECTED_MODE_TEXT, QUESTIONERS_MAX, begin_meeting, node_questions};
pub use context::{CommandContext, REDIS_VERSION};
pub use following::parse_replica_of;
pub use info::{
    PREFIX_COMMANDS, PrefixRow, PrefixTable, check_reader, hottest_keys, info_at_once, key_prefixes, largest_keys,
    record_traffic, search_figures, slow_commands, spread_refusals, traffic_everywhere,
};
pub use keyspace::is_flush_mode;
pub use peer_answers::answer_peers;
pub use peer_questions::{Question, ask_within};
pub use pubsub::refusal_to_listener;
pub use run::{run, run_at_top_level, run_barrier, runs_inline};
pub use scan::{keys_at, scan_at, scan_pattern};
pub use scripts::function::reset_libraries;
pub use scripts::{fetch_scripts, lacks_scripts};
pub use search::replay_index_edit;
pub(crate) use search::{check_queued_search, drop_all_indexes, is_search, search_together};
pub use subscribers::count_elsewhere;
pub use watch::watch_here;
