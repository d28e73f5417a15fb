//! Scripts in which every string spills, on two of three nodes. The seed chooses the node that keeps its strings.
//!
//! `KVORUM_SIMULATION_COLD=1` runs every other script like that too.

use std::sync::Arc;

use kvorum_server::SimulatedConnection;
use parking_lot::Mutex;

use crate::bank_scripts::PLAIN_MOVING_BANK;
use crate::client::put;
use crate::memory_scripts::MEMORY_RESTARTS;
use crate::mixed_scripts::MOVING_MIXED;
use crate::outcome_scripts::EXACT_OUTCOMES;
use crate::scenario::Scenario;
use crate::world::World;

pub const COLD_FAULTS: Scenario = Scenario { name: "cold-faults", spills: true, ..Scenario::drawn() };
pub const COLD_BANK: Scenario = Scenario { name: "cold-bank", spills: true, ..PLAIN_MOVING_BANK };
pub const COLD_MIXED: Scenario = Scenario { name: "cold-mixed", spills: true, ..MOVING_MIXED };
pub const COLD_MEMORY: Scenario = Scenario { name: "cold-memory", spills: true, ..MEMORY_RESTARTS };
pub const COLD_OUTCOMES: Scenario = Scenario { name: "cold-outcomes", spills: true, ..EXACT_OUTCOMES };
pub const COLD_READS: Scenario = Scenario { name: "cold-reads", disturb: cold_reads, ..COLD_FAULTS };

/// A pipeline reads a cold string and then replaces it. The write is applied before the read has fetched anything.
fn cold_reads(world: &mut World) -> Result<(), String> {
    let keys: Vec<_> = (0..12).map(|number| format!("cold{number}")).collect();
    keys.iter().try_for_each(|key| world.ask(&[b"SET", key.as_bytes(), b"older"]).map(drop))?;
    world.idle(500)?;
    let replies = Arc::new(Mutex::new(String::new()));
    for (machine, key) in world.machines.iter().flat_map(|machine| keys.iter().map(move |key| (machine, key))) {
        let shared = machine.shared().ok_or("a node is down")?;
        let replies = replies.clone();
        let mut pipeline = Vec::new();
        put(&mut pipeline, &[b"GET", key.as_bytes()]);
        put(&mut pipeline, &[b"SET", key.as_bytes(), b"newer"]);
        machine.spawn(async move {
            let reply = SimulatedConnection::open(shared).pipeline(&pipeline).await.unwrap_or_default();
            replies.lock().push_str(&String::from_utf8_lossy(&reply));
        });
    }
    world.idle(2000)?;
    let reads: u64 =
        world.machines.iter().filter_map(|machine| Some(machine.shared()?.local.spill_figures().reads)).sum();
    match replies.lock().as_str() {
        replies if replies.contains("newer") => Err(format!("a read saw the write behind it: {replies:?}")),
        replies if reads == 0 || !replies.contains("older") => Err(format!("nothing cold was read: {replies:?}")),
        _ => Ok(()),
    }
}
