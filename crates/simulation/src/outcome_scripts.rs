//! Scripts for exact outcomes (`group/outcomes/`). Leaders fail, while the clients' own node, the origin, lives.

use kvorum_config::{ReadMode, Storage};
use kvorum_control::plane::UserFailure;
use kvorum_protocol::slot::KeySlot;
use kvorum_topology::{GroupId, UserEdits, UserRules};

use crate::bank_scripts::hand_over;
use crate::exact_clients::{CLOSED, ExactClient, ExactLoad, KEYS};
use crate::scenario::{ByLength, Scenario};
use crate::scripts::{FIRST, LEADER_WAIT_MS_MAX, others};
use crate::world::{Later, World};

/// Leaders are killed, paused and cut off under load, and every other successor fails too. The origin has no replica.
pub const EXACT_OUTCOMES: Scenario = Scenario {
    name: "exact-outcomes",
    disturb: failovers,
    nodes: 4,
    groups: Some(1),
    park_ms_max: 30_000,
    ..Scenario::plain()
};
/// The same with slots that move between three groups, and an origin that has replicas.
pub const MOVING_OUTCOMES: Scenario = Scenario { name: "moving-outcomes", nodes: 3, groups: Some(3), ..EXACT_OUTCOMES };
pub const MEMORY_OUTCOMES: Scenario = Scenario { name: "memory-outcomes", storage: Storage::Memory, ..EXACT_OUTCOMES };
/// Before the origin asks, the leader and then all replicas restart from snapshots that hold the call.
pub const BURIED_CALL: Scenario = Scenario { name: "buried-call", disturb: buried_call, ..EXACT_OUTCOMES };
/// A call reaches its node when that leads again, after another leader has answered *not done*.
pub const LATE_CALL: Scenario = Scenario { name: "late-call", disturb: late_call, ..EXACT_OUTCOMES };
/// The link breaks, and the origin asks the same leader before that has applied the call.
pub const OVERTAKEN_CALL: Scenario = Scenario { name: "overtaken-call", disturb: overtaken_call, ..EXACT_OUTCOMES };
/// The origin of a long pipeline of reads and a write becomes the leader itself, and has no lease for the reads.
pub const RETURNED_CALL: Scenario = Scenario {
    name: "returned-call",
    disturb: returned_call,
    nodes: 3,
    read_mode: ReadMode::ReadIndex,
    ..EXACT_OUTCOMES
};
/// A pop waits while both followers restart from snapshots, and while its key has another type. Then its leader dies.
pub const LONG_WAIT: Scenario = Scenario { name: "long-wait", disturb: long_wait, ..EXACT_OUTCOMES };
/// The origin has not yet put a change of the users into force.
pub const STALE_USERS: Scenario = Scenario { name: "stale-users", disturb: stale_users, ..EXACT_OUTCOMES };

const FAULT_COUNT: ByLength = ByLength { short: 4, long: 12 };
const MOVE_GAP_MS: u64 = 500;
/// Time enough for a commit, although the simulated disks are slow now and then.
const COMMIT_MS: u64 = 300;
/// Time enough for every floor to be renewed.
const CALM_MS: u64 = 2000;
const WAIT_MS_MAX: u64 = 60_000;
/// As many GETs as one pass over a batch leaves pending, so that the next pass begins with the write.
const READ_COUNT: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Kill,
    Pause,
    Isolation,
    LinkReset,
}

const FAULTS: [Fault; 4] = [Fault::Kill, Fault::Pause, Fault::Isolation, Fault::LinkReset];

fn failovers(world: &mut World) -> Result<(), String> {
    let origin = origin_of(world)?;
    let mut load = ExactLoad::at(origin, world);
    for round in 0..FAULT_COUNT.get() as usize {
        run_load(world, &mut load, WAIT_MS_MAX, World::can_spare_one)?;
        run_load(world, &mut load, CALM_MS, |_| false)?;
        let groups = (1..=world.scenario.groups.unwrap_or(1)).map(GroupId);
        let led = groups.filter_map(|group| Some((group, world.leader(group)?))).find(|(_, node)| *node != origin);
        let Some((group, leader)) = led else {
            world.transfer(origin);
            continue;
        };
        let first = FAULTS[round % FAULTS.len()];
        let term = world.elected(leader, group);
        first.hit(leader, origin, world);
        if first == Fault::LinkReset || world.chance.below(2) == 0 {
            run_load(world, &mut load, CALM_MS, |_| false)?;
            continue;
        }
        let successor = |world: &World| (0..world.machines.len()).find(|node| world.elected(*node, group) > term);
        run_load(world, &mut load, CALM_MS, |world| successor(world).is_some())?;
        let ms = world.chance.below(30);
        let second = FAULTS[world.chance.below(FAULTS.len() as u64) as usize];
        run_load(world, &mut load, ms, |_| false)?;
        // In memory, two crashes would lose the data.
        let is_fatal = world.scenario.storage == Storage::Memory && (first == Fault::Kill || second == Fault::Kill);
        if let Some(successor) = successor(world).filter(|node| *node != origin) {
            if is_fatal { Fault::LinkReset } else { second }.hit(successor, origin, world);
            world.count("second fault during a recovery");
        }
        run_load(world, &mut load, CALM_MS, |_| false)?;
    }
    load.finish(world)?;
    if world.snapshots() + world.installs() > 0 {
        Ok(())
    } else {
        Err("too little has happened: no snapshot".to_owned())
    }
}

