//! Scripts of a cache that is written far beyond its memory limit while faults are drawn and slots move.
//!
//! The usual clients stay idle, because their checks assume that no key is evicted.

use kvorum_config::EvictionPolicy;
use kvorum_protocol::slot::KeySlot;
use kvorum_server::SimulatedConnection;

use crate::client::put;
use crate::faults;
use crate::scenario::Scenario;
use crate::world::World;

pub const EVICTIONS: Scenario = Scenario {
    name: "evictions",
    disturb: evictions,
    eviction: Some((LIMIT_BYTES, EvictionPolicy::AllkeysWeighted)),
    ..Scenario::drawn()
};

pub const VOLATILE_EVICTIONS: Scenario =
    Scenario { name: "volatile-evictions", eviction: Some((LIMIT_BYTES, EvictionPolicy::VolatileLru)), ..EVICTIONS };

const LIMIT_BYTES: u64 = 64 << 10;
/// Together they take several times the limit.
const KEYS: u64 = 1500;
const VALUE_BYTES_MAX: u64 = 400;
/// Keys without an expiry, which a volatile policy must keep.
const KEPT_KEYS: u64 = 10;
const LOAD_MS: u64 = 12_000;
const TICK_MS: u64 = 10;
const REQUESTS_PER_TICK: usize = 8;
const FAULT_GAP_TICKS: u64 = 120;
const MOVE_GAP_TICKS: u64 = 30;
const SETTLE_MS_MAX: u64 = 20_000;

fn evictions(world: &mut World) -> Result<(), String> {
    let kept = || (0..KEPT_KEYS).map(|number| format!("kept{number}"));
    kept().try_for_each(|key| world.ask(&[b"SET", key.as_bytes(), b"v"]).map(drop))?;
    let until = world.now_ms + LOAD_MS;
    while world.now_ms < until {
        if world.chance.below(FAULT_GAP_TICKS) == 0 {
            faults::begin(world);
        }
        if world.chance.below(MOVE_GAP_TICKS) == 0 {
            world.move_slot();
        }
        load(world);
        world.idle(TICK_MS)?;
    }
    let is_full = |world: &World| used_bytes(world).all(|used| (LIMIT_BYTES / 2..=LIMIT_BYTES).contains(&used));
    if !world.idle_until(SETTLE_MS_MAX, |world| world.is_at_rest() && is_full(world))? {
        return Err(format!("the nodes use {:?} bytes of {LIMIT_BYTES}", used_bytes(world).collect::<Vec<_>>()));
    }
    if matches!(world.scenario.eviction, Some((_, EvictionPolicy::VolatileLru))) {
        for key in kept() {
            if world.read(&key)? != "v" {
                return Err(format!("{key} has no expiry and was evicted"));
            }
        }
    }
    world.count("full cache");
    Ok(())
}

/// Sends each leader one pipeline of reads and writes. Keys with low numbers are asked for most.
fn load(world: &mut World) {
    let mut pipelines = vec![Vec::new(); world.machines.len()];
    for _ in 0..REQUESTS_PER_TICK {
        let range = 1 + world.chance.below(KEYS);
        let key = format!("cached{}", world.chance.below(range));
        let owner = world.owner(KeySlot::of_key(key.as_bytes()).slot());
        let Some(leader) = owner.and_then(|group| world.leader(group)) else { continue };
        let value = vec![b'v'; world.chance.below(VALUE_BYTES_MAX) as usize];
        match world.chance.below(2) {
            0 => put(&mut pipelines[leader], &[b"STRLEN", key.as_bytes()]),
            _ => put(&mut pipelines[leader], &[b"SET", key.as_bytes(), &value, b"EX", b"600"]),
        }
    }
    for (machine, pipeline) in world.machines.iter().zip(pipelines).filter(|(_, pipeline)| !pipeline.is_empty()) {
        let Some(shared) = machine.shared() else { continue };
        machine.spawn(async move { drop(SimulatedConnection::open(shared).pipeline(&pipeline).await) });
    }
}

/// Of each node that runs.
fn used_bytes(world: &World) -> impl Iterator<Item = u64> {
    world.seen().into_iter().map(|seen| seen.groups.iter().map(|group| group.keyspace().counters().bytes).sum())
}
