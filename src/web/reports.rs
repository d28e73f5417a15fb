//! The cluster's state as JSON. `page/api.d.ts` describes the shapes; fields are only ever added.
//!
//! § These reports need no password, so they hold no key names, values or secrets; see `public.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{self, BoxFuture};
use kvorum_command::acl::Permissions;
use kvorum_control::rebalance::slots_to_come;
use kvorum_protocol::slot::{Slot, Spread};
use kvorum_runtime::clock::Timestamp;
use kvorum_server::{Shared, TrafficSample, search_figures, spread_refusals, traffic_everywhere};
use kvorum_topology::{Event, Topology};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::public::{public_events, public_status};
use super::verdict::Verdict;

/// However many readers there are, each report is made at most this often, since making it may involve every node.
const REUSE_TIME: Duration = Duration::from_millis(500);
/// A period is reported this long after its end, when every node has sampled it.
const SAMPLE_DELAY_MS: i64 = 500;
const EVENT_COUNT_MAX: usize = 100;

#[derive(Default)]
pub struct Reports {
    cluster: Latest,
    slots: Latest,
    traffic: Latest,
    events: Latest,
}

type Report = future::Shared<BoxFuture<'static, Bytes>>;

/// The newest report of one kind, finished or not, and when it was begun.
#[derive(Default)]
struct Latest(Mutex<Option<(Instant, Report)>>);

impl Reports {
    /// `None` if there is no report at this path.
    pub async fn get(&self, path: &str, shared: Arc<Shared>) -> Option<Bytes> {
        let report = match path {
            "/api/v1/cluster" => self.cluster.or_make(cluster(shared)),
            "/api/v1/slots" => self.slots.or_make(async move { slots(&shared.local.control.replicas.topology()) }),
            "/api/v1/traffic" => self.traffic.or_make(traffic(shared)),
            "/api/v1/events" => self.events.or_make(events(shared)),
            _ => return None,
        };
        Some(report.await)
    }
}

impl Latest {
    fn or_make(&self, make: impl Future<Output = Value> + Send + 'static) -> Report {
        let mut latest = self.0.lock();
        latest.take_if(|(begun, _)| begun.elapsed() >= REUSE_TIME);
        let begin = || (Instant::now(), make.map(|value| Bytes::from(format!("{value}\n"))).boxed().shared());
        latest.get_or_insert_with(begin).1.clone()
    }
}

async fn cluster(shared: Arc<Shared>) -> Value {
    let counting = async {
        if Spread::is_on() {
            Some(spread_refusals(&Permissions::none(), &shared.diagnostics()).await.count)
        } else {
            None
        }
    };
    let searching = async {
        let own = shared.search_figures();
        if own.indexes == 0 { own } else { search_figures(&shared.diagnostics()).await }
    };
    let (status, refusal_count, cluster_search, to_come) =
        tokio::join!(public_status(&shared), counting, searching, slots_to_come(&shared.local.control));
    let mut report = json!(status);
    refusal_count.into_iter().for_each(|count| report["spread"]["refusals"] = json!(count));
    report["health"] = json!(Verdict::of(&status));
    report["zone_warnings"] = json!(super::status_table::zone_warnings(&status));
    report["pair_summary"] = json!(status.pair.as_ref().map(super::status_table::pair_text));
    report["search"] = json!(shared.search_figures());
    report["cluster_search"] = json!(cluster_search);
    report["slots_to_come"] = json!(to_come.values().sum::<usize>());
    shared.local.spill_figures().named().for_each(|(name, value)| report["spill"][name] = json!(value));
    for (name, bytes) in shared.local.memory_figures().named() {
        report["memory"][format!("{name}_bytes")] = json!(bytes);
    }
    report["version"] = json!(env!("CARGO_PKG_VERSION"));
    report
}

fn slots(topology: &Topology) -> Value {
    let describe = |slot: Slot| {
        let (first, last) = slot.key_slot_bounds();
        json!({ "slot": slot.get(), "group": topology.group_of(slot).0, "key_slots": [first.get(), last.get()] })
    };
    json!({ "epoch": topology.epoch().0, "slots": Slot::all().map(describe).collect::<Value>() })
}

async fn events(shared: Arc<Shared>) -> Value {
    let mut to_come = slots_to_come(&shared.local.control).await;
    let topology = shared.local.control.replicas.topology();
    // Between two batches, the last event about a group says too early that no more slots are on the way.
    let is_true = |event: &Event| event.ends_moves_to().is_none_or(|group| to_come.remove(&group).is_none());
    let newest = public_events(&topology).filter(is_true).take(EVENT_COUNT_MAX);
    let events = newest.map(|event| json!({ "time_ms": event.at.as_ms(), "what": event.what, "why": event.why }));
    json!({ "events": events.collect::<Value>() })
}

async fn traffic(shared: Arc<Shared>) -> Value {
    let end_ms = Timestamp::wall_now().as_ms() - SAMPLE_DELAY_MS;
    let mut sums = BTreeMap::<i64, TrafficSample>::new();
    let mut server_counts = BTreeMap::<i64, usize>::new();
    let mut nodes = Vec::new();
    let reports = traffic_everywhere(&shared.diagnostics()).await;
    let topology = shared.local.control.replicas.topology();
    // A proxy that has died has taken its history with it.
    let lacks_proxy = topology.proxies().keys().any(|proxy| !reports.contains_key(proxy));
    let proxy_lost_ms = public_events(&topology).find(Event::is_loss_of_proxies).map_or(0, |event| event.at.as_ms());
    for (id, mut node) in reports {
        node.samples.retain(|sample| sample.time_ms <= end_ms);
        for sample in &node.samples {
            sums.entry(sample.time_ms).or_default().add(sample);
            *server_counts.entry(sample.time_ms).or_default() += usize::from(!id.is_proxy());
        }
        nodes.push(json!({
            "id": id.to_string(),
            "version": node.version,
            "uptime_seconds": node.uptime_seconds,
            "clients": node.client_count,
            "requests_per_second": node.samples.last().map(|sample| sample.requests_per_second),
            "sync_p50_us": node.samples.last().and_then(|sample| sample.syncs.percentile_us(50)),
        }));
    }
    let samples = sums.iter().map(|(time_ms, sum)| {
        let lookups = sum.hits + sum.misses;
        json!({
            "time_ms": time_ms,
            "requests_per_second": sum.requests_per_second,
            "p50_us": sum.percentile_us(50),
            "p99_us": sum.percentile_us(99),
            "commit_p50_us": sum.commits.percentile_us(50),
            "commit_p99_us": sum.commits.percentile_us(99),
            "hit_ratio": (lookups > 0).then(|| sum.hits as f64 / lookups as f64),
            "wait_p50_us": sum.waits.percentile_us(50),
            "wait_p99_us": sum.waits.percentile_us(99),
            "evictions_per_second": sum.evictions_per_second,
            "used_bytes": sum.used_bytes,
            "is_complete": server_counts[time_ms] >= topology.nodes().len() && !lacks_proxy && *time_ms > proxy_lost_ms,
        })
    });
    json!({ "period_ms": TrafficSample::PERIOD_MS, "nodes": nodes, "samples": samples.collect::<Value>() })
}
