//! What goes wrong, when, and for how long: drawn from the seed.

use kvorum_config::Storage;
use kvorum_raft::Fsync;

use crate::limit_scripts::begin_shortage;
use crate::restore_scripts::copy_or_restore;
use crate::scenario::ByLength;
use crate::world::{Later, World};

/// No fault that [`begin`] draws lasts longer.
pub const FAULT_MS_MAX: u64 = 7100;
/// Between the starts of two faults.
const GAP_MS_MAX: u64 = 2500;
/// Half of what lies between the starts of two moves of slots, on average.
const MOVE_GAP_MS: u64 = 150;
const MS: ByLength = ByLength { short: 5_000, long: 20_000 };

/// One fault after the other, and some beside each other.
pub fn drawn(world: &mut World) -> Result<(), String> {
    let mut next_ms = 0;
    if world.chance.below(3) > 0 {
        world.network.repeat_requests();
    }
    while world.now_ms < MS.get() {
        if next_ms <= world.now_ms {
            next_ms = world.now_ms + 300 + world.chance.below(GAP_MS_MAX);
            begin(world);
        }
        match world.chance.below(2 * MOVE_GAP_MS) {
            0 => world.move_slot(),
            1 if world.chance.below(4) == 0 => world.cancel_moves(),
            2 => world.repeat_step(),
            _ => (),
        }
        world.step(true)?;
    }
    Ok(())
}

/// Draws one fault, and plans its end. Where nodes draw memory limits, a shortage begins with every other fault.
pub fn begin(world: &mut World) {
    if world.scenario.draws_memory && world.chance.below(2) == 0 {
        begin_shortage(world);
    }
    if world.scenario.restores_disks && copy_or_restore(world) {
        return;
    }
    let nodes = world.machines.len();
    let node = world.chance.below(nodes as u64) as usize;
    let other = (node + 1 + world.chance.below(nodes as u64 - 1) as usize) % nodes;
    // In memory a second crash would lose keys, so those scripts restart nodes themselves.
    let may_crash = world.scenario.storage == Storage::Disk;
    let name = match world.chance.below(18) {
        kind @ (0..5 | 10 | 11) if !may_crash => disturb_network(world, node, other, kind % 5),
        kind @ 0..5 => crash(world, node, kind),
        kind @ 5..10 => disturb_network(world, node, other, kind - 5),
        10 | 11 => restart_beside_cut(world, node, other),
        12 | 13 => {
            world.pause(node);
            world.later(100, 6000, Later::Resume(node));
            "pause"
        }
        14 | 15 => {
            world.transfer(node);
            "transfer"
        }
        16 => {
            world.fill_disk(node, 300, 6000);
            "full disk"
        }
        _ => {
            // Only one clock is wrong at a time, and it is ahead. `clock_scripts.rs` has the other cases.
            let offset_ms = world.chance.below(7_200_000) as i64 - 3_600_000;
            world.machines.iter_mut().for_each(|machine| machine.wall_offset_ms = 0);
            world.machines[node].wall_offset_ms = offset_ms.abs();
            "clock step"
        }
    };
    world.count(name);
}

fn crash(world: &mut World, node: usize, kind: u64) -> &'static str {
    let synced = world.scenario.fsync == Fsync::Always;
    // What is promised of a node that lost what it had assumes that the others have everything.
    let spare = world.can_spare_one();
    match kind {
        0 if synced || spare => {
            world.lose_power(node);
            world.later(50, 3000, Later::Start(node));
            "power loss"
        }
        1 => {
            let back = world.now_ms + 50 + world.chance.below(3000);
            for node in 0..world.machines.len() {
                if synced {
                    world.lose_power(node)
                } else {
                    world.kill(node)
                }
                world.at(back, Later::Start(node));
            }
            if synced { "power loss of all" } else { "kill of all" }
        }
        2 if spare => {
            world.wipe(node);
            world.later(50, 3000, Later::Start(node));
            "wiped node"
        }
        3 => {
            world.fail_disk(node);
            "disk error"
        }
        _ => {
            world.kill(node);
            world.later(50, 3000, Later::Start(node));
            "kill"
        }
    }
}

fn disturb_network(world: &mut World, node: usize, other: usize, kind: u64) -> &'static str {
    world.later(100, 6000, Later::Mend);
    match kind {
        0 => {
            world.network.cut(node, other);
            "cut of one way"
        }
        1 => {
            world.cut_both_ways(node, other);
            "cut of both ways"
        }
        2 => {
            world.isolate(node);
            "isolation"
        }
        3 => {
            world.network.reset(node, other);
            "reset connection"
        }
        _ => {
            let delay = 5 + world.chance.below(300);
            world.network.set_delay_max(delay);
            "slow network"
        }
    }
}

/// A node that no longer hears the leader keeps asking for votes. The third node, which does hear the leader, is
/// restarted, and the leader is alone from then on.
fn restart_beside_cut(world: &mut World, node: usize, other: usize) -> &'static str {
    world.cut_both_ways(node, other);
    let third = world.machines.len() - node - other;
    let at = world.now_ms + 2500 + world.chance.below(1500);
    let back = at + 1 + world.chance.below(15);
    world.at(at, Later::Kill(third));
    world.at(back, Later::Start(third));
    world.at(at, Later::Cut(node, third));
    world.at(at + 3000, Later::Mend);
    "restart beside a cut"
}
