//! What nodes tell each other about memory, outside the log and at best effort: their use, credit and access hints.
//!
//! A report is postcard of a `Message` and an `Appendix`, and the answer is an `Offer`.
//!
//! An access hint is the mark of a key that was read at one replica. Without hints, a leader would evict the keys that
//! are read most at followers, and a new leader those that were read most at its predecessor.
//!
//! § These messages never hold up Raft. Each is small, few are unanswered per peer, and what cannot be sent is dropped.

use std::sync::Arc;
use std::time::Duration;

use kvorum_group::{Application, Offer, Report, Tally};
use kvorum_keyspace::{AccessHint, Picker};
use kvorum_raft::Ask;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::task::Spawn;
use kvorum_topology::{GroupId, NodeId, Topology};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::plane::reports::handle::Reports;

const INTERVAL: Duration = Duration::from_millis(50);
/// The interval between reports while a node is under memory pressure.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Peers get a report this often if they share no group with this node, or if nothing is evicted and credit is ample.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the accounts are refreshed while the data has no limit.
const UNUSED_INTERVAL: Duration = Duration::from_millis(100);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);
/// Limit on the unanswered reports to one peer.
const UNANSWERED_MAX: usize = 4;
/// Limit on the hints in one message, which then takes about 100 KB.
const HINTS_MAX: usize = 8192;
/// Hints that are applied before yielding to other tasks.
const HINTS_AT_ONCE: usize = 512;

#[derive(Debug, Serialize, Deserialize)]
struct Message {
    from: NodeId,
    report: Report,
    hints: Vec<(GroupId, Vec<AccessHint>)>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Appendix {
    maxmemory_bytes: u64,
    /// One for each group that the sender leads.
    applications: Vec<(GroupId, Application)>,
    /// `None` unless the sender spills.
    spill_space_bytes: Option<u64>,
}

/// The messages to one peer.
#[derive(Default)]
struct Outbox {
    unanswered: JoinSet<()>,
    sent: Option<Instant>,
}

impl Reports {
    /// Runs until it is aborted with its node.
    pub async fn report_memory(self: Arc<Self>) {
        let memory = self.replicas.accounts();
        let mut outboxes = SortedMap::new();
        let mut pickers = SortedMap::new();
        let mut probed = Instant::now();
        let mut interval = Duration::ZERO;
        loop {
            self.replicas.count_replicas();
            // Pick up changed settings even if no entry is being applied.
            memory.refresh();
            let is_active = memory.is_active();
            if !is_active && !memory.ledger.is_limited() {
                tokio::time::sleep(until_tick(UNUSED_INTERVAL)).await;
                continue;
            }
            if is_active && probed.elapsed() >= PROBE_INTERVAL {
                probed = Instant::now();
                probe(&self, &mut pickers);
            }
            send(&self, &mut outboxes, interval);
            if interval.is_zero() {
                tokio::time::sleep(INTERVAL_MIN).await;
            }
            let wait = if is_active { INTERVAL - INTERVAL_MIN } else { until_tick(UNUSED_INTERVAL) };
            let is_due = tokio::time::timeout(wait, memory.report_due.notified()).await.is_ok();
            interval = if is_due || is_active || memory.is_active() { Duration::ZERO } else { IDLE_INTERVAL };
        }
    }

