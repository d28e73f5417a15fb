//! One run of the bank's workloads on real nodes: transactions, scripts and blocking consumers, through faults.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::aftermath;
use super::bank::{Answer, Bank, CLIENT_ROLES, ClientKind, Request, Role};
use super::clients::HotKeys;
use super::moves::Mover;
use super::nodes::{Groups, Layout, Nodes};
use super::run::{possible_kinds, seed};
use super::schedule::{Fault, Schedule};
use crate::harness::host::VIOLATION;
use crate::harness::random::Random;
use crate::harness::{Connection, Reply, encode, eventually};

/// With several groups all keys have this hash tag, and its slot keeps moving.
const TAG: &str = "{bank}";
/// For every workload to succeed again, once nothing is broken any more.
const HEAL_WAIT: Duration = Duration::from_secs(60);
const PAUSE_MS_MAX: usize = 12;
/// Now and then a client waits between WATCH and EXEC, so that elections and moves fall in between.
const LINGER_ONE_IN: usize = 16;
const LINGER_MS_MAX: usize = 800;
/// Some clients give up early and make outcomes unknown; the others wait for the answer.
const TIMEOUTS: [Duration; 2] = [Duration::from_millis(1_500), Duration::from_millis(7_000)];
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);

struct Shared {
    nodes: Vec<SocketAddr>,
    clients: ClientKind,
    stop: AtomicBool,
    bank: Mutex<Bank>,
    violation: Mutex<Option<String>>,
}

/// Ends the clients when it is dropped, also by a panic.
struct Stop<'a>(&'a AtomicBool);

/// Strikes with the faults of `first`, and then with drawn ones: at least one, and more until `seconds` are over.
pub fn prove(layout: Layout, first: &[Fault], seconds: u64) {
    let mut nodes = Nodes::kvorum_as(layout);
    let seed = seed();
    println!("replay: KVORUM_FAULT_SEED={seed}");
    let schedule = Schedule::new(possible_kinds(&nodes, layout.groups)).beginning_with(first);
    if layout.groups == Groups::One {
        run(&mut nodes, "", schedule, seed, seconds);
    } else {
        let keys = HotKeys { texts: vec![Arc::from(TAG)], counters: Vec::new() };
        let mover = Mover::start(nodes.addresses(), seed, &keys);
        run(&mut nodes, TAG, schedule, seed, seconds);
        let unmoved = mover.unmoved();
        mover.finish();
        assert_eq!(unmoved, 0, "the slot has never moved");
    }
    check_replicas(&nodes);
}

fn run(nodes: &mut Nodes, tag: &'static str, mut schedule: Schedule, seed: u64, seconds: u64) {
    let stop = AtomicBool::new(false);
    let bank = Mutex::new(Bank::new(tag, nodes.clients));
    let violation = Mutex::new(None);
    let shared = &Shared { nodes: nodes.addresses(), clients: nodes.clients, stop, bank, violation };
    std::thread::scope(|scope| {
        let _stop = Stop(&shared.stop);
        for (number, role) in CLIENT_ROLES.into_iter().enumerate() {
            let random = Random::new(seed ^ (number as u64 + 1) << 32);
            scope.spawn(move || shared.run_client(number, role, random));
        }
        shared.await_successes(nodes, Fault::Nothing);
        let until = Instant::now() + Duration::from_secs(seconds);
        let mut order = Random::new(seed);
        let mut has_drawn = false;
        while !has_drawn || Instant::now() < until {
            has_drawn = !schedule.is_beginning();
            let fault = schedule.next(&mut order);
            let leader = nodes.leader_of(&format!("{tag}counter"));
            println!("{fault:?} of node {leader}");
            fault.strike(nodes, leader, &mut Random::new(order.next()));
            nodes.wait_ready();
            shared.await_successes(nodes, fault);
        }
    });
    shared.audit();
}

fn check_replicas(nodes: &Nodes) {
    assert_eq!(aftermath::unfinished_move(nodes).or_else(|| aftermath::unequal_replicas(nodes)), None, "{VIOLATION}");
}

