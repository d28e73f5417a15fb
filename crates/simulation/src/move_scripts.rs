//! Scripts of slots on their way: who carries a move out is lost or cut off at each of its moments.

use std::collections::BTreeSet;

use kvorum_group::Held;
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_topology::{GroupId, MoveState};

use crate::invariants::Seen;
use crate::scenario::Scenario;
use crate::scripts::{FIRST, LEADER_WAIT_MS_MAX, PARK_MS_MAX, others};
use crate::world::{Later, World};

/// After each step of a slot move, the leaders of the source, the target and the meta group are killed, both singly and
/// together, while other nodes keep running. Steps of older moves arrive late.
pub const MOVE_CRASHES: Scenario =
    Scenario { name: "move-crashes", disturb: move_crashes, nodes: 5, ..Scenario::drawn() };

/// The meta group loses its majority while many slots wait to be moved, and both groups live.
pub const META_OUTAGE: Scenario =
    Scenario { name: "meta-outage", disturb: meta_outage, nodes: 5, replicas: 1, groups: Some(5), ..Scenario::drawn() };

/// The link between a move's two groups is cut as the slot is frozen.
pub const MOVE_CUT: Scenario = Scenario { name: "move-cut", disturb: move_cut, ..Scenario::drawn() };

const MOVE_WAIT_MS_MAX: u64 = 20_000;
const OUTAGE_SLOTS: usize = 60;
/// As many as are sent at once.
const FROZEN_MAX: usize = 4;

/// What a move has come to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    Started,
    Staged,
    Frozen,
    Adopted,
    Committed,
    Aborted,
    /// One of the two groups has logged the outcome.
    Settled,
}

/// Who leads what, as bits: whose nodes are killed at once.
const SOURCE: u8 = 1;
const TARGET: u8 = 2;
const META: u8 = 4;
const VICTIMS: [(u8, &str); 7] = [
    (SOURCE, "source leader lost in a move"),
    (TARGET, "target leader lost in a move"),
    (META, "meta leader lost in a move"),
    (SOURCE | TARGET, "both leaders lost in a move"),
    (SOURCE | META, "source and meta leader lost in a move"),
    (TARGET | META, "target and meta leader lost in a move"),
    (SOURCE | TARGET | META, "all three leaders lost in a move"),
];
/// A move may be over before it could be disturbed.
const TRIES_MAX: usize = 20;

fn move_crashes(world: &mut World) -> Result<(), String> {
    use Moment::{Aborted, Adopted, Committed, Frozen, Settled, Staged, Started};
    world.network.repeat_requests();
    let moments = [Started, Staged, Frozen, Adopted, Committed, Aborted, Settled];
    for (moment, (victims, name)) in moments.into_iter().flat_map(|moment| VICTIMS.map(|victims| (moment, victims))) {
        let (slot, from, to) = await_moment(world, moment)?;
        let parts = [(SOURCE, from), (TARGET, to), (META, GroupId::META)];
        let chosen = parts.into_iter().filter(|(part, _)| victims & part != 0);
        crash(chosen.filter_map(|(_, group)| world.leader(group)).collect(), world);
        world.count(name);
        await_end(world, slot, moment)?;
        if moment == Committed {
            world.pass_until(LEADER_WAIT_MS_MAX, |world| world.is_at_rest() && world.meta_leader().is_some())?;
            world.begin_move(world.meta_leader().ok_or("the meta group is not led")?, slot, from);
            if !world.pass_until(MOVE_WAIT_MS_MAX, |world| world.owner(slot) == Some(from))? {
                return Err(format!("slot {slot} does not come back"));
            }
            await_end(world, slot, moment)?;
        }
        // Among them a freeze after the abort, and a discard after the slot came back.
        world.repeat_steps_of(slot);
        for _ in 0..3 {
            world.repeat_step();
            world.pass(30)?;
        }
        await_end(world, slot, moment)?;
    }
    Ok(())
}

/// Each is killed or loses its power, and is started again soon.
pub fn crash(nodes: BTreeSet<usize>, world: &mut World) {
    for node in nodes {
        if world.chance.below(2) == 0 {
            world.kill(node)
        } else {
            world.lose_power(node)
        }
        world.later(50, 500, Later::Start(node));
    }
}

fn await_moment(world: &mut World, moment: Moment) -> Result<(Slot, GroupId, GroupId), String> {
    for _ in 0..TRIES_MAX {
        world.pass(200)?;
        let (slot, from, to) = await_move(world)?;
        world.pass_until(PARK_MS_MAX, |world| world.moves() > 0)?;
        if moment == Moment::Aborted {
            world.pass_until(PARK_MS_MAX, |world| is_at(world, slot, Moment::Staged))?;
            world.cancel_moves();
        }
        world.pass_until(MOVE_WAIT_MS_MAX, |world| is_at(world, slot, moment) || world.moves() == 0)?;
        if is_at(world, slot, moment) {
            return Ok((slot, from, to));
        }
    }
    Err(format!("no move was met at {moment:?}"))
}

