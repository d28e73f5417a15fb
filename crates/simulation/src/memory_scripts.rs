//! Scripts for `--storage memory`: a minority's loss costs no write, and a majority's loss leaves no stale value.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_config::Storage;
use kvorum_group::Group;
use kvorum_protocol::slot::KeySlot;
use kvorum_topology::GroupId;

use crate::bank::ClientKind;
use crate::faults;
use crate::scenario::{ByLength, Scenario};
use crate::scripts::{FIRST, await_leader, others};
use crate::world::{Later, World};

/// The usual clients and drawn faults, with one node restarted or wiped whenever the others can spare it.
pub const MEMORY_RESTARTS: Scenario =
    Scenario { name: "memory-restarts", storage: Storage::Memory, disturb: restarts, ..Scenario::drawn() };
pub const PLAIN_MEMORY_RESTARTS: Scenario =
    Scenario { name: "plain-memory-restarts", clients: ClientKind::Plain, groups: Some(3), ..MEMORY_RESTARTS };
/// Two or all three nodes restart while slots move. A survivor has missed the last writes.
pub const MEMORY_RESETS: Scenario = Scenario { name: "memory-resets", disturb: resets, ..MEMORY_RESTARTS };
/// A follower drops its keys for a snapshot whose sender is then cut off. The next leader still has the entries that
/// the follower lacks, has applied less than the follower had, and cannot commit without it.
pub const DROPPED_KEYS: Scenario =
    Scenario { name: "dropped-keys", groups: Some(1), disturb: dropped_keys, ..MEMORY_RESTARTS };

const RESTART_COUNT: ByLength = ByLength { short: 1, long: 3 };
const KEY_COUNT: usize = 12;
const RESET_MS_MAX: u64 = 20_000;
const WAIT_MS_MAX: u64 = 60_000;

fn restarts(world: &mut World) -> Result<(), String> {
    world.network.repeat_requests();
    for _ in 0..RESTART_COUNT.get() {
        if !world.pass_until(WAIT_MS_MAX, World::can_spare_one)? {
            return Err("a restarted node does not regain its votes".to_owned());
        }
        let node = world.chance.below(world.machines.len() as u64) as usize;
        if world.chance.below(4) == 0 {
            world.wipe(node)
        } else {
            world.kill(node)
        }
        world.later(1, 1000, Later::Start(node));
        world.count("restart in memory");
        faults::begin(world);
        for _ in 0..10 {
            world.move_slot();
            world.pass(200)?;
        }
    }
    if world.pass_until(WAIT_MS_MAX, |world| world.installs() > 0)? { Ok(()) } else { Err("no snapshot".to_owned()) }
}

fn dropped_keys(world: &mut World) -> Result<(), String> {
    let leader = await_leader(world)?;
    let [away, heir] = others(world, &[leader])[..] else { return Err("three nodes are wanted".to_owned()) };
    let replica_on =
        |node: usize| -> Option<Arc<Group>> { world.machines[node].shared()?.local.control.replicas.group(FIRST) };
    let [Some(sender), Some(follower), Some(slow)] = [leader, away, heir].map(replica_on) else {
        return Err("a replica is missing".to_owned());
    };
    let lacks_keys = || follower.state().progress.lacks_keys();
    // A replica that applies nothing purges nothing.
    slow.delay_applies(3000);
    world.pass(500)?;
    world.isolate(away);
    world.pass_until(WAIT_MS_MAX, |_| sender.log.purged_index() > follower.log.last_log_id().map(|last| last.index))?;
    world.network.mend();
    if !world.idle_until(WAIT_MS_MAX, |_| lacks_keys())? {
        return Err("the follower does not drop its keys".to_owned());
    }
    world.isolate(leader);
    world.count("loss of a snapshot's sender");
    let is_level = || slow.leadership().is_some() && follower.log.last_log_id() == slow.log.last_log_id();
    if !world.idle_until(WAIT_MS_MAX, |_| is_level())? {
        return Err("the next leader does not refill the follower".to_owned());
    }
    // Of the two replicas that are connected now, only the follower can win.
    slow.delay_applies(0);
    world.network.mend();
    world.isolate(heir);
    if !world.pass_until(WAIT_MS_MAX, |_| follower.leads())? {
        return Err("the refilled follower is not elected".to_owned());
    }
    world.pass(1000)?;
    world.network.mend();
    Ok(())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Survivor {
    Connected,
    /// It stays cut off until the others have reset all groups.
    Silent,
    None,
}

fn resets(world: &mut World) -> Result<(), String> {
    world.network.repeat_requests();
    for (round, survivor) in [Survivor::Connected, Survivor::Silent, Survivor::None].into_iter().enumerate() {
        let keys: Vec<String> = (0..KEY_COUNT).map(|key| format!("round{round}:{key}")).collect();
        keys.iter().try_for_each(|key| world.ask(&[b"SET", key.as_bytes(), b"stale"]).map(drop))?;
        let behind = world.chance.below(world.machines.len() as u64) as usize;
        world.idle(100)?;
        world.isolate(behind);
        keys.iter().try_for_each(|key| world.ask(&[b"DEL", key.as_bytes()]).map(drop))?;
        let first_new = move_keys(world, (behind + 1) % world.machines.len(), &keys)?;
        for node in (0..world.machines.len()).filter(|node| *node != behind || survivor == Survivor::None) {
            world.kill(node);
            world.later(1, 1000, Later::Start(node));
        }
        if survivor != Survivor::Silent {
            world.network.mend();
        }
        world.count("loss of a majority in memory");
        let is_reset = |world: &World| {
            let topologies = world.seen().into_iter().map(|seen| seen.control.replicas.topology());
            topologies.into_iter().any(|topology| topology.groups().keys().all(|group| *group >= first_new))
        };
        let was_reset = world.idle_until(RESET_MS_MAX, is_reset)?;
        world.network.mend();
        check_empty(world, &keys)?;
        if !was_reset {
            return Err(format!("the groups are not reset, with the survivor {survivor:?}"));
        }
        if !world.idle_until(WAIT_MS_MAX, World::can_spare_one)? {
            return Err(format!("the new groups lack voters, with the survivor {survivor:?}"));
        }
    }
    world.pass(1000)
}

/// Starts moves of the keys' slots, and lets them come part of the way. Returns the id of the next group to be made.
fn move_keys(world: &mut World, node: usize, keys: &[String]) -> Result<GroupId, String> {
    let topology = world.machines[node].shared().ok_or("the node is down")?.local.control.replicas.newest_topology();
    let to = *topology.groups().keys().next().expect("there is a group");
    world.begin_moves(node, keys.iter().map(|key| KeySlot::of_key(key.as_bytes()).slot()).collect(), to);
    let ms = 20 + world.chance.below(400);
    world.idle(ms)?;
    Ok(topology.next_group())
}

fn check_empty(world: &mut World, keys: &[String]) -> Result<(), String> {
    let mut found = BTreeMap::new();
    for key in keys {
        found.extend(Some((key, world.read(key)?)).filter(|(_, value)| !value.is_empty()));
    }
    if found.is_empty() { Ok(()) } else { Err(format!("deleted keys are back: {found:?}")) }
}
