//! Scripts in which clients fill, drain and edit collections while faults are drawn and snapshots are built in steps.
//!
//! No acknowledged element may be lost or delivered twice (`queues.rs`), no client may stay blocked on a key that has
//! elements, and replicas must be equal. The usual clients stay idle, because SWAPDB would take their keys away.

use kvorum_protocol::slot::KeySlot;
use kvorum_raft::set_interleaving;
use kvorum_topology::GroupId;

use crate::bank::ClientKind;
use crate::faults::{self, FAULT_MS_MAX};
use crate::queue_calls::{Call, Effect, pick};
use crate::queue_clients::QueueClients;
use crate::queues::{KINDS, Kind, Place, Queue};
use crate::scenario::Scenario;
use crate::world::World;

/// A single group, so that a command may use keys of several slots.
pub const JOINT_COLLECTIONS: Scenario =
    Scenario { name: "joint-collections", disturb: |world| run(world, &[""]), groups: Some(1), ..Scenario::drawn() };

/// Several groups, between which the slots of two hash tags keep moving.
pub const MOVING_COLLECTIONS: Scenario =
    Scenario { name: "moving-collections", disturb: |world| run(world, &["{x}", "{y}"]), ..Scenario::drawn() };

/// The same two with plain clients at all nodes.
pub const PLAIN_JOINT_COLLECTIONS: Scenario =
    Scenario { name: "plain-joint-collections", clients: ClientKind::Plain, ..JOINT_COLLECTIONS };
pub const PLAIN_MOVING_COLLECTIONS: Scenario =
    Scenario { name: "plain-moving-collections", disturb: MOVING_COLLECTIONS.disturb, ..Scenario::plain() };

const LOAD_MS: u64 = 19_000;
/// The load's last part has no new faults, so that some clients are blocked at its end.
const FAULTS_MS: u64 = 15_000;
const FAULT_GAP_MS_MAX: u64 = 3000;
const MOVE_GAP_MS: u64 = 300;
/// After a clock step, a slot cannot move until the two groups' clocks agree, and they converge slowly.
const SETTLE_MS_MAX: u64 = 300_000;
const WAKE_MS_MAX: u64 = 3000;

pub fn run(world: &mut World, tags: &'static [&'static str]) -> Result<(), String> {
    let queues = tags.iter().flat_map(|&tag| KINDS.map(|kind| Queue { kind, tag }));
    let places: Vec<Place> = queues.flat_map(Queue::places).collect();
    let mut clients = QueueClients::new(tags);
    for place in places.iter().filter(|place| place.queue.kind == Kind::Stream) {
        let command = format!("XGROUP CREATE {} group 0 MKSTREAM", place.key());
        clients.ask(world, |_, _| Call::at(*place, command.clone(), Effect::Nothing))?;
    }
    set_interleaving(true);
    let loaded = load(world, &mut clients, tags);
    set_interleaving(false);
    loaded?;
    let delivered = KINDS.map(|kind| (kind, clients.ledger.delivered_count(kind)));
    if world.snapshots() == 0 || delivered.iter().any(|(_, count)| *count == 0) {
        return Err(format!("too little has happened: {} snapshots, deliveries {delivered:?}", world.snapshots()));
    }
    wake_waiters(world, &mut clients)?;
    places.into_iter().try_for_each(|place| collect(world, &mut clients, place))?;
    clients.ledger.check()
}

/// Returns when the faults and moves are over, and all calls have ended except those that block without a timeout.
fn load(world: &mut World, clients: &mut QueueClients, tags: &[&str]) -> Result<(), String> {
    let start_ms = world.now_ms;
    let mut next_fault_ms = world.now_ms + 1000;
    let mut healed_ms = 0;
    while world.now_ms < start_ms + LOAD_MS {
        if world.now_ms == next_fault_ms && world.now_ms < start_ms + FAULTS_MS {
            faults::begin(world);
            healed_ms = world.now_ms + FAULT_MS_MAX;
            next_fault_ms += 300 + world.chance.below(FAULT_GAP_MS_MAX);
        }
        if world.scenario.groups != Some(1) && world.chance.below(MOVE_GAP_MS) == 0 {
            let slot = KeySlot::of_key(pick(tags, &mut world.chance).as_bytes()).slot();
            let [node, group] = [(); 2].map(|()| world.chance.below(world.scenario.nodes as u64));
            world.begin_move(node as usize, slot, GroupId(group as u32 + 1));
            world.count("move");
        }
        clients.begin_calls(world);
        clients.step(world)?;
    }
    let is_settled = |clients: &QueueClients, world: &World| {
        world.now_ms >= healed_ms
            && clients.calls_under_way().all(|call| call.waits_at.is_some())
            && world.machines.iter().all(|machine| machine.readiness().is_ok())
            && world.moves() == 0
    };
    if !clients.step_until(world, SETTLE_MS_MAX, is_settled)? {
        let calls = clients.calls_under_way().collect::<Vec<_>>();
        let moves = world.moves();
        let readiness: Vec<_> = world.machines.iter().map(|machine| machine.readiness()).collect();
        return Err(format!("the cluster does not settle: {moves} moves, readiness {readiness:?}, calls {calls:?}"));
    }
    Ok(())
}

/// § A client that is still blocked must be served if its key has elements, and also once an empty key gets one.
fn wake_waiters(world: &mut World, clients: &mut QueueClients) -> Result<(), String> {
    loop {
        let blocked: Vec<Place> = clients.calls_under_way().filter_map(|call| call.waits_at).collect();
        let Some(&place) = blocked.first() else { return Ok(()) };
        if clients.ask(world, |_, _| Call::contents(place))?.is_empty() {
            clients.feed(world, place)?;
        }
        if !clients.step_until(world, WAKE_MS_MAX, |clients, _| clients.calls_under_way().count() < blocked.len())? {
            return Err(format!("a client stays blocked on {place:?}, which has elements"));
        }
    }
}

/// Enters what the key still holds in the ledger.
fn collect(world: &mut World, clients: &mut QueueClients, place: Place) -> Result<(), String> {
    let left = clients.ask(world, |_, _| Call::contents(place))?;
    left.iter().try_for_each(|text| clients.ledger.note_delivery(text))?;
    if place.queue.kind == Kind::Stream {
        let command = format!("XREADGROUP GROUP group consumer STREAMS {} 0", place.key());
        let pending = clients.ask(world, |_, _| Call::at(place, command.clone(), Effect::Nothing))?;
        pending.iter().try_for_each(|text| clients.ledger.note_pending(text))?;
    }
    Ok(())
}
