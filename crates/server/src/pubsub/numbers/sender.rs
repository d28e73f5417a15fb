//! The publishing side: numbering messages, sending tallies, and waiting for receipts. Hot path.
//!
//! § Records are queued under the lock that gives out the numbers, so that they leave in the order of those numbers.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_control::plane::ControlPlane;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_runtime::feature::Feature;
use kvorum_runtime::random;
use kvorum_topology::NodeId;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::watch;

use crate::pubsub::feeds::Relay;
use crate::pubsub::messaging::Messaging;
use crate::pubsub::numbers::contact::STANDSTILL_MAX;
use crate::pubsub::numbers::held::{HOLDING_STANDSTILL, HeldMessages};
use crate::pubsub::numbers::records::{Receipt, Stamp, Tally, Waiver};
use crate::pubsub::numbers::witnesses::Witnesses;

/// Publishers stop waiting for a peer that has sent no receipt for so many ticks, although it still has a link.
const SILENT_TICKS_MAX: u32 = 30;
/// A publisher is closed if its waiver has found no majority in this time.
const WAIVER_WAIT_MAX: Duration = Duration::from_secs(3);
/// A peer that has not confirmed all messages gets a tally every so many ticks, and so finds a loss at the end.
const TALLY_TICKS: u32 = 5;
/// The size of a window. A larger one fills the queues of a small node, and a smaller one costs more round trips.
const WINDOW_BYTES: usize = 512 << 10;
/// What a message counts in a window beside its bytes: about its stamp, its envelope and its entries in the queues.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

// § A peer that has stood still for so long that nobody waits for it must count as out of touch.
const _: () = assert!(Relay::INTERVAL.as_millis() * SILENT_TICKS_MAX as u128 > STANDSTILL_MAX.as_millis());

#[derive(Debug)]
pub struct SentNumbers {
    sequence: Mutex<Sequence>,
    /// Notified when a wait for receipts may have ended.
    progress: watch::Sender<()>,
}

/// Other nodes may have missed a message, and would never learn of it if this node ended now. § Its publisher must
/// get no reply.
#[derive(Debug, thiserror::Error)]
#[error("this node is cut off from most servers, and cannot confirm a published message")]
pub struct CutOff;

/// A message is for all peers, with these exceptions.
#[derive(Debug, Clone)]
pub struct Addressees {
    /// The id of the client that waits for the receipts, if any does.
    pub publisher: Option<u64>,
    /// The servers that are not sent the message, because they do not serve its shard channel.
    pub skipped: Vec<NodeId>,
    /// The peers that are known to have no subscriber for the message. They are awaited only after a full window.
    pub uninterested: Vec<NodeId>,
}

#[derive(Debug)]
struct Sequence {
    id: u64,
    /// The number of the last message, and its time.
    number: u64,
    published_at: Boottime,
    peers: SortedMap<NodeId, Peer>,
    /// For each server that the latest messages were not meant for, the number ahead of those.
    skipped: SortedMap<NodeId, u64>,
    /// When this node was last known to run.
    awake_at: Boottime,
    held: Option<HeldMessages>,
    /// At the last tick, some server or proxy of the cluster was not among `peers`.
    lacks_peers: bool,
    witnesses: Witnesses,
}

/// A reachable server or proxy.
#[derive(Debug, Default)]
struct Peer {
    /// Publishers wait only for a peer that has been sending receipts. One that is still starting has no subscribers.
    is_answering: bool,
    /// By client id, the last message whose receipt that publisher needs. Confirmed messages are removed.
    dues: SortedMap<u64, u64>,
    /// The last message that it may have needed, and whose publisher does not wait for its receipt.
    waived: u64,
    /// The bytes in the current window, and the number of the message that filled the previous one.
    window_bytes: usize,
    window_end: u64,
    /// The numbers in the last tally and in the last receipt.
    tallied: u64,
    confirmed: u64,
    /// The ticks since its last receipt, while it has not confirmed all messages.
    silent_ticks: u32,
}

impl Default for SentNumbers {
    fn default() -> Self {
        let sequence = Sequence {
            id: random::draw_u64(),
            number: 0,
            published_at: Boottime::now(),
            peers: SortedMap::new(),
            skipped: SortedMap::new(),
            awake_at: Boottime::now(),
            held: None,
            lacks_peers: false,
            witnesses: Witnesses::default(),
        };
        Self { sequence: Mutex::new(sequence), progress: watch::Sender::new(()) }
    }
}

impl SentNumbers {
    pub fn take_receipt(&self, receipt: Receipt) {
        let mut sequence = self.sequence.lock();
        let is_complete = receipt.number == sequence.number;
        if receipt.sequence == sequence.id
            && let Some(peer) = sequence.peers.get_mut(&receipt.from)
        {
            peer.is_answering = true;
            peer.confirmed = peer.confirmed.max(receipt.number);
            peer.dues.retain(|_, due| *due > receipt.number);
            if is_complete {
                peer.window_bytes = 0;
            }
            peer.silent_ticks = 0;
            self.progress.send_replace(());
        }
    }
}

