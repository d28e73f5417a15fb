//! The figures that INFO, SLOWLOG, LATENCY and MEMORY report.
//!
//! `counters` counts requests, `rates` turns counts into rates per second, `slowlog` and `latency` record slow commands
//! and latency spikes, and `process` reads memory and CPU use from the kernel.

mod acl_log;
mod counters;
mod history;
mod latency;
mod process;
mod rates;
mod replica_reads;
mod slowlog;

pub use acl_log::{AclLog, DenialContext};
pub use counters::{Stats, Verdict};
pub use history::TrafficSample;
pub use latency::{Latency, LatencyEvent, LatencySample, LatencySeries};
pub use process::UsageFigures;
pub use rates::{Baseline, PerSecond, Rates, Totals};
pub use slowlog::{SlowCommand, SlowLog, is_secret};
