//! Real nodes, real sockets, real faults: what the clients were told is checked for linearizability, key by key.

mod aftermath;
#[path = "../../crates/simulation/src/bank/mod.rs"]
mod bank;
mod bank_run;
mod cache_aside;
#[path = "../../crates/simulation/src/cached_key.rs"]
mod cached_key;
mod clients;
mod cut_publishers;
mod every_key;
mod failover;
mod history;
mod linearizable;
mod linearizable_tests;
mod members;
mod memory;
mod moves;
mod net;
mod nodes;
mod plain;
mod protected;
mod report;
mod run;
mod schedule;
mod split;
mod transactions;
