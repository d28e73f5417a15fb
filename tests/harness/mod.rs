//! What the tests with real nodes share. A file of tests imports from here, never from another subject's tests.
//!
//! Nodes, connections, ports and waiting are needed everywhere, and are exported at the top. The other modules are
//! imported by name.

pub mod audience;
pub mod builds;
pub mod cgroup;
pub mod clocks;
pub mod copies;
pub mod disks;
pub mod every_type;
pub mod fixtures;
pub mod flags;
pub mod host;
pub mod http_client;
pub mod key_events;
pub mod last_write;
pub mod launch;
pub mod length;
pub mod membership;
pub mod messages;
pub mod metrics;
pub mod moves;
mod nodes;
pub mod oracle;
pub mod plain_load;
mod ports;
pub mod proxies;
pub mod pushes;
pub mod queries;
pub mod random;
pub mod random_commands;
pub mod redis_cluster;
pub mod relay;
pub mod requests;
pub mod sample;
pub mod shim;
mod skipping;
pub mod snapshots;
pub mod spilling;
pub mod standby;
pub mod strangers;
pub mod tls;
pub mod transfer;
pub mod typed_load;
pub mod users;
mod waiting;
mod wire;
pub mod writers;

pub use self::nodes::{Cluster, KVORUM, Node, send_signal};
pub use self::ports::{HTTP_OFFSET, free_ports};
pub use self::skipping::{reserve_open_files, skip};
pub use self::waiting::{LIMIT, LONG_WAIT, WAIT, eventually, eventually_with_backoff, holds_within};
pub use self::wire::{ClusterClient, Connection, Reply, encode, read_reply};
