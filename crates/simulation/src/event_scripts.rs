//! Scripts for keyspace notifications, with a subscriber at each node. The usual
//! clients stay idle. `invariants/heard_events.rs` judges what the subscribers hear.

use kvorum_config::Storage;
use kvorum_topology::GroupCount;

use crate::events::Audience;
use crate::faults::{self, FAULT_MS_MAX};
use crate::scenario::{ByLength, Scenario};
use crate::scripts::{FIRST, others};
use crate::world::World;

const THREE_GROUPS: Scenario = Scenario { has_subscribers: true, ..Scenario::plain() };

/// A leader is killed under writes. The subscribers at the survivors must stay open.
pub const FAILOVER_EVENTS: Scenario = Scenario { name: "failover-events", disturb: failovers, ..THREE_GROUPS };
/// Any faults, while slots move.
pub const FAULTY_EVENTS: Scenario = Scenario { name: "faulty-events", disturb: drawn, ..THREE_GROUPS };
/// A follower is cut off until it needs a snapshot. Only its own subscriber may be closed.
pub const SNAPSHOT_EVENTS: Scenario =
    Scenario { name: "snapshot-events", groups: Some(1), disturb: snapshots, ..THREE_GROUPS };
pub const REFILL_EVENTS: Scenario = Scenario { name: "refill-events", storage: Storage::Memory, ..SNAPSHOT_EVENTS };
/// A group is created and then one is dissolved, which must close no subscriber. With four nodes, each group has an
/// origin that has no replica of it, as a proxy has none.
pub const GROUP_EVENTS: Scenario = Scenario { name: "group-events", nodes: 4, disturb: groups, ..THREE_GROUPS };
/// A lone node in memory applies its writes on the direct path, where an entry has several parts.
pub const DIRECT_EVENTS: Scenario =
    Scenario { name: "direct-events", nodes: 1, replicas: 1, disturb: direct, ..REFILL_EVENTS };

const ROUNDS: ByLength = ByLength { short: 1, long: 3 };
const FAULTS_MS: ByLength = ByLength { short: 4_000, long: 20_000 };
/// The mean time between the starts of two moves of slots.
const MOVE_GAP_MS: u64 = 300;
/// The writers go on for so long between the steps of a script.
const WRITING_MS: u64 = 500;

fn failovers(world: &mut World) -> Result<(), String> {
    let mut audience = Audience::default();
    for _ in 0..ROUNDS.get() {
        let leader = settle(&mut audience, world)?;
        Audience::move_slot(world);
        audience.pass(WRITING_MS, world)?;
        // The successor then has an entry to commit that its proposer has never applied.
        audience.pass_until("an entry is in flight", world, |_, world| has_entry_in_flight(world, leader))?;
        world.kill(leader);
        world.count("kill");
        audience.pass(4 * WRITING_MS, world)?;
        audience.outlast_holes(world)?;
        audience.expect_open(&others(world, &[leader]))?;
        world.start(leader);
    }
    end(audience, world)
}

fn drawn(world: &mut World) -> Result<(), String> {
    let mut audience = Audience::default();
    audience.gather(world)?;
    let until_ms = world.now_ms + FAULTS_MS.get();
    let mut next_fault_ms = world.now_ms + WRITING_MS;
    while world.now_ms < until_ms {
        if world.now_ms == next_fault_ms {
            faults::begin(world);
            next_fault_ms += 300 + world.chance.below(2500);
        }
        if world.chance.below(MOVE_GAP_MS) == 0 {
            Audience::move_slot(world);
        }
        audience.pass(1, world)?;
    }
    audience.pass(FAULT_MS_MAX, world)?;
    end(audience, world)
}

fn snapshots(world: &mut World) -> Result<(), String> {
    let mut audience = Audience::default();
    for _ in 0..ROUNDS.get() {
        let leader = settle(&mut audience, world)?;
        let away = others(world, &[leader])[world.chance.below(2) as usize];
        let replica_on = |node: usize| world.machines[node].shared()?.local.control.replicas.group(FIRST);
        let [Some(sender), Some(follower)] = [leader, away].map(replica_on) else {
            return Err("a replica is missing".to_owned());
        };
        audience.pass(WRITING_MS, world)?;
        world.isolate(away);
        world.count("isolation");
        audience.pass_until("the follower needs a snapshot", world, |_, _| {
            sender.log.purged_index() > follower.log.last_log_id().map(|last| last.index)
        })?;
        let installs = world.installs();
        // What the network has kept for the node would fill the hole.
        for other in others(world, &[away]) {
            world.network.reset(away, other);
        }
        world.network.mend();
        audience.pass_until("a snapshot is installed", world, |_, world| world.installs() > installs)?;
        audience.pass(WRITING_MS, world)?;
        audience.outlast_holes(world)?;
        audience.expect_open(&others(world, &[away]))?;
    }
    end(audience, world)
}

fn groups(world: &mut World) -> Result<(), String> {
    let mut audience = Audience::default();
    settle(&mut audience, world)?;
    for (count, change) in [(4, "created group"), (3, "dissolved group")] {
        let shared = world.machines[0].shared().ok_or("the node is down")?;
        world.machines[0].spawn(async move {
            shared.local.control.members.set_groups(GroupCount::Fixed(count)).await.expect("the meta group is led");
        });
        audience.pass_until("the number of groups changes", world, |_, world| {
            let mut topologies = world.seen().into_iter().map(|seen| seen.control.replicas.topology());
            topologies.all(|topology| topology.groups().len() == count as usize) && world.is_at_rest()
        })?;
        world.count(change);
        audience.pass(WRITING_MS, world)?;
    }
    audience.end(world)?;
    audience.expect_open(&world.members())
}

fn direct(world: &mut World) -> Result<(), String> {
    let mut audience = Audience::default();
    audience.gather(world)?;
    audience.pass(4 * WRITING_MS, world)?;
    audience.end(world)?;
    if audience.heard_events.direct_entry_count == 0 {
        return Err("too little has happened: no write has taken the direct path".to_owned());
    }
    audience.expect_open(&[0])
}

/// Waits until all nodes have their replicas and a subscriber. Returns the leader of the first group.
fn settle(audience: &mut Audience, world: &mut World) -> Result<usize, String> {
    audience.gather(world)?;
    audience.pass_until("every group is whole", world, |_, world| world.can_spare_one())?;
    audience.closed_nodes.clear();
    world.leader(FIRST).ok_or_else(|| "the group is not led".to_owned())
}

/// Whether a follower has logged an entry that the leader has not applied.
fn has_entry_in_flight(world: &World, leader: usize) -> bool {
    let replica_on = |node: usize| world.machines[node].shared()?.local.control.replicas.group(FIRST);
    let logged = others(world, &[leader]).into_iter().filter_map(|node| replica_on(node)?.log.last_log_id());
    logged.map(|last| last.index).max() > replica_on(leader).map(|replica| replica.applied_index())
}

fn end(mut audience: Audience, world: &mut World) -> Result<(), String> {
    audience.end(world)?;
    match audience.heard_events.compared_count {
        0 => Err("too little has happened: no events of two replicas were compared".to_owned()),
        _ => Ok(()),
    }
}
