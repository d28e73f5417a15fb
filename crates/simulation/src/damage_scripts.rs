//! Scripts in which a disk damages the last writes of a node that has crashed, although they were acknowledged. Random
//! power losses tear the writes that were not.

use kvorum_raft::MembershipStatus;

use crate::scenario::Scenario;
use crate::scripts::{FIRST, LEADER_WAIT_MS_MAX, await_leader, others};
use crate::world::World;

/// Two nodes acknowledge a write and lose power. It is damaged on one of them, which is then alone with the third.
pub const DAMAGED_WRITE: Scenario =
    Scenario { name: "damaged-write", disturb: damaged_write, groups: Some(1), ..Scenario::drawn() };
/// A node's vote is damaged, and the node is then alone with the leader that it has helped to replace.
pub const DAMAGED_VOTE: Scenario =
    Scenario { name: "damaged-vote", disturb: damaged_vote, groups: Some(1), ..Scenario::drawn() };
/// A leader's change of voters is damaged, while its replica moves to a fourth node.
pub const DAMAGED_VOTERS: Scenario =
    Scenario { name: "damaged-voters", disturb: damaged_voters, nodes: 4, groups: Some(1), ..Scenario::drawn() };
/// The same for a sole voter, which could elect itself.
pub const DAMAGED_SOLE_VOTER: Scenario = Scenario { name: "damaged-sole-voter", replicas: 1, ..DAMAGED_VOTERS };

pub const KEY: &str = "mark";

fn damaged_write(world: &mut World) -> Result<(), String> {
    for round in 0..2 {
        world.pass(500)?;
        world.rest()?;
        let leader = await_leader(world)?;
        let [follower, lagging] = others(world, &[leader])[..] else { unreachable!("there are three") };
        let [damaged, intact] = if round % 2 == 0 { [follower, leader] } else { [leader, follower] };
        world.rest()?;
        world.isolate(lagging);
        let lsn = world.machines[damaged].last_lsn();
        let value = round.to_string();
        world.ask(&[b"SET", KEY.as_bytes(), value.as_bytes()])?;
        world.lose_power(intact);
        crash_and_damage(world, damaged, lsn);
        world.heal_both_ways(damaged, lagging);
        // The damaged node waits for the intact one, and then votes for no other log, also after a restart.
        world.start(damaged);
        world.idle(2000)?;
        world.start(intact);
        await_inquiry(world, damaged)?;
        world.isolate(intact);
        world.idle(2500)?;
        world.kill(damaged);
        world.start(damaged);
        world.idle(2500)?;
        world.network.mend();
        check_value(world, &value)?;
    }
    Ok(())
}

fn damaged_vote(world: &mut World) -> Result<(), String> {
    for round in 0..2 {
        world.rest()?;
        let old = await_leader(world)?;
        world.rest()?;
        let term = world.term(old, FIRST);
        let rest = others(world, &[old]);
        let lsns: Vec<u64> = world.machines.iter().map(|machine| machine.last_lsn()).collect();
        world.isolate(old);
        let heir = |world: &World| rest.iter().copied().find(|node| world.elected(*node, FIRST) > term);
        if !world.idle_until(LEADER_WAIT_MS_MAX, |world| heir(world).is_some())? {
            return Err("a majority elects no leader".to_owned());
        }
        let new = heir(world).expect("it was there");
        let voter = others(world, &[old, new])[0];
        crash_and_damage(world, voter, lsns[voter]);
        // A leader that remembers a lost acknowledgement has the node rejoin as a new member, which is not simulated.
        world.idle(300)?;
        world.kill(new);
        world.start(new);
        world.heal_both_ways(old, voter);
        world.start(voter);
        await_inquiry(world, voter)?;
        world.cut_both_ways(new, voter);
        world.idle(3000)?;
        let value = round.to_string();
        let reply = world.call(old, &[b"SET", KEY.as_bytes(), value.as_bytes()], 2000)?;
        world.isolate(old);
        world.heal_both_ways(new, voter);
        world.idle(4000)?;
        world.network.mend();
        if reply.is_some_and(|reply| reply.starts_with(b"+OK")) {
            check_value(world, &value)?;
        }
        world.until_well()?;
    }
    Ok(())
}

fn damaged_voters(world: &mut World) -> Result<(), String> {
    world.pass(500)?;
    world.rest()?;
    let leader = await_leader(world)?;
    world.ask(&[b"SET", KEY.as_bytes(), b"kept"])?;
    world.rest()?;
    let hosts = others(world, &[]).into_iter().filter(|node| membership(world, *node).is_some());
    let leaving = hosts.max_by_key(|node| *node != leader).expect("the leader has a replica");
    let before = membership(world, leader).expect("it leads").voters;
    let has_changed = |world: &World, node| {
        membership(world, node).is_some_and(|now| now.voters.iter().any(|voter| !before.contains(voter)))
    };
    world.remove(leaving);
    let until = world.now_ms + LEADER_WAIT_MS_MAX;
    let mut lsn = world.machines[leader].last_lsn();
    while !others(world, &[leader]).into_iter().any(|node| has_changed(world, node)) {
        if world.now_ms > until {
            return Err("the voters do not change".to_owned());
        }
        if !has_changed(world, leader) {
            lsn = world.machines[leader].last_lsn();
        }
        world.step(false)?;
    }
    let ms = world.chance.below(30);
    world.idle(ms)?;
    others(world, &[leader]).into_iter().for_each(|node| world.lose_power(node));
    crash_and_damage(world, leader, lsn);
    others(world, &[]).into_iter().for_each(|node| world.start(node));
    await_inquiry(world, leader)?;
    world.isolate(leader);
    world.idle(3000)?;
    world.network.mend();
    check_value(world, "kept")?;
    world.idle_until(LEADER_WAIT_MS_MAX, World::is_at_rest).map(drop)
}

pub fn membership(world: &World, node: usize) -> Option<MembershipStatus> {
    Some(world.machines[node].shared()?.local.control.replicas.group(FIRST)?.membership())
}

/// Damages the batches after `lsn`.
fn crash_and_damage(world: &mut World, node: usize, lsn: u64) {
    world.lose_power(node);
    if world.machines[node].damage_after(lsn, &mut world.chance) {
        world.count("damaged last write");
    }
}

fn await_inquiry(world: &mut World, node: usize) -> Result<(), String> {
    match world.idle_until(LEADER_WAIT_MS_MAX, |world| world.machines[node].doubt().is_none())? {
        true => Ok(()),
        false => Err(format!("node {node} stays in doubt, although all nodes are up")),
    }
}

pub fn check_value(world: &mut World, value: &str) -> Result<(), String> {
    match world.read(KEY)? {
        found if found == value => Ok(()),
        found => Err(format!("{KEY}: acknowledged and lost: it is {found}, not {value}")),
    }
}