    pub(in crate::plane) async fn hear_memory(&self, body: &[u8]) -> Vec<u8> {
        let Ok((Message { from, report, hints }, appendix)) = postcard::from_bytes::<(_, Appendix)>(body) else {
            return Vec::new();
        };
        let memory = self.replicas.accounts();
        let offer = memory.offer(from, &appendix.applications);
        memory.hear_spill_space(from, appendix.spill_space_bytes);
        memory.hear(from, report, appendix.maxmemory_bytes);
        for (group, hints) in hints {
            let Some(group) = self.replicas.group(group) else { continue };
            // Hints are not worth a long wait for locks.
            for some in hints.chunks(HINTS_AT_ONCE) {
                if group.keyspace().is_in_wide_entry() {
                    break;
                }
                group.keyspace().apply_hints(some);
                tokio::task::yield_now().await;
            }
        }
        postcard::to_vec(&offer).expect("numbers encode")
    }
}

/// Measures how cold the keys of the led groups are, if that may soon decide which group evicts.
fn probe(reports: &Reports, pickers: &mut SortedMap<GroupId, Picker>) {
    let memory = reports.replicas.accounts();
    let is_needed = memory.limit_bytes() > 0 && reports.replicas.topology().groups().len() > 1;
    pickers.retain(|group, _| reports.replicas.group(*group).is_some());
    for group in reports.replicas.groups() {
        let policy = memory.policy().filter(|_| is_needed && group.leads());
        let picker = pickers.entry(group.id()).or_default();
        let coldness = policy.and_then(|policy| picker.coldness(group.keyspace(), policy, group.time().clock));
        let mut known = group.account.coldness.lock();
        // A geometric mean with the last figure smooths the noise of a small sample.
        *known = coldness.map(|new| known.map_or(new, |old| (old * new).sqrt()));
    }
}

/// A peer that shares a group gets a report if its last is `interval` old.
fn send(reports: &Arc<Reports>, outboxes: &mut SortedMap<NodeId, Outbox>, interval: Duration) {
    let topology = reports.replicas.topology();
    let from = reports.replicas.node();
    let memory = reports.replicas.accounts();
    let report = memory.report(topology.replicas_on(from).map(|(group, _)| group));
    let (tally, appendix) = begin_round(reports, &topology);
    let groups = reports.replicas.groups();
    let hints: Vec<_> = groups.iter().map(|group| (group.id(), group.keyspace().take_hints())).collect();
    outboxes.retain(|peer, _| topology.node(*peer).is_some());
    for peer in topology.nodes().keys().copied().filter(|peer| *peer != from) {
        if !reports.peers.transport().is_connected(peer) {
            memory.credit.hear(peer, tally, None);
            continue;
        }
        let outbox = outboxes.entry(peer).or_default();
        while outbox.unanswered.try_join_next().is_some() {}
        let hints = hints_for(peer, &topology, &hints);
        let interval = if hints.is_empty() { IDLE_INTERVAL } else { interval };
        let is_due = outbox.sent.is_none_or(|sent| sent.elapsed() >= interval) || memory.credit.has_news_for(peer);
        if !is_due || outbox.unanswered.len() >= UNANSWERED_MAX {
            continue;
        }
        let mut body = postcard::to_vec(&Message { from, report: report.clone(), hints }).expect("numbers encode");
        body.extend(&appendix);
        let reports = reports.clone();
        outbox.sent = Some(Instant::now());
        memory.credit.note_sent(peer);
        outbox.unanswered.start(async move {
            if let Ok(answer) = reports.peers.ask(peer, Ask::MemoryReport, &body, ANSWER_WAIT_MAX).await {
                reports.replicas.accounts().credit.hear(peer, tally, postcard::from_bytes::<Offer>(&answer).ok());
            }
        });
    }
}

/// Returns the tally that the answers will refer to, and the encoded appendix.
fn begin_round(reports: &Reports, topology: &Topology) -> (Tally, Vec<u8>) {
    let memory = reports.replicas.accounts();
    let groups = reports.replicas.groups();
    let mut holders: SortedMap<_, _> = groups.iter().map(|group| (group.id(), Vec::new())).collect();
    for peer in topology.nodes().keys().filter(|peer| **peer != reports.replicas.node()) {
        topology.replicas_on(*peer).for_each(|(group, _)| holders.entry(group).and_modify(|peers| peers.push(*peer)));
    }
    let tally = memory.credit.begin_reports(holders, memory.used_bytes());
    let led = groups.iter().filter(|group| group.leads());
    let applications =
        led.map(|group| (group.id(), memory.credit.application(group.id(), group.applied_index()))).collect();
    let appendix = Appendix {
        maxmemory_bytes: memory.maxmemory_bytes(),
        applications,
        spill_space_bytes: memory.spill_space_bytes(),
    };
    (tally, postcard::to_vec(&appendix).expect("numbers encode"))
}

/// One list, which may be empty, for each group that both nodes hold.
fn hints_for(
    peer: NodeId,
    topology: &Topology,
    hints: &[(GroupId, Vec<AccessHint>)],
) -> Vec<(GroupId, Vec<AccessHint>)> {
    let shared = || topology.replicas_on(peer).filter_map(|(group, _)| hints.iter().find(|(own, _)| *own == group));
    let per_group = HINTS_MAX / shared().filter(|(_, hints)| !hints.is_empty()).count().max(1);
    shared().map(|(group, hints)| (*group, hints[..hints.len().min(per_group)].to_vec())).collect()
}
