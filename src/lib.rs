//! Kvorum is a Redis-protocol cache that is never stale, and a store that never loses a write it has acknowledged.
//!
//! Keys hash to 1024 slots, and each slot belongs to one Raft group. A write is encoded as an op, committed to its
//! group's log and applied on every replica. A read is answered by the group's leader under a lease. A separate meta
//! group replicates the topology: which group owns each slot, and which nodes hold each group.
//!
//! # What belongs where
//!
//! Each layer is a crate in `crates/`, and uses only crates above it in this table. `protocol`, `topology`, `keyspace`,
//! `search`, `script` and `command` are pure: apart from `keyspace/spill`, `command/acl/file.rs` and two timers of
//! `script`, they use no clock, task, socket or file.
//!
//! | Crate | Holds |
//! |---|---|
//! | `runtime` | time, random numbers, tasks, metrics, system calls, the memory ledger |
//! | `protocol` | RESP2 and RESP3: bytes to requests, replies to bytes; key hashing |
//! | `config` | settings, certificates and encrypted connections, logging and signals |
//! | `topology` | the topology, the rules for changing it, routing |
//! | `keyspace` | one group's keys and values in memory; Redis's file format; the files that hold cold strings |
//! | `search` | the engine of `FT.*`: definitions, queries, indexes, vectors, aggregates |
//! | `script` | Lua: the sandbox, the `redis` API, the script cache |
//! | `raft` | the log, snapshot files, leases and the transport, which know nothing of the data |
//! | `command` | the command table, each command's function, the op codec, error replies, ACL rules |
//! | `group` | one replica of a group: proposing and applying writes, snapshots, memory limits, indexes |
//! | `control` | founding and joining, all replicas of a node, rebalancing, standbys |
//! | `server` | client connections, pipelines, the commands that a node answers itself |
//! | `transfer` | imports, backups, and following a Redis |
//!
//! This crate puts them together, and `crates/simulation` runs whole clusters of the result in one process. Its library
//! serves the binary, the simulation and the fuzz targets, and promises no stable interface.
//!
//! | Module | Holds |
//! |---|---|
//! | `web` | the HTTP port: probes, metrics, the status page and the API |
//! | [`node`] | wiring the layers together; starting and stopping them in order |
//! | [`admin`] | the command line |
//! | `fuzzing` | the entry points for `tests/fuzz` |
//!
//! `docs/internals/architecture.md` has the glossary, the life of a SET and the file formats, and [`node`] says where
//! the long-lived tasks are. `docs/internals/contributing.md` shows how to add a command.

// The futures of a connection nest deeper than the default allows for computing their layout.
#![recursion_limit = "256"]

pub mod admin;
#[cfg(fuzzing)]
pub mod fuzzing;
pub mod node;
mod web;
