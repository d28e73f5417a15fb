//! Scripts and a random fault in which a node starts on an older copy of its disk (`raft/log/starts.rs`).
//!
//! All nodes are killed first. A leader that remembers a lost acknowledgement has the node rejoin as a new member,
//! which is not simulated.

use crate::damage_scripts::{KEY, check_value, membership};
use crate::node::{DiskCopy, Restore};
use crate::scenario::Scenario;
use crate::scripts::{await_leader, others};
use crate::world::{Later, World};

/// A node's files are copied and put back later. The only node that it then reaches has missed all that came between.
pub const COPIED_FILES: Scenario =
    Scenario { name: "copied-files", disturb: copied_files, groups: Some(1), ..Scenario::drawn() };
/// A node's volume is rolled back. The only node that it then reaches has met its last start, but missed a write.
pub const RESTORED_VOLUME: Scenario =
    Scenario { name: "restored-volume", disturb: restored_volume, groups: Some(1), ..Scenario::drawn() };
/// A node's copy is from before the node had its replica.
pub const FORGOTTEN_REPLICA: Scenario =
    Scenario { name: "forgotten-replica", disturb: forgotten_replica, nodes: 4, groups: Some(1), ..Scenario::drawn() };
/// All nodes go back to one moment, and serve again without an operator.
pub const RESTORED_TOGETHER: Scenario =
    Scenario { name: "restored-together", disturb: restored_together, ..Scenario::drawn() };
/// Any faults, with starts on older copies among them.
pub const RESTORED_DISKS: Scenario = Scenario { name: "restored-disks", restores_disks: true, ..Scenario::drawn() };

/// Long enough for a quorum to elect a leader, and for a node to store a peer's start.
const WAIT_MS: u64 = 3000;
const MOVE_MS_MAX: u64 = 60_000;

/// Copies a disk, or starts a node on the copy that was made earlier. Returns true in the second case.
pub fn copy_or_restore(world: &mut World) -> bool {
    let can_restore = world.can_spare_one();
    let Some((node, copy)) = world.disk_copy.take_if(|_| can_restore) else {
        if world.disk_copy.is_none() {
            let node = world.chance.below(world.machines.len() as u64) as usize;
            world.disk_copy = world.machines[node].copy_disk().map(|copy| (node, copy));
        }
        return false;
    };
    if !world.machines[node].is_original_of(&copy) {
        return false;
    }
    for node in world.members() {
        world.kill(node);
        world.later(50, 3000, Later::Start(node));
    }
    // A volume can go back unnoticed unless each peer has met a later start.
    let is_noticed = others(world, &[node]).into_iter().all(|peer| world.machines[peer].remembers_start_after(&copy));
    world.machines[node].restore_disk(copy, if is_noticed { Restore::Volume } else { Restore::Files });
    world.count(if is_noticed { "restored volume" } else { "restored files" });
    true
}

fn copied_files(world: &mut World) -> Result<(), String> {
    let [intact, restored, lagging] = choose_roles(world)?;
    world.kill(lagging);
    let copy = copy_disk(world, restored);
    lose_write(world, Roles { intact, restored, lagging }, copy, Restore::Files)
}

fn restored_volume(world: &mut World) -> Result<(), String> {
    let [intact, restored, lagging] = choose_roles(world)?;
    world.kill(restored);
    let copy = copy_disk(world, restored);
    world.start(restored);
    world.pass(WAIT_MS)?;
    world.rest()?;
    lose_write(world, Roles { intact, restored, lagging }, copy, Restore::Volume)
}

fn forgotten_replica(world: &mut World) -> Result<(), String> {
    world.pass(WAIT_MS)?;
    world.rest()?;
    let (hosts, spare): (Vec<usize>, Vec<usize>) =
        world.members().into_iter().partition(|node| membership(world, *node).is_some());
    let (&[intact, lagging, leaving], &[restored]) = (&hosts[..], &spare[..]) else {
        return Err(format!("the replicas are on the nodes {hosts:?}"));
    };
    let copy = copy_disk(world, restored);
    world.remove(leaving);
    if !world.idle_until(MOVE_MS_MAX, |world| world.members().len() == 3 && world.is_at_rest())? {
        return Err("the replica does not move".to_owned());
    }
    world.kill(lagging);
    world.ask(&[b"SET", KEY.as_bytes(), b"kept"])?;
    world.kill(intact);
    world.kill(restored);
    world.machines[restored].restore_disk(copy, Restore::Files);
    // The node gets its answers, and learns of its replica, while no entry of the group reaches it.
    world.start(restored);
    world.start(intact);
    world.start(lagging);
    if !world.idle_until(WAIT_MS, |world| world.machines[restored].doubt().is_none())? {
        return Err("the node stays in doubt, although all nodes are up".to_owned());
    }
    world.isolate(intact);
    world.idle(3 * WAIT_MS)?;
    world.network.mend();
    check_value(world, "kept")
}

fn restored_together(world: &mut World) -> Result<(), String> {
    for (round, way) in [Restore::Files, Restore::Volume].into_iter().enumerate() {
        world.ask(&[b"SET", KEY.as_bytes(), round.to_string().as_bytes()])?;
        let copies: Vec<DiskCopy> = world.members().into_iter().map(|node| copy_disk(world, node)).collect();
        for node in world.members() {
            world.kill(node);
            world.start(node);
        }
        world.ask(&[b"SET", KEY.as_bytes(), b"later"])?;
        for (node, copy) in copies.into_iter().enumerate() {
            world.kill(node);
            world.machines[node].restore_disk(copy, way);
        }
        world.forget();
        for node in world.members() {
            world.start(node);
        }
        world.until_well()?;
        check_value(world, &round.to_string())?;
    }
    world.pass(500)
}

struct Roles {
    /// Has the write, and is away while the other two meet.
    intact: usize,
    restored: usize,
    lagging: usize,
}

/// The three nodes of a cluster at rest, in an order that the seed draws.
fn choose_roles(world: &mut World) -> Result<[usize; 3], String> {
    world.pass(500)?;
    world.rest()?;
    await_leader(world)?;
    let first = world.chance.below(3) as usize;
    Ok([0, 1, 2].map(|offset| (first + offset) % 3))
}

fn copy_disk(world: &World, node: usize) -> DiskCopy {
    world.machines[node].copy_disk().expect("the machine holds a member")
}

/// Two nodes acknowledge a write. One of them goes back to `copy`, and is then alone with the third.
fn lose_write(world: &mut World, roles: Roles, copy: DiskCopy, way: Restore) -> Result<(), String> {
    let Roles { intact, restored, lagging } = roles;
    world.kill(lagging);
    world.ask(&[b"SET", KEY.as_bytes(), b"kept"])?;
    world.kill(intact);
    world.kill(restored);
    world.machines[restored].restore_disk(copy, way);
    world.start(restored);
    world.start(lagging);
    world.idle(WAIT_MS)?;
    // A restart does not end the wait.
    world.kill(restored);
    world.start(restored);
    world.idle(WAIT_MS)?;
    world.start(intact);
    check_value(world, "kept")
}
