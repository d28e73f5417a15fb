//! The whole cluster, its clients and its faults, stepped a millisecond at a time. `deeds.rs` has the actions on the
//! cluster, `sight.rs` the observations, and `ends.rs` and `invariants` the checks.

mod deeds;
mod ends;
mod sight;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{UnwindSafe, catch_unwind};
use std::sync::Once;

pub use deeds::Answer;
use kvorum_keyspace::draw_anew;
use kvorum_protocol::slot::{Slot, Spread};
use kvorum_raft::Fsync;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::random::simulated::{Chance, seed};

use crate::client::Clients;
use crate::forming::ROUND_MS;
use crate::history::Outcome;
use crate::invariants::{Acknowledged, Invariants, Seen};
use crate::late::OldMoves;
use crate::limit_scripts::draw_limit_bytes;
use crate::network::Network;
use crate::node::{DiskCopy, Machine, OUTDATED, REMOVED};
use crate::scenario::Scenario;

const CLIENTS: usize = 8;
/// Within this a cluster without faults serves.
const HEAL_MS_MAX: u64 = 60_000;
/// After a node has joined, for its last membership change to be committed.
const SETTLING_MS: u64 = 3000;
/// Written in the end: some of every group.
const GROUP_KEYS: usize = 8;

pub struct World {
    pub now_ms: u64,
    /// Steps fail from here on, so that no run is endless.
    pub end_ms: u64,
    pub chance: Chance,
    pub network: Network,
    pub machines: Vec<Machine>,
    pub clients: Clients,
    pub scenario: Scenario,
    pub old_moves: OldMoves,
    /// A machine and an earlier state of its disk, for a random fault to come.
    pub disk_copy: Option<(usize, DiskCopy)>,
    invariants: Invariants,
    acknowledged: Acknowledged,
    later: Vec<(u64, Later)>,
    joined_ms: u64,
    faults: SortedMap<&'static str, u64>,
}

/// What a fault leaves to be done.
pub enum Later {
    Kill(usize),
    /// The node that then leads the slot's group, if any, is killed and soon started again.
    CrashLeaderOf(Slot),
    Start(usize),
    Resume(usize),
    /// The disk has space again.
    EmptyDisk(usize),
    Cut(usize, usize),
    Mend,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub steps: u64,
    pub done: usize,
    pub refused: usize,
    pub unknown: usize,
    pub applied: u64,
    pub leaderships: usize,
    pub snapshots: u64,
    pub installs: u64,
    pub compared: u64,
    /// Of all that nodes told each other.
    pub sent_crc32: u32,
    pub faults: BTreeMap<String, u64>,
}

const RUN_MS_MAX: u64 = 3_600_000;
const TIME_IS_UP: &str = "the run has used up its time";

thread_local! {
    static PANICKED: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// tokio keeps a task's panic to itself; the world wants to know.
fn note_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICKED.set(Some(panic.to_string()));
            report(panic);
        }));
    });
}

/// One run: what the scenario does to the cluster, then nothing until all is well. Err is what did not hold.
pub fn run(number: u64, scenario: Scenario) -> Result<Report, String> {
    with_world(number, scenario, World::live)
}

/// A checksum of all that the nodes send each other in the first `ms` of a run.
pub fn trace_of_beginning(number: u64, scenario: Scenario, ms: u64) -> Result<u32, String> {
    with_world(number, scenario, |mut world| {
        let network = world.network.clone();
        world.end_ms = ms;
        world.live().err().filter(|error| !error.contains(TIME_IS_UP)).map_or(Ok(network.sent_crc32()), Err)
    })
}

fn with_world<T>(
    number: u64,
    scenario: Scenario,
    live: impl FnOnce(World) -> Result<T, String> + UnwindSafe,
) -> Result<T, String> {
    note_panics();
    PANICKED.set(None);
    seed(Some(number));
    draw_anew();
    Spread::isolate_thread();
    // A node that cannot start panics here, and not in a task.
    let lived = catch_unwind(|| live(World::new(number, scenario)));
    let outcome = lived.unwrap_or_else(|_| Err(PANICKED.take().unwrap_or_default()));
    // A script that has failed leaves its switches on.
    kvorum_runtime::clock::simulated::pause_behind_leases(0);
    kvorum_raft::set_interleaving(false);
    kvorum_group::set_probe(None);
    seed(None);
    kvorum_runtime::clock::simulated::set(None);
    outcome.map_err(|error| format!("seed {number}: {error}"))
}

