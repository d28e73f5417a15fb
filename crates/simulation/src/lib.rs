//! Whole nodes in one process, on a simulated network, disk and clock, driven by one seed.
//!
//! Every node is the real wiring of `node.rs` (transport, groups, meta group, proposer, parking, routing, pipelines) on
//! its own runtime with a paused clock. `World` steps the nodes a millisecond at a time, in one thread. A run follows a
//! `Scenario`, which is random faults or a script. No simulation library is used, because the disk and the clocks were
//! already replaceable, and streams needed only one trait (`raft/transport/wire.rs`). Clocks, random numbers, the place
//! where blocking work runs, and planted bugs (`planted.rs`) have hooks in builds with debug assertions. The simulation
//! does not cover the socket loops, forming and joining over sockets, real fsync, threads, or `node.kvn`, which is on
//! the real disk; see `tests/` for those.

#![cfg(test)]
#![recursion_limit = "256"]

mod bank;
mod bank_clients;
mod bank_scripts;
mod cached_key;
mod client;
mod clock_scripts;
mod cold_scripts;
mod collection_scripts;
mod damage_scripts;
mod deadline_scripts;
mod doubt;
mod event_scripts;
mod events;
mod eviction_scripts;
mod exact_clients;
mod faults;
mod fill_scripts;
mod forming;
mod founder_scripts;
mod growth;
mod history;
mod holder_scripts;
mod invariants;
mod kept_connection;
mod late;
mod limit_scripts;
mod load_scripts;
mod member_scripts;
mod memory_scripts;
mod mixed_calls;
mod mixed_clients;
mod mixed_pipelines;
mod mixed_scripts;
mod move_scripts;
mod network;
mod node;
mod outcome_scripts;
mod pair;
mod plain_scripts;
mod planted_bugs;
mod queue_calls;
mod queue_clients;
mod queues;
mod quiet;
mod replay;
mod replica_reads;
mod restore_scripts;
mod scenario;
mod scores;
mod script_list;
mod scripts;
mod search_scripts;
mod seeds;
mod shortage_scripts;
mod silent_leader;
mod slow_disks;
mod split_clients;
mod spread_scripts;
mod standby_copy_scripts;
mod standby_scripts;
mod total;
mod whole;
mod world;

#[global_allocator]
static ALLOCATOR: kvorum_runtime::meter::Metered<std::alloc::System> =
    kvorum_runtime::meter::Metered(std::alloc::System);
