//! One client: what it sends next, and what it checks at the end.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::companion::Companion;
use super::connections::{Connections, RETRY_PAUSE};
use super::families::Selection;
use super::journal::Journal;
use super::keys::{Keys, spans_key_slots};
use super::mirror::{Mirror, Outcome};
use super::pipelines::Generator;
use super::plan::{ClusterPlan, Habit};
use super::protection::{CACHE_DATABASES, CacheList};
use super::shared::Shared;
use super::units::{Purpose, Step, Unit, words};
use super::verdicts::{Circumstances, Entrance, Refusal, Verdict, is_split, judge};
use super::wire::{End, Pace, Wire};
use crate::harness::random_commands::reply::Reply;
use crate::harness::random_commands::template::Request;
use crate::harness::{LIMIT, eventually};

/// One pipeline in so many reads the contents of a key set.
const AUDIT_ONE_IN: usize = 20;
const AUDITED_KEYS_MAX: usize = 30;
/// The most keys that one pipeline deletes beside its own work.
const GARBAGE_MAX: usize = 200;
/// What is added to a full cache between two pipelines on its hoard.
const REFILL_BYTES: usize = 2 << 20;

pub struct Client<'a> {
    shared: &'a Shared<'a>,
    generator: Generator<'a>,
    habits: Vec<Habit>,
    connections: Connections<'a>,
    mirror: Mirror<'a>,
    /// One for each prefix.
    journals: Vec<Journal>,
    /// The last number that was used for a journal or a companion.
    number: u64,
    /// For the client that fills the memory limit: what it adds before its next other pipeline, unless it is refused.
    unfilled_bytes: usize,
    last: (Option<SocketAddr>, Vec<Unit>),
}

impl<'a> Client<'a> {
    pub fn new(shared: &'a Shared<'a>, number: usize, selections: &[Selection]) -> Self {
        let plan = shared.plan;
        let mut random = shared.plan.random(&format!("client {number}"));
        let habits: Vec<Habit> = plan.load.habits.iter().copied().filter(|_| random.below(2) == 0).collect();
        let protocol = random.pick(&["2", "3"]);
        let mut database = random.pick(&[0, 0, 0, 3]);
        if plan.memory.cache_list == Some(CacheList::ByDatabase) {
            // The first client fills the nodes, so its database is cache.
            database = if number.is_multiple_of(2) { CACHE_DATABASES[0] } else { 0 };
        }
        let mut greeting = vec![words(&["HELLO", protocol]), words(&["SELECT", &database.to_string()])];
        let mirror = Mirror::connect(shared, &greeting);
        if habits.contains(&Habit::ReadsAtReplicas) {
            greeting.push(words(&["READONLY"]));
        }
        if habits.contains(&Habit::Tracks) && protocol == "3" {
            greeting.push(words(&["CLIENT", "TRACKING", "ON"]));
        }

        let connections = Connections::draw(shared, greeting, &mut random);

        let keys = Keys::draw(plan, selections, database, connections.entrance == Entrance::Redirecting, &mut random);
        shared.keys.lock().extend(keys.sets.iter().map(|set| format!("{}|a", set.name)));
        let journals = keys.prefixes.iter().map(|_| Journal::default()).collect();
        let generator = Generator::new(plan, keys, random);
        let unfilled_bytes = plan.memory.filled_bytes().unwrap_or(0) / 2 * 3;
        let last = (None, Vec::new());
        Self { shared, generator, habits, connections, mirror, journals, number: 0, unfilled_bytes, last }
    }

