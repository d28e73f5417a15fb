//! Scripts in which each node draws its memory limit, and memory runs short at random beside the other faults.
//!
//! The simulation's data is far smaller than any limit, so a shortage is a reservation that takes the node's free
//! memory. § Every shortage ends by itself, because some waits for memory have no deadline. The scripts check that no
//! reply is wrong during a shortage, and that the cluster recovers afterwards. `shortage_scripts.rs` plays out single
//! shortages step by step.

use std::time::Duration;

use kvorum_runtime::ledger::{Part, Reservation};
use kvorum_runtime::random::simulated::Chance;

use crate::bank_scripts::PLAIN_MOVING_BANK;
use crate::mixed_scripts::MOVING_MIXED;
use crate::node::Machine;
use crate::queue_calls::pick;
use crate::scenario::Scenario;
use crate::world::World;

pub const LIMITED_FAULTS: Scenario = Scenario { name: "limited-faults", draws_memory: true, ..Scenario::drawn() };
pub const LIMITED_BANK: Scenario = Scenario { name: "limited-bank", draws_memory: true, ..PLAIN_MOVING_BANK };
pub const LIMITED_MIXED: Scenario = Scenario { name: "limited-mixed", draws_memory: true, ..MOVING_MIXED };

/// The `script-memory-limit` of a node that draws its limit. Under the default, a greedy script would wait for more
/// memory than the node has, and its client would send nothing else meanwhile.
pub const SCRIPT_BYTES_MAX: u64 = 8 << 20;

/// The first is the least `memory-limit` that a node accepts.
const LIMITS_MIB: [u64; 4] = [64, 128, 256, 1024];
/// A shortage leaves the working memory divided by one of these free. They lie on both sides of the thresholds at which
/// clients' buffers shrink, writers slow down, and writers count as stuck.
const LEFT_PARTS: [u64; 5] = [1, 3, 10, 100, u64::MAX];
const SHORTAGE_MS_MIN: u64 = 100;
const SHORTAGE_MS_MAX: u64 = 4000;

/// A node's `memory-limit`. It is not drawn from the world's chance, so a node keeps it over all its lives.
pub fn draw_limit_bytes(seed: u64, node: usize) -> u64 {
    let mut chance = Chance(Chance(seed).draw() ^ node as u64);
    pick(&LIMITS_MIB, &mut chance) << 20
}

/// Begins a shortage on one node, or sometimes on all nodes.
pub fn begin_shortage(world: &mut World) {
    let node = world.chance.below(world.machines.len() as u64) as usize;
    let machines = if world.chance.below(4) == 0 { &world.machines[..] } else { &world.machines[node..=node] };
    for machine in machines {
        take_memory(machine, &mut world.chance);
    }
    world.count("shortage of memory");
}

fn take_memory(machine: &Machine, chance: &mut Chance) {
    let Some(shared) = machine.shared() else { return };
    let ledger = shared.local.control.replicas.ledger().clone();
    let left_part = pick(&LEFT_PARTS, chance);
    // Without its reserve a node cannot even apply committed entries.
    let takes_reserve = chance.below(4) == 0;
    let duration = Duration::from_millis(SHORTAGE_MS_MIN + chance.below(SHORTAGE_MS_MAX - SHORTAGE_MS_MIN));
    machine.spawn(async move {
        let balance = ledger.balance();
        let bytes = if takes_reserve {
            balance.limit_bytes.saturating_sub(balance.charge_bytes)
        } else {
            balance.free_bytes.max(0).unsigned_abs().saturating_sub(balance.working_bytes / left_part)
        };
        let mut reservation = Reservation::new(&ledger, Part::Clients);
        reservation.record(bytes);
        tokio::time::sleep(duration).await;
    });
}
