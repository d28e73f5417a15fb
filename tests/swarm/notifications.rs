//! What a seed with keyspace notifications adds: a subscriber to all events at the proxy and at each server in plain
//! mode, with `notify-keyspace-gaps close`.
//!
//! § A subscriber that is open at the end has heard each event once. The witness keys show that for their own events,
//! and all such subscribers must agree on the events of the clients' keys. Before the first fault, a subscriber is
//! closed only for a reason that the manual gives.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::connections::COUNTER_WAIT;
use super::plan::{Event, SPREAD_PREFIX};
use super::shared::Shared;
use crate::harness::host::VIOLATION;
use crate::harness::key_events::{Listener, Order, WitnessWriters, gap_count};
use crate::harness::{Connection, holds_within};

/// The witnesses take little of the nodes' time and memory.
const WRITER_PAUSE: Duration = Duration::from_millis(50);

/// Does nothing in a seed without notifications.
#[derive(Default)]
pub struct Subscribers {
    listeners: Vec<Listener>,
    writers: Option<WitnessWriters>,
}

impl Subscribers {
    /// Must precede the first write, so that all subscribers are due the same events.
    pub fn subscribe(&mut self, shared: &Shared<'_>) {
        self.listeners = addresses(shared).into_iter().map(Listener::start).collect();
    }

    /// The witness keys share the slots of the clients' keys, so that slot moves take them along.
    pub fn start_witnesses(&mut self, shared: &Shared<'_>) {
        let stem_beside = |key: &String| {
            let start = if key.starts_with(SPREAD_PREFIX) { SPREAD_PREFIX } else { "" };
            let tag = key.split(['{', '}']).nth(1).unwrap_or(key);
            format!("{start}heard:{{{tag}}}")
        };
        if shared.plan.has_notifications {
            let stems: BTreeSet<String> = shared.keys.lock().iter().map(stem_beside).collect();
            self.writers = Some(WitnessWriters::start(&addresses(shared), &Vec::from_iter(stems), WRITER_PAUSE));
        }
    }

    /// Forgets the subscribers that were closed, and fails if nothing explains that.
    pub fn check_closed(&mut self, shared: &Shared<'_>) {
        for Listener { address, .. } in self.listeners.extract_if(.., |listener| !listener.is_open()) {
            // A full node may lack the memory to record events, or to hold them back.
            let is_short_of_memory = || shared.plan.memory.limit_mib.is_some() && gap_count(address) > 0;
            let is_explained = || {
                shared.has_fault_since(0)
                    || has_passed_output_limit(address)
                    || is_short_of_memory()
                    || shared.explain_closing(address, 0)
            };
            assert!(holds_within(COUNTER_WAIT, is_explained), "{VIOLATION}{address} has closed its subscriber");
            println!("{address} has closed its subscriber");
        }
    }

    pub fn stop_witnesses(&mut self) {
        if let Some(writers) = &mut self.writers {
            writers.stop();
        }
    }

    /// No client may write meanwhile.
    pub fn check_heard(&mut self, shared: &Shared<'_>) {
        let Some(mut writers) = self.writers.take() else { return };
        let order = if shared.plan.events.contains(&Event::SlotMove) { Order::Any } else { Order::Kept };
        writers.check(&self.listeners, order);
        self.check_closed(shared);
        let (event_count, write_count) =
            (self.listeners.first().map(Listener::event_count), writers.acknowledged_count());
        println!(
            "{} open subscribers have heard {} events each, with {write_count} writes of the witnesses",
            self.listeners.len(),
            event_count.unwrap_or(0)
        );
        assert!(write_count > 0, "the witnesses have written nothing");
    }
}

/// The processes that promise every event. A server in cluster mode does not.
fn addresses(shared: &Shared<'_>) -> Vec<SocketAddr> {
    let servers = shared.nodes.iter().filter(|_| shared.plan.cluster.is_plain);
    servers.chain(&shared.proxy).copied().filter(|_| shared.plan.has_notifications).collect()
}

fn has_passed_output_limit(address: SocketAddr) -> bool {
    let Ok(stats) = Connection::open_at(address).and_then(|mut node| node.call(&["INFO", "stats"])) else {
        return false;
    };
    let stats = stats.text();
    let count = stats.lines().find_map(|line| line.strip_prefix("client_output_buffer_limit_disconnections:"));
    count.is_some_and(|count| count != "0")
}