impl Shared {
    fn bank(&self) -> MutexGuard<'_, Bank> {
        self.bank.lock().expect("no panic under the lock")
    }

    fn violation(&self) -> MutexGuard<'_, Option<String>> {
        self.violation.lock().expect("no panic under the lock")
    }

    fn await_successes(&self, nodes: &mut Nodes, fault: Fault) {
        let broken = nodes.broken();
        assert!(broken.is_empty(), "{VIOLATION}{fault:?}: {}", broken.join("\n"));
        self.bank().forget_successes();
        eventually(
            HEAL_WAIT,
            || format!("after {fault:?} these succeed: {:?}", self.bank().lacking()),
            || self.violation().is_some() || self.bank().lacking().is_empty(),
        );
        let violation = self.violation().clone();
        assert_eq!(violation, None, "{VIOLATION}{fault:?}");
    }

    fn audit(&self) {
        let request = self.bank().audit();
        let mut found = None;
        let read = |node: &SocketAddr| {
            exchange(&mut Connection::open_at(*node).ok()?, &request).into_iter().nth(request.commands.len() - 1)?.ok()
        };
        eventually(
            HEAL_WAIT,
            || "all keys are read".to_owned(),
            || {
                found = self.nodes.iter().find_map(read);
                found.is_some()
            },
        );
        let violation = self.violation().take().or(self.bank().check(&found.expect("found")).err());
        assert_eq!(violation, None, "{VIOLATION}");
    }

    /// After any error a cluster client connects anew: to the node that a redirect names, or else to any. A plain
    /// client stays at its node, and keeps its connection as long as it gets replies.
    fn run_client(&self, number: usize, role: Role, mut random: Random) {
        let mut named = None;
        while !self.stop.load(Ordering::Relaxed) {
            let node = named.take().unwrap_or_else(|| {
                std::thread::sleep(RECONNECT_PAUSE);
                match self.clients {
                    ClientKind::Cluster => self.nodes[random.below(self.nodes.len())],
                    ClientKind::Plain => self.nodes[number % self.nodes.len()],
                }
            });
            if let Ok(mut connection) = Connection::open_at(node) {
                connection.set_timeout(TIMEOUTS[number % TIMEOUTS.len()]);
                named = self.use_connection(role, &mut connection, &mut random);
            }
        }
    }

    /// Sends requests until one fails. Returns the node that a redirect names.
    fn use_connection(&self, role: Role, connection: &mut Connection, random: &mut Random) -> Option<SocketAddr> {
        let mut watched = None;
        while !self.stop.load(Ordering::Relaxed) {
            let lingers = watched.is_some() && random.below(LINGER_ONE_IN) == 0;
            let pause_ms = random.below(if lingers { LINGER_MS_MAX } else { PAUSE_MS_MAX });
            std::thread::sleep(Duration::from_millis(pause_ms as u64));
            let request = watched.take().unwrap_or_else(|| self.bank().draw(role, &mut |limit| random.below(limit)));
            let answers = exchange(connection, &request);
            let is_complete = answers.len() == request.commands.len();
            let entered = self.bank().enter(request, &answers);
            match entered {
                Ok(next) => watched = next,
                Err(violation) => drop(self.violation().get_or_insert(violation)),
            }
            let error =
                answers.iter().find_map(|answer| answer.as_ref().err()).filter(|_| self.clients == ClientKind::Cluster);
            if error.is_some() || !is_complete {
                return error?.strip_prefix("MOVED ")?.split(' ').nth(1)?.parse().ok();
            }
        }
        None
    }
}

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The answers that arrive before the connection fails.
fn exchange(connection: &mut Connection, request: &Request) -> Vec<Answer> {
    let bytes: Vec<u8> = request.commands.iter().flat_map(|words| encode(words)).collect();
    if connection.send_raw(&bytes).is_err() {
        return Vec::new();
    }
    let answer = |reply| match reply {
        Reply::Error(error) => Err(error),
        Reply::Null => Ok(Vec::new()),
        Reply::Simple(_) | Reply::Integer(_) | Reply::Bulk(_) | Reply::Array(_) => Ok(words_of(&reply)),
    };
    request.commands.iter().map_while(|_| connection.receive().ok()).map(answer).collect()
}

fn words_of(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Array(items) => items.iter().flat_map(words_of).collect(),
        Reply::Null => vec![String::new()],
        Reply::Simple(_) | Reply::Error(_) | Reply::Integer(_) | Reply::Bulk(_) => vec![reply.text()],
    }
}
