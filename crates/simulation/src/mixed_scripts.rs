//! Scripts in which clients send mixed pipelines: at random through faults, and at the moments that test a script's
//! answer, a watch or a stop. The usual clients stay idle.

use kvorum_config::ReadMode;
use kvorum_protocol::slot::KeySlot;
use kvorum_topology::GroupId;

use crate::bank_scripts::until;
use crate::faults;
use crate::mixed_calls::{Event, Kind};
use crate::mixed_clients::MixedClients;
use crate::mixed_pipelines::{READS, STOPS, WRITES, draw_long, draw_short};
use crate::queue_calls::pick;
use crate::scenario::{ByLength, Scenario};
use crate::scripts::{FIRST, LEADER_WAIT_MS_MAX, others};
use crate::world::{Later, World};

const ONE_GROUP: Scenario = Scenario { groups: Some(1), ..Scenario::drawn() };

/// Random pipelines and any faults: at the leader, forwarded, and with several groups between which slots move.
pub const MIXED: Scenario = Scenario { name: "mixed", disturb: |world| drawn(world, faults::begin), ..ONE_GROUP };
pub const PLAIN_MIXED: Scenario =
    Scenario { name: "plain-mixed", disturb: MIXED.disturb, groups: Some(1), ..Scenario::plain() };
pub const MOVING_MIXED: Scenario = Scenario { name: "moving-mixed", disturb: MIXED.disturb, ..Scenario::plain() };
/// Random pipelines are forwarded to one silent leader after another, and their origin often becomes the next leader.
pub const FAILOVER_MIXED: Scenario = Scenario {
    name: "failover-mixed",
    disturb: |world| drawn(world, silence_leader),
    read_mode: ReadMode::ReadIndex,
    ..PLAIN_MIXED
};
/// A leader that has been replaced without knowing it gets scripts and transactions that only read.
pub const DEPOSED_READS: Scenario = Scenario { name: "deposed-reads", disturb: deposed_reads, ..ONE_GROUP };
pub const UNLEASED_DEPOSED_READS: Scenario =
    Scenario { name: "unleased-deposed-reads", read_mode: ReadMode::ReadIndex, ..DEPOSED_READS };
/// Under its lease, a leader gets writes that will never commit, and scripts and transactions that read their key.
pub const UNCOMMITTED_READS: Scenario = Scenario { name: "uncommitted-reads", disturb: uncommitted_reads, ..ONE_GROUP };
/// While commits are slow, check-and-set races with scripts and with other writes.
pub const RACING_WATCHES: Scenario = Scenario { name: "racing-watches", disturb: racing_watches, ..ONE_GROUP };
/// While commits are slow, scripts write and are stopped, amid other calls on their key.
pub const STOPPED_SCRIPTS: Scenario = Scenario { name: "stopped-scripts", disturb: stopped_scripts, ..ONE_GROUP };

const CLIENT_COUNT: usize = 6;
/// One pipeline in this many is long. A higher share would leave little time for the races between short pipelines.
const LONG_ODDS: u64 = 100;
/// The mean pause between a client's pipelines.
const PAUSE_MS: u64 = 10;
/// The keys in use at a time, and the calls until another key takes the place of the oldest.
const KEY_COUNT: u64 = 3;
const KEY_CALLS: usize = 200;
const FAULTS_MS: ByLength = ByLength { short: 4_000, long: 20_000 };
const SETTLE_MS_MAX: u64 = 60_000;
const ROUNDS: ByLength = ByLength { short: 4, long: 16 };
const RACES: ByLength = ByLength { short: 48, long: 400 };
/// With this delay, many calls arrive while an entry is in flight.
const SLOW_NETWORK_MS: u64 = 12;

