//! Scripts for `--spread`: plain clients and three groups.

use kvorum_protocol::slot::KeySlot;
use kvorum_raft::set_interleaving;
use kvorum_topology::GroupId;

use crate::scenario::{ByLength, Scenario};
use crate::scripts::FIRST;
use crate::split_clients::{PREFIX, SplitLoad, draw_key};
use crate::world::{Later, World};
use crate::{bank_scripts, collection_scripts};

/// The bank runs on home keys without hash tags, under drawn faults, while an operator keeps moving the home slot.
pub const HOME_BANK: Scenario = Scenario { name: "home-bank", disturb: home_bank, ..SPREAD };
/// The same for the queues.
pub const HOME_COLLECTIONS: Scenario = Scenario { name: "home-collections", disturb: home_collections, ..SPREAD };
/// Transactions span the groups while their slots move, leaders crash and links are reset.
pub const SPLIT_TRANSACTIONS: Scenario = Scenario { name: "split-transactions", disturb: split_transactions, ..SPREAD };
/// One group is down for longer than requests wait, so only some parts of a transaction happen.
pub const REFUSED_PARTS: Scenario = Scenario { name: "refused-parts", disturb: refused_parts, replicas: 1, ..SPREAD };

const SPREAD: Scenario = Scenario { spread: Some(PREFIX), ..Scenario::plain() };
const HOME_CRASHES_MS: [u64; 2] = [700, 4000];
const CRASH_COUNT: ByLength = ByLength { short: 3, long: 12 };
const CRASH_GAP_MS: u64 = 1500;
const MOVE_GAP_MS: u64 = 150;
const RESET_GAP_MS: u64 = 1000;

fn home_bank(world: &mut World) -> Result<(), String> {
    disturb_home(world)?;
    bank_scripts::run(world, "")
}

fn home_collections(world: &mut World) -> Result<(), String> {
    disturb_home(world)?;
    // With an empty tag the clients would send SWAPDB, which is refused.
    collection_scripts::run(world, &["home:"])
}

/// The workloads draw their faults and ignore refused moves. This makes sure of a move, and plans leader crashes.
fn disturb_home(world: &mut World) -> Result<(), String> {
    let home = KeySlot::HOME.slot();
    assert!(bank_scripts::slot() == home && world.owner(home) != Some(FIRST));
    bank_scripts::move_to(world, FIRST)?;
    for ms in HOME_CRASHES_MS {
        world.at(world.now_ms + ms, Later::CrashLeaderOf(home));
    }
    Ok(())
}

fn split_transactions(world: &mut World) -> Result<(), String> {
    let mut load = SplitLoad::default();
    set_interleaving(true);
    for ms in 0..CRASH_COUNT.get() * CRASH_GAP_MS {
        let slot = KeySlot::of_key(draw_key(world).as_bytes()).slot();
        let [node, group] = [(); 2].map(|()| world.chance.below(3) as usize);
        if ms % CRASH_GAP_MS == CRASH_GAP_MS / 2 {
            world.at(world.now_ms, Later::CrashLeaderOf(slot));
        } else if world.chance.below(MOVE_GAP_MS) == 0 {
            world.begin_move(node, slot, GroupId(group as u32 + 1));
            world.count("move");
        } else if world.chance.below(RESET_GAP_MS) == 0 {
            world.network.reset(node, (node + 1) % 3);
            world.count("reset connection");
        }
        load.step(world)?;
    }
    set_interleaving(false);
    load.finish(world)
}

fn refused_parts(world: &mut World) -> Result<(), String> {
    let mut load = SplitLoad::default();
    load.until_some_succeed(world)?;
    // Parts are sent in the order of their groups, so without the first group none would happen.
    let node = world.leader(GroupId(3)).ok_or("the group has lost its leader without a fault")?;
    world.kill(node);
    load.until_some_are_partial(world)?;
    world.start(node);
    load.finish(world)
}
