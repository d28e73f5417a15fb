//! Scripts of a source and its standby (`pair/`). The usual clients stay idle, because they know only one cluster.

use kvorum_config::EvictionPolicy;
use kvorum_group::Held;
use kvorum_protocol::slot::{KeySlot, SLOT_COUNT, Slot};
use kvorum_topology::{GroupId, Role};

use crate::move_scripts::crash;
use crate::pair::{Order, Pair};
use crate::scenario::{ByLength, Scenario, is_long};
use crate::scripts::FIRST;
use crate::world::{Later, World};

/// Two groups follow a cache with three, through moves, faults on both sides, and a flush during a move.
pub const STANDBY_FAULTS: Scenario =
    Scenario { name: "standby-faults", disturb: |world| Pair::run(world, 2, faults), eviction: CACHE, ..SOURCE };

/// One group follows one, with commands across slots. The standby's leader is cut off as it applies a batch.
pub const STANDBY_BATCHES: Scenario =
    Scenario { name: "standby-batches", disturb: |world| Pair::run(world, 1, batches), groups: Some(1), ..SOURCE };

/// The lines are cut until the source has purged what the standby needs.
pub const STANDBY_SHORT_LOG: Scenario = Scenario {
    name: "standby-short-log",
    disturb: |world| Pair::run(world, 1, short_log),
    standby_log_bytes: Some(0),
    eviction: CACHE,
    replicas: 1,
    ..STANDBY_BATCHES
};

/// The standby reads the log of a slot's taker while the giver's only replica is down.
pub const STANDBY_TAKE_OVER: Scenario =
    Scenario { name: "standby-take-over", disturb: |world| Pair::run(world, 2, take_over), replicas: 1, ..SOURCE };

/// The source gains a group. In a long run it also dissolves one.
pub const STANDBY_GROUPS: Scenario =
    Scenario { name: "standby-groups", disturb: |world| Pair::run(world, 1, group_count), ..STANDBY_TAKE_OVER };

/// Planned promotions back and forth, each with a leader lost on both sides.
pub const STANDBY_PROMOTIONS: Scenario =
    Scenario { name: "standby-promotions", disturb: |world| Pair::run(world, 2, promotions), ..SOURCE };

/// A promotion is cancelled in time. The next is cancelled at a node that does not know that it is committed.
pub const STANDBY_CANCELS: Scenario =
    Scenario { name: "standby-cancels", disturb: |world| Pair::run(world, 1, cancels), ..STANDBY_BATCHES };

/// Forced promotions back and forth. Both sides lose a leader while the old source, which moves slots, is stopped.
pub const STANDBY_SUPERSESSIONS: Scenario =
    Scenario { name: "standby-supersessions", disturb: |world| Pair::run(world, 2, supersessions), ..SOURCE };

const SOURCE: Scenario = Scenario { standby_log_bytes: Some(512 << 20), ..Scenario::plain() };
const CACHE: Option<(u64, EvictionPolicy)> = Some((64 << 10, EvictionPolicy::VolatileLru));
const ONE_COPY: u64 = SLOT_COUNT as u64;
/// How long a stopped source is watched. Longer than a crashed node stays down.
const SUPERSEDED_MS: u64 = 800;
const FAULT_COUNT: ByLength = ByLength { short: 5, long: 20 };
const ROUND_COUNT: ByLength = ByLength { short: 2, long: 5 };

fn faults(pair: &mut Pair<'_>) -> Result<(), String> {
    pass_with_moves(pair, 8)?;
    pair.check(ONE_COPY)?;
    for fault in 0..FAULT_COUNT.get() as usize {
        let world = &mut *pair.worlds[fault % 2];
        match fault % 5 {
            0 | 1 => crash_leader(world),
            2 | 3 => {
                let node = world.chance.below(world.scenario.nodes as u64) as usize;
                world.isolate(node);
                world.later(300, 400, Later::Mend);
            }
            _ => pair.cut_lines(|_| true),
        }
        pass_with_moves(pair, 7)?;
        pair.cut_lines(|_| false);
    }
    pair.check(ONE_COPY)?;
    let slot = slot_of("counter0");
    let is_moving = |pair: &Pair<'_>| pair.worlds[0].held(slot).iter().any(|held| *held != Held::Owned);
    pair.repeat_until("a move", |pair| move_on(pair, slot), is_moving)?;
    let answer = pair.worlds[0].send(0, &[b"FLUSHALL"]);
    pair.until("the flush", |_| answer.lock().is_some())?;
    pair.pass(300)?;
    pair.catch_up().map(drop)
}