fn drawn(world: &mut World, begin_fault: fn(&mut World)) -> Result<(), String> {
    let mut mixed = MixedClients::default();
    let clients: Vec<_> = (0..CLIENT_COUNT).map(|client| mixed.add(client % world.scenario.nodes)).collect();
    let until_ms = world.now_ms + FAULTS_MS.get();
    let mut next_fault_ms = world.now_ms + 1000;
    let wanted: Vec<_> = [WRITES, READS].concat().into_iter().map(Event::Answered).collect();
    while world.now_ms < until_ms || require(&mixed, &wanted).is_err() {
        if world.now_ms == next_fault_ms && world.now_ms < until_ms {
            begin_fault(world);
            // A pipeline that is sent now is likely to be routed again. The other clients are rarely idle.
            for node in 0..world.scenario.nodes {
                let client = mixed.add(node);
                let kinds = draw_long(&mut world.chance);
                send_with_drawn_keys(&mut mixed, client, kinds, world);
            }
            next_fault_ms += 300 + world.chance.below(2000);
        } else if world.now_ms == until_ms - 1 {
            // Every kind of call must succeed once more after the last fault has begun.
            mixed.ledger.events.clear();
        } else if world.now_ms > until_ms + SETTLE_MS_MAX {
            return require(&mixed, &wanted);
        }
        if world.scenario.groups != Some(1) && world.chance.below(400) == 0 {
            let slot = KeySlot::of_key(draw_key(mixed.ledger.call_count(), world).as_bytes()).slot();
            let group = 1 + world.chance.below(3);
            world.begin_move(0, slot, GroupId(group as u32));
            world.count("move");
        }
        for &client in &clients {
            if mixed.is_idle(client) && world.chance.below(PAUSE_MS) == 0 {
                let kinds = if world.chance.below(LONG_ODDS) == 0 {
                    draw_long(&mut world.chance)
                } else {
                    draw_short(mixed.is_watching(client), &mut world.chance)
                };
                send_with_drawn_keys(&mut mixed, client, kinds, world);
            }
        }
        mixed.step(world)?;
    }
    end(mixed, &[], world)
}

/// Keys are replaced within a pipeline too, so that a long pipeline's values and replies stay small.
fn send_with_drawn_keys(mixed: &mut MixedClients, client: usize, kinds: Vec<Kind>, world: &mut World) {
    let first = mixed.ledger.call_count();
    let keys: Vec<_> = (first..first + kinds.len()).map(|number| draw_key(number, world)).collect();
    let pipeline: Vec<_> = kinds.into_iter().zip(keys.iter().map(String::as_str)).collect();
    mixed.send(client, &pipeline, world);
}

fn draw_key(call_number: usize, world: &mut World) -> String {
    format!("mixed{}", (call_number / KEY_CALLS) as u64 + world.chance.below(KEY_COUNT))
}

/// The leader falls silent while its links stay open, so the others go on forwarding calls to it.
fn silence_leader(world: &mut World) {
    let Some(leader) = world.leader(FIRST) else { return };
    let end = if world.chance.below(2) == 0 {
        world.isolate(leader);
        Later::Mend
    } else {
        world.pause(leader);
        Later::Resume(leader)
    };
    world.later(500, 500, end);
    world.count("silent leader under pipelines");
}

fn deposed_reads(world: &mut World) -> Result<(), String> {
    let mut mixed = MixedClients::default();
    for round in 0..ROUNDS.get() {
        let key = &format!("deposed{round}");
        let old = write(&mut mixed, key, &[], world)?;
        // A paused leader has had no chance to step down. In the other rounds only its lease has run out.
        if round.is_multiple_of(2) {
            world.pause(old);
            mixed.pass(20, world)?;
        }
        world.isolate(old);
        write(&mut mixed, key, &[old], world)?;
        mixed.step(world)?;
        read_in_every_way(&mut mixed, old, key, world);
        world.resume(old);
        world.count("reads at a deposed leader");
        mixed.pass(50, world)?;
        world.network.mend();
        mixed.finish_all(world)?;
        mixed.pass(300, world)?;
    }
    end(mixed, &[], world)
}

fn uncommitted_reads(world: &mut World) -> Result<(), String> {
    let mut mixed = MixedClients::default();
    for round in 0..ROUNDS.get() {
        let key = &format!("uncommitted{round}");
        let kind = WRITES[round as usize / 2 % WRITES.len()];
        let old = write(&mut mixed, key, &[], world)?;
        let [earlier, writer] = [(); 2].map(|()| mixed.add(old));
        if round.is_multiple_of(2) {
            world.isolate(old);
            mixed.send(writer, &[(kind, key)], world);
        } else {
            // The write and some reads queue up behind an entry, and so share an evaluation. Only that entry commits.
            mixed.send(earlier, &[(Kind::Append, key)], world);
            mixed.step(world)?;
            mixed.send(writer, &[(kind, key)], world);
            read_in_every_way(&mut mixed, old, key, world);
            mixed.finish(earlier, world)?;
            world.isolate(old);
        }
        // These reads find the write's entry in flight.
        for pause_ms in [1, 4, 20] {
            read_in_every_way(&mut mixed, old, key, world);
            mixed.pass(pause_ms, world)?;
        }
        world.count("reads beside an uncommitted write");
        write(&mut mixed, key, &[old], world)?;
        world.network.mend();
        mixed.finish_all(world)?;
        mixed.pass(300, world)?;
    }
    end(mixed, &[], world)
}

