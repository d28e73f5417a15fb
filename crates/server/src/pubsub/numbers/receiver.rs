//! The receiving side: how far each peer's messages have arrived, and what a gap does. Hot path.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_config::KeyspaceGaps;
use kvorum_runtime::clock::{Boottime, until_tick};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::NodeId;

use crate::pubsub::feeds::Relay;
use crate::pubsub::messaging::Messaging;
use crate::pubsub::numbers::contact::{Contact, Sight};
use crate::pubsub::numbers::kept_waivers::KeptWaivers;
use crate::pubsub::numbers::records::{Receipt, Stamp, Tally, Waiver};

/// Beyond this, the sequence that was heard longest ago is forgotten. Its process has most likely ended.
const SEQUENCES_MAX: usize = 4096;

/// Owned by the task that takes in the peers' records.
#[derive(Debug, Default)]
pub struct ReceivedNumbers {
    sequences: SortedMap<u64, Position>,
    record_count: u64,
    waivers: KeptWaivers,
}

#[derive(Debug, Default)]
struct Position {
    number: u64,
    /// The value of `record_count` when the sequence was last heard.
    heard: u64,
}

impl ReceivedNumbers {
    /// § Call this before the message is delivered, so that no open subscriber gets a message from beyond a gap.
    pub fn take_message(&mut self, stamp: Stamp, messaging: &Messaging<'_>) {
        self.advance(stamp.number.saturating_sub(1), stamp, messaging);
    }

    pub fn take_tally(&mut self, Tally { from, stamp, previous }: Tally, messaging: &Messaging<'_>) {
        self.advance(previous, stamp, messaging);
        let control = &messaging.local.control;
        let receipt = Receipt { from: control.replicas.node(), sequence: stamp.sequence, number: stamp.number };
        // If the receipt is dropped, the peer sends another tally.
        control.peers.send_record(from, &[&receipt.encode()]);
    }

    pub fn take_receipt(&mut self, receipt: Receipt, messaging: &Messaging<'_>) {
        messaging.sent_numbers.take_receipt(receipt);
        self.waivers.take_receipt(receipt);
    }

    pub fn take_waiver(&mut self, waiver: Waiver, messaging: &Messaging<'_>) {
        self.waivers.keep(waiver, &messaging.local.control);
    }

    /// To be called about every [`Relay::INTERVAL`].
    pub fn pass_on_waivers(&mut self, reachable: &BTreeSet<NodeId>, messaging: &Messaging<'_>) {
        for tally in self.waivers.pass_on(reachable, &messaging.local.control) {
            self.advance(tally.previous, tally.stamp, messaging);
        }
    }

    /// The record with this stamp was sent behind the message with the number `previous`.
    fn advance(&mut self, previous: u64, stamp: Stamp, messaging: &Messaging<'_>) {
        self.record_count += 1;
        let position = self.sequences.entry(stamp.sequence).or_default();
        if position.number < previous {
            // Later subscribers have missed nothing. That spares those of a node that has just started.
            messaging.note_missed_messages(Duration::from_millis(stamp.idle_ms.into()), "some have not arrived");
        }
        *position = Position { number: position.number.max(stamp.number), heard: self.record_count };
        if self.sequences.len() > SEQUENCES_MAX {
            let oldest = self.sequences.values().map(|position| position.heard).min();
            self.sequences.retain(|_, position| Some(position.heard) != oldest);
        }
    }
}

impl Messaging<'_> {
    /// Notices when this node is out of touch, and sends the regular tallies. Runs until aborted.
    pub(crate) async fn watch_contact(&self) {
        let mut contact = Contact::default();
        let mut last_tick = Boottime::now();
        loop {
            let reachable = self.local.control.peers.reachable_with_proxies();
            let now = Boottime::now();
            if let Some((age, reason)) = contact.tick(&self.look(now.saturating_since(last_tick), &reachable)) {
                self.note_missed_messages(age, reason);
            }
            last_tick = now;
            self.send_tallies(&reachable);
            tokio::time::sleep(until_tick(Relay::INTERVAL)).await;
        }
    }

    /// This node may have missed messages, of which the last was published at least `age` ago.
    pub(crate) fn note_missed_messages(&self, age: Duration, reason: &str) {
        let clients = self.subscriptions.subscribers_for(age);
        if clients.is_empty() {
            return;
        }
        self.subscriptions.metrics.message_gaps.increment(1);
        let closed_count = match self.local.parameters.tunables().keyspace_gaps {
            KeyspaceGaps::Count => 0,
            KeyspaceGaps::Close => {
                clients.iter().for_each(|client| self.subscriptions.close(client));
                clients.len()
            }
        };
        tracing::warn!(reason, closed_count, "subscribers may have missed published messages");
    }

    fn look<'a>(&self, since_last_tick: Duration, reachable: &'a BTreeSet<NodeId>) -> Sight<'a> {
        let control = &self.local.control;
        let topology = control.replicas.topology();
        Sight {
            since_last_tick,
            servers: topology.nodes().keys().copied().collect(),
            reachable,
            misses_running_node: control.peers.misses_running_node(reachable),
            connect_count: control.peers.connect_count(),
        }
    }
}