impl World {
    pub fn new(number: u64, scenario: Scenario) -> Self {
        let network = Network::new(number ^ 0x5eed);
        let drift = |index: usize| if index == 0 { -scenario.slow_ms } else { index as i64 % 3 * 4 - 4 };
        let spills = scenario.spills || std::env::var_os("KVORUM_SIMULATION_COLD").is_some();
        let own = |index: usize| Scenario {
            spills: spills && index as u64 % 3 != number / 3 % 3,
            memory_limit: if scenario.draws_memory { draw_limit_bytes(number, index) } else { scenario.memory_limit },
            ..scenario
        };
        let machine = |index| Machine::new(index, own(index), network.clone(), drift(index));
        let machines: Vec<Machine> = (0..scenario.nodes + scenario.spares).map(machine).collect();
        Self {
            now_ms: 0,
            end_ms: RUN_MS_MAX,
            chance: Chance(number),
            network,
            machines,
            clients: Clients::new(CLIENTS, scenario.nodes, scenario.clients),
            scenario,
            old_moves: OldMoves::default(),
            disk_copy: None,
            invariants: Invariants::default(),
            acknowledged: Acknowledged::default(),
            later: Vec::new(),
            joined_ms: 0,
            faults: SortedMap::new(),
        }
    }

    fn live(mut self) -> Result<Report, String> {
        (0..self.scenario.nodes).for_each(|node| self.start(node));
        (self.scenario.found)(&mut self)?;
        (self.scenario.disturb)(&mut self)?;
        self.network.mend();
        self.network.repeat_no_more();
        let later = std::mem::take(&mut self.later);
        later.into_iter().for_each(|(_, event)| event.run(&mut self));
        self.until_well()?;
        while !self.clients.are_idle() {
            self.step(false)?;
        }
        self.until_moves_are_over()?;
        for key in self.clients.history.keys() {
            let last = self.read(&key)?;
            self.clients.history.check(&key, &last)?;
        }
        self.replicas_agree()?;
        (0..GROUP_KEYS).try_for_each(|key| self.ask(&[b"SET", format!("end{key}").as_bytes(), b""]).map(drop))?;
        let history = &self.clients.history;
        let repeated = self.network.repeated().into_iter().map(|(copied, count)| (copied.name(), count));
        self.faults.extend(repeated);
        Ok(Report {
            steps: self.now_ms,
            done: history.count(Outcome::Done),
            refused: history.count(Outcome::Refused),
            unknown: history.count(Outcome::Unknown),
            applied: self.invariants.applied(),
            leaderships: self.invariants.leaderships(),
            snapshots: self.invariants.snapshots(),
            installs: self.invariants.installs(),
            compared: self.invariants.compared(),
            sent_crc32: self.network.sent_crc32(),
            faults: self.faults.iter().map(|(fault, count)| ((*fault).to_owned(), *count)).collect(),
        })
    }

    /// `begin`: whether clients make new calls.
    pub fn step(&mut self, begin: bool) -> Result<(), String> {
        if self.now_ms >= self.end_ms {
            return Err(TIME_IS_UP.to_owned());
        }
        self.now_ms += 1;
        let due: Vec<usize> = (0..self.later.len()).rev().filter(|at| self.later[*at].0 <= self.now_ms).collect();
        for at in due {
            let (_, event) = self.later.remove(at);
            event.run(self);
        }
        self.network.advance(self.now_ms);
        for machine in &mut self.machines {
            machine.step(self.now_ms);
        }
        if self.now_ms.is_multiple_of(ROUND_MS) {
            (0..self.machines.len()).for_each(|node| self.form(node));
            (0..self.machines.len()).for_each(|node| self.inquire(node));
            (0..self.machines.len()).for_each(|node| self.ask_standing(node));
        }
        self.clients.step(&self.machines, self.now_ms, &mut self.chance, begin);
        if let Some(violation) = self.clients.violation.take() {
            return Err(violation);
        }
        if let Some(panic) = PANICKED.take() {
            return Err(format!("at {} ms: {panic}", self.now_ms));
        }
        self.end_failed().and_then(|()| self.look()).map_err(|error| format!("at {} ms: {error}", self.now_ms))
    }

