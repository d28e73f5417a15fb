//! Scripts for the rules of forwarding. The nodes run with `--cluster-enabled no`, and each client stays at its node.
//!
//! The *origin* is the node that a client is connected to. The workloads of `bank_scripts.rs` and
//! `collection_scripts.rs` have plain variants there, and `silent_leader.rs` has one more script.

use kvorum_topology::GroupId;

use crate::bank::{Bank, Role};
use crate::bank_clients::BankClient;
use crate::bank_scripts::{ELECTION_MS, TAG, hand_over, move_to, slot, transfer_some, until};
use crate::history::Outcome;
use crate::scenario::Scenario;
use crate::scripts::{FIRST, others};
use crate::world::World;

/// Links to the leader are reset while they carry writes. The leader lives on and commits what has reached it.
pub const BROKEN_LINKS: Scenario =
    Scenario { name: "broken-links", disturb: broken_links, groups: Some(1), ..Scenario::plain() };
/// The remote session that holds a watch ends between WATCH and EXEC, and other clients write.
pub const BROKEN_WATCH: Scenario = Scenario { name: "broken-watch", disturb: broken_watch, ..Scenario::plain() };
/// Leaderships are handed over and slots move, which must cost no client an error or its connection.
pub const PLAIN_HAND_OVERS: Scenario = Scenario { name: "plain-hand-overs", disturb: hand_overs, ..Scenario::plain() };

const RESETS: usize = 12;
/// Time enough for the link to be made anew.
const RESET_GAP_MS: u64 = 300;
const HAND_OVERS: usize = 6;
const MOVES_PER_HAND_OVER: usize = 4;
/// A hand-over and a move take less.
const STEP_MS: u64 = 200;

const LEADER: usize = 0;
const ORIGIN: usize = 1;
const THIRD: usize = 2;

/// What happens between WATCH and EXEC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Break {
    Nothing,
    LinkReset,
    LeaderRestart,
    /// The leader stays paused until EXEC has been answered.
    LeaderPause,
    HandOverToThird,
    HandOverToOrigin,
    /// The origin leads at WATCH, so the watch has no remote session, and EXEC is forwarded.
    HandOverFromOrigin,
    SlotMove,
}

fn broken_links(world: &mut World) -> Result<(), String> {
    for _ in 0..RESETS {
        world.pass(RESET_GAP_MS)?;
        let Some(leader) = world.leader(FIRST) else { continue };
        let origin = others(world, &[leader])[world.chance.below(2) as usize];
        world.network.reset(origin, leader);
        world.count("reset connection");
    }
    world.pass(RESET_GAP_MS)?;
    world.rest()?;
    // If a write was sent again instead, the check of the history says so.
    for key in world.clients.history.keys() {
        let last = world.read(&key)?;
        world.clients.history.check(&key, &last)?;
    }
    match world.clients.history.count(Outcome::Unknown) {
        0 => Ok(()),
        closed => Err(format!("broken links cost {closed} connections")),
    }
}

fn broken_watch(world: &mut World) -> Result<(), String> {
    let mut bank = Bank::new(TAG, world.scenario.clients);
    // A watch on a missing key would be broken by the key's creation alone.
    transfer_some(world, &mut bank, THIRD)?;
    for cause in [
        Break::Nothing,
        Break::LinkReset,
        Break::LeaderRestart,
        Break::LeaderPause,
        Break::HandOverToThird,
        Break::HandOverToOrigin,
        Break::HandOverFromOrigin,
        Break::SlotMove,
    ] {
        watch_across(world, &mut bank, cause).map_err(|error| format!("after {cause:?}: {error}"))?;
        world.count("watch across a break");
    }
    BankClient::audit(&mut bank, world)
}

fn watch_across(world: &mut World, bank: &mut Bank, cause: Break) -> Result<(), String> {
    let group = world.owner(slot()).expect("a node is up");
    let mut watcher = BankClient::at(ORIGIN);
    hand_over(world, group, if cause == Break::HandOverFromOrigin { ORIGIN } else { LEADER })?;
    until(world, "a client watches", |world| {
        watcher.begin(Role::Watcher, bank, world);
        watcher.finish(bank, world).map(|_| watcher.is_watching())
    })?;
    match cause {
        Break::Nothing => (),
        Break::LinkReset => world.network.reset(ORIGIN, LEADER),
        Break::LeaderRestart => {
            world.kill(LEADER);
            world.start(LEADER);
            hand_over(world, group, LEADER)?;
        }
        Break::LeaderPause => {
            world.pause(LEADER);
            world.idle(ELECTION_MS)?;
        }
        Break::HandOverToThird | Break::HandOverFromOrigin => hand_over(world, group, THIRD)?,
        Break::HandOverToOrigin => hand_over(world, group, ORIGIN)?,
        Break::SlotMove => move_to(world, GroupId(group.0 % 3 + 1))?,
    }
    world.idle(RESET_GAP_MS)?;
    transfer_some(world, bank, THIRD)?;
    watcher.begin(Role::Watcher, bank, world);
    let answers = watcher.finish(bank, world)?;
    world.resume(LEADER);
    if answers.last() == Some(&Ok(Vec::new())) { Ok(()) } else { Err(format!("EXEC does not answer nil: {answers:?}")) }
}

fn hand_overs(world: &mut World) -> Result<(), String> {
    // Each node serves as soon as it knows the leaders, which may be before all its links are up.
    world.idle(STEP_MS)?;
    for round in 0..HAND_OVERS {
        (0..MOVES_PER_HAND_OVER).for_each(|_| world.move_slot());
        world.pass(STEP_MS)?;
        world.transfer(round % world.machines.len());
        world.count("transfer");
        world.pass(STEP_MS)?;
    }
    world.rest()?;
    match [Outcome::Refused, Outcome::Unknown].map(|outcome| world.clients.history.count(outcome)) {
        [0, 0] => Ok(()),
        [refused, closed] => Err(format!("hand-overs cost {refused} errors and {closed} connections")),
    }
}
