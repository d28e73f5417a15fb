//! Where the time of sampled writes goes: a histogram for each stage, and one for the whole.
//!
//! `raft/log/write_trace.rs` takes the times, and `server/session/write_sampler.rs` chooses the writes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use metrics::{Histogram, histogram};

use super::latency::{BUCKET_COUNT, LatencyCounts, LatencyHistogram, bucket_of};
use super::names;

const STAGE_COUNT: usize = WriteStage::ALL.len();

/// The time from proposing an entry to applying it, in all groups that this process leads. The status page needs this
/// beside the sampled writes, which are too few at low rates, and the exported histograms, which cannot be read back.
pub static COMMIT_TIMES: LatencyHistogram = LatencyHistogram::new();
/// The same for the syncs of the log.
pub static SYNC_TIMES: LatencyHistogram = LatencyHistogram::new();

/// A part of a write's time at its leader. Each stage begins where the previous stage ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteStage {
    /// From reading the request until its entry is proposed.
    Queue,
    /// Until this node's log has stored the entry, or until the commit if the followers were faster.
    Sync,
    /// Until a quorum has stored the entry.
    Peers,
    /// Until the write is applied, behind all earlier writes.
    Apply,
    /// Until the reply is handed to the socket.
    Reply,
}

/// The duration of each stage, in the order of [`WriteStage::ALL`].
pub type StageTimes = [Duration; STAGE_COUNT];

pub struct WriteStages {
    stages: [LatencyHistogram; STAGE_COUNT],
    total: LatencyHistogram,
    /// For each bucket of `total`, the nanoseconds that its samples spent in each stage. The stages' own percentiles
    /// cannot say which stage made the slow writes slow.
    nanos_by_total: [[AtomicU64; STAGE_COUNT]; BUCKET_COUNT],
    exported_stages: [Histogram; STAGE_COUNT],
    exported_total: Histogram,
}

impl WriteStage {
    pub const ALL: [Self; 5] = [Self::Queue, Self::Sync, Self::Peers, Self::Apply, Self::Reply];

    pub fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Sync => "sync",
            Self::Peers => "peers",
            Self::Apply => "apply",
            Self::Reply => "reply",
        }
    }
}

impl Default for WriteStages {
    fn default() -> Self {
        Self {
            stages: Default::default(),
            total: LatencyHistogram::new(),
            nanos_by_total: std::array::from_fn(|_| Default::default()),
            exported_stages: WriteStage::ALL
                .map(|stage| histogram!(names::WRITE_STAGE_SECONDS, "stage" => stage.name())),
            exported_total: histogram!(names::WRITE_SECONDS),
        }
    }
}

impl WriteStages {
    pub fn record(&self, times: StageTimes) {
        let total: Duration = times.iter().sum();
        let sums = &self.nanos_by_total[bucket_of(u64::try_from(total.as_micros()).unwrap_or(u64::MAX))];
        for (stage, time) in times.into_iter().enumerate() {
            self.stages[stage].record(time);
            self.exported_stages[stage].record(time);
            sums[stage].fetch_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
        self.total.record(total);
        self.exported_total.record(total);
    }

    pub fn of_stage(&self, stage: WriteStage) -> LatencyCounts {
        self.stages[stage as usize].counts()
    }

    pub fn of_total(&self) -> LatencyCounts {
        self.total.counts()
    }

    /// The mean time in each stage, over the samples whose total is at this percentile or above. The percentile's whole
    /// bucket counts, so there may be a few more samples than that.
    pub fn means_from(&self, percent: f64) -> StageTimes {
        let totals = self.of_total();
        let first_us = totals.percentile_us(percent);
        let count: u64 = totals.buckets().filter(|(last_us, _)| *last_us >= first_us).map(|(_, count)| count).sum();
        std::array::from_fn(|stage| {
            let sums =
                self.nanos_by_total[bucket_of(first_us)..].iter().map(|sums| sums[stage].load(Ordering::Relaxed));
            Duration::from_nanos(sums.fold(0, u64::saturating_add) / count.max(1))
        })
    }

    /// Leaves the exported histograms, which never go back.
    pub fn reset(&self) {
        self.stages.iter().chain([&self.total]).for_each(LatencyHistogram::reset);
        self.nanos_by_total.iter().flatten().for_each(|sum| sum.store(0, Ordering::Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_samples_show_the_stage_that_made_them_slow() {
        let stages = WriteStages::default();
        let micros = |times: [u64; 5]| times.map(Duration::from_micros);
        (0..98).for_each(|_| stages.record(micros([100, 1000, 100, 10, 10])));
        stages.record(micros([100, 1000, 9100, 10, 10]));
        stages.record(micros([100, 1000, 21_100, 10, 10]));
        assert_eq!(stages.means_from(0.0), micros([100, 1000, 400, 10, 10]));
        assert_eq!(stages.means_from(99.0), micros([100, 1000, 15_100, 10, 10]));
        assert_eq!(stages.of_stage(WriteStage::Sync).buckets().collect::<Vec<_>>(), [(1023, 100)]);
        stages.reset();
        assert_eq!((stages.of_total().total(), stages.means_from(0.0)), (0, micros([0; 5])));
    }
}