    pub fn pass(&mut self, ms: u64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step(true))
    }

    /// Clients go on until `condition` holds; false if it does not within `ms_max`.
    pub fn pass_until(&mut self, ms_max: u64, condition: impl Fn(&Self) -> bool) -> Result<bool, String> {
        for _ in 0..ms_max {
            if condition(self) {
                return Ok(true);
            }
            self.step(true)?;
        }
        Ok(condition(self))
    }

    /// A node that stops by itself had a reason: its disk. What of the last writes is on it, nobody knows then.
    fn end_failed(&mut self) -> Result<(), String> {
        for node in 0..self.machines.len() {
            let Some(reason) = self.machines[node].failure() else { continue };
            if reason == REMOVED || reason.contains("no longer a member") {
                self.leave(node);
                continue;
            }
            if reason == OUTDATED {
                self.kill(node);
                self.later(1, 100, Later::Start(node));
                self.count("outdated node");
                continue;
            }
            if !self.machines[node].disk_fails {
                return Err(format!("node {node} cannot go on: {reason}"));
            }
            match self.scenario.fsync {
                Fsync::Always => self.lose_power(node),
                Fsync::EverySec | Fsync::No => {
                    // The node joins anew if the others have all the data. Otherwise its operator lets it continue,
                    // which loses nothing because only the process has ended.
                    self.machines[node].accept_loss = !self.can_spare_one();
                    self.kill(node);
                }
            }
            self.later(50, 1000, Later::Start(node));
        }
        Ok(())
    }

    /// Nodes that run, as they are looked at.
    pub fn seen(&self) -> Vec<Seen> {
        let see = |machine: &Machine| {
            let control = machine.shared()?.local.control.clone();
            let groups = control.replicas.groups();
            Some(Seen { node: machine.index, control, groups })
        };
        self.machines.iter().filter_map(see).collect()
    }

    /// No call is under way, and all logs are level.
    pub fn rest(&mut self) -> Result<(), String> {
        while !self.clients.are_idle() {
            self.step(false)?;
        }
        self.idle(500)
    }

    /// Without calls.
    pub fn idle(&mut self, ms: u64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step(false))
    }

    /// See `pass_until`, without calls.
    pub fn idle_until(&mut self, ms_max: u64, condition: impl Fn(&Self) -> bool) -> Result<bool, String> {
        for _ in 0..ms_max {
            if condition(self) {
                return Ok(true);
            }
            self.step(false)?;
        }
        Ok(condition(self))
    }

    /// What was acknowledged may be gone: from here on nothing of it is asked for.
    pub fn forget(&mut self) {
        // Nor what is answered only now.
        (0..self.machines.len()).for_each(|node| self.clients.disconnect(node, self.now_ms));
        self.clients.forget();
        self.invariants.forget();
        self.acknowledged = Acknowledged::default();
        self.old_moves = OldMoves::default();
    }

    /// Made so far on all nodes.
    pub fn snapshots(&self) -> u64 {
        self.invariants.snapshots()
    }

    /// Received so far by all nodes.
    pub fn installs(&self) -> u64 {
        self.invariants.installs()
    }

    pub fn at(&mut self, ms: u64, event: Later) {
        self.later.push((ms, event));
    }

    /// In `ms_min` ms, or so many more at most.
    pub fn later(&mut self, ms_min: u64, more_max: u64, event: Later) {
        let at = self.now_ms + ms_min + self.chance.below(more_max);
        self.at(at, event);
    }

    pub fn count(&mut self, fault: &'static str) {
        *self.faults.entry(fault).or_default() += 1;
    }
}

impl Later {
    fn run(self, world: &mut World) {
        match self {
            Self::Kill(node) => world.kill(node),
            Self::CrashLeaderOf(slot) => {
                let Some(node) = world.owner(slot).and_then(|group| world.leader(group)) else { return };
                world.kill(node);
                world.later(50, 500, Self::Start(node));
                world.count("kill");
            }
            Self::Start(node) => world.start(node),
            Self::Resume(node) => world.resume(node),
            Self::EmptyDisk(node) => world.machines[node].empty_disk(),
            Self::Cut(node, other) => world.cut_both_ways(node, other),
            Self::Mend => world.network.mend(),
        }
    }
}
