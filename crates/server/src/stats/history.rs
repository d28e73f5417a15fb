//! The last five minutes of a node's traffic, for the status page's charts.
//!
//! Periods begin at the same wall-clock times on every node, so the samples of several nodes can be added up.
//! `server/commands/info/traffic.rs` takes the samples.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const SAMPLE_COUNT_MAX: usize = 152;

#[derive(Debug, Default)]
pub struct History(Mutex<VecDeque<TrafficSample>>);

/// What happened in one period.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct TrafficSample {
    /// The end of the period, as Unix time.
    pub time_ms: i64,
    pub requests_per_second: f64,
    pub hits: u64,
    pub misses: u64,
    /// The execution times of commands, as in [`Durations`].
    pub latencies: BTreeMap<u64, u64>,
    pub used_bytes: u64,
    /// The commit times of log entries. Peers ask for this and the next fields separately.
    #[serde(skip)]
    pub commits: Durations,
    /// How long clients have waited for forwarded commands.
    #[serde(skip)]
    pub waits: Durations,
    /// The times of the syncs of the log.
    #[serde(skip)]
    pub syncs: Durations,
    #[serde(skip)]
    pub evictions_per_second: f64,
}

/// The count in each bucket, by the bucket's upper bound in microseconds.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Durations(pub(crate) BTreeMap<u64, u64>);

impl History {
    pub fn push(&self, sample: TrafficSample) {
        let mut samples = self.0.lock();
        // The clock may have been set back.
        samples.retain(|older| older.time_ms < sample.time_ms);
        if samples.len() == SAMPLE_COUNT_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    /// Oldest first.
    pub fn samples(&self) -> Vec<TrafficSample> {
        self.0.lock().iter().cloned().collect()
    }
}

impl TrafficSample {
    pub const PERIOD_MS: i64 = 2000;

    /// Adds another node's sample of the same period.
    pub fn add(&mut self, other: &Self) {
        self.requests_per_second += other.requests_per_second;
        self.hits += other.hits;
        self.misses += other.misses;
        self.used_bytes += other.used_bytes;
        other.latencies.iter().for_each(|(bound, count)| *self.latencies.entry(*bound).or_default() += count);
        self.commits.add(other.commits.buckets());
        self.waits.add(other.waits.buckets());
        self.evictions_per_second += other.evictions_per_second;
    }

    /// Of the commands' execution times.
    pub fn percentile_us(&self, percent: u64) -> Option<u64> {
        Durations(self.latencies.clone()).percentile_us(percent)
    }
}

impl Durations {
    pub fn add(&mut self, buckets: impl Iterator<Item = (u64, u64)>) {
        buckets.filter(|(_, count)| *count > 0).for_each(|(bound, count)| *self.0.entry(bound).or_default() += count);
    }

    pub fn since(&self, before: &Self) -> Self {
        let mut added = Self::default();
        let count_before = |bound| before.0.get(&bound).copied().unwrap_or(0);
        added.add(self.buckets().map(|(bound, count)| (bound, count.saturating_sub(count_before(bound)))));
        added
    }

    fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().map(|(bound, count)| (*bound, *count))
    }

    /// At most 25 % too high. `None` if nothing was timed.
    pub fn percentile_us(&self, percent: u64) -> Option<u64> {
        let rank = (self.0.values().sum::<u64>() * percent).div_ceil(100);
        let mut seen = 0;
        self.0.iter().find_map(|(bound, count)| {
            seen += count;
            (seen >= rank).then_some(*bound)
        })
    }
}