fn batches(pair: &mut Pair<'_>) -> Result<(), String> {
    pair.check(ONE_COPY)?;
    for _ in 0..ROUND_COUNT.get() {
        pair.pass(300)?;
        pair.until("a leader", |pair| pair.worlds[1].leader(FIRST).is_some())?;
        let leader = pair.worlds[1].leader(FIRST).ok_or("the standby is not led")?;
        let shared = pair.worlds[1].machines[leader].shared().ok_or("the leader is down")?;
        let group = shared.local.control.replicas.group(FIRST).ok_or("the leader has no replica")?;
        let bytes = group.keyspace().counters().bytes;
        pair.until("a batch", |_| group.keyspace().counters().bytes != bytes)?;
        pair.worlds[1].isolate(leader);
        pair.until("a failover", |pair| {
            (0..SOURCE.nodes).any(|node| node != leader && pair.worlds[1].leads_any(node))
        })?;
        pair.worlds[1].network.mend();
    }
    pair.check(ONE_COPY)
}

fn short_log(pair: &mut Pair<'_>) -> Result<(), String> {
    let copied_slots = pair.catch_up()?;
    pair.cut_lines(|_| true);
    let snapshots = pair.worlds[0].snapshots();
    pair.until("three snapshots", |pair| pair.worlds[0].snapshots() >= snapshots + 3)?;
    pair.pass(300)?;
    pair.cut_lines(|_| false);
    pair.pass(1500)?;
    if pair.catch_up()? > copied_slots { Ok(()) } else { Err("nothing was copied again".to_owned()) }
}

fn take_over(pair: &mut Pair<'_>) -> Result<(), String> {
    pair.check(ONE_COPY)?;
    let slot = slot_of("counter0");
    let giver = pair.worlds[0].owner(slot).ok_or("the source is down")?;
    pair.cut_lines(|_| true);
    pair.pass(400)?;
    move_on(pair, slot);
    pair.until("the move", |pair| pair.worlds[0].owner(slot) != Some(giver) && pair.worlds[0].moves() == 0)?;
    let node = pair.worlds[0].leader(giver).ok_or("the giver is not led")?;
    pair.worlds[0].kill(node);
    pair.cut_lines(|_| false);
    // Longer than a link pauses between two attempts.
    pair.pass(1500)?;
    pair.worlds[0].start(node);
    pair.check(ONE_COPY)
}

fn group_count(pair: &mut Pair<'_>) -> Result<(), String> {
    pair.check(ONE_COPY)?;
    for count in [4, 3].into_iter().take(if is_long() { 2 } else { 1 }) {
        pair.order(0, Order::SetGroups(count))?;
        pair.until("the new number of groups", |pair| pair.worlds[0].is_at_rest())?;
        pair.check(ONE_COPY)?;
    }
    Ok(())
}

fn promotions(pair: &mut Pair<'_>) -> Result<(), String> {
    pair.check(ONE_COPY)?;
    for _ in 0..ROUND_COUNT.get() {
        pass_with_moves(pair, 2)?;
        move_on(pair, slot_of("counter0"));
        begin_promotion(pair)?;
        for side in [0, 1] {
            let ms = pair.worlds[side].chance.below(120);
            pair.pass(ms)?;
            crash_leader(pair.worlds[side]);
        }
        finish_promotion(pair)?;
    }
    Ok(())
}

fn cancels(pair: &mut Pair<'_>) -> Result<(), String> {
    pair.check(ONE_COPY)?;
    begin_promotion(pair)?;
    pair.until("the seal", |pair| pair.count_nodes(0, |record| record.role != Role::Primary) > 0)?;
    pair.cut_lines(|_| true);
    pair.until("the source to refuse writes", |pair| !pair.is_writable(0))?;
    pair.order(1, Order::Cancel)?;
    pair.cut_lines(|_| false);
    pair.until("the source to take writes", |pair| pair.is_writable(0))?;
    pair.pass(300)?;
    pair.check(ONE_COPY)?;

    begin_promotion(pair)?;
    pair.cut_lines(|_| true);
    pair.until("all nodes to know", |pair| count_promoting(pair) == SOURCE.nodes)?;
    let leaders = [GroupId::META, FIRST].map(|group| pair.worlds[1].leader(group));
    let stale = (0..SOURCE.nodes).find(|node| !leaders.contains(&Some(*node))).ok_or("every node leads")?;
    pair.worlds[1].isolate(stale);
    pair.cut_lines(|_| false);
    pair.until("the commit", |pair| pair.count_nodes(1, |record| record.role == Role::Primary) > 0)?;
    pair.cut_lines(|node| node != stale);
    pair.begin_order(1, stale, Order::Cancel);
    pair.pass(800)?;
    pair.cut_lines(|_| false);
    pair.worlds[1].network.mend();
    finish_promotion(pair)
}

