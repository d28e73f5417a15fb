//! The subscribers that listen through a whole seed, under the default of `notify-keyspace-gaps`. Every seed has one to
//! numbered messages at each server and at the proxy. A seed with keyspace notifications adds one to all events at the
//! proxy and at each server in plain mode.
//!
//! § A subscriber that is open at the end has heard each acknowledged message and each event once. The witness keys
//! show that for their own events, and all such subscribers must agree on the events of the clients' keys. Before the
//! first fault, a subscriber is closed only for a reason that the manual gives.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::connections::COUNTER_WAIT;
use super::plan::{Event, SPREAD_PREFIX};
use super::shared::Shared;
use crate::harness::holds_within;
use crate::harness::host::VIOLATION;
use crate::harness::key_events::{Listener, Order, WitnessWriters, gap_count};
use crate::harness::messages::{MessageWitnesses, message_gap_count};

/// The witnesses take little of the nodes' time and memory.
const WRITER_PAUSE: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct Subscribers {
    listeners: Vec<Listener>,
    writers: Option<WitnessWriters>,
    messages: Option<MessageWitnesses>,
}

impl Subscribers {
    /// No client may write meanwhile, so that all subscribers are due the same events.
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
        let processes: Vec<SocketAddr> = shared.nodes.iter().chain(&shared.proxy).copied().collect();
        self.messages = Some(MessageWitnesses::start(&processes, WRITER_PAUSE));
        if shared.plan.has_notifications {
            let stems: BTreeSet<String> = shared.keys.lock().iter().map(stem_beside).collect();
            self.writers = Some(WitnessWriters::start(&addresses(shared), &Vec::from_iter(stems), WRITER_PAUSE));
        }
    }

    /// Forgets the subscribers that were closed, and fails if nothing explains that.
    pub fn check_closed(&mut self, shared: &Shared<'_>) {
        let closed = self.listeners.extract_if(.., |listener| !listener.is_open()).map(|listener| listener.address);
        for address in closed.chain(self.messages.iter().flat_map(MessageWitnesses::take_closed)) {
            check_closing(address, shared);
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
        let messages = self.messages.as_mut().expect("the witnesses have been started");
        messages.check();
        println!("the open subscribers have missed none of {} messages", messages.acknowledged_count());
        assert!(messages.acknowledged_count() > 0, "the witnesses have published nothing");
        self.check_closed(shared);
        let Some(mut writers) = self.writers.take() else { return };
        let moves_slots = shared.plan.events.iter().any(|event| matches!(event, Event::SlotMove | Event::SetGroups));
        let order = if moves_slots { Order::Any } else { Order::Kept };
        writers.check(&self.listeners, order);
        self.check_closed(shared);
        let event_count = self.listeners.first().map(Listener::event_count);
        let write_count = writers.acknowledged_count();
        println!(
            "{} open subscribers have heard {} events each, with {write_count} writes of the witnesses",
            self.listeners.len(),
            event_count.unwrap_or(0)
        );
        assert!(write_count > 0, "the witnesses have written nothing");
    }
}

/// Fails unless something explains why the process has closed a subscriber.
pub fn check_closing(address: SocketAddr, shared: &Shared<'_>) {
    // A full node may lack the memory to record events, to hold them back, or to queue its peers' records.
    let is_short_of_memory =
        || shared.plan.memory.limit_mib.is_some() && gap_count(address) + message_gap_count(address) > 0;
    let is_explained = || {
        shared.has_fault_since(0)
            || shared.closings.has_passed_output_limit(address)
            || is_short_of_memory()
            || shared.closings.explain(address, 0)
    };
    assert!(holds_within(COUNTER_WAIT, is_explained), "{VIOLATION}{address} has closed its subscriber");
}

/// The processes that promise every event. A server in cluster mode does not.
fn addresses(shared: &Shared<'_>) -> Vec<SocketAddr> {
    let servers = shared.nodes.iter().filter(|_| shared.plan.cluster.is_plain);
    servers.chain(&shared.proxy).copied().filter(|_| shared.plan.has_notifications).collect()
}