impl Messaging<'_> {
    /// Sends a message, the concatenation of `parts`, to the peers.
    pub(crate) fn send_message(&self, parts: &[&[u8]], addressees: &Addressees) {
        let control = &self.local.control;
        let mut sequence = self.sent_numbers.sequence.lock();
        let now = Boottime::now();
        sequence.note_awake(now, control);
        if !sequence.held.as_mut().is_some_and(|held| held.add(parts, addressees)) {
            sequence.send_held(now, control);
            sequence.send(parts, addressees, now, control);
        }
    }

    /// Gives all nodes a gap, because this node should have published some messages and cannot.
    pub fn lose_messages(&self, reason: &str) {
        self.note_missed_messages(Duration::ZERO, reason);
        let mut sequence = self.sent_numbers.sequence.lock();
        sequence.skip(&[], &self.local.control);
        sequence.draw(Boottime::now());
    }

    /// § Call this before the client with the id `publisher` gets its reply. It waits until that client's messages have
    /// been delivered on the peers or are covered by a waiver, so that this node's death cannot lose them unnoticed.
    /// Cancel-safe.
    pub(crate) async fn await_receipts(&self, publisher: u64) -> Result<(), CutOff> {
        let SentNumbers { sequence, progress } = self.sent_numbers;
        let mut changes = progress.subscribe();
        while sequence.lock().held.is_some() {
            changes.changed().await.expect("the sender is in `self`");
        }
        let number = sequence.lock().ask_for_receipts(publisher, &self.local.control);
        while sequence
            .lock()
            .peers
            .values()
            .any(|peer| peer.owed(publisher).is_some_and(|due| peer.confirmed < due.min(number)))
        {
            changes.changed().await.expect("the sender is in `self`");
        }
        let Some(version) = sequence.lock().ask_for_witnesses(&self.local.control) else { return Ok(()) };
        let witnessed = async {
            while sequence.lock().witnesses.witnessed < version {
                changes.changed().await.expect("the sender is in `self`");
            }
        };
        tokio::time::timeout(WAIVER_WAIT_MAX, witnessed).await.map_err(|_| CutOff)
    }

    pub(crate) fn take_waivers_receipt(&self, receipt: Receipt) {
        let mut sequence = self.sent_numbers.sequence.lock();
        if receipt.sequence == sequence.id {
            sequence.witnesses.confirm(receipt.from, receipt.number);
            sequence.count_witnesses(&self.local.control);
            self.sent_numbers.progress.send_replace(());
        }
    }

    /// To be called every [`Relay::INTERVAL`].
    pub(super) fn send_tallies(&self, reachable: &BTreeSet<NodeId>) {
        let control = &self.local.control;
        let mut sequence = self.sent_numbers.sequence.lock();
        let now = Boottime::now();
        sequence.note_awake(now, control);
        if sequence.held.as_mut().is_some_and(|held| held.tick(reachable)) {
            sequence.send_held(now, control);
        }
        sequence.follow_links(reachable, control);
        if sequence.witnesses.witnessed < sequence.witnesses.asked {
            sequence.send_waiver(control);
        }
        self.sent_numbers.progress.send_replace(());
    }
}

impl Sequence {
    /// Updates the peers, and sends the tallies that are due.
    fn follow_links(&mut self, reachable: &BTreeSet<NodeId>, control: &ControlPlane) {
        for (_, peer) in self.peers.iter_mut().filter(|(node, _)| !reachable.contains(node)) {
            peer.stop_awaiting(&mut self.witnesses);
        }
        self.peers.retain(|node, _| reachable.contains(node));
        let number = self.number;
        for node in reachable.iter().filter(|node| **node != control.replicas.node()) {
            let peer = self.peers.entry(*node).or_insert_with(|| Peer { waived: number, ..Peer::default() });
            if peer.tick(number, &mut self.witnesses) {
                self.send_tally(*node, control);
            }
        }
        let topology = control.replicas.topology();
        self.lacks_peers =
            topology.nodes().keys().chain(topology.proxies().keys()).any(|node| !reachable.contains(node));
    }

    /// The version of the waiver that a majority must hold before a publisher is answered, unless it does already.
    fn ask_for_witnesses(&mut self, control: &ControlPlane) -> Option<u64> {
        let version = self.witnesses.version;
        if version <= self.witnesses.witnessed || control.replicas.topology().level() < Feature::Waivers.level() {
            return None;
        }
        if self.witnesses.asked < version {
            self.send_waiver(control);
        }
        Some(version)
    }

    fn send_waiver(&mut self, control: &ControlPlane) {
        let from = control.replicas.node();
        let in_touch = self.peers.iter().filter(|(_, peer)| peer.is_answering && peer.confirmed >= peer.waived);
        let spared = in_touch.map(|(node, _)| *node).chain([from]).collect_tree();
        let stamp = Stamp { number: self.witnesses.number, ..self.stamp(Boottime::now()) };
        self.witnesses.asked = self.witnesses.version;
        let waiver = Waiver { from, stamp, version: self.witnesses.version, spared }.encode();
        for server in control.replicas.topology().nodes().keys().filter(|server| **server != from) {
            control.peers.send_record(*server, &[&waiver]);
        }
        self.count_witnesses(control);
    }

