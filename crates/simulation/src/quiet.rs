//! Groups in which nothing is written, so that no entry comes by itself when it is needed.

use kvorum_topology::GroupId;

use crate::scenario::Scenario;
use crate::scripts::{FIRST, others};
use crate::world::{World, run};

const WAIT_MS_MAX: u64 = 10_000;
/// Less than the interval at which a quiet group logs its time.
const CALM_MS: u64 = 2_000;
/// An election, and what its first entry takes.
const OUTAGE_MS_MAX: u64 = 800;

/// § The only entry that the replica has seen promptly is the one that it was sent when it came back. Without that
/// entry, its clients would wait a second longer for wall clocks.
#[test]
#[ignore = "long"]
fn a_replica_that_was_restarted_leads_a_quiet_group_without_delay() {
    for seed in 1..=3 {
        run(seed, Scenario { disturb: lose_leader_after_restart, ..Scenario::drawn() }).unwrap();
    }
}

fn lose_leader_after_restart(world: &mut World) -> Result<(), String> {
    world.idle_until(WAIT_MS_MAX, |world| world.leader(FIRST).is_some())?;
    let leader = world.leader(FIRST).ok_or("nobody leads")?;
    // Whichever of them is the next.
    for node in others(world, &[leader]) {
        world.kill(node);
        world.start(node);
        let is_back = |world: &World| world.machines[node].readiness().is_ok();
        if !world.idle_until(WAIT_MS_MAX, is_back)? {
            return Err(format!("node {node} is not ready: {:?}", world.machines[node].readiness()));
        }
    }
    world.idle(CALM_MS)?;
    let led = |world: &World| -> Vec<GroupId> {
        let groups = world.seen().into_iter().filter(|seen| seen.node == leader).flat_map(|seen| seen.groups);
        groups.filter(|group| group.leads()).map(|group| group.id()).collect()
    };
    let groups = led(world);
    world.kill(leader);
    let are_led = |world: &World| groups.iter().all(|group| world.leader(*group).is_some());
    let is_over = world.idle_until(OUTAGE_MS_MAX, are_led)?;
    world.start(leader);
    match is_over {
        true => Ok(()),
        false => Err(format!("groups {groups:?} have no leader {OUTAGE_MS_MAX} ms after the last one was lost")),
    }
}
