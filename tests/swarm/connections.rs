//! Where a client's pipelines go, and its connections to those places.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::keys::{Keys, Prefix};
use super::shared::Shared;
use super::units::words;
use super::verdicts::Entrance;
use super::wire::{End, Pace, Wire};
use crate::harness::host::VIOLATION;
use crate::harness::metrics::metric_at;
use crate::harness::random::Random;
use crate::harness::random_commands::reply::Reply;
use crate::harness::random_commands::template::Request;
use crate::harness::{LIMIT, eventually, holds_within};

pub const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A node counts a closed client a moment after the client has noticed.
pub const COUNTER_WAIT: Duration = Duration::from_secs(3);
/// A client of the nodes goes to another one before one pipeline in so many.
const MOVE_ONE_IN: usize = 50;

pub struct Connections<'a> {
    shared: &'a Shared<'a>,
    pub entrance: Entrance,
    /// The client's node or proxy. A client that is redirected only asks it for the leaders.
    home: SocketAddr,
    /// What every connection sends first.
    pub greeting: Vec<Request>,
    wires: HashMap<SocketAddr, Wire<'a>>,
}

impl<'a> Connections<'a> {
    pub fn draw(shared: &'a Shared<'a>, greeting: Vec<Request>, random: &mut Random) -> Self {
        let proxy = shared.proxy.filter(|_| random.below(2) == 0);
        let is_forwarded = proxy.is_some() || shared.plan.cluster.is_plain;
        let entrance = if is_forwarded { Entrance::Forwarding } else { Entrance::Redirecting };
        let home = proxy.unwrap_or_else(|| random.pick(&shared.nodes));
        Self { shared, entrance, home, greeting, wires: HashMap::new() }
    }

    pub fn perhaps_move(&mut self, random: &mut Random) {
        if random.below(MOVE_ONE_IN) == 0 && Some(self.home) != self.shared.proxy {
            self.home = random.pick(&self.shared.nodes);
        }
    }

    /// Where a pipeline with this prefix goes, and all prefixes that it may use there.
    pub fn route(&mut self, keys: &Keys, prefix: usize) -> Option<(SocketAddr, Vec<usize>)> {
        let prefixes = 0..keys.prefixes.len();
        if self.entrance == Entrance::Forwarding {
            return Some((self.home, prefixes.collect()));
        }
        let question = |prefix: &Prefix| [words(&["CLUSTER", "HASHSLOT"]), vec![prefix.key("")]].concat();
        let requests: Vec<Request> = keys.prefixes.iter().map(question).collect();
        let replies = self.exchange(self.home, &requests.iter().collect::<Vec<_>>(), Pace::default());
        let leader_of = |prefix: usize| str::from_utf8(&replies.get(prefix)?.items.last()?.text).ok()?.parse().ok();
        let leader: SocketAddr = leader_of(prefix)?;
        Some((leader, prefixes.filter(|other| leader_of(*other) == Some(leader)).collect()))
    }

    pub fn wait_for_route(&mut self, keys: &Keys, prefix: usize) -> SocketAddr {
        let shared = self.shared;
        let mut route = None;
        let is_found = || {
            route = self.route(keys, prefix);
            route.is_some() || shared.has_failed()
        };
        eventually(LIMIT, || "a key's leader is known".to_owned(), is_found);
        route.map_or(self.home, |(address, _)| address)
    }

    /// Returns whether there is a connection now. Pauses if there is none.
    pub fn connect(&mut self, address: SocketAddr) -> bool {
        if !self.wires.contains_key(&address) {
            match self.greet(address) {
                Some(wire) => drop(self.wires.insert(address, wire)),
                None => std::thread::sleep(RETRY_PAUSE),
            }
        }
        self.wires.contains_key(&address) && !self.shared.has_failed()
    }

    /// Returns the replies that came before the connection ended.
    pub fn exchange(&mut self, address: SocketAddr, requests: &[&Request], pace: Pace) -> Vec<Reply> {
        self.connect(address);
        let Some(mut wire) = self.wires.remove(&address) else { return Vec::new() };
        let (replies, end) = wire.exchange(requests, pace);
        match end {
            None => drop(self.wires.insert(address, wire)),
            Some(End::Closed) => self.check_closed(&wire),
            Some(End::Left) => (),
        }
        replies
    }

    /// Without a fault, a node closes a client only for lack of memory: for the clients' buffers, or on a full node for
    /// the reply to a committed write, or for the invalidations that a client has not read. The node counts the first
    /// two, and logs the last.
    pub fn check_closed(&self, wire: &Wire<'_>) {
        let is_full = self.shared.plan.memory.limit_mib.is_some();
        let is_counted = || {
            let unknown = if is_full { metric_at(wire.address, "kvorum_unknown_outcomes_total") } else { None };
            self.shared.closings.explain(wire.address, unknown.unwrap_or(0))
        };
        // A node that has been removed closes its clients.
        let is_visitor = !self.shared.nodes.iter().chain(&self.shared.proxy).any(|own| *own == wire.address);
        let has_overflowed = || is_full && self.shared.closings.has_overflowed(wire.address, wire.own_address);
        let is_explained =
            || is_visitor || wire.is_disturbed() || self.shared.has_failed() || has_overflowed() || is_counted();
        assert!(holds_within(COUNTER_WAIT, is_explained), "{VIOLATION}{} has closed a connection", wire.address);
    }

    fn greet(&self, address: SocketAddr) -> Option<Wire<'a>> {
        let mut wire = Wire::open(address, self.shared).ok()?;
        let (replies, end) = wire.exchange(&self.greeting.iter().collect::<Vec<_>>(), Pace::default());
        (end.is_none() && replies.iter().all(|reply| reply.kind != b'-')).then_some(wire)
    }
}