    fn count_witnesses(&mut self, control: &ControlPlane) {
        let servers = control.replicas.topology().nodes().keys().copied().collect_tree();
        self.witnesses.count(control.replicas.node(), &servers);
    }

    /// Begins to hold the messages if this node has stood still.
    fn note_awake(&mut self, now: Boottime, control: &ControlPlane) {
        let standstill = now.saturating_since(std::mem::replace(&mut self.awake_at, now));
        if standstill >= HOLDING_STANDSTILL && !self.peers.is_empty() && self.held.is_none() {
            self.held = Some(HeldMessages::new(self.peers.keys().copied().collect(), control.replicas.ledger()));
        }
    }

    fn send_held(&mut self, now: Boottime, control: &ControlPlane) {
        if let Some(held) = self.held.take() {
            for (message, addressees) in &held.messages {
                self.send(&[message], addressees, now, control);
            }
        }
    }

    fn send(&mut self, parts: &[&[u8]], addressees: &Addressees, now: Boottime, control: &ControlPlane) {
        let is_for = |node| !addressees.skipped.contains(&node);
        self.skip(&addressees.skipped, control);
        let stamp = self.draw(now);
        let bytes = MESSAGE_OVERHEAD_BYTES + parts.iter().map(|part| part.len()).sum::<usize>();
        if self.lacks_peers {
            self.witnesses.waive(stamp.number);
        }
        for (node, peer) in self.peers.iter_mut().filter(|(node, _)| is_for(**node)) {
            peer.add_to_window(stamp.number, bytes);
            let is_awaited = peer.confirmed < peer.window_end || !addressees.uninterested.contains(node);
            if is_awaited && let Some(publisher) = addressees.publisher {
                peer.dues.insert(publisher, stamp.number);
                if !peer.is_answering {
                    peer.stop_awaiting(&mut self.witnesses);
                }
            }
        }
        let head = stamp.encode();
        let record: SmallVec<&[u8], 8> = std::iter::once(&head[..]).chain(parts.iter().copied()).collect();
        control.peers.publish(&record, is_for);
    }

    /// The stamp of the next message.
    fn draw(&mut self, now: Boottime) -> Stamp {
        self.number += 1;
        let stamp = self.stamp(now);
        self.published_at = now;
        stamp
    }

    fn stamp(&self, now: Boottime) -> Stamp {
        let idle_ms = now.saturating_since(self.published_at).as_millis().try_into().unwrap_or(u32::MAX);
        Stamp { sequence: self.id, number: self.number, idle_ms }
    }

    /// The next message is not for these servers. § Any other server first learns which numbers it was spared.
    fn skip(&mut self, servers: &[NodeId], control: &ControlPlane) {
        let resumed: Vec<NodeId> = self.skipped.keys().filter(|node| !servers.contains(node)).copied().collect();
        for node in resumed {
            self.send_tally(node, control);
            self.skipped.remove(&node);
        }
        for node in servers {
            self.skipped.entry(*node).or_insert(self.number);
        }
    }

    /// Returns the number of the last message.
    fn ask_for_receipts(&mut self, publisher: u64, control: &ControlPlane) -> u64 {
        let unasked = self.peers.iter().filter(|(_, peer)| peer.owed(publisher).is_some_and(|due| peer.tallied < due));
        for node in unasked.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.send_tally(node, control);
        }
        self.number
    }

    fn send_tally(&mut self, node: NodeId, control: &ControlPlane) {
        let previous = self.skipped.get(&node).copied().unwrap_or(self.number);
        let tally = Tally { from: control.replicas.node(), stamp: self.stamp(Boottime::now()), previous };
        let is_queued = control.peers.send_record(node, &[&tally.encode()]);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.tallied = self.number;
            if !is_queued {
                peer.stop_awaiting(&mut self.witnesses);
            }
        }
    }
}

impl Peer {
    /// The message whose receipt the client with the id `publisher` has to wait for.
    fn owed(&self, publisher: u64) -> Option<u64> {
        self.dues.get(&publisher).copied()
    }

    /// § The publishers that were waiting for this peer need a waiver instead.
    fn stop_awaiting(&mut self, witnesses: &mut Witnesses) {
        self.is_answering = false;
        self.waived = self.dues.values().copied().fold(self.waived, u64::max);
        if !self.dues.is_empty() {
            witnesses.waive(self.waived);
        }
        self.dues.clear();
    }

    fn add_to_window(&mut self, number: u64, bytes: usize) {
        self.window_bytes += bytes;
        if self.window_bytes >= WINDOW_BYTES {
            self.window_bytes = 0;
            self.window_end = number;
        }
    }

    /// Returns whether a tally is to be sent. `number` is that of the last message.
    fn tick(&mut self, number: u64, witnesses: &mut Witnesses) -> bool {
        if self.is_answering && self.confirmed == number {
            return false;
        }
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        if self.silent_ticks > SILENT_TICKS_MAX {
            self.stop_awaiting(witnesses);
        }
        !self.is_answering || self.silent_ticks.is_multiple_of(TALLY_TICKS)
    }
}
