//! Kvorum is a Redis-protocol cache and store that never loses a write it has acknowledged.
//!
//! Keys hash to 1024 slots, and each slot belongs to one Raft group. A write is encoded as an op, committed to its
//! group's log and applied on every replica. A read is answered by the group's leader under a lease. A separate meta
//! group replicates the topology: which group owns each slot, and which nodes hold each group.
//!
//! # What belongs where
//!
//! A module imports only from lower layers, which `tests/tidy/layers.rs` checks. Layers 0 to 3 are pure: apart from
//! `clock`, `task`, `workers`, `platform`, `ledger`, `spill`, `tls` and two timers of `script`, they use no clock,
//! task, socket or file.
//!
//! | Layer | Module | Holds |
//! |---|---|---|
//! | 0 | [`slot`], `hash_secret`, [`clock`], [`random`] | key hashing, time, random numbers |
//! | 0 | [`config`], [`metrics`], [`workers`] | settings, metrics, worker threads |
//! | 0 | `collections`, `exact_sum` | maps that cost little to compile; sums that do not depend on their order |
//! | 0 | `planted` | bugs that the simulation switches on to prove that it finds them |
//! | 0 | `platform` | listening sockets, and Linux-only system calls with their fallbacks |
//! | 1 | `task` | starting tasks, and measuring how long each keeps its worker |
//! | 1 | [`protocol`] | RESP2 and RESP3: bytes to requests, replies to bytes |
//! | 1 | [`keyspace`] | one group's keys and values in memory |
//! | 1 | [`cluster`] | the topology, the rules for changing it, routing |
//! | 1 | `ledger` | the node's memory limit, and the grants that are taken from it |
//! | 1 | [`tls`] | certificates and encrypted connections |
//! | 2 | `rdb` | Redis's format for values and for whole files |
//! | 2 | `search` | the engine of `FT.*`: definitions, queries, indexes, vectors, aggregates |
//! | 2 | `spill` | the files that hold cold strings |
//! | 3 | [`command`] | the command table, each command's function, the op codec, error replies |
//! | 3 | [`script`] | Lua: the sandbox, the `redis` API, the script cache |
//! | 4 | [`acl`] | ACL rules and files, and the check of a request against them |
//! | 4 | [`raft`] | the log, snapshot files, leases and the transport, which know nothing of the data |
//! | 4 | `daemon` | logging, signals and service managers |
//! | 5 | `group` | one replica of a group: proposing and applying writes, snapshots, memory limits, indexes |
//! | 6 | `offline` | replaying data directories without Raft |
//! | 6 | `bootstrap` | founding or joining a cluster; questions at other nodes' client ports |
//! | 7 | `replication` | all replicas of a node: routes, peers, members, cluster-wide settings, proxies |
//! | 8 | [`rebalance`] | deciding where replicas, leaders and slots belong, and moving them there |
//! | 8 | `files` | configuration files, records of what a node was started with, spools |
//! | 9 | `standby` | following another Kvorum cluster, and taking its place |
//! | 10 | [`server`] | client connections, pipelines, the commands that a node answers itself |
//! | 10 | `client` | the connection of the operator's commands to a server |
//! | 11 | `web` | the HTTP port: probes, metrics, the status page and the API |
//! | 11 | `transfer` | imports, backups, and following a Redis |
//! | 12 | [`node`] | wiring the layers together; starting and stopping them in order |
//! | 13 | [`admin`] | the command line |
//! | 13 | `simulation`, `fuzzing` | test builds only: simulated clusters, entry points for `tests/fuzz` |
//!
//! `docs/internals/architecture.md` has the glossary, the life of a SET and the file formats, and [`node`] says where
//! the long-lived tasks are. `docs/internals/contributing.md` shows how to add a command.

// The futures of a connection nest deeper than the default allows for computing their layout.
#![recursion_limit = "256"]

pub mod acl;
pub mod admin;
mod bootstrap;
mod client;
pub mod clock;
pub mod cluster;
mod collections;
pub mod command;
pub mod config;
mod daemon;
mod exact_sum;
mod files;
#[cfg(fuzzing)]
pub mod fuzzing;
mod group;
mod hash_secret;
pub mod keyspace;
mod ledger;
pub mod metrics;
pub mod node;
mod offline;
mod planted;
mod platform;
pub mod protocol;
pub mod raft;
pub mod random;
mod rdb;
pub mod rebalance;
mod replication;
pub mod script;
mod search;
pub mod server;
#[cfg(test)]
mod simulation;
pub mod slot;
mod spill;
mod standby;
mod task;
pub mod tls;
mod transfer;
mod web;
pub mod workers;
