//! Wall clocks that are stepped. The invariant `time` checks meanwhile that no stamp runs backwards, and the clients
//! check that no key expires early or comes back.

use kvorum_runtime::clock::Timestamp;

use crate::scenario::Scenario;
use crate::scripts::await_leader;
use crate::world::World;

/// All clocks are stepped, one after another, while slots move, leaders change and all nodes restart.
pub const STEPPED_CLOCKS: Scenario = Scenario { name: "stepped-clocks", disturb: stepped_clocks, ..Scenario::plain() };
/// One node is down, and one of the other two has a wrong clock, which is set right while no node runs.
pub const DOUBTFUL_CLOCKS: Scenario =
    Scenario { name: "doubtful-clocks", disturb: doubtful_clocks, ..Scenario::plain() };

const HOUR_MS: i64 = 3_600_000;
const LIFE_MS: i64 = HOUR_MS / 2;
/// Enough keys for every group to have one.
const KEY_COUNT: usize = 8;
/// A leader logs a step within this time, even if its own clock has not made it.
const NOTICE_MS: u64 = 4000;
/// Much longer than `ERROR_MS_MAX`, so that a key would show if this time were first missed and then counted.
const DOWNTIME_MS: u64 = 10_000;
/// The machines' clocks run at different rates, and a group's clock may be a second or two off theirs.
const ERROR_MS_MAX: i64 = 3000;

/// Keys that were given `LIFE_MS` to live at this time of the simulation.
struct Mortals {
    prefix: String,
    born_ms: u64,
}

impl Mortals {
    /// Sets the keys with an absolute time, by the wall clock of `node`.
    fn set(world: &mut World, node: usize, prefix: String) -> Result<Self, String> {
        world.machines[node].set_clocks(world.now_ms);
        let at = (Timestamp::wall_now().0 + LIFE_MS).to_string();
        let mortals = Self { prefix, born_ms: world.now_ms };
        for key in mortals.keys() {
            world.ask(&[b"SET", key.as_bytes(), b"alive", b"PXAT", at.as_bytes()])?;
        }
        Ok(mortals)
    }

    fn keys(&self) -> impl Iterator<Item = String> {
        (0..KEY_COUNT).map(|number| format!("{}-{number}", self.prefix))
    }

    /// No key has lost any of its life, and none has gained more than `gain_ms_max`.
    fn check(&self, world: &mut World, gain_ms_max: i64) -> Result<(), String> {
        for key in self.keys() {
            let reply = world.ask(&[b"PTTL", key.as_bytes()])?;
            let expected_ms = LIFE_MS - (world.now_ms - self.born_ms).cast_signed();
            let gain_ms = reply.parse::<i64>().map_err(|_| format!("PTTL {key}: {reply}"))? - expected_ms;
            if !(-ERROR_MS_MAX..=gain_ms_max + ERROR_MS_MAX).contains(&gain_ms) {
                return Err(format!("{key} has {reply} ms to live instead of {expected_ms}"));
            }
        }
        Ok(())
    }
}

fn stepped_clocks(world: &mut World) -> Result<(), String> {
    let mut all = vec![Mortals::set(world, 1, "first".to_owned())?];
    for round in 0..4 {
        let offset_ms = world.chance.below(4 * HOUR_MS.unsigned_abs()).cast_signed() - 2 * HOUR_MS;
        for node in 0..world.machines.len() {
            world.machines[node].wall_offset_ms = offset_ms;
            world.count("clock step");
            world.move_slot();
            let pause_ms = world.chance.below(1500);
            world.pass(pause_ms)?;
        }
        world.pass(NOTICE_MS)?;
        all.push(Mortals::set(world, 1, format!("round-{round}"))?);
        let stopped = if round % 2 == 0 { vec![await_leader(world)?] } else { vec![0, 1, 2] };
        stopped.iter().for_each(|node| world.kill(*node));
        world.pass(1000)?;
        stopped.iter().for_each(|node| world.start(*node));
        world.until_well()?;
        all.iter().try_for_each(|mortals| mortals.check(world, 0))?;
    }
    Ok(())
}

/// The nodes cannot tell which of the two clocks is wrong, so they may fail to count a downtime.
fn doubtful_clocks(world: &mut World) -> Result<(), String> {
    for (round, offset_ms) in [-HOUR_MS, HOUR_MS].into_iter().enumerate() {
        let before = Mortals::set(world, 1, format!("before-{round}"))?;
        (0..3).for_each(|node| world.kill(node));
        world.machines[0].wall_offset_ms = offset_ms;
        world.count("one wrong clock of two");
        world.pass(DOWNTIME_MS)?;
        (0..2).for_each(|node| world.start(node));
        world.pass(NOTICE_MS)?;
        let meanwhile = Mortals::set(world, 1, format!("meanwhile-{round}"))?;
        (0..2).for_each(|node| world.kill(node));
        world.machines[0].wall_offset_ms = 0;
        (0..3).for_each(|node| world.start(node));
        world.until_well()?;
        world.pass(NOTICE_MS)?;
        for mortals in [before, meanwhile] {
            mortals.check(world, 2 * DOWNTIME_MS.cast_signed())?;
        }
        Mortals::set(world, 1, format!("after-{round}"))?.check(world, 0)?;
    }
    Ok(())
}
