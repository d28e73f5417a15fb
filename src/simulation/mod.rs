//! Whole nodes in one process, on a simulated network, disk and clock, driven by one seed.
//!
//! Every node is the real wiring of `node.rs` (transport, groups, meta group, proposer, parking, routing, pipelines) on a runtime of its own whose
//! clock stands still; `World` steps them a millisecond at a time, in one thread. A run is of a `Scenario`: faults as they are drawn, or a script.
//! Own seams rather than a simulation library: the disk of log and snapshots and the clocks were seams already, streams needed one trait
//! (`raft/transport/wire.rs`). What is compiled differently under test: clocks, random numbers, where blocking work runs, and what planted
//! bugs leave out (`planted.rs`). What it does not reach: the sockets' loops, forming and joining over sockets, real fsync, threads, and `node.kvn`,
//! which is on the real disk; see `tests/`.

mod bank;
mod bank_clients;
mod bank_scripts;
mod client;
mod collection_scripts;
mod eviction_scripts;
mod exact_clients;
mod faults;
mod forming;
mod founder_scripts;
mod growth;
mod history;
mod invariants;
mod kept_connection;
mod late;
mod load_scripts;
mod member_scripts;
mod memory_scripts;
mod mixed_calls;
mod mixed_clients;
mod mixed_scripts;
mod move_scripts;
mod network;
mod node;
mod outcome_scripts;
mod plain_scripts;
mod planted_bugs;
mod queue_calls;
mod queue_clients;
mod queues;
mod quiet;
mod replay;
mod replica_reads;
mod scenario;
mod scripts;
mod seeds;
mod silent_leader;
mod slow_disks;
mod total;
mod whole;
mod world;