/// Runs the load until `condition` holds or the time is over.
fn run_load(
    world: &mut World,
    load: &mut ExactLoad,
    ms_max: u64,
    condition: impl Fn(&World) -> bool,
) -> Result<(), String> {
    let until_ms = world.now_ms + ms_max;
    while world.now_ms < until_ms && !condition(world) {
        if let Some(count @ 2..) = world.scenario.groups
            && world.chance.below(MOVE_GAP_MS) == 0
        {
            let [key, group] = [KEYS.len() as u64, count.into()].map(|count| world.chance.below(count));
            world.begin_move(0, KeySlot::of_key(KEYS[key as usize].as_bytes()).slot(), GroupId(group as u32 + 1));
            world.count("move");
        }
        load.step(world)?;
    }
    Ok(())
}

impl Fault {
    fn hit(self, node: usize, origin: usize, world: &mut World) {
        world.count("fault of a leader with calls in flight");
        let end = match self {
            Self::LinkReset => return world.network.reset(origin, node),
            Self::Kill => {
                world.kill(node);
                Later::Start(node)
            }
            Self::Pause => {
                world.pause(node);
                Later::Resume(node)
            }
            Self::Isolation => {
                world.isolate(node);
                Later::Mend
            }
        };
        world.later(500, 1000, end);
    }
}

fn buried_call(world: &mut World) -> Result<(), String> {
    for (key, restart_count, expected) in [("known", 1, "2"), ("unknown", 3, CLOSED)] {
        let (origin, leader, mut client) = connect(world, key)?;
        world.network.cut(leader, origin);
        client.send(&format!("INCR {key}"), expected);
        world.idle(COMMIT_MS)?;
        world.pause(origin);
        let replicas = [vec![leader], others(world, &[origin, leader])].concat();
        restart_from_snapshots(world, leader, &replicas[..restart_count])?;
        hand_over(world, FIRST, leader)?;
        // The cut only holds the response back. If it arrived, the origin would have nothing to ask.
        world.network.lose_sent(leader, origin);
        world.network.mend();
        world.resume(origin);
        client.finish(world)?;
        ExactClient::at(origin, world).call(&format!("GET {key}"), "2", world)?;
    }
    Ok(())
}

fn late_call(world: &mut World) -> Result<(), String> {
    let (origin, leader, mut client) = connect(world, "late")?;
    world.network.cut(origin, leader);
    client.send("INCR late", "2");
    hand_over(world, FIRST, others(world, &[origin, leader])[0])?;
    client.finish(world)?;
    hand_over(world, FIRST, leader)?;
    world.network.mend();
    world.idle(COMMIT_MS)?;
    client.call("GET late", "2", world)
}

fn overtaken_call(world: &mut World) -> Result<(), String> {
    let (origin, leader, mut client) = connect(world, "overtaken")?;
    let group = world.machines[leader]
        .shared()
        .and_then(|shared| shared.local.control.replicas.group(FIRST))
        .expect("it leads");
    group.delay_applies(CALM_MS);
    client.send("INCR overtaken", "2");
    world.idle(COMMIT_MS)?;
    group.delay_applies(0);
    world.network.reset(origin, leader);
    client.finish(world)?;
    client.call("GET overtaken", "2", world)
}

