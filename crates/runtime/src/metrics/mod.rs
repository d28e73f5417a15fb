//! What a node counts and how long things take, for /metrics, INFO, LATENCY and LATENCY HISTOGRAM.
//!
//! * `names`: every metric's name, description and buckets; [`install`] the recorder once, before any handle is made.
//! * `commands`: per-command counters and latencies in arrays, because `metrics` histograms keep each sample until
//!   somebody collects it, which a million requests a second cannot afford.
//! * `handles`: the other subsystems' counters, gauges and histograms, looked up once and kept.
//! * `write_stages`: where the time of sampled writes goes.
//!
//! Never on a request's path: looking a metric up by name.

mod commands;
mod handles;
mod latency;
mod names;
mod pubsub;
mod spill;
mod write_stages;

pub use commands::{CommandCounts, CommandStats, ErrorStats, Role};
pub use handles::{GroupMetrics, LogMetrics, NodeMetrics};
pub use latency::{LatencyCounts, LatencyHistogram};
pub use metrics::Counter;
pub use names::{Rendered, install};
pub use pubsub::PubsubMetrics;
pub use spill::SpillFigures;
pub use write_stages::{COMMIT_TIMES, SYNC_TIMES, StageTimes, WriteStage, WriteStages};
