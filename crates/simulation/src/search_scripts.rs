//! A script of searches at any node, while hashes are written, deleted, evicted and expire, faults are drawn and slots
//! move.
//!
//! Searches must agree with the commands that name the keys. Each key is created once, so once any request has found it
//! gone, no later request may find it. A counter only rises, so no later request may see a smaller value.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use kvorum_config::EvictionPolicy;
use kvorum_protocol::slot::KeySlot;
use parking_lot::Mutex;

use crate::faults;
use crate::invariants::Seen;
use crate::scenario::{ByLength, Scenario};
use crate::world::World;

pub const SEARCHES: Scenario = Scenario {
    name: "searches",
    disturb: searches,
    eviction: Some((LIMIT_BYTES, EvictionPolicy::VolatileLru)),
    ..Scenario::drawn()
};

const LIMIT_BYTES: u64 = 256 << 10;
const PADDING_BYTES: usize = 8000;
/// The keys lie in this many slots. Each has one counter, which never expires.
const TAG_COUNT: u64 = 6;
const LOAD_MS: ByLength = ByLength { short: 5000, long: 15_000 };
const WRITE_GAP_MS: u64 = 6;
const SEARCH_GAP_MS: u64 = 25;
const MOVE_GAP_MS: u64 = 400;
const FAULT_GAP_MS: u64 = 1200;
const SETTLE_MS_MAX: u64 = 20_000;
const SET_UP_TRIES_MAX: usize = 30;
/// The tab keeps the query in one word.
const SEARCH: &str = "FT.SEARCH docs @v:[0\t+inf] RETURN 1 v LIMIT 0 10000";

#[derive(Debug)]
enum Question {
    /// The reply shows that the key has been created.
    Create(String),
    /// The reply is the key's value, or nil.
    Value(String),
    /// The reply shows that the key is gone.
    Delete(String),
    Search,
    /// The reply shows nothing.
    Other,
}

/// What the requests that have been answered show of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Known {
    AtLeast(u64),
    Gone,
}

struct Call {
    question: Question,
    /// What was known of the keys in question when the call began.
    known: BTreeMap<String, Known>,
    answer: Arc<Mutex<Option<Option<BytesMut>>>>,
}

#[derive(Default)]
struct Searcher {
    known: BTreeMap<String, Known>,
    calls: Vec<Call>,
    created_count: u64,
    search_count: u64,
    last_refusal: Option<BytesMut>,
}

fn searches(world: &mut World) -> Result<(), String> {
    let mut searcher = Searcher::default();
    // Simulated nodes do not log their flags, and would take the cluster's default limit with the first definition.
    set_up(world, &format!("CONFIG SET maxmemory {LIMIT_BYTES} maxmemory-policy volatile-lru"))?;
    set_up(world, "FT.CREATE docs PREFIX 1 doc SCHEMA v NUMERIC")?;
    for _ in 0..LOAD_MS.get() {
        if world.chance.below(FAULT_GAP_MS) == 0 {
            faults::begin(world);
        }
        if world.chance.below(MOVE_GAP_MS) == 0 {
            move_slot(world);
        }
        searcher.check_answers()?;
        if world.chance.below(WRITE_GAP_MS) == 0 {
            searcher.use_key(world);
        }
        if world.chance.below(SEARCH_GAP_MS) == 0 {
            searcher.ask(world, Question::Search, SEARCH);
        }
        world.idle(1)?;
    }
    let fits = |seen: &Seen| seen.control.replicas.memory().used_bytes <= LIMIT_BYTES;
    if !world.idle_until(SETTLE_MS_MAX, |world| world.can_spare_one() && world.seen().iter().all(fits))? {
        return Err("the nodes do not recover, or stay above their memory limit".to_owned());
    }
    searcher.check_answers()?;
    searcher.compare_with_all_keys(world)?;
    let evicted =
        world.seen().iter().flat_map(|seen| &seen.groups).any(|group| group.keyspace().counters().evicted > 0);
    if evicted {
        world.count("searched cache that evicts");
    }
    (0..searcher.search_count).for_each(|_| world.count("answered search"));
    Ok(())
}

fn set_up(world: &mut World, request: &str) -> Result<(), String> {
    for node in (0..world.machines.len()).cycle().take(SET_UP_TRIES_MAX) {
        let reply = world.call(node, &words(request), 1000)?;
        // A retry may find that an earlier attempt has created the index.
        if reply.is_some_and(|reply| reply.starts_with(b"+OK") || reply.starts_with(b"-Index already exists")) {
            return Ok(());
        }
        world.idle(200)?;
    }
    Err(format!("{request} is not done"))
}

fn words(request: &str) -> Vec<&[u8]> {
    request.split(' ').map(str::as_bytes).collect()
}

fn move_slot(world: &mut World) {
    let slot = KeySlot::of_key(world.chance.below(TAG_COUNT).to_string().as_bytes()).slot();
    let node = world.chance.below(world.machines.len() as u64) as usize;
    let Some(shared) = world.machines[node].shared() else { return };
    let groups: Vec<_> = shared.local.control.replicas.topology().groups().keys().copied().collect();
    let to = groups[world.chance.below(groups.len() as u64) as usize];
    world.begin_move(node, slot, to);
    world.count("move");
}

