//! A script in which the leader is paused or cut off, and stays so, while plain clients of the other nodes wait for it.
//!
//! § Such a leader breaks no link. One election timeout after an origin has heard of the successor, each of its clients
//! has been served. A link that stays silent is dropped in the end, but the script does not wait that long.

use tokio::sync::oneshot::error::TryRecvError;

use crate::bank_clients::answers_of;
use crate::bank_scripts::{ELECTION_MS, hand_over};
use crate::kept_connection::{KeptConnection, Replies};
use crate::scenario::Scenario;
use crate::scripts::{FIRST, LEADER_WAIT_MS_MAX, others};
use crate::world::World;

/// One origin becomes the leader, one stays a follower, and one has no replica.
pub const SILENT_LEADER: Scenario =
    Scenario { name: "silent-leader", disturb: run, nodes: 4, groups: Some(1), ..Scenario::plain() };

/// For a request to be committed and answered, although the simulated disks are slow now and then.
const ANSWER_MS_MAX: u64 = 500;
const CLOSED: &str = "(closed)";
const WAITING: &str = "(still waiting)";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Silence {
    Pause,
    Isolation,
}

/// One command on a connection of its own.
struct Probe {
    origin: usize,
    command: String,
    connection: KeptConnection,
    replies: Replies,
    /// The words of the reply, or `CLOSED`.
    expected: String,
}

fn run(world: &mut World) -> Result<(), String> {
    world.idle(ANSWER_MS_MAX)?;
    for silence in [Silence::Pause, Silence::Isolation] {
        fall_silent(world, silence).map_err(|error| format!("at {} ms, in {silence:?}: {error}", world.now_ms))?;
        world.count("silent leader");
    }
    Ok(())
}

fn fall_silent(world: &mut World, silence: Silence) -> Result<(), String> {
    let [value, stream, queue] = ["value", "stream", "queue"].map(|name| format!("{name}{silence:?}"));
    world.ask(&[b"XADD", stream.as_bytes(), b"1-0", b"entry", b"old"])?;
    let leader = world.leader(FIRST).ok_or("the group has no leader although there is no fault")?;
    let origins = others(world, &[leader]);
    let from_all = |world: &World, command: String, expected: &str| -> Vec<Probe> {
        origins.iter().map(|origin| Probe::send(world, *origin, command.clone(), expected)).collect()
    };

    let mut idle = from_all(world, format!("SET {value} before"), "OK");
    let mut waiting = from_all(world, format!("BLPOP {queue} 0"), &format!("{queue} job"));
    for id in ["1-0", "$"] {
        let command = format!("XREAD BLOCK 0 STREAMS {stream} {id}");
        waiting.extend(from_all(world, command, &format!("{stream} 2-0 entry new")));
    }
    world.idle(ANSWER_MS_MAX)?;
    idle.iter_mut().try_for_each(Probe::check)?;

    match silence {
        Silence::Pause => world.pause(leader),
        Silence::Isolation => world.isolate(leader),
    }
    waiting.extend(from_all(world, format!("GET {value}"), "before"));
    waiting.extend(from_all(world, format!("SET {value}later written"), "OK"));
    if !world.idle_until(LEADER_WAIT_MS_MAX, |world| known_successor(world, &origins).is_some())? {
        return Err("the other nodes do not agree on a new leader".to_owned());
    }

    // Nothing new goes to the old leader, not even from a connection that has used it.
    for probe in &mut idle {
        probe.send_next(format!("INCR {value}{}", probe.origin), "1");
    }
    waiting.push(Probe::send(world, origins[0], format!("XADD {stream} 2-0 entry new"), "2-0"));
    waiting.push(Probe::send(world, origins[0], format!("RPUSH {queue} job job job"), "3"));
    world.idle(world.scenario.election_ms_max + ANSWER_MS_MAX)?;
    idle.iter_mut().chain(&mut waiting).try_for_each(Probe::check)?;

    world.resume(leader);
    world.network.mend();
    world.idle(ELECTION_MS)?;
    hand_over(world, FIRST, leader)?;
    world.ask(&[b"RPUSH", queue.as_bytes(), b"job"])?;
    match world.ask(&[b"LLEN", queue.as_bytes()])?.as_str() {
        "0" => Err("the old leader has popped an element for a client that has moved on".to_owned()),
        _ => Ok(()),
    }
}

/// The one of `origins` that leads, once the others have heard of it.
fn known_successor(world: &World, origins: &[usize]) -> Option<usize> {
    let successor = *origins.iter().find(|node| world.leads_any(**node))?;
    origins.iter().all(|node| *node == successor || world.names(*node, FIRST, successor)).then_some(successor)
}

impl Probe {
    fn send(world: &World, origin: usize, command: String, expected: &str) -> Self {
        let connection = KeptConnection::open(&world.machines[origin]).expect("the origin is up");
        let replies = connection.send(&[words_of(&command)]);
        Self { origin, command, connection, replies, expected: expected.to_owned() }
    }

    fn send_next(&mut self, command: String, expected: &str) {
        self.replies = self.connection.send(&[words_of(&command)]);
        (self.command, self.expected) = (command, expected.to_owned());
    }

    fn check(&mut self) -> Result<(), String> {
        let found = match self.replies.try_recv() {
            Ok(bytes) => answers_of(&bytes, 1)?.remove(0).map_or_else(|error| error, |words| words.join(" ")),
            Err(TryRecvError::Closed) => CLOSED.to_owned(),
            Err(TryRecvError::Empty) => WAITING.to_owned(),
        };
        let Self { origin, command, expected, .. } = self;
        if found == *expected { Ok(()) } else { Err(format!("{command} at node {origin}: {found}, not {expected}")) }
    }
}

fn words_of(command: &str) -> Vec<String> {
    command.split(' ').map(str::to_owned).collect()
}
