//! Clients: accepting them, their connections, what becomes of each request, and the commands that a node answers
//! itself.
//!
//! Each folder imports only from those below it in this table; `tests/tidy/layers.rs` checks that.
//!
//! | folder | what it holds |
//! |---|---|
//! | `sentinel` | the Sentinel port, which tells clients which node to connect to |
//! | `net` | accepting clients, reading and writing their sockets |
//! | `remote` | serving the requests that other nodes forward |
//! | `pipeline` | answering the requests of one socket read, in order |
//! | `blocking` | blocking commands |
//! | `batch` | running consecutive reads and writes together |
//! | `dispatch` | checking and routing one request |
//! | `evaluate` | running transactions and scripts |
//! | `commands` | the commands that a node answers itself |
//! | `backup` | making an RDB file of the whole cluster |
//! | `per_group` | commands over several groups, group by group |
//! | `pubsub` | publishing across the cluster, and the routing of shard channels |
//! | `leader` | finding a group's leader, forwarding to it, and trying again |
//! | `client` | one client's session, replies and pushes |
//! | `state` | what all connections share |
//! | `stats` | counters, rates, the slow log, latency events and hot keys |
//!
//! # Tasks
//!
//! | task in | one per | wakes on | does |
//! |---|---|---|---|
//! | `net/listener` | listener | sockets | starts connections |
//! | `net/connection` | client | its socket | runs pipelines |
//! | `state/budget/eviction` | node | 100 ms, or 20 ms near the limit | closes the largest stalled clients |
//! | `remote/accept` | node | peers' channels | starts and ends remote sessions |
//! | `remote/session` | client of another node | its channel | answers calls |
//! | `sentinel/listener` | Sentinel port | sockets | starts Sentinel connections |
//! | `sentinel/monitor` | node with that port | leader gossip, 100 ms | chooses the node to name |
//! | `sentinel/connection` | Sentinel client | its socket, the monitor | tells addresses, sends events |
//! | `client/notifications` | node | topologies | pushes slot moves to clients |
//! | `client/demotion` | node | topologies | closes the clients of a cluster that becomes a standby |
//! | `pubsub/relay` | node | peers' messages, subscriptions, 100 ms | delivers messages, keeps the feeds |
//! | `pubsub/shards` | node | routes, a timer | unsubscribes from slots that have left |
//! | `backup/save` | node | SAVE, BGSAVE | writes the RDB file |
//! | `backup/leader` (thread) | image being fetched | room for a piece | encodes keys as RDB |
//! | `commands/peer_answers` | node | peers | answers for this node's clients, scripts, and hot and large keys |
//! | `commands/info/traffic` | node | a timer | samples the figures for the status page |
//!
//! This crate is a part of Kvorum and promises no stable interface. Other programs use the crate `kvorum`.

// The futures of a connection nest deeper than the default allows for computing their layout.
#![recursion_limit = "256"]

mod backup;
mod batch;
mod blocking;
mod client;
mod commands;
mod dispatch;
mod evaluate;
mod leader;
mod net;
mod per_group;
mod pipeline;
mod pubsub;
mod released;
mod remote;
mod sentinel;
mod state;
mod stats;

pub use commands::{
    REDIS_VERSION, answer_peers, hottest_keys, largest_keys, parse_replica_of, replay_index_edit, reset_libraries,
    spread_refusals, traffic_everywhere,
};
#[cfg(debug_assertions)]
pub use net::SimulatedConnection;
pub use net::{GatewayConnection, GatewayError, GatewayPeer, Listener, serve_again};
pub use pubsub::publish;
pub use released::{
    close_clients_on_demotion, end_moved_subscriptions, notify_clients, record_traffic, relay_messages, run_saves,
};
pub use remote::serve_peers;
pub use sentinel::SentinelListener;
pub use state::{
    Access, Client, ClientFilter, ClientNames, Clients, Diagnostics, Executor, LocalNode, Meeting, Messaging, Push,
    Shared, Signal, Source,
};
pub use stats::{KeyName, Stats, TrafficSample};

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: kvorum_runtime::meter::Metered<std::alloc::System> =
    kvorum_runtime::meter::Metered(std::alloc::System);
