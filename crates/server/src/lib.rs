//! Clients: accepting them, their connections, what becomes of each request, and the commands that a node answers
//! itself.
//!
//! Each folder imports only from those below it in this table; `tests/tidy/layers.rs` checks that.
//!
//! | folder | what it holds |
//! |---|---|
//! | `tasks` | starting the services' long-lived tasks |
//! | `sentinel` | the Sentinel port, which tells clients which node to connect to |
//! | `connection` | accepting clients, reading and writing their sockets |
//! | `remote` | serving the requests that other nodes forward |
//! | `execute` | what becomes of a request: pipelines, batches, transactions, scripts and blocking commands |
//! | `commands` | the commands that a node answers itself |
//! | `shared` | the owner of all state below, which lends each service its parts |
//! | `backup` | making an RDB file of the whole cluster |
//! | `per_group` | commands over several groups, group by group |
//! | `forward` | finding a group's leader, forwarding to it, and trying again |
//! | `resharding`, `search`, `scripts` | what the commands of these subjects keep between requests |
//! | `session` | what a connection's own task keeps: settings, replies and the open transaction |
//! | `access` | ACL users, passwords and protected mode |
//! | `pubsub` | pushes: messages, keyspace notifications, invalidations and MONITOR lines |
//! | `clients` | the registry of clients, and the limit on their buffers |
//! | `stats` | counters, rates, the slow log, latency events and hot keys |
//! | `local_node` | this node's part in the cluster, and its settings |
//!
//! # Tasks
//!
//! | task in | one per | wakes on | does |
//! |---|---|---|---|
//! | `connection/listener` | listener | sockets, 100 ms | starts connections, and closes the largest stalled clients |
//! | `connection/lifetime` | client | its socket | runs pipelines, on another worker after a move |
//! | `remote/accept` | node | peers' channels | starts and ends remote sessions |
//! | `remote/session` | client of another node | its channel | answers calls |
//! | `sentinel/listener` | Sentinel port | sockets | starts Sentinel connections |
//! | `sentinel/monitor` | node with that port | leader gossip, 100 ms | chooses the node to name |
//! | `sentinel/connection` | Sentinel client | its socket, the monitor | tells addresses, sends events |
//! | `resharding/notifications` | node | topologies | pushes slot moves to clients |
//! | `connection/demotion` | node | topologies | closes the clients of a cluster that becomes a standby |
//! | `pubsub/relay` | node | peers' messages, subscriptions, 100 ms | delivers messages, keeps the feeds |
//! | `pubsub/shards` | node | routes, a timer | unsubscribes from slots that have left |
//! | `backup/save` | node | SAVE, BGSAVE | writes the RDB file |
//! | `backup/leader` (thread) | image being fetched | space in its queue of pieces | encodes keys as RDB |
//! | `commands/peer_answers` | node | peers | answers for this node's clients, scripts, and hot and large keys |
//! | `commands/clients/cluster_pause` | node | 500 ms | copies the cluster's CLIENT PAUSE |
//! | `commands/info/traffic` | node | a timer | samples the figures for the status page |

// The futures of a connection nest deeper than the default allows for computing their layout.
#![recursion_limit = "256"]

mod access;
mod backup;
mod clients;
mod commands;
mod connection;
mod execute;
mod forward;
mod local_node;
mod per_group;
mod pubsub;
mod remote;
mod resharding;
mod scripts;
mod search;
mod sentinel;
mod session;
mod shared;
mod stats;
mod tasks;

pub use access::Access;
pub use backup::look_for_foreign_dump;
pub use clients::{Client, ClientFilter, ClientNames, Clients, Paused, Push, Signal};
pub use commands::{
    PREFIX_COMMANDS, PrefixRow, PrefixTable, REDIS_VERSION, answer_peers, begin_meeting, check_reader, copy_pause,
    hottest_keys, key_prefixes, largest_keys, parse_replica_of, replay_index_edit, reset_libraries, search_figures,
    slow_commands, spread_refusals, traffic_everywhere,
};
#[cfg(debug_assertions)]
pub use connection::SimulatedConnection;
pub use connection::{GatewayConnection, GatewayEnd, GatewayError, GatewayPeer, Listener, serve_again};
pub use local_node::LocalNode;
pub use per_group::Executor;
pub use pubsub::{Messaging, Source, publish_answered};
pub use remote::serve_peers;
pub use sentinel::SentinelListener;
pub use shared::{Diagnostics, Meeting, Shared};
pub use stats::{KeyName, Stats, TrafficSample, shown_text};
pub use tasks::{
    close_clients_on_demotion, end_moved_subscriptions, follow_pause, notify_clients, record_traffic, relay_messages,
    run_saves,
};

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: kvorum_runtime::meter::Metered<std::alloc::System> =
    kvorum_runtime::meter::Metered(std::alloc::System);