    /// Sends one pipeline.
    pub fn step(&mut self) {
        self.connections.perhaps_move(&mut self.generator.random);
        let set = self.generator.random.below(self.generator.keys.sets.len());
        let Some((address, prefixes)) =
            self.connections.route(&self.generator.keys, self.generator.keys.sets[set].prefix)
        else {
            return std::thread::sleep(RETRY_PAUSE);
        };
        if let Some(filler) = self.generator.keys.sets[set].selection.filler {
            if self.shared.awaits_deletion.load(SeqCst) {
                let units = self.generator.filling("DEL $key");
                self.run(address, units, Pace::default());
                self.unfilled_bytes = usize::MAX;
                return;
            }
            if self.unfilled_bytes > 0 || self.shared.awaits_eviction.load(SeqCst) {
                return self.fill(address, filler);
            }
            // The pipeline may remove much. A store says when it is full again, but a cache refuses nothing.
            let memory = &self.shared.plan.memory;
            self.unfilled_bytes = if memory.policy.is_some() { REFILL_BYTES } else { usize::MAX };
        }
        let mut units = self.draw_pipeline(set, &prefixes);
        let mut companion = self.start_companion(address, &prefixes);
        let mut earliest = 0;
        for request in companion.iter().flat_map(|companion| &companion.triggers) {
            earliest += self.generator.random.below(units.len() - earliest + 1) + 1;
            units.insert(earliest - 1, Unit::new(Purpose::Trigger, vec![Step::new(request.clone())]));
        }
        let pace = self.draw_pace();
        let verdicts = self.run(address, units, pace);
        if verdicts.is_empty() {
            return;
        }
        let mut triggers = self.last.1.iter().zip(verdicts).filter(|(unit, _)| unit.purpose == Purpose::Trigger);
        if let Some(companion) =
            companion.as_mut().filter(|_| triggers.all(|(_, verdict)| verdict == Verdict::Answered))
            && companion.finish(self.shared.plan.events.is_empty()) == Err(End::Closed)
        {
            self.connections.check_closed(&companion.wire);
        }
    }

    /// Sends one pipeline to the oracle alone, while the cluster follows it.
    pub fn step_at_source(&mut self) {
        let set = self.generator.random.below(self.generator.keys.sets.len());
        if self.generator.keys.sets[set].selection.filler.is_some() {
            return std::thread::sleep(RETRY_PAUSE);
        }
        let mut units = self.draw_pipeline(set, &(0..self.journals.len()).collect::<Vec<_>>());
        // Valkey 9.1.0 can stop reading a long pipeline after one of its commands has blocked.
        units.retain(|unit| can_be_followed(unit, &self.shared.plan.cluster) && !may_block(unit));
        self.last = (Some(self.shared.oracle), units);
        for (unit, replies) in self.last.1.iter().zip(self.mirror.ask(&self.last.1.iter().collect::<Vec<_>>())) {
            self.generator.note_replies(unit, &replies);
            note_in_journal(&mut self.journals, unit, Verdict::Answered);
        }
        // The cluster applies writes more slowly than Redis takes them.
        std::thread::sleep(Duration::from_micros(
            self.last.1.iter().map(Unit::request_bytes).sum::<usize>() as u64 / 2,
        ));
    }

    /// Redis replicates the progress of consumer groups only in part, as the manual says.
    pub fn note_cut_over(&mut self) {
        for set in 0..self.generator.keys.sets.len() {
            if self.generator.keys.sets[set].selection.family.name.contains("stream") {
                self.generator.keys.replace(set);
            }
        }
    }

    /// Compares all keys, and checks the journals.
    pub fn finish(&mut self) {
        for set in 0..self.generator.keys.sets.len() {
            let keys: Vec<Vec<u8>> = self.generator.keys.sets[set].used.iter().cloned().collect();
            let address = self.connections.wait_for_route(&self.generator.keys, self.generator.keys.sets[set].prefix);
            let units = self.generator.audit(set, &keys);
            self.run(address, units, Pace::default());
        }
        (0..self.journals.len()).for_each(|prefix| self.check_journal(prefix));
    }

    /// Where the client's last pipeline went, and its requests.
    pub fn last_pipeline(&self) -> (String, Vec<&Request>) {
        let (address, units) = &self.last;
        let greeting = self.connections.greeting.iter().map(|request| request.join(&b' ').escape_ascii().to_string());
        let about = format!("at {address:?}, after {:?}, {:?}", greeting.collect::<Vec<_>>(), self.habits);
        (about, units.iter().flat_map(|unit| &unit.steps).map(|step| &step.request).collect())
    }