fn supersessions(pair: &mut Pair<'_>) -> Result<(), String> {
    for _ in 0..ROUND_COUNT.get() {
        pair.check(ONE_COPY)?;
        let old = pair.source;
        let new = 1 - old;
        pair.lose_source();
        pair.order(new, Order::Force)?;
        pair.until("the promoted cluster to take writes", |pair| pair.is_writable(new))?;
        pair.until("all nodes to know the old source", |pair| count_stopping(pair, new) == SOURCE.nodes)?;
        move_on(pair, slot_of("counter0"));
        pair.cut_lines(|_| false);
        for side in [new, old] {
            let ms = pair.worlds[side].chance.below(200);
            pair.pass(ms)?;
            crash_leader(pair.worlds[side]);
        }
        let is_up = |pair: &Pair<'_>| pair.worlds[new].seen().len() == SOURCE.nodes;
        pair.until("the attempts to end", |pair| is_up(pair) && count_stopping(pair, new) == 0)?;
        for _ in 0..SUPERSEDED_MS {
            if pair.is_writable(old) {
                return Err("the old source takes writes after the attempts have ended".to_owned());
            }
            pair.pass(1)?;
        }
        pair.source = new;
        pair.order(old, Order::Discard)?;
    }
    pair.check(ONE_COPY)
}

/// The nodes that know of an old source.
fn count_stopping(pair: &Pair<'_>, side: usize) -> usize {
    let all = pair.worlds[side].seen();
    all.iter().filter(|seen| !seen.control.replicas.newest_topology().old_sources().is_empty()).count()
}

/// Returns as soon as the standby has logged the promotion's beginning.
fn begin_promotion(pair: &mut Pair<'_>) -> Result<(), String> {
    let promote = |pair: &mut Pair<'_>| drop(pair.begin_order(1 - pair.source, 0, Order::Promote));
    pair.repeat_until("a promotion to begin", promote, |pair| count_promoting(pair) > 0)
}

fn count_promoting(pair: &Pair<'_>) -> usize {
    pair.count_nodes(1 - pair.source, |record| record.open_promotion().is_some())
}

/// The old source must follow without a copy.
fn finish_promotion(pair: &mut Pair<'_>) -> Result<(), String> {
    pair.until("the source to give way", |pair| pair.count_nodes(pair.source, |record| record.source().is_some()) > 0)?;
    pair.source = 1 - pair.source;
    pair.until("the new source to take writes", |pair| pair.is_writable(pair.source))?;
    pair.pass(300)?;
    pair.check(0)
}

/// Every 100 ms, moves a slot that the writers use.
fn pass_with_moves(pair: &mut Pair<'_>, move_count: usize) -> Result<(), String> {
    for kind in ["counter", "set", "text", "brief"].into_iter().cycle().take(move_count) {
        let number = pair.worlds[0].chance.below(3);
        move_on(pair, slot_of(&format!("{kind}{number}")));
        pair.pass(100)?;
    }
    Ok(())
}

/// Begins to move the slot to the source's next group.
fn move_on(pair: &mut Pair<'_>, slot: Slot) {
    let world = &mut *pair.worlds[pair.source];
    if let (Some(node), Some(owner), Some(count)) = (world.meta_leader(), world.owner(slot), world.scenario.groups) {
        world.begin_move(node, slot, GroupId(owner.0 % count + 1));
    }
}

fn crash_leader(world: &mut World) {
    let group = [GroupId::META, FIRST, GroupId(2)][world.chance.below(3) as usize];
    crash(world.leader(group).into_iter().collect(), world);
}

fn slot_of(key: &str) -> Slot {
    KeySlot::of_key(key.as_bytes()).slot()
}
