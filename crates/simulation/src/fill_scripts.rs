//! Scripts of a cache with early fills (`group/proposer/early_fills.rs`).
//!
//! The usual clients stay idle, because their checks assume that no acknowledged write is lost.

use kvorum_config::EvictionPolicy;
use tokio::sync::oneshot::error::TryRecvError;

use crate::cached_key::{CacheRequest, CachedKey, Failures};
use crate::client::take;
use crate::faults;
use crate::kept_connection::{KeptConnection, Replies};
use crate::scenario::{ByLength, Scenario};
use crate::scripts::{FIRST, LEADER_WAIT_MS_MAX, others};
use crate::world::{Later, World};

const CACHE: Scenario = Scenario {
    groups: Some(1),
    eviction: Some((0, EvictionPolicy::AllkeysLru)),
    has_early_fills: true,
    ..Scenario::plain()
};

/// Clients fill, overwrite, delete and read their keys at all nodes, while leaders are cut off and faults are drawn.
pub const FAILING_FILLS: Scenario = Scenario { name: "failing-fills", disturb: failing_fills, ..CACHE };
/// The same while leaders hand over and slots move, which may lose nothing.
pub const MOVING_FILLS: Scenario = Scenario { name: "moving-fills", disturb: moving_fills, groups: Some(3), ..CACHE };
/// On a slow network, a fill is answered at once, is seen by every kind of read, and overtakes no other write.
pub const ORDERED_FILLS: Scenario = Scenario { name: "ordered-fills", disturb: ordered_fills, ..CACHE };
/// A leader is cut off with fills that it has not proposed, and later leads again.
pub const ABANDONED_FILLS: Scenario = Scenario { name: "abandoned-fills", disturb: abandoned_fills, ..CACHE };
/// A leader with fills that it has not proposed hears no follower for longer than its lease, and stays the leader.
pub const STALLED_FILLS: Scenario = Scenario { name: "stalled-fills", disturb: stalled_fills, ..CACHE };

const LOAD_MS: ByLength = ByLength { short: 8_000, long: 30_000 };
const CLIENTS: usize = 12;
const KEYS_PER_CLIENT: usize = 3;
/// Between two pipelines of a client, on average.
const PAUSE_MS: u64 = 8;
const FAULT_GAP_MS: u64 = 1500;
const MOVE_GAP_MS: u64 = 100;
const SLOW_DELAY_MS_MAX: u64 = 30;
/// Longer than the election timeout, after which openraft refuses a lone leader's entries.
const STALL_MS: u64 = 1000;
const STALL_COUNT_MAX: usize = 20;
const CALL_MS_MAX: u64 = 5000;

/// A client sends pipelines with one request for each of some of its keys.
struct Client {
    keys: Vec<CachedKey>,
    connection: Option<KeptConnection>,
    sent: Option<Sent>,
}

struct Sent {
    requests: Vec<CacheRequest>,
    replies: Replies,
    failure_count: u64,
}

impl Client {
    fn new(world: &mut World) -> Self {
        Self { keys: (0..KEYS_PER_CLIENT).map(|_| new_key(world)).collect(), connection: None, sent: None }
    }

    fn step(&mut self, world: &mut World, failure_count: u64) -> Result<(), String> {
        let Some(sent) = &mut self.sent else {
            if world.chance.below(PAUSE_MS) == 0 {
                self.send(world, failure_count);
            }
            return Ok(());
        };
        let replies = sent.replies.try_recv();
        let Some(sent) = self.sent.take_if(|_| replies != Err(TryRecvError::Empty)) else { return Ok(()) };
        let failures = Failures { at_start: sent.failure_count, at_end: failure_count };
        let mut rest = replies.as_deref().ok();
        for (key, request) in self.keys.iter_mut().zip(sent.requests) {
            match rest.as_mut().map(take) {
                Some(Ok(text)) => key.note(request, Some(text).filter(|text| !text.is_empty()), failures)?,
                // The write may happen yet.
                None if !matches!(request, CacheRequest::Get) => *key = new_key(world),
                Some(Err(_)) | None => (),
            }
        }
        Ok(())
    }

    fn send(&mut self, world: &mut World, failure_count: u64) {
        if self.connection.as_ref().is_none_or(KeptConnection::is_closed) || world.chance.below(10) == 0 {
            let node = world.chance.below(world.machines.len() as u64) as usize;
            self.connection = KeptConnection::open(&world.machines[node]);
        }
        let Some(connection) = &self.connection else { return };
        self.keys.rotate_left(world.chance.below(2) as usize);
        let keys = &self.keys[..=world.chance.below(KEYS_PER_CLIENT as u64) as usize];
        let requests: Vec<_> = keys.iter().map(|key| key.next_request(world.chance.below(1 << 40))).collect();
        let commands: Vec<_> = keys.iter().zip(&requests).map(|(key, request)| key.words(request)).collect();
        self.sent = Some(Sent { requests, replies: connection.send(&commands), failure_count });
    }
}

fn new_key(world: &mut World) -> CachedKey {
    CachedKey::new(format!("cached{}", world.chance.below(1 << 60)))
}

/// Runs the clients. `disturb` is called in every step, and returns the number of failures so far.
fn run_clients(world: &mut World, mut disturb: impl FnMut(&mut World) -> u64) -> Result<(), String> {
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| Client::new(world)).collect();
    for _ in 0..LOAD_MS.get() {
        let failure_count = disturb(world);
        clients.iter_mut().try_for_each(|client| client.step(world, failure_count))?;
        world.step(false)?;
    }
    Ok(())
}