fn returned_call(world: &mut World) -> Result<(), String> {
    world.idle(CALM_MS)?;
    let leader = world.leader(FIRST).ok_or("the group has no leader although there is no fault")?;
    // Either follower may be elected, so both have a client.
    let mut clients = Vec::new();
    for origin in others(world, &[leader]) {
        let mut client = ExactClient::at(origin, world);
        client.call(&format!("INCR k{origin}"), "1", world)?;
        clients.push((origin, client));
    }
    Fault::Isolation.hit(leader, leader, world);
    for (origin, client) in &mut clients {
        let reads = format!("GET k{origin} ; ").repeat(READ_COUNT);
        client.send(&format!("{reads}INCR k{origin}"), &format!("{}2", "1 ; ".repeat(READ_COUNT)));
    }
    clients.iter_mut().try_for_each(|(_, client)| client.finish(world))
}

fn long_wait(world: &mut World) -> Result<(), String> {
    let (origin, leader, mut waiter) = connect(world, "waiter")?;
    let mut other = ExactClient::at(origin, world);
    waiter.send("BLPOP queue 0", "queue job");
    restart_from_snapshots(world, leader, &others(world, &[origin, leader]))?;
    // The push causes an attempt, which meets the string.
    other.call("RPUSH queue gone ; SET queue string", "1 ; OK", world)?;
    other.call("DEL queue", "1", world)?;
    Fault::Kill.hit(leader, origin, world);
    other.call("RPUSH queue job", "1", world)?;
    waiter.finish(world)
}

/// No task follows the users in a simulated node, so each node puts a change into force when this script says so.
fn stale_users(world: &mut World) -> Result<(), String> {
    let (origin, leader, _) = connect(world, "guarded")?;
    let shared = world.machines[leader].shared().expect("it leads");
    world.machines[leader].spawn(async move {
        let rules = "on nopass ~* &* +@all -incr -flushall -watch -blpop".split(' ').map(Vec::from);
        let edits = UserEdits::from([(b"default".to_vec(), Some(UserRules(rules.collect())))]);
        shared
            .local
            .control
            .settings
            .change_users::<UserFailure>(None, |_| Ok(edits.clone()))
            .await
            .expect("there is no fault");
        shared.access().update_users();
    });
    world.idle(CALM_MS)?;
    let denied = |command: &str| format!("NOPERM User default has no permissions to run the '{command}' command");
    let mut clients = [
        ("INCR guarded ; GET guarded", format!("{} ; 1", denied("incr"))),
        (
            "MULTI ; INCR guarded ; EXEC",
            format!("OK ; QUEUED ; EXECABORT Transaction discarded because of: {}", denied("incr")),
        ),
        ("FLUSHALL", denied("flushall")),
        ("WATCH guarded", denied("watch")),
        ("BLPOP queue 0", denied("blpop")),
        ("DBSIZE", "1".to_owned()),
    ]
    .map(|(pipeline, expected)| {
        let mut client = ExactClient::at(origin, world);
        client.send(pipeline, &expected);
        client
    });
    world.idle(COMMIT_MS)?;
    world.machines.iter().filter_map(|machine| machine.shared()).for_each(|shared| shared.access().update_users());
    clients.iter_mut().try_for_each(|client| client.finish(world))
}

/// A node without a replica, if there is one.
fn origin_of(world: &mut World) -> Result<usize, String> {
    world.idle(CALM_MS)?;
    Ok(world.seen().iter().find(|seen| seen.groups.is_empty()).map_or(0, |seen| seen.node))
}

/// The origin, the leader, and a client that has just raised `key` to 1.
fn connect(world: &mut World, key: &str) -> Result<(usize, usize, ExactClient), String> {
    let origin = origin_of(world)?;
    let mut client = ExactClient::at(origin, world);
    client.call(&format!("INCR {key}"), "1", world)?;
    Ok((origin, world.leader(FIRST).ok_or("the group has no leader although there is no fault")?, client))
}

/// Writes until the nodes have snapshots of all entries so far, and then restarts them one after the other.
fn restart_from_snapshots(world: &mut World, leader: usize, nodes: &[usize]) -> Result<(), String> {
    let replica = |world: &World, node: usize| world.machines[node].shared()?.local.control.replicas.group(FIRST);
    let index = replica(world, leader).map_or(0, |group| group.applied_index());
    let mut writer = ExactClient::at(leader, world);
    while nodes.iter().any(|node| replica(world, *node).is_some_and(|group| group.snapshot_index() <= index)) {
        writer.call(&format!("SET filler {}", "x".repeat(1000)), "OK", world)?;
        world.idle(20)?;
    }
    for node in nodes {
        world.kill(*node);
        world.start(*node);
        world.idle_until(LEADER_WAIT_MS_MAX, |world| world.machines[*node].readiness().is_ok())?;
        world.idle(CALM_MS)?;
    }
    Ok(())
}
