//! One client: it sends pipelines to Kvorum, and then what Kvorum has answered to the oracle.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::companion::Companion;
use super::families::Selection;
use super::journal::Journal;
use super::keys::{Keys, spans_key_slots};
use super::pipelines::{Generator, Purpose, Step, Unit, words};
use super::plan::{ClusterPlan, Habit};
use super::shared::Shared;
use super::site::metric_at;
use super::verdicts::{Entrance, Refusal, Verdict, difference, is_aborted, is_split, judge};
use super::wire::{End, Pace, Wire};
use crate::harness::host::VIOLATION;
use crate::harness::random_commands::reply::Reply;
use crate::harness::random_commands::template::Request;
use crate::harness::{Connection, LIMIT, encode, eventually, holds_within};

const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A node counts a closed client a moment after the client has noticed.
const COUNTER_WAIT: Duration = Duration::from_secs(3);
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
    entrance: Entrance,
    /// The client's node or proxy. A client that is redirected only asks it for the leaders.
    home: SocketAddr,
    /// What every connection sends first.
    greeting: Vec<Request>,
    wires: HashMap<SocketAddr, Wire<'a>>,
    oracle: Connection,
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
        let (plan, mut random) = (shared.plan, shared.plan.random(&format!("client {number}")));
        let proxy = shared.proxy.filter(|_| random.below(2) == 0);
        let entrance =
            if proxy.is_some() || plan.cluster.is_plain { Entrance::Forwarding } else { Entrance::Redirecting };
        let habits: Vec<Habit> = plan.load.habits.iter().copied().filter(|_| random.below(2) == 0).collect();
        let (protocol, database) = (random.pick(&["2", "3"]), random.pick(&["0", "0", "0", "3"]));
        let mut greeting = vec![words(&["HELLO", protocol]), words(&["SELECT", database])];

        let mut oracle = Connection::open_at(shared.oracle).expect("the oracle accepts");
        oracle.set_timeout(LIMIT);
        for request in &greeting {
            oracle.send(request).expect("the oracle reads");
            assert_ne!(Reply::read(oracle.reader()).kind, b'-');
        }
        if habits.contains(&Habit::ReadsAtReplicas) {
            greeting.push(words(&["READONLY"]));
        }
        if habits.contains(&Habit::Tracks) && protocol == "3" {
            greeting.push(words(&["CLIENT", "TRACKING", "ON"]));
        }

        let keys = Keys::draw(plan, selections, entrance == Entrance::Redirecting, &mut random);
        shared.keys.lock().extend(keys.sets.iter().map(|set| format!("{}|a", set.name)));
        let journals = keys.prefixes.iter().map(|_| Journal::default()).collect();
        let home = proxy.unwrap_or_else(|| random.pick(&shared.nodes));
        let generator = Generator::new(plan, keys, random);
        let unfilled_bytes = plan.memory.filled_bytes().unwrap_or(0) / 2 * 3;
        let (wires, last) = (HashMap::new(), (None, Vec::new()));
        Self {
            shared,
            generator,
            habits,
            entrance,
            home,
            greeting,
            wires,
            oracle,
            journals,
            number: 0,
            unfilled_bytes,
            last,
        }
    }

    /// Sends one pipeline.
    pub fn step(&mut self) {
        if self.generator.random.below(50) == 0 && Some(self.home) != self.shared.proxy {
            self.home = self.generator.random.pick(&self.shared.nodes);
        }
        let set = self.generator.random.below(self.generator.keys.sets.len());
        let Some((address, prefixes)) = self.route(self.generator.keys.sets[set].prefix) else {
            return std::thread::sleep(RETRY_PAUSE);
        };
        if let Some(filler) = self.generator.keys.sets[set].selection.filler {
            if self.unfilled_bytes > 0 {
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
        let mut triggers = self.last.1.iter().zip(verdicts).filter(|(unit, _)| unit.purpose == Purpose::Trigger);
        // Messages and invalidations can be lost in a fault.
        if let Some(companion) =
            companion.as_mut().filter(|_| triggers.all(|(_, verdict)| verdict == Verdict::Answered))
            && companion.finish(self.shared.plan.events.is_empty()) == Err(End::Closed)
        {
            self.check_closed(&companion.wire);
        }
    }

    /// Sends one pipeline to the oracle alone, while the cluster follows it.
    pub fn step_at_source(&mut self) {
        let set = self.generator.random.below(self.generator.keys.sets.len());
        if self.generator.keys.sets[set].selection.filler.is_some() {
            return std::thread::sleep(RETRY_PAUSE);
        }
        let mut units = self.draw_pipeline(set, &(0..self.journals.len()).collect::<Vec<_>>());
        units.retain(|unit| can_be_followed(unit, &self.shared.plan.cluster));
        self.last = (Some(self.shared.oracle), units);
        let steps: Vec<&Step> = self.last.1.iter().flat_map(|unit| &unit.steps).collect();
        for (step, reply) in steps.iter().zip(ask_oracle(&mut self.oracle, &steps)) {
            self.generator.note_reply(step, &reply);
        }
        for unit in &self.last.1 {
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
            let (address, _) = self.wait_for_route(self.generator.keys.sets[set].prefix);
            let units = self.generator.audit(set, &keys);
            self.run(address, units, Pace::default());
        }
        (0..self.journals.len()).for_each(|prefix| self.check_journal(prefix));
    }

    /// Where the client's last pipeline went, and its requests.
    pub fn last_pipeline(&self) -> (String, Vec<&Request>) {
        let (address, units) = &self.last;
        let greeting = self.greeting.iter().map(|request| request.join(&b' ').escape_ascii().to_string());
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
        if self.entrance == Entrance::Redirecting {
            // In cluster mode, KEYS covers only the groups that the node leads at that moment.
            units.retain(|unit| unit.steps[0].request[0] != b"KEYS");
        }
        let mut places: Vec<usize> =
            (0..generator.random.pick(&[0, 0, 0, 1, 3])).map(|_| generator.random.below(units.len() + 1)).collect();
        places.sort_unstable();
        for (earlier, place) in places.into_iter().enumerate() {
            self.number += 1;
            let (prefix, number) = (generator.random.pick(prefixes), self.number);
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
        let (random, mut pace) = (&mut self.generator.random, Pace::default());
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
        let (habit, prefix) = (random.pick(&self.habits), &self.generator.keys.prefixes[random.pick(prefixes)]);
        let address = if self.shared.plan.cluster.is_plain { random.pick(&self.shared.nodes) } else { address };
        self.number += 1;
        let mut wire = Wire::open(address, self.shared).ok()?;
        let (_, end) = wire.exchange(&[&self.greeting[1]], Pace::default());
        Companion::start(end.is_none().then_some(wire)?, habit, prefix.key(&format!("awaited{}", self.number)), random)
    }

    /// Where a pipeline with this prefix goes, and all prefixes that it may use there.
    fn route(&mut self, prefix: usize) -> Option<(SocketAddr, Vec<usize>)> {
        let prefixes = 0..self.journals.len();
        if self.entrance == Entrance::Forwarding {
            return Some((self.home, prefixes.collect()));
        }
        let ask = |prefix: usize| [words(&["CLUSTER", "HASHSLOT"]), vec![self.generator.keys.prefixes[prefix].key("")]];
        let requests: Vec<Request> = prefixes.clone().map(|prefix| ask(prefix).concat()).collect();
        let replies = self.exchange(self.home, &requests.iter().collect::<Vec<_>>(), Pace::default());
        let leader_of = |prefix: usize| str::from_utf8(&replies.get(prefix)?.items.last()?.text).ok()?.parse().ok();
        let leader: SocketAddr = leader_of(prefix)?;
        Some((leader, prefixes.filter(|other| leader_of(*other) == Some(leader)).collect()))
    }

    fn wait_for_route(&mut self, prefix: usize) -> (SocketAddr, Vec<usize>) {
        let (shared, mut route) = (self.shared, None);
        let is_found = || {
            route = self.route(prefix);
            route.is_some() || shared.has_failed()
        };
        eventually(LIMIT, || "a key's leader is known".to_owned(), is_found);
        route.unwrap_or((self.home, Vec::new()))
    }

    /// Returns the replies that came before the connection ended.
    fn exchange(&mut self, address: SocketAddr, requests: &[&Request], pace: Pace) -> Vec<Reply> {
        let Some(mut wire) = self.wires.remove(&address).or_else(|| self.connect(address)) else {
            std::thread::sleep(RETRY_PAUSE);
            return Vec::new();
        };
        let (replies, end) = wire.exchange(requests, pace);
        match end {
            None => drop(self.wires.insert(address, wire)),
            Some(End::Closed) => self.check_closed(&wire),
            Some(End::Left) => (),
        }
        replies
    }

    fn connect(&self, address: SocketAddr) -> Option<Wire<'a>> {
        let mut wire = Wire::open(address, self.shared).ok()?;
        let (replies, end) = wire.exchange(&self.greeting.iter().collect::<Vec<_>>(), Pace::default());
        (end.is_none() && replies.iter().all(|reply| reply.kind != b'-')).then_some(wire)
    }

    /// Without a fault, a node closes a client only for lack of memory: for the clients' buffers, or on a full node for
    /// the reply to a committed write. The node counts both.
    fn check_closed(&self, wire: &Wire<'_>) {
        let has_counted = |name| metric_at(wire.address, name).is_some_and(|count| count > 0);
        let is_explained = || {
            wire.is_disturbed()
                || self.shared.has_failed()
                || has_counted("kvorum_evicted_clients_total")
                || (self.shared.plan.memory.limit_mib.is_some() && has_counted("kvorum_unknown_outcomes_total"))
        };
        assert!(holds_within(COUNTER_WAIT, is_explained), "{VIOLATION}{} has closed a connection", wire.address);
    }

    /// Sends a pipeline and checks its replies. Returns each unit's verdict.
    fn run(&mut self, address: SocketAddr, units: Vec<Unit>, pace: Pace) -> Vec<Verdict> {
        if self.shared.has_failed() || (!self.wires.contains_key(&address) && !self.reconnect(address)) {
            return Vec::new();
        }
        self.last = (Some(address), units);
        let mut wire = self.wires.remove(&address).expect("the client is connected");
        let requests: Vec<&Request> =
            self.last.1.iter().flat_map(|unit| &unit.steps).map(|step| &step.request).collect();
        let (replies, end) = wire.exchange(&requests, pace);
        match end {
            None => drop(self.wires.insert(address, wire)),
            Some(End::Closed) => self.check_closed(&wire),
            Some(End::Left) => drop(wire),
        }
        self.settle(replies)
    }

    fn reconnect(&mut self, address: SocketAddr) -> bool {
        self.exchange(address, &[], Pace::default());
        self.wires.contains_key(&address)
    }

    /// Judges the replies to the last pipeline, and replaces the key sets whose contents have become uncertain.
    fn settle(&mut self, replies: Vec<Reply>) -> Vec<Verdict> {
        let (mut replies, mut verdicts) = (replies.into_iter(), Vec::new());
        let (mut uncertain, mut comparable) = (BTreeSet::new(), Vec::new());
        for unit in &self.last.1 {
            let own: Vec<Reply> = replies.by_ref().take(unit.steps.len()).collect();
            let verdict = judge(unit, &own, self.shared.plan, self.entrance);
            note_replies(&mut self.generator, unit, &own);
            note_in_journal(&mut self.journals, unit, verdict);
            let is_known =
                |set: &usize| self.generator.keys.sets[*set].selection.is_compared && !uncertain.contains(set);
            let is_compared =
                unit.sets.iter().all(is_known) && matches!(unit.purpose, Purpose::Commands | Purpose::Garbage);
            let (mut tally, count) = (self.shared.tally.lock(), unit.steps.len());
            match verdict {
                Verdict::Answered if is_compared => comparable.push((unit, own)),
                Verdict::Answered => tally.uncompared += count,
                Verdict::Unanswered => tally.unanswered += count,
                Verdict::Refused(refusal) | Verdict::PartlyRefused(refusal) => {
                    *tally.refused.entry(refusal.name()).or_default() += count;
                }
            }
            let is_mirrored = matches!(verdict, Verdict::Refused(_)) || (verdict == Verdict::Answered && is_compared);
            if !is_mirrored && unit.may_write() {
                uncertain.extend(&unit.sets);
            }
            verdicts.push(verdict);
        }
        uncertain.extend(compare(self.shared, &self.generator.keys, &mut self.oracle, comparable));
        uncertain.into_iter().for_each(|set| self.generator.keys.replace(set));
        verdicts
    }

    fn check_journal(&mut self, prefix: usize) {
        let key = self.generator.keys.prefixes[prefix].key("journal");
        let (request, mut list) = ([words(&["LRANGE"]), vec![key.clone()], words(&["0", "-1"])].concat(), None);
        let is_read = || {
            let (address, _) = self.wait_for_route(prefix);
            list = self.exchange(address, &[&request], Pace::default()).pop().filter(|reply| reply.kind == b'*');
            list.is_some() || self.shared.has_failed()
        };
        eventually(LIMIT, || "the journal is read".to_owned(), is_read);
        let Some(list) = list else { return };
        let number = |item: &Reply| String::from_utf8_lossy(&item.text).parse().expect("a journal holds numbers");
        if let Err(finding) = self.journals[prefix].check(&list.items.iter().map(number).collect::<Vec<u64>>()) {
            let can_be_evicted =
                self.shared.plan.memory.policy.as_ref().is_some_and(|name| name.starts_with("allkeys"));
            let is_evicted = can_be_evicted && self.shared.evictions.may_include(&[&key[..key.len() - 1]]);
            assert!(is_evicted && finding.ends_with("lost"), "{finding} in {}", key.escape_ascii());
        }
    }
}

/// Sends the units to the oracle, and compares the replies. Returns the key sets that differ for a documented reason.
fn compare(
    shared: &Shared<'_>,
    keys: &Keys,
    oracle: &mut Connection,
    units: Vec<(&Unit, Vec<Reply>)>,
) -> BTreeSet<usize> {
    let steps: Vec<&Step> = units.iter().flat_map(|(unit, _)| &unit.steps).collect();
    let (mut replies, mut differing) = (ask_oracle(oracle, &steps).into_iter(), BTreeSet::new());
    for (unit, mut ours) in units {
        let mut theirs: Vec<Reply> = replies.by_ref().take(ours.len()).collect();
        if unit.purpose == Purpose::Garbage || !differing.is_disjoint(&unit.sets) {
            differing.extend(&unit.sets);
            continue;
        }
        let Some(text) = difference(unit, &mut ours, &mut theirs) else {
            shared.tally.lock().compared += unit.steps.len();
            continue;
        };
        // A watch also ends when its group gets another leader or loses a slot.
        let cluster = &shared.plan.cluster;
        let has_lost_watch = is_aborted(unit, &ours) && (cluster.nodes > 1 || cluster.groups > 1);
        let names: Vec<&[u8]> = unit.sets.iter().map(|set| keys.sets[*set].name.as_bytes()).collect();
        let is_explained =
            has_lost_watch || (shared.plan.memory.policy.is_some() && shared.evictions.may_include(&names));
        assert!(is_explained, "{VIOLATION}the replies differ to {text}");
        differing.extend(&unit.sets);
    }
    differing
}

/// The oracle reads all requests before the client has read any reply.
fn ask_oracle(oracle: &mut Connection, steps: &[&Step]) -> Vec<Reply> {
    let requests: Vec<Vec<u8>> = steps.iter().map(|step| encode(&step.request)).collect();
    oracle.send_raw(&requests.concat()).expect("the oracle reads");
    steps.iter().map(|_| Reply::read(oracle.reader())).collect()
}

fn note_replies(generator: &mut Generator<'_>, unit: &Unit, replies: &[Reply]) {
    let (steps, replies) = match (unit.transaction_start(), replies.last()) {
        (Some(start), Some(results)) => (&unit.steps[start + 1..], &results.items[..]),
        _ => (&unit.steps[..], replies),
    };
    steps.iter().zip(replies).for_each(|(step, reply)| generator.note_reply(step, reply));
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