impl Searcher {
    fn use_key(&mut self, world: &mut World) {
        let live = self.known.iter().filter(|(key, known)| **known != Known::Gone && !key.ends_with("counter"));
        let live: Vec<_> = live.map(|(key, _)| key).collect();
        let old = live.get(world.chance.below(live.len() as u64 + 1) as usize).map(|key| (*key).clone());
        let tag = world.chance.below(TAG_COUNT);
        let ms = 1 + world.chance.below(100);
        let (question, request) = match (world.chance.below(12), old) {
            (0..2, _) => (Question::Value(format!("doc{{{tag}}}counter")), format!("HINCRBY doc{{{tag}}}counter v 1")),
            (2..4, Some(key)) => (Question::Value(key.clone()), format!("HGET {key} v")),
            (4, Some(key)) => (Question::Delete(key.clone()), format!("DEL {key}")),
            (5, Some(key)) => (Question::Other, format!("PEXPIRE {key} {ms} LT")),
            (6, Some(key)) => (Question::Other, format!("HPEXPIRE {key} {ms} NX FIELDS 1 v")),
            (_, _) => {
                self.created_count += 1;
                let key = format!("doc{{{tag}}}{}", self.created_count);
                let padding = "p".repeat(PADDING_BYTES);
                // One request, so that every such key can be evicted.
                let script = "redis.call('HSET',KEYS[1],'v',1,'p',ARGV[1])return(redis.call('EXPIRE',KEYS[1],600))";
                (Question::Create(key.clone()), format!("EVAL {script} 1 {key} {padding}"))
            }
        };
        self.ask(world, question, &request);
    }

    /// A request with a key goes to the key's leader, and a search to any node.
    fn ask(&mut self, world: &mut World, question: Question, request: &str) {
        let key = request.split(' ').find(|word| word.starts_with("doc{"));
        let leader = key.and_then(|key| world.leader(world.owner(KeySlot::of_key(key.as_bytes()).slot())?));
        let node = leader.unwrap_or(world.chance.below(world.machines.len() as u64) as usize);
        let known = self.known.iter().filter(|(other, _)| key.is_none_or(|key| key == *other));
        let known = known.map(|(key, known)| (key.clone(), *known)).collect();
        self.calls.push(Call { question, known, answer: world.send(node, &words(request)) });
    }

    fn check_answers(&mut self) -> Result<(), String> {
        let answered: Vec<_> = self.calls.extract_if(.., |call| call.answer.lock().is_some()).collect();
        for Call { question, known, answer } in answered {
            let Some(reply) = answer.lock().take().flatten() else { continue };
            if reply.starts_with(b"-") {
                self.last_refusal = Some(reply);
                continue;
            }
            let reply = String::from_utf8_lossy(&reply).into_owned();
            let lines: Vec<&str> = reply.lines().collect();
            let seen = match question {
                Question::Create(key) => [(key, Known::AtLeast(1))].into(),
                Question::Delete(key) => [(key, Known::Gone)].into(),
                Question::Value(key) => {
                    let value = lines.last().and_then(|line| line.trim_start_matches(':').parse().ok());
                    [(key, value.map_or(Known::Gone, Known::AtLeast))].into()
                }
                Question::Search => {
                    self.search_count += 1;
                    let mut found = documents_in(&lines)?;
                    known.keys().for_each(|key| _ = found.entry(key.clone()).or_insert(Known::Gone));
                    found
                }
                Question::Other => BTreeMap::new(),
            };
            for (key, seen) in seen {
                if let Some(before) = known.get(&key).filter(|before| seen < **before) {
                    return Err(format!("{key}: searches and keys disagree: {seen:?} was seen after {before:?}"));
                }
                self.known.entry(key).and_modify(|known| *known = seen.max(*known)).or_insert(seen);
            }
        }
        Ok(())
    }

    /// Searches once more, and then reads every key that is known.
    fn compare_with_all_keys(&mut self, world: &mut World) -> Result<(), String> {
        let count_before = self.search_count;
        let until = world.now_ms + SETTLE_MS_MAX;
        while self.search_count == count_before {
            if world.now_ms > until {
                return Err(format!("no search is answered any more; the last refusal was {:?}", self.last_refusal));
            }
            self.ask(world, Question::Search, SEARCH);
            world.idle(300)?;
            self.check_answers()?;
        }
        for key in self.known.keys().cloned().collect::<Vec<_>>() {
            self.ask(world, Question::Value(key.clone()), &format!("HGET {key} v"));
        }
        world.idle(300)?;
        self.check_answers()
    }
}

/// The keys and values in the lines of a search's reply.
fn documents_in(lines: &[&str]) -> Result<BTreeMap<String, Known>, String> {
    let rows = lines.windows(6).filter(|row| row[0].starts_with("doc{"));
    let rows: Vec<_> = rows.filter_map(|row| Some((row[0].to_owned(), Known::AtLeast(row[5].parse().ok()?)))).collect();
    let found: BTreeMap<_, _> = rows.iter().cloned().collect();
    if found.len() != rows.len() || lines.get(1) != Some(&format!(":{}", rows.len()).as_str()) {
        return Err(format!("a search counts a key twice, or lacks its content: {lines:?}"));
    }
    Ok(found)
}
