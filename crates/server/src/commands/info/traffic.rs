//! Samples this node's traffic into its history, and collects the histories of all nodes.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_command::Flag;
use kvorum_keyspace::Activity;
use kvorum_runtime::clock::{Boottime, Timestamp};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::metrics::{COMMIT_TIMES, Role, SYNC_TIMES};
use kvorum_topology::NodeId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::commands::info::activity;
use crate::commands::info::figures::lookups;
use crate::commands::peer_questions::{Question, ask};
use crate::local_node::LocalNode;
use crate::shared::Diagnostics;
use crate::stats::{Durations, TrafficSample};

/// What one node reports about itself.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeTraffic {
    pub version: String,
    pub uptime_seconds: u64,
    pub client_count: usize,
    /// Oldest first.
    pub samples: Vec<TrafficSample>,
}

/// Counters since the start, or since CONFIG RESETSTAT.
struct Totals {
    taken: Instant,
    requests: u64,
    hits: u64,
    misses: u64,
    evictions: u64,
    /// The commands of all roles.
    command_count: u64,
    latencies: Durations,
    waits: Durations,
    syncs: Durations,
    commits: Durations,
}

/// The fields of the samples that `Question::Commits` brings.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SampleDetails {
    /// By the period's end.
    commits: Vec<(i64, Durations)>,
    /// The waits, syncs and evictions of the same periods.
    others: Vec<(Durations, Durations, f64)>,
}

/// Takes a sample at the end of each period. Runs until aborted.
pub async fn record_traffic(diagnostics: &Diagnostics<'_>) {
    let mut before = Totals::read(diagnostics, None);
    loop {
        // Half a period is skipped, so a timer that fires early cannot sample the same period twice.
        let now_ms = Timestamp::wall_now().as_ms();
        let period_ms = TrafficSample::PERIOD_MS;
        let time_ms = ((now_ms + period_ms / 2) / period_ms + 1) * period_ms;
        tokio::time::sleep(Duration::from_millis(time_ms.abs_diff(now_ms))).await;
        let now = Totals::read(diagnostics, Some(&before));
        let seconds = (now.taken - before.taken).as_secs_f64();
        diagnostics.stats.history.push(TrafficSample {
            time_ms,
            requests_per_second: now.requests.saturating_sub(before.requests) as f64 / seconds,
            evictions_per_second: now.evictions.saturating_sub(before.evictions) as f64 / seconds,
            syncs: now.syncs.since(&before.syncs),
            waits: now.waits.since(&before.waits),
            hits: now.hits.saturating_sub(before.hits),
            misses: now.misses.saturating_sub(before.misses),
            latencies: now.latencies.since(&before.latencies).0,
            commits: now.commits.since(&before.commits),
            used_bytes: diagnostics.local.control.replicas.memory().used_bytes,
        });
        before = now;
    }
}

/// The reports of this node and of every peer that answers in time.
pub async fn traffic_everywhere(diagnostics: &Diagnostics<'_>) -> SortedMap<NodeId, NodeTraffic> {
    let ask_peer = |node| async move { Some((node, traffic_at(diagnostics.local, node).await?)) };
    let answers = join_all(diagnostics.local.control.peers.responsive_peers().into_iter().map(ask_peer)).await;
    answers
        .into_iter()
        .flatten()
        .chain([(diagnostics.local.control.replicas.node(), traffic_here(diagnostics))])
        .collect()
}

pub fn traffic_here(diagnostics: &Diagnostics<'_>) -> NodeTraffic {
    NodeTraffic {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        uptime_seconds: Boottime::now().saturating_since(diagnostics.local.started.0).as_secs(),
        client_count: diagnostics.clients.count(),
        samples: diagnostics.stats.history.samples(),
    }
}

pub fn details_here(diagnostics: &Diagnostics<'_>) -> SampleDetails {
    let samples = diagnostics.stats.history.samples().into_iter();
    let (commits, others) = samples
        .map(|sample| ((sample.time_ms, sample.commits), (sample.waits, sample.syncs, sample.evictions_per_second)))
        .unzip();
    SampleDetails { commits, others }
}

async fn traffic_at(local: &LocalNode, node: NodeId) -> Option<NodeTraffic> {
    let mut traffic: NodeTraffic = ask(local, node, &Question::Traffic).await?;
    let details: SampleDetails = ask(local, node, &Question::Commits).await.unwrap_or_default();
    for ((time_ms, commits), (waits, syncs, evictions_per_second)) in details.commits.into_iter().zip(details.others) {
        if let Some(sample) = traffic.samples.iter_mut().find(|sample| sample.time_ms == time_ms) {
            *sample = TrafficSample { commits, waits, syncs, evictions_per_second, ..std::mem::take(sample) };
        }
    }
    Some(traffic)
}

impl Totals {
    fn read(diagnostics: &Diagnostics<'_>, before: Option<&Self>) -> Self {
        let requests = diagnostics.stats.request_count();
        let command_count = diagnostics.stats.commands.calls_total(&Role::ALL);
        let (hits, misses) = lookups(diagnostics.local);
        let evictions = activity::count_here(Activity::Eviction, diagnostics.local);
        // An idle node is spared the walk through every command's histogram.
        let (latencies, waits) = match before.filter(|before| before.command_count == command_count) {
            Some(before) => (before.latencies.clone(), before.waits.clone()),
            None => (times(&Role::EXECUTING, diagnostics), times(&[Role::Forwarded], diagnostics)),
        };
        let mut commits = Durations::default();
        commits.add(COMMIT_TIMES.counts().buckets());
        let mut syncs = Durations::default();
        syncs.add(SYNC_TIMES.counts().buckets());
        Self {
            taken: Instant::now(),
            requests,
            hits,
            misses,
            evictions,
            command_count,
            latencies,
            waits,
            syncs,
            commits,
        }
    }
}

/// Blocking commands are left out, because their time says nothing about the server.
fn times(roles: &[Role], diagnostics: &Diagnostics<'_>) -> Durations {
    let blocks = |name: &str| kvorum_command::table::lookup(name.as_bytes()).is_some_and(|row| row.has(Flag::Blocking));
    let mut sums = Durations::default();
    for (_, counts) in diagnostics.stats.commands.used(roles).filter(|(name, _)| !blocks(name)) {
        sums.add(counts.latency.buckets());
    }
    sums
}
