//! One run: clients and slot moves on real nodes, a fault in each round, and the judgement of what the clients saw.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::aftermath;
use super::bank::ClientKind;
use super::clients::{CLIENTS, Clients, HotKeys, slot_of};
use super::history::{Call, Outcome};
use super::linearizable::{Checker, lost_write};
use super::members::Members;
use super::moves::{Mover, Moves};
use super::nodes::{FOUNDERS, Groups, Nodes};
use super::report::{Report, has_two_leaders};
use super::schedule::{Fault, SNAPSHOT_INSTALLED, Schedule};
use crate::harness::host::{Host, Stopwatch};
use crate::harness::random::Random;
use crate::harness::{holds_within, skip};

/// Before a fault, and after it, for clients to work in peace.
const CALM: Duration = Duration::from_millis(400);
/// For every client to be served again, once nothing is broken any more.
const HEAL_WAIT: Duration = Duration::from_secs(40);
/// For each key to have had two leaders. An election in a group that the key's slot comes to or leaves between two looks does not count.
const LEADERS_PATIENCE: Duration = Duration::from_secs(20);
/// A node that joins takes a quarter of all slots, before those that are moved by hand.
const MOVE_PATIENCE: Duration = Duration::from_secs(15);

/// What the nodes say of their slots and keys in the end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Aftermath {
    Checked,
    /// A Redis Cluster's replicas lag.
    Unknown,
}

pub struct Run {
    pub nodes: Nodes,
    clients: Clients,
    mover: Option<Mover>,
    members: Members,
    pub random: Random,
    pub report: Report,
    /// Of every key that was ever hot, with the fault of its time.
    checkers: HashMap<Arc<str>, (Fault, Checker)>,
    rounds: u64,
    /// As the last judgement was made.
    host: Host,
}

impl Run {
    pub fn new(nodes: Nodes, seed: u64) -> Self {
        let clients = Clients::start(nodes.all_addresses(), nodes.clients, seed, hot_keys(0));
        let random = Random::new(seed);
        let mut report = Report::default();
        report.has_plain_clients = nodes.clients == ClientKind::Plain;
        Self {
            nodes,
            clients,
            mover: None,
            members: Members::default(),
            random,
            report,
            checkers: HashMap::new(),
            rounds: 0,
            host: Host::look(),
        }
    }

    /// Strikes with faults for `seconds`, and panics if anything is wrong.
    pub fn prove(mut self, mut schedule: Schedule, groups: Groups, seed: u64, seconds: u64) {
        self.report.seconds = seconds;
        // § RedisRaft's first bugs showed in a healthy cluster: here not even a slot moves yet.
        self.round(Fault::Nothing);
        self.judge(Fault::Nothing);
        if groups == Groups::Several {
            self.start_moves(seed);
        }
        let until = Instant::now() + Duration::from_secs(seconds);
        let mut order = Random::new(seed);
        while (schedule.is_beginning() || Instant::now() < until || self.report.lacks_faults(&schedule.kinds))
            && self.report.violations.is_empty()
        {
            let fault = schedule.next(&mut order);
            // How often a round draws depends on how long it takes.
            self.random = Random::new(order.next());
            self.round(fault);
            self.change_every_leader();
            self.move_every_slot();
            self.judge(fault);
            self.change_members();
        }
        let report = self.finish(Aftermath::Checked);
        println!("{report}");
        let objections = report.objections();
        assert!(objections.is_empty(), "KVORUM_FAULT_SEED={seed}\n{}", objections.join("\n\n"));
    }

    /// From now on the slots of the hot keys move between groups.
    fn start_moves(&mut self, seed: u64) {
        self.mover = Some(Mover::start(self.nodes.all_addresses(), seed, &hot_keys(self.rounds)));
    }

