//! A script of replicas that run out of memory between an entry's commit and its apply, or for a reply.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_group::Group;
use kvorum_runtime::ledger::{Ledger, Part, Reservation};
use kvorum_topology::GroupId;

use crate::scenario::Scenario;
use crate::world::World;

pub const MEMORY_SHORTAGE: Scenario = Scenario {
    name: "memory-shortage",
    groups: Some(1),
    memory_limit: LIMIT_BYTES,
    disturb: shortages,
    ..Scenario::drawn()
};

pub const LIMIT_BYTES: u64 = 256 << 20;
const GROUP: GroupId = GroupId(1);
/// How long followers take to reach an entry, which is enough for an election.
const DELAY_MS: u64 = 4000;
const WAIT_MS_MAX: u64 = 15_000;
/// Above the size from which a reply asks for its memory.
const LONG_REPLY_BYTES: usize = 2 << 20;

fn shortages(world: &mut World) -> Result<(), String> {
    for step in
        [apply_beside_promises, delete_without_free_memory, wait_as_followers, wait_as_leader, refuse_long_reply]
    {
        world.pass(500)?;
        world.rest()?;
        step(world)?;
        world.network.mend();
        world.until_well()?;
        world.count("shortage of memory");
    }
    Ok(())
}

/// All free memory is promised to a holder that waits for the entry, as a write's reply does.
fn apply_beside_promises(world: &mut World) -> Result<(), String> {
    let (_, [follower, _], index) = commit_unapplied(world, &[b"SET", b"short", b"1"])?;
    let ledger = ledger_of(world, follower);
    world.machines[follower].spawn({
        let group = group_of(world, follower);
        async move {
            let mut promise = Reservation::new(&ledger, Part::Clients);
            assert!(promise.try_resize(ledger.balance().free_bytes.unsigned_abs()));
            while group.applied_index() < index {
                tokio::time::sleep(kvorum_runtime::ledger::POLL_INTERVAL).await;
            }
        }
    });
    expect(world, "apply waits for itself", |world| group_of(world, follower).applied_index() >= index)
}

fn delete_without_free_memory(world: &mut World) -> Result<(), String> {
    let (_, [follower, _], index) = commit_unapplied(world, &[b"DEL", b"short"])?;
    let _all = take_all(world, follower);
    expect(world, "a deletion waits for room", |world| group_of(world, follower).applied_index() >= index)
}

fn wait_as_followers(world: &mut World) -> Result<(), String> {
    let (leader, followers, index) = commit_unapplied(world, &[b"SET", b"short", b"2"])?;
    let [_first, second] = followers.map(|node| take_all(world, node));
    let says_so = |world: &World, node: usize| world.machines[node].readiness().is_err_and(|why| why.contains(" MiB"));
    expect(world, "a node names no limit", |world| followers.iter().all(|node| says_so(world, *node)))?;
    expect(world, "heartbeats get no answer", |world| world.leader(GROUP) == Some(leader))?;
    world.isolate(leader);
    if world.idle_until(DELAY_MS, |world| followers.iter().any(|node| world.elected(*node, GROUP).is_some()))? {
        return Err("a replica without memory was elected".to_owned());
    }
    world.network.mend();
    drop(second);
    let waiting = group_of(world, followers[0]);
    let batch_count = waiting.log.batch_count();
    world.ask(&[b"SET", b"short", b"3"])?;
    world.pass(2000)?;
    if waiting.applied_index() >= index || waiting.log.batch_count() != batch_count {
        return Err("a replica without memory has applied or taken entries".to_owned());
    }
    Ok(())
}

fn wait_as_leader(world: &mut World) -> Result<(), String> {
    let (leader, followers, _) = commit_unapplied(world, &[b"SET", b"short", b"4"])?;
    world.isolate(leader);
    let elected = |world: &World| followers.into_iter().position(|node| world.elected(node, GROUP).is_some());
    expect(world, "nobody is elected", |world| elected(world).is_some())?;
    let first = elected(world).expect("just seen");
    let _all = take_all(world, followers[first]);
    expect(world, "a leader without memory stays", |world| group_of(world, followers[1 - first]).leads())
}

/// A reply that finds no memory waits in blocking work, during which the simulation's clock stands still.
fn refuse_long_reply(world: &mut World) -> Result<(), String> {
    world.ask(&[b"SADD", b"long", &vec![b'x'; LONG_REPLY_BYTES]])?;
    let leader = world.leader(GROUP).ok_or("the group is not led")?;
    let _all = take_all(world, leader);
    match world.call(leader, &[b"SMEMBERS", b"long"], WAIT_MS_MAX)? {
        Some(reply) if reply.starts_with(b"-OOM ") => Ok(()),
        Some(_) | None => Err("a long reply without memory is not refused".to_owned()),
    }
}

/// Commits a write that the followers reach only after `DELAY_MS`. Returns the leader, the followers and its index.
fn commit_unapplied(world: &mut World, words: &[&[u8]]) -> Result<(usize, [usize; 2], u64), String> {
    expect(world, "the cluster does not settle", |world| world.is_at_rest() && world.leader(GROUP).is_some())?;
    let leader = world.leader(GROUP).expect("just seen");
    let followers = [1, 2].map(|distance| (leader + distance) % 3);
    let groups = followers.map(|node| group_of(world, node));
    let delay = |ms| groups.iter().for_each(|group| group.state().progress.delay_ms.store(ms, Ordering::Relaxed));
    delay(DELAY_MS);
    world.call(leader, words, WAIT_MS_MAX)?.ok_or("a write gets no reply")?;
    let index = group_of(world, leader).applied_index();
    world.idle(500)?;
    delay(0);
    Ok((leader, followers, index))
}

fn expect(world: &mut World, failure: &str, condition: impl Fn(&World) -> bool) -> Result<(), String> {
    world.idle_until(WAIT_MS_MAX, condition)?.then_some(()).ok_or_else(|| failure.to_owned())
}

pub fn take_all(world: &World, node: usize) -> Reservation {
    let mut reservation = Reservation::new(&ledger_of(world, node), Part::Clients);
    reservation.record(LIMIT_BYTES);
    reservation
}

fn ledger_of(world: &World, node: usize) -> Arc<Ledger> {
    world.machines[node].shared().expect("it runs").local.control.replicas.ledger().clone()
}

fn group_of(world: &World, node: usize) -> Arc<Group> {
    world.machines[node].shared().and_then(|shared| shared.local.control.replicas.group(GROUP)).expect("it runs")
}