    fn fill(&mut self, address: SocketAddr, filler: &'static str) {
        let units = self.generator.filling(filler);
        let bytes: usize = units.iter().map(Unit::request_bytes).sum();
        let is_refused = self.run(address, units, Pace::default()).contains(&Verdict::Refused(Refusal::Memory));
        self.unfilled_bytes = if is_refused { 0 } else { self.unfilled_bytes.saturating_sub(bytes) };
        if self.unfilled_bytes == 0 {
            self.shared.is_filled.store(true, SeqCst);
        }
    }

    fn draw_pipeline(&mut self, set: usize, prefixes: &[usize]) -> Vec<Unit> {
        let generator = &mut self.generator;
        let mut units = if generator.random.below(AUDIT_ONE_IN) == 0 {
            let used: Vec<&Vec<u8>> = generator.keys.sets[set].used.iter().collect();
            let skipped = generator.random.below(used.len().saturating_sub(AUDITED_KEYS_MAX) + 1);
            let keys: Vec<Vec<u8>> = used.into_iter().skip(skipped).take(AUDITED_KEYS_MAX).cloned().collect();
            generator.audit(set, &keys)
        } else {
            generator.pipeline(prefixes)
        };
        if self.connections.entrance == Entrance::Redirecting {
            // In cluster mode, KEYS covers only the groups that the node leads at that moment.
            units.retain(|unit| unit.steps[0].request[0] != b"KEYS");
        }
        let mut places: Vec<usize> =
            (0..generator.random.pick(&[0, 0, 0, 1, 3])).map(|_| generator.random.below(units.len() + 1)).collect();
        places.sort_unstable();
        for (earlier, place) in places.into_iter().enumerate() {
            self.number += 1;
            let prefix = generator.random.pick(prefixes);
            let number = self.number;
            let key = generator.keys.prefixes[prefix].key("journal");
            let request = vec![b"RPUSH".to_vec(), key.clone(), number.to_string().into_bytes()];
            units.insert(place + earlier, generator.in_any_form(Purpose::Journal { prefix, number }, request, &key));
        }
        let garbage = &mut generator.keys.prefixes[generator.keys.sets[set].prefix].garbage;
        let deletions = garbage.drain(garbage.len().saturating_sub(GARBAGE_MAX)..);
        units.extend(deletions.map(|key| Unit::new(Purpose::Garbage, vec![Step::new(vec![b"UNLINK".to_vec(), key])])));
        units
    }

    fn draw_pace(&mut self) -> Pace {
        let random = &mut self.generator.random;
        let mut pace = Pace::default();
        if self.habits.contains(&Habit::ReadsSlowly) && random.below(8) == 0 {
            pace.deaf = Duration::from_millis(random.pick(&[0, 50, 400, 2000]));
            pace.slow = Duration::from_millis(random.pick(&[0, 300, 2000]));
        }
        if self.habits.contains(&Habit::Leaves) && random.below(12) == 0 {
            pace.leave_after_bytes = Some(random.pick(&[0, 3, 500, 70_000, 700_000]));
        }
        if random.below(6) == 0 {
            pace.piece_bytes = Some(random.pick(&[700, 5000, 70_000]));
        }
        pace
    }