    /// One fault, until all clients are served again.
    pub fn round(&mut self, fault: Fault) {
        std::thread::sleep(CALM);
        let leader = self.nodes.leader_of(&self.victim_key());
        let started = self.clients.now();
        fault.strike(&mut self.nodes, leader, &mut self.random);
        let undone = self.clients.now();
        self.nodes.wait_ready();
        self.wait_served(fault, undone);
        std::thread::sleep(CALM);
        let (started, lasted) = (started.as_secs_f64(), (undone - started).as_secs_f64());
        let healed = (self.clients.now() - undone - CALM).as_secs_f64();
        println!("{started:8.2} s: {fault:?} of node {leader} for {lasted:.2} s, healed in {healed:.2} s");
    }

    /// A key of the group whose leader the next fault strikes.
    pub fn victim_key(&self) -> Arc<str> {
        hot_keys(self.rounds).texts[0].clone()
    }

    fn wait_served(&mut self, fault: Fault, since: Duration) {
        let waited = Stopwatch::start();
        while !self.clients.unserved_since(since).is_empty() {
            if waited.is_over(HEAL_WAIT) {
                let unserved = self.clients.unserved_since(since);
                self.report
                    .troubles
                    .push(format!("{fault:?}: clients {unserved:?} of {CLIENTS} were not served again"));
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn change_members(&mut self) {
        let changed = self.members.step(&mut self.nodes);
        self.report.violations.extend(changed.err());
    }

    /// So that each key's life has one. On a starved machine a node may be asked to take over in vain.
    fn change_every_leader(&mut self) {
        let waited = Stopwatch::start();
        self.hand_leaderships_on();
        while self.mover.as_ref().is_some_and(|mover| !mover.unchanged().is_empty())
            && !waited.is_over(LEADERS_PATIENCE)
        {
            self.hand_leaderships_on();
        }
    }

    /// Whoever led a group, one of two nodes that take over one after the other is another.
    fn hand_leaderships_on(&mut self) {
        let first = self.random.below(FOUNDERS);
        let second = (first + 1 + self.random.below(FOUNDERS - 1)) % FOUNDERS;
        let mut takers = vec![first, second];
        // One of four nodes has no replica of a group: it may be one of these.
        if self.nodes.nodes.len() > FOUNDERS {
            takers.push(FOUNDERS - first - second);
        }
        for node in takers {
            self.nodes.take_leadership(node);
            std::thread::sleep(CALM);
        }
    }

    /// So that each key's life has a move, too. On a busy machine that may take long, and long histories cannot be judged.
    fn move_every_slot(&mut self) {
        let Some(mover) = &self.mover else { return };
        holds_within(MOVE_PATIENCE, || mover.unmoved() == 0);
        self.report.slots_unmoved += mover.unmoved();
    }

    /// Turns to other keys and checks those of this fault.
    pub fn judge(&mut self, fault: Fault) {
        self.rounds += 1;
        let keys = hot_keys(self.rounds);
        let unchanged = self.mover.as_ref().map(Mover::unchanged);
        let moves = self.mover.as_ref().map_or(Moves::default(), |mover| mover.turn_to(&keys));
        let calls = self.clients.rotate(keys);
        let has_changed_leader = |key: &str| match &unchanged {
            Some(unchanged) => !unchanged.contains(&slot_of(key)),
            None => fault == Fault::Nothing || has_two_leaders(&calls, key),
        };
        let before = std::mem::replace(&mut self.host, Host::look());
        self.report.add(fault, &calls, has_changed_leader, moves, self.host.stolen_percent(&before));
        self.report.add_parked(fault, self.nodes.longest_parked());
        for text in self.nodes.broken() {
            self.report.violations.push(format!("{fault:?}: {text}"));
        }
        let redirect = calls.iter().find_map(|(_, call)| match &call.outcome {
            Outcome::NotDone(error) => self.nodes.clients.check_error(error).err(),
            Outcome::Ok(_) | Outcome::Unknown(_) => None,
        });
        self.report.violations.extend(redirect.map(|text| format!("{fault:?}: {text}")));
        let mut by_key: BTreeMap<Arc<str>, Vec<Call>> = BTreeMap::new();
        calls.into_iter().for_each(|(key, call)| by_key.entry(key).or_default().push(call));
        for (key, calls) in by_key {
            let mut checker = Checker::default();
            match checker.follow(&calls) {
                Ok(()) => drop(self.checkers.insert(key, (fault, checker))),
                Err(failure) => {
                    self.report.add_failure(fault, &key, failure);
                    if let Some(failure) = lost_write(&calls) {
                        self.report.keys_with_loss += 1;
                        self.report.add_failure(fault, &format!("{key}, a write is lost"), failure);
                    }
                }
            }
        }
    }

    /// Reads and writes every key once more: what was acknowledged long ago is still there, and nothing is frozen.
    pub fn finish(mut self, aftermath: Aftermath) -> Report {
        let founders_alone = self.members.finish(&mut self.nodes);
        self.report.violations.extend(founders_alone.err());
        self.report.joined = self.members.joined;
        self.report.left = self.members.left;
        self.report.lost_bytes = self.nodes.lost_bytes;
        self.mover.take().into_iter().for_each(Mover::finish);
        if aftermath == Aftermath::Checked {
            self.report.violations.extend(aftermath::unfinished_move(&self.nodes));
        }
        let hot = (0..=self.rounds).map(hot_keys);
        self.report.snapshots =
            self.nodes.nodes.iter().map(|node| node.log().matches(SNAPSHOT_INSTALLED).count()).sum();
        let keys: BTreeSet<Arc<str>> = hot.flat_map(|keys| keys.all().cloned().collect::<Vec<_>>()).collect();
        for (key, call) in self.clients.finish(keys.iter().cloned()) {
            if call.client == CLIENTS && !matches!(call.outcome, Outcome::Ok(_)) {
                self.report.troubles.push(format!("{key} is not served in the end: {call}"));
            }
            // Calls on the last keys, which no fault met, have no checker, nor have those of keys that failed.
            let Some((fault, checker)) = self.checkers.get_mut(&key) else { continue };
            if let Err(failure) = checker.follow(&[call]) {
                self.report.add_failure(*fault, &format!("{key}, read at the end"), failure);
            }
        }
        if aftermath == Aftermath::Checked {
            self.report.violations.extend(aftermath::troubles(&self.nodes, &keys));
        }
        self.report
    }
}

/// Five keys: three of one group, whose leader is the victim, two of any.
fn hot_keys(round: u64) -> HotKeys {
    let name = |name: &str| Arc::from(format!("{name}{round}"));
    let victim = |name: &str| Arc::from(format!("{{victim{round}}}{name}"));
    let texts = vec![victim("text:a"), victim("text:b"), name("text:")];
    HotKeys { texts, counters: vec![victim("count"), name("count:")] }
}

pub fn seed() -> u64 {
    from_environment("KVORUM_FAULT_SEED").unwrap_or(1)
}

pub fn from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

/// Skips the kinds that this machine cannot cause. A run that somebody asked for as root is to leave out nothing.
pub fn possible_kinds(nodes: &Nodes, groups: Groups) -> Vec<Fault> {
    let chosen = chosen_kinds().into_iter().filter(|kind| groups == Groups::Several || !kind.needs_moves());
    let (kinds, left_out): (Vec<Fault>, Vec<Fault>) = chosen.partition(|kind| kind.lacks(nodes).is_none());
    for kind in &left_out {
        skip(kind.lacks(nodes).expect("it lacks something"));
    }
    let is_asked_for = from_environment("KVORUM_FAULT_SECONDS").is_some();
    let may_leave_out = !is_asked_for || !rustix::process::geteuid().is_root();
    assert!(left_out.is_empty() || may_leave_out, "a long run is to try everything, and {left_out:?} cannot be tried");
    kinds
}

fn chosen_kinds() -> Vec<Fault> {
    let Ok(names) = std::env::var("KVORUM_FAULT_KINDS") else { return Fault::ALL.to_vec() };
    let kind = |name: &str| {
        let found = Fault::ALL.into_iter().find(|kind| format!("{kind:?}") == name);
        found.unwrap_or_else(|| panic!("{name} is none of {:?}", Fault::ALL))
    };
    names.split(',').map(kind).collect()
}
