//! What nodes tell each other for eviction, outside the log and at best effort: their memory use, and access hints.
//!
//! An access hint is the mark of a key that was read at one replica. Without hints, a leader would evict the keys that
//! are read most at followers, and a new leader those that were read most at its predecessor.
//!
//! § These messages never hold up Raft. Each is small, few are unanswered per peer, and what cannot be sent is dropped.
//! § They are sent only at a feature level that allows eviction, and only to peers whose protocol carries that level.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::clock::until_tick;
use crate::cluster::{GroupId, NodeId, Topology};
use crate::command::OpCode;
use crate::keyspace::{AccessHint, Picker};
use crate::raft::{Ask, Report};
use crate::replication::reports::handle::Reports;

const INTERVAL: Duration = Duration::from_millis(50);
/// The interval between reports while a node is under memory pressure.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Peers that share no group with this node need only its tick (the clock of the access marks), and get a report this
/// often.
const STRANGER_INTERVAL: Duration = Duration::from_secs(1);
/// Without a memory limit there is nothing to report.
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
        let (mut outboxes, mut pickers, mut probed) = (BTreeMap::new(), BTreeMap::new(), Instant::now());
        loop {
            // Pick up changed settings even if no entry is being applied.
            memory.refresh();
            if !memory.is_active() || !memory.may_evict() {
                tokio::time::sleep(until_tick(UNUSED_INTERVAL)).await;
                continue;
            }
            if probed.elapsed() >= PROBE_INTERVAL {
                probed = Instant::now();
                probe(&self, &mut pickers);
            }
            send(&self, &mut outboxes);
            tokio::time::sleep(INTERVAL_MIN).await;
            let _ = tokio::time::timeout(INTERVAL - INTERVAL_MIN, memory.report_due.notified()).await;
        }
    }

    /// The answer is empty. It only tells the sender that it may send more.
    pub(in crate::replication) async fn hear_memory(&self, body: &[u8]) -> Vec<u8> {
        let Ok(Message { from, report, hints }) = postcard::from_bytes(body) else { return Vec::new() };
        self.replicas.accounts().hear(from, report);
        for (group, hints) in hints {
            let Some(group) = self.replicas.group(group) else { continue };
            for some in hints.chunks(HINTS_AT_ONCE) {
                group.keyspace().apply_hints(some);
                tokio::task::yield_now().await;
            }
        }
        Vec::new()
    }
}

/// Measures how cold the keys of the led groups are, if that may soon decide which group evicts.
fn probe(reports: &Reports, pickers: &mut BTreeMap<GroupId, Picker>) {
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

fn send(reports: &Arc<Reports>, outboxes: &mut BTreeMap<NodeId, Outbox>) {
    let (topology, from, report) =
        (reports.replicas.topology(), reports.replicas.node(), reports.replicas.accounts().report());
    let groups = reports.replicas.groups();
    let hints: Vec<_> = groups.iter().map(|group| (group.id(), group.keyspace().take_hints())).collect();
    outboxes.retain(|peer, _| topology.node(*peer).is_some());
    for peer in topology.nodes().keys().copied() {
        if peer == from || !reports.peers.transport().carries(peer, OpCode::EVICT.level()) {
            continue;
        }
        let outbox = outboxes.entry(peer).or_default();
        while outbox.unanswered.try_join_next().is_some() {}
        let hints = hints_for(peer, &topology, &hints);
        let is_due = !hints.is_empty() || outbox.sent.is_none_or(|sent| sent.elapsed() >= STRANGER_INTERVAL);
        if !is_due || outbox.unanswered.len() >= UNANSWERED_MAX {
            continue;
        }
        let body = postcard::to_stdvec(&Message { from, report: report.clone(), hints }).expect("numbers encode");
        let reports = reports.clone();
        outbox.sent = Some(Instant::now());
        outbox
            .unanswered
            .spawn(async move { drop(reports.peers.ask(peer, Ask::MemoryReport, &body, ANSWER_WAIT_MAX).await) });
    }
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