fn await_end(world: &mut World, slot: Slot, moment: Moment) -> Result<(), String> {
    let over = |world: &World| world.moves() == 0 && world.frozen() == 0 && world.is_served(slot);
    match world.pass_until(MOVE_WAIT_MS_MAX, over)? {
        true => Ok(()),
        false => Err(format!("the move of slot {slot} that was disturbed at {moment:?} is not over")),
    }
}

/// Begins to move a slot that clients write to, between groups that are led by two nodes, while a third leads the meta
/// group.
fn await_move(world: &mut World) -> Result<(Slot, GroupId, GroupId), String> {
    let until = world.now_ms + LEADER_WAIT_MS_MAX;
    while world.now_ms < until {
        let key = world.clients.recent_key(&mut world.chance);
        let slot = KeySlot::of_key(key.as_bytes()).slot();
        let groups = (1..=world.scenario.nodes as u32).map(GroupId);
        let leaders: Vec<(GroupId, usize)> = groups.filter_map(|id| Some((id, world.leader(id)?))).collect();
        let meta = world.leader(GroupId::META);
        let owner = world.owner(slot);
        if let Some(meta) = meta
            && let Some((from, source)) = leaders.iter().find(|(id, node)| Some(*id) == owner && *node != meta)
            && let Some((to, _)) = leaders.iter().find(|(_, node)| node != source && *node != meta)
        {
            world.begin_move(meta, slot, *to);
            return Ok((slot, *from, *to));
        }
        world.pass(20)?;
    }
    Err("three nodes do not lead the meta group and two others".to_owned())
}

fn is_at(world: &World, slot: Slot, moment: Moment) -> bool {
    let is_held = |held: &Held| match held {
        Held::Owned => false,
        Held::Staged { .. } => moment == Moment::Staged,
        Held::Frozen { .. } => moment == Moment::Frozen,
        Held::Adopted { .. } => moment == Moment::Adopted,
    };
    let is_known = |seen: &Seen| {
        let topology = seen.control.replicas.newest_topology();
        topology.moves().filter(|(_, moved)| moved.slot == slot).any(|(id, moved)| match moved.state {
            _ if moment == Moment::Settled => seen.groups.iter().any(|group| group.ended(slot) == id),
            MoveState::Started => moment == Moment::Started,
            MoveState::Committed => moment == Moment::Committed,
            MoveState::Aborted { .. } => moment == Moment::Aborted,
        })
    };
    world.held(slot).iter().any(is_held) || world.seen().iter().any(is_known)
}

fn move_cut(world: &mut World) -> Result<(), String> {
    let groups = || (1..=3).map(GroupId);
    for _ in 0..6 {
        world.pass(500)?;
        world.pass_until(LEADER_WAIT_MS_MAX, |world| groups().all(|group| world.leader(group).is_some()))?;
        // The source's leader is to reach the meta group still.
        let meta = world.leader(GroupId::META);
        let Some(to) = groups().find(|group| world.leader(*group) != meta) else { continue };
        let Some(from) = groups().find(|group| world.leader(*group) != world.leader(to)) else { continue };
        let Some(slot) = Slot::all().find(|slot| world.owner(*slot) == Some(from)) else { continue };
        let (Some(source), Some(target)) = (world.leader(from), world.leader(to)) else { continue };
        world.begin_move(source, slot, to);
        let is_frozen = |world: &World| is_at(world, slot, Moment::Frozen);
        if !world.pass_until(MOVE_WAIT_MS_MAX, is_frozen)? {
            return Err(format!("slot {slot} is never frozen"));
        }
        world.cut_both_ways(source, target);
        world.count("cut in a move");
        if !world.pass_until(PARK_MS_MAX, |world| world.is_served(slot))? {
            return Err(format!("slot {slot} is served by nobody for longer than requests wait"));
        }
        world.network.mend();
        world.pass_until(MOVE_WAIT_MS_MAX, |world| world.moves() == 0)?;
    }
    Ok(())
}

fn meta_outage(world: &mut World) -> Result<(), String> {
    let from = FIRST;
    let to = GroupId(2);
    world.pass(1000)?;
    let ends: Vec<usize> = [from, to].into_iter().filter_map(|group| world.leader(group)).collect();
    let slots = Slot::all().filter(|slot| world.owner(*slot) == Some(from)).take(OUTAGE_SLOTS).collect();
    world.begin_moves(ends[0], slots, to);
    world.pass_until(MOVE_WAIT_MS_MAX, |world| world.frozen() > 0)?;
    let away = others(world, &ends);
    away.iter().for_each(|node| world.kill(*node));
    world.count("meta outage");
    for _ in 0..200 {
        world.pass(100)?;
        if world.frozen() > FROZEN_MAX {
            return Err(format!("{} slots are frozen, and nobody can serve them", world.frozen()));
        }
    }
    let waiting = world.moves();
    away.iter().for_each(|node| world.start(*node));
    match world.pass_until(MOVE_WAIT_MS_MAX, |world| world.moves() == 0)? {
        true if waiting > 2 * FROZEN_MAX => Ok(()),
        true => Err("the moves were over before the outage".to_owned()),
        false => Err(format!("{} moves are not over, with the meta group back", world.moves())),
    }
}
