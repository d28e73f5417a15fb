//! Scripts in which disks stand still for seconds. Reads go on, and the lease stays safe through cuts and restarts.

use kvorum_config::ReadMode;

use crate::scenario::Scenario;
use crate::scripts::{await_leader, others};
use crate::world::{Later, World};

/// Long timeouts leave a restarted follower the time to help elect another leader within the lease.
pub const SLOW_DISKS: Scenario =
    Scenario { name: "slow-disks", disturb: run, groups: Some(1), election_ms_max: 2000, ..Scenario::drawn() };
pub const UNLEASED_SLOW_DISKS: Scenario = Scenario {
    name: "unleased-slow-disks",
    disturb: run,
    groups: Some(1),
    read_mode: ReadMode::ReadIndex,
    ..Scenario::drawn()
};

const READ_MS_MAX: u64 = 500;

fn run(world: &mut World) -> Result<(), String> {
    world.ask(&[b"SET", b"still", b"there"])?;
    world.idle(500)?;
    let leader = await_leader(world)?;
    let [third, voter] = others(world, &[leader])[..] else { unreachable!("there are three") };

    // From here on the lease rests on the promises of one follower, while the other asks it for its vote.
    world.cut_both_ways(leader, third);
    world.machines[voter].stall_disk();
    world.count("stalled disk");
    let write = world.send(leader, &[b"SET", b"waits", b"long"]);
    for _ in 0..14 {
        world.idle(500)?;
        let reply = world.call(leader, &[b"GET", b"still"], READ_MS_MAX)?;
        if reply.as_deref() != Some(b"$5\r\nthere\r\n") {
            return Err(format!("at {} ms a read beside a slow disk got {reply:?}", world.now_ms));
        }
    }
    if let Some(reply) = write.lock().take() {
        return Err(format!("a write that waits for a slow disk has ended with {reply:?}"));
    }

    world.kill(voter);
    world.cut_both_ways(leader, voter);
    world.at(world.now_ms + 5, Later::Start(voter));
    if !world.idle_until(20_000, |world| world.leads_any(third) || world.leads_any(voter))? {
        return Err("the followers have elected no new leader".to_owned());
    }
    world.network.mend();
    world.pass(1000)
}
