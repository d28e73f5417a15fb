//! Histograms that record nothing, in place of the crate that openraft keeps its runtime statistics in.
//!
//! The first histogram of the real `base2histogram` builds lookup tables for all sixteen precisions: 24 MB that stay
//! resident, more than the rest of an empty node. openraft creates histograms even without its `runtime-stats` feature,
//! and without that feature nothing can read them.
//!
//! This file has only the items that the pinned openraft names. Delete it, and the `[patch]` in Kvorum's Cargo.toml,
//! when either crate stops building the tables; `tests/cluster/memory.rs` checks the size of an empty node.

use std::fmt;
use std::marker::PhantomData;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

#[derive(Debug, Default)]
pub struct AsciiChart;

impl<T> Histogram<T> {
    pub fn new() -> Self {
        Self(PhantomData)
    }

    pub fn record(&mut self, _value: u64) {}

    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

impl AsciiChart {
    pub fn new() -> Self {
        Self
    }

    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("not recorded")
    }
}
