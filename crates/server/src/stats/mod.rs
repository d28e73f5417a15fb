//! The figures that INFO, SLOWLOG, LATENCY and MEMORY report.
//!
//! `counters` counts requests, `rates` turns counts into rates per second, `slowlog` and `latency` record slow commands
//! and latency spikes, and `process` reads memory and CPU use from the kernel. `hot_keys` holds the sessions of
//! HOTKEYS, which count with `heavy_keys`. `spread_refusals` remembers what `--spread` has ruled out.
//! `prefixes` adds figures up by key prefix, and `cluster_activity` adds up the servers' hits and evictions for a
//! proxy. `memory_figures` and `spill_figures` show where the memory and the spilled strings are.

mod cluster_activity;
mod counters;
mod heavy_keys;
mod history;
mod hot_keys;
mod latency;
mod memory_figures;
mod prefixes;
mod process;
mod rates;
mod replica_reads;
mod slowlog;
mod spill_figures;
mod spread_refusals;

pub(crate) use cluster_activity::{ActivityCounts, ActivityReport, ClusterActivity};
pub use counters::{Stats, Verdict};
pub use heavy_keys::{KeyName, shown_text};
pub(crate) use heavy_keys::{Load, Metric};
pub use history::{Durations, TrafficSample};
pub(crate) use hot_keys::{HotKeys, Owner, Plan, Ran, Report, Sums};
pub use latency::{Latency, LatencyEvent, LatencySample, LatencySeries};
pub(crate) use memory_figures::MemoryFigures;
pub(crate) use prefixes::{Figure, Prefixes};
pub use process::UsageFigures;
pub use rates::{Baseline, PerSecond, Rates, Totals};
pub use slowlog::{SlowCommand, SlowEntry, SlowLog, SlowPage, is_secret};
pub use spread_refusals::SpreadRefusals;