/// The write comes before the WATCH, between WATCH and EXEC, or behind the EXEC, and is mostly in flight at the EXEC.
fn racing_watches(world: &mut World) -> Result<(), String> {
    let mut mixed = MixedClients::default();
    world.network.set_delay_max(SLOW_NETWORK_MS);
    for round in 0..RACES.get() {
        let key = &format!("raced{}", round / 16);
        let leader = await_leader(&mut mixed, &[], world)?;
        let [writer, watcher] = [(); 2].map(|()| mixed.add(leader));
        let write = if round.is_multiple_of(2) { Kind::ScriptAppend } else { pick(&WRITES, &mut world.chance) };
        let exec = pick(&[Kind::MultiAppend, Kind::PlannedAppend, Kind::MultiGet], &mut world.chance);
        let mut turns = vec![(watcher, Kind::Watch), (watcher, exec)];
        turns.insert(pick(&[0, 0, 1, 2], &mut world.chance), (writer, write));
        for (client, kind) in turns {
            mixed.finish(client, world)?;
            mixed.send(client, &[(kind, key)], world);
            mixed.pass(world.chance.below(4), world)?;
        }
        world.count("race with a watch");
        mixed.finish_all(world)?;
    }
    end(mixed, &[Event::KeptWatch, Event::BrokenWatch], world)
}

fn stopped_scripts(world: &mut World) -> Result<(), String> {
    let mut mixed = MixedClients::default();
    world.network.set_delay_max(SLOW_NETWORK_MS);
    for round in 0..RACES.get() / 2 {
        let key = format!("stopped{}", round / 8);
        let leader = await_leader(&mut mixed, &[], world)?;
        for is_stopped in [false, true, false, false] {
            let mut kinds: Vec<_> = (0..3).map(|_| pick(&[WRITES, READS].concat(), &mut world.chance)).collect();
            if is_stopped {
                kinds.insert(world.chance.below(4) as usize, STOPS[round as usize % STOPS.len()]);
            }
            let client = mixed.add(leader);
            mixed.send(client, &kinds.into_iter().map(|kind| (kind, key.as_str())).collect::<Vec<_>>(), world);
            mixed.pass(world.chance.below(4), world)?;
        }
        world.count("stopped script");
        mixed.finish_all(world)?;
    }
    end(mixed, &STOPS.map(Event::Answered), world)
}

/// Each read has a connection of its own, so that none waits for another. The last connection sends them all.
fn read_in_every_way(mixed: &mut MixedClients, node: usize, key: &str, world: &World) {
    let reads = READS.map(|kind| (kind, key));
    for pipeline in reads.chunks(1).chain([&reads[..]]) {
        let client = mixed.add(node);
        mixed.send(client, pipeline, world);
    }
}

/// Appends to the key until a leader other than those in `away` acknowledges it. Returns that leader.
fn write(mixed: &mut MixedClients, key: &str, away: &[usize], world: &mut World) -> Result<usize, String> {
    let mut leader = 0;
    until(world, "a leader takes a write", |world| {
        leader = await_leader(mixed, away, world)?;
        let client = mixed.add(leader);
        mixed.send(client, &[(Kind::ScriptAppend, key), (Kind::ScriptGet, key)], world);
        Ok(mixed.finish(client, world)? == 2)
    })?;
    Ok(leader)
}

fn await_leader(mixed: &mut MixedClients, away: &[usize], world: &mut World) -> Result<usize, String> {
    for _ in 0..LEADER_WAIT_MS_MAX {
        let replica = |node: usize| world.machines[node].shared()?.local.control.replicas.group(FIRST);
        let leads = |node: &usize| replica(*node).is_some_and(|group| group.leads());
        if let Some(leader) = others(world, away).into_iter().find(leads) {
            return Ok(leader);
        }
        mixed.step(world)?;
    }
    Err("a majority elects no leader".to_owned())
}

fn require(mixed: &MixedClients, wanted: &[Event]) -> Result<(), String> {
    let lacking = wanted.iter().find(|event| !mixed.ledger.events.contains(event));
    lacking.map_or(Ok(()), |event| Err(format!("too little has happened: no {event:?}")))
}

fn end(mut mixed: MixedClients, wanted: &[Event], world: &mut World) -> Result<(), String> {
    mixed.finish_all(world)?;
    world.network.mend();
    mixed.ledger.audit(world)?;
    require(&mixed, wanted)
}
