//! The run of `every_key.rs` with `--storage memory`, through the faults that take the memory of one node at most.
//!
//! `KVORUM_MEMORY_SECONDS` makes it longer. `topology/memory/memory_storage.rs` has the loss of a majority.

use super::nodes::{Groups, Nodes};
use super::run::{Run, from_environment, possible_kinds, seed};
use super::schedule::{Fault, Schedule};

/// These restart several nodes at once, or wait for something that only happens on a disk.
const LEFT_OUT: [Fault; 6] =
    [Fault::KillTwo, Fault::KillAll, Fault::KillMovers, Fault::PowerLossOfAll, Fault::LeftBehind, Fault::SyncFails];

#[test]
#[ignore = "long"]
fn keys_in_memory_are_linearizable_while_a_majority_runs() {
    let nodes = Nodes::kvorum_in_memory();
    let seed = seed();
    println!("replay: KVORUM_FAULT_SEED={seed}");
    let mut kinds = possible_kinds(&nodes, Groups::Several);
    kinds.retain(|kind| !LEFT_OUT.contains(kind));
    let schedule = Schedule::new(kinds).beginning_with(&[Fault::KillLeader, Fault::RestartEach, Fault::PauseLeader]);
    let seconds = from_environment("KVORUM_MEMORY_SECONDS").unwrap_or(0);
    Run::new(nodes, seed).prove(schedule, Groups::Several, seed, seconds);
}