    fn start_companion(&mut self, address: SocketAddr, prefixes: &[usize]) -> Option<Companion<'a>> {
        if self.habits.is_empty() || self.generator.random.below(4) > 0 {
            return None;
        }
        let random = &mut self.generator.random;
        let habit = random.pick(&self.habits);
        let prefix = &self.generator.keys.prefixes[random.pick(prefixes)];
        let address = if self.shared.plan.cluster.is_plain { random.pick(&self.shared.nodes) } else { address };
        self.number += 1;
        let mut wire = Wire::open(address, self.shared).ok()?;
        let (_, end) = wire.exchange(&[&self.connections.greeting[1]], Pace::default());
        Companion::start(end.is_none().then_some(wire)?, habit, prefix.key(&format!("awaited{}", self.number)), random)
    }

    /// Sends a pipeline and checks its replies. Returns each unit's verdict, or none if nothing could be sent.
    fn run(&mut self, address: SocketAddr, units: Vec<Unit>, pace: Pace) -> Vec<Verdict> {
        if !self.connections.connect(address) {
            return Vec::new();
        }
        self.last = (Some(address), units);
        let requests: Vec<&Request> =
            self.last.1.iter().flat_map(|unit| &unit.steps).map(|step| &step.request).collect();
        let mark = self.shared.fault_mark();
        let mut replies = self.connections.exchange(address, &requests, pace).into_iter();
        let plan = self.shared.plan;
        let entrance = self.connections.entrance;
        let circumstances = Circumstances { plan, entrance, has_fault: self.shared.has_fault_since(mark) };
        let mut outcomes = Vec::new();
        for unit in &self.last.1 {
            let replies: Vec<Reply> = replies.by_ref().take(unit.steps.len()).collect();
            let verdict = judge(unit, &replies, circumstances);
            self.generator.note_replies(unit, &replies);
            note_in_journal(&mut self.journals, unit, verdict);
            outcomes.push(Outcome { unit, verdict, replies });
        }
        let verdicts = outcomes.iter().map(|outcome| outcome.verdict).collect();
        for set in self.mirror.repeat(outcomes, &self.generator.keys) {
            self.generator.keys.replace(set);
        }
        verdicts
    }

    fn check_journal(&mut self, prefix: usize) {
        let key = self.generator.keys.prefixes[prefix].key("journal");
        let request = [words(&["LRANGE"]), vec![key.clone()], words(&["0", "-1"])].concat();
        let mut list = None;
        let is_read = || {
            let address = self.connections.wait_for_route(&self.generator.keys, prefix);
            list = self
                .connections
                .exchange(address, &[&request], Pace::default())
                .pop()
                .filter(|reply| reply.kind == b'*');
            list.is_some() || self.shared.has_failed()
        };
        eventually(LIMIT, || "the journal is read".to_owned(), is_read);
        let Some(list) = list else { return };
        let number = |item: &Reply| String::from_utf8_lossy(&item.text).parse().expect("a journal holds numbers");
        if let Err(finding) = self.journals[prefix].check(&list.items.iter().map(number).collect::<Vec<u64>>()) {
            let can_be_evicted = !self.generator.keys.prefixes[prefix].is_protected
                && self.shared.plan.memory.policy.as_ref().is_some_and(|name| name.starts_with("allkeys"));
            let is_evicted = can_be_evicted && self.shared.evictions.may_include(&[&key[..key.len() - 1]]);
            assert!(is_evicted && finding.ends_with("lost"), "{finding} in {}", key.escape_ascii());
        }
    }
}

fn note_in_journal(journals: &mut [Journal], unit: &Unit, verdict: Verdict) {
    let Purpose::Journal { prefix, number } = unit.purpose else { return };
    match verdict {
        Verdict::Answered => journals[prefix].acknowledged.push(number),
        Verdict::Unanswered | Verdict::PartlyRefused(_) => drop(journals[prefix].unknown.insert(number)),
        Verdict::Refused(_) => (),
    }
}

/// False for the writes that stop a link or leave a difference, by docs/operate/migrating.md.
fn can_be_followed(unit: &Unit, cluster: &ClusterPlan) -> bool {
    let has_word = |word: &[u8]| unit.steps.iter().any(|step| step.request.iter().any(|other| other == word));
    let is_divisible = unit.steps.iter().all(|step| !spans_key_slots(cluster, &step.keys) || is_split(step));
    is_divisible && !has_word(b"FAIL") && !has_word(b"VADD")
}

/// The templates with several requests push an element before they wait for one.
fn may_block(unit: &Unit) -> bool {
    matches!(&unit.steps[..], [step] if step.request.iter().any(|word| word == b"BLPOP" || word == b"BLOCK"))
}
