//! Kvorum's layers 0 to 3, by their own files: all that the micro benchmarks call, and nothing that takes minutes to build.

#![allow(dead_code, unused_imports, reason = "what only higher layers use is built as well")]

#[path = "../../src/clock.rs"]
pub mod clock;
#[path = "../../src/cluster/mod.rs"]
pub mod cluster;
#[path = "../../src/collections.rs"]
mod collections;
#[path = "../../src/command/mod.rs"]
pub mod command;
// Of `config`, these layers use only the types of settings.
#[path = "../../src/config/units.rs"]
pub mod config;
#[path = "../../src/exact_sum.rs"]
mod exact_sum;
#[path = "../../src/hash_secret.rs"]
mod hash_secret;
#[path = "../../src/keyspace/mod.rs"]
pub mod keyspace;
#[path = "../../src/planted.rs"]
mod planted;
#[path = "../../src/protocol/mod.rs"]
pub mod protocol;
#[path = "../../src/random.rs"]
pub mod random;
#[path = "../../src/rdb/mod.rs"]
mod rdb;
#[path = "../../src/search/mod.rs"]
mod search;
#[path = "../../src/slot/mod.rs"]
pub mod slot;