fn failing_fills(world: &mut World) -> Result<(), String> {
    let mut term = 0;
    run_clients(world, |world| {
        match (world.chance.below(2 * FAULT_GAP_MS), world.leader(FIRST)) {
            (0, _) => faults::begin(world),
            (1, Some(leader)) => {
                world.isolate(leader);
                world.later(500, 1000, Later::Mend);
                world.count("lone leader");
            }
            (_, _) => (),
        }
        term = (0..world.machines.len()).filter_map(|node| world.term(node, FIRST)).fold(term, u64::max);
        term
    })
}

fn moving_fills(world: &mut World) -> Result<(), String> {
    run_clients(world, |world| {
        match world.chance.below(4 * MOVE_GAP_MS) {
            node @ 0..3 if world.chance.below(3) == 0 => world.transfer(node as usize),
            3..7 => world.move_slot(),
            _ => (),
        }
        0
    })
}

fn ordered_fills(world: &mut World) -> Result<(), String> {
    world.network.set_delay_max(SLOW_DELAY_MS_MAX);
    let reads = ["GET KEY", "MGET KEY other", "EXISTS KEY", "KEYS KEY", "EVAL return(redis.call('get',KEYS[1])) 1 KEY"];
    let mut early_count = 0;
    for round in 0..30 {
        let leader = find_leader(world)?;
        let key = format!("seen{round}");
        let began_ms = world.now_ms;
        call(world, leader, &format!("SET {key} seen1"))?;
        early_count += usize::from(world.now_ms - began_ms <= 2);
        let read = reads[round % reads.len()].replace(" KEY", &format!(" {key}"));
        let reply = call(world, round % 3, &read)?;
        if !reply.contains("seen") && reply != ":1\r\n" {
            return Err(format!("{key}: vanished: {read} got {reply:?}"));
        }

        // The MSET is in the log ahead of the fill, so whoever knows of the fill must see the MSET.
        let [key, other] = ["raced", "other"].map(|name| format!("{name}{round}"));
        drop(world.send(leader, &[b"MSET", key.as_bytes(), b"first", other.as_bytes(), b"first"]));
        world.idle(3)?;
        call(world, leader, &format!("SET {key} second"))?;
        let seen = call(world, leader, &format!("GET {other}"))?;
        world.idle(4 * SLOW_DELAY_MS_MAX)?;
        if world.read(&key)? == "second" && !seen.contains("first") {
            return Err(format!("{key}: a fill overtook a write: {other} was {seen:?}"));
        }
    }
    if early_count == 0 { Err("no fill was answered before its commit".to_owned()) } else { Ok(()) }
}

fn abandoned_fills(world: &mut World) -> Result<(), String> {
    let keys = || (0..6).map(|number| format!("abandoned{number}"));
    world.idle(500)?;
    let leader = find_leader(world)?;
    world.isolate(leader);
    for key in keys() {
        call(world, leader, &format!("SET {key} old"))?;
        world.idle(10)?;
    }
    let rest = others(world, &[leader]);
    if !world.idle_until(LEADER_WAIT_MS_MAX, |world| rest.iter().any(|node| world.leads_any(*node)))? {
        return Err("a majority elects no leader".to_owned());
    }
    world.network.mend();
    world.idle(3000)?;
    keys().try_for_each(|key| world.ask(&[b"DEL", key.as_bytes()]).map(drop))?;
    while let heir = find_leader(world)?
        && heir != leader
    {
        world.transfer(heir);
        world.idle(500)?;
    }
    world.ask(&[b"INCR", b"writes"])?;
    for key in keys() {
        if !world.read(&key)?.is_empty() {
            return Err(format!("{key}: stale: it is back after its deletion"));
        }
    }
    Ok(())
}

fn stalled_fills(world: &mut World) -> Result<(), String> {
    for round in 0..STALL_COUNT_MAX {
        let keys = || (0..6).map(move |number| format!("stalled{round}-{number}"));
        world.idle(1000)?;
        let leader = find_leader(world)?;
        let term = world.term(leader, FIRST);
        let followers = others(world, &[leader]);
        let began_ms = world.now_ms;
        followers.iter().for_each(|node| world.pause(*node));
        // A fill that meets an entry in flight is not early, and gets no reply yet.
        let mut filled = Vec::new();
        for key in keys() {
            if world.call(leader, &[b"SET", key.as_bytes(), b"filled"], 10)?.is_some() {
                filled.push(key);
            }
            world.idle(10)?;
        }
        world.idle(began_ms + STALL_MS - world.now_ms)?;
        let _counted = world.send(leader, &[b"INCR", b"writes"]);
        world.idle(100)?;
        followers.iter().for_each(|node| world.resume(*node));
        world.idle(1000)?;
        if world.term(leader, FIRST) == term && !filled.is_empty() {
            for key in filled {
                if world.read(&key)?.is_empty() {
                    return Err(format!("{key}: vanished: its leader has stayed"));
                }
            }
            return Ok(());
        }
    }
    Err("no leader has outlasted a stall".to_owned())
}

fn find_leader(world: &mut World) -> Result<usize, String> {
    world.idle_until(LEADER_WAIT_MS_MAX, |world| world.leader(FIRST).is_some())?;
    world.leader(FIRST).ok_or_else(|| "there is no leader".to_owned())
}

/// The reply as it is sent.
fn call(world: &mut World, node: usize, line: &str) -> Result<String, String> {
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    let reply = world.call(node, &words, CALL_MS_MAX)?.ok_or_else(|| format!("{line} got no reply"))?;
    Ok(String::from_utf8_lossy(&reply).into_owned())
}
