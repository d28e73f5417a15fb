//! Scripts of clusters that lose a node as they are founded.

use kvorum_topology::GroupId;

use crate::invariants::Seen;
use crate::scenario::Scenario;
use crate::scripts::others;
use crate::world::{Later, World};

/// A node is lost with its disk, cut off or stopped just when the topology names it to create a group. It may or may
/// not have created the group by then.
pub const LOST_FOUNDER: Scenario =
    Scenario { name: "lost-founder", found: lose_founder, disturb: |world| world.pass(2000), ..Scenario::drawn() };

const FOUNDING_MS_MAX: u64 = 10_000;
/// From when all nodes run until each group has a leader, about.
const CREATION_MS: u64 = 500;
/// Longer than the others take to note that a node is away, and to elect a leader.
const AWAY_MS: u64 = 15_000;

fn lose_founder(world: &mut World) -> Result<(), String> {
    let run = |world: &World| world.machines.iter().all(|machine| machine.shared().is_some());
    if !world.idle_until(FOUNDING_MS_MAX, run)? {
        return Err("the nodes do not form a cluster".to_owned());
    }
    // A random moment hardly ever falls between a founder's election and its first append.
    if world.chance.below(2) == 0 {
        world.idle_until(CREATION_MS, |world| elected_founder(world).is_some())?;
    } else {
        let ms = world.chance.below(CREATION_MS);
        world.idle(ms)?;
    }
    // § Not the first, which alone may create the meta group.
    let drawn = 1 + world.chance.below(world.machines.len() as u64 - 1) as usize;
    let victim = elected_founder(world).unwrap_or(drawn);
    match world.chance.below(4) {
        0 => {
            world.wipe(victim);
            world.later(50, 1000, Later::Start(victim));
            world.count("founder wiped");
            return world.until_well();
        }
        1 => {
            world.wipe(victim);
            world.count("founder wiped and away");
        }
        2 => {
            world.isolate(victim);
            world.count("founder cut off");
        }
        _ => {
            world.pause(victim);
            world.count("founder stopped");
        }
    }
    let others = others(world, &[victim]);
    if !world.idle_until(AWAY_MS, |world| lead_all(world, &others))? {
        return Err(format!("nodes {others:?} do not lead all groups without node {victim}"));
    }
    world.network.mend();
    world.resume(victim);
    world.start(victim);
    world.until_well()
}

/// A node other than the first that has created a group in which all other nodes have voted, but have no entry yet.
fn elected_founder(world: &World) -> Option<usize> {
    let all = world.seen();
    let has_only_voted = |seen: &Seen, group: GroupId| {
        seen.groups.iter().any(|here| here.id() == group && here.term() > 0 && here.log_bytes() == 0)
    };
    let is_elected = |founder: &Seen| {
        let mut created = founder.groups.iter().filter(|group| group.log_bytes() > 0);
        created.any(|group| all.iter().all(|seen| seen.node == founder.node || has_only_voted(seen, group.id())))
    };
    all.iter().find(|seen| seen.node != 0 && is_elected(seen)).map(|seen| seen.node)
}

fn lead_all(world: &World, nodes: &[usize]) -> bool {
    let seen: Vec<Seen> = world.seen().into_iter().filter(|seen| nodes.contains(&seen.node)).collect();
    let is_led = |group| seen.iter().any(|seen| seen.groups.iter().any(|here| here.id() == group && here.leads()));
    seen.first().is_some_and(|first| first.control.replicas.topology().groups_in_use().all(is_led))
}
