//! Latency events (LATENCY LATEST, HISTORY, RESET): the last 160 spikes of each kind, as Redis's latency monitor keeps
//! them.

use std::collections::VecDeque;

use kvorum_command::{Flag, Row};
use kvorum_config::ConfigTable;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::metrics::WriteStage;
use parking_lot::Mutex;

/// Samples kept per event; Redis's number.
const SAMPLE_COUNT_MAX: usize = 160;

/// What was slow. Closed, so the monitor's memory is bounded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LatencyEvent {
    /// A command's own work.
    Command,
    /// The same of one that is flagged `fast`.
    FastCommand,
    /// Waiting for a group to commit.
    Commit,
    /// Waiting for a group's leader.
    Parked,
    /// One stage of a sampled write.
    Write(WriteStage),
}

impl LatencyEvent {
    fn all() -> impl Iterator<Item = Self> {
        [Self::Command, Self::FastCommand, Self::Commit, Self::Parked]
            .into_iter()
            .chain(WriteStage::ALL.map(Self::Write))
    }

    /// As which a slow command of this row counts.
    pub fn of_command(row: &Row) -> Self {
        if row.has(Flag::Fast) { Self::FastCommand } else { Self::Command }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::FastCommand => "fast-command",
            Self::Commit => "commit",
            Self::Parked => "parked",
            Self::Write(WriteStage::Queue) => "write-queue",
            Self::Write(WriteStage::Sync) => "write-sync",
            Self::Write(WriteStage::Peers) => "write-peers",
            Self::Write(WriteStage::Apply) => "write-apply",
            Self::Write(WriteStage::Reply) => "write-reply",
        }
    }

    /// In lower case alone, as in Redis.
    pub fn of_name(name: &[u8]) -> Option<Self> {
        Self::all().find(|event| name == event.name().as_bytes())
    }
}

/// One spike: when (Unix seconds) and how long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LatencySample {
    pub at_seconds: i64,
    pub ms: u64,
}

#[derive(Debug, Clone, Default)]
pub struct LatencySeries {
    pub samples: VecDeque<LatencySample>,
    pub max_ms: u64,
}

#[derive(Debug, Default)]
pub struct Latency(Mutex<SortedMap<LatencyEvent, LatencySeries>>);

impl Latency {
    /// Records the event if it took as long as `latency-monitor-threshold` asks for.
    pub(crate) fn note(&self, event: LatencyEvent, ms: u64, parameters: &ConfigTable) {
        let threshold_ms = parameters.tunables().latency_monitor_threshold_ms;
        if threshold_ms > 0 && ms >= threshold_ms {
            self.record(event, ms);
        }
    }

    /// Called only for events over the threshold, which are rare by definition.
    pub fn record(&self, event: LatencyEvent, ms: u64) {
        let at_seconds = Timestamp::wall_now().as_ms() / 1000;
        let mut all = self.0.lock();
        let series = all.entry(event).or_default();
        series.max_ms = series.max_ms.max(ms);
        match series.samples.back_mut() {
            // One sample per second, the worst, as Redis does.
            Some(last) if last.at_seconds == at_seconds => last.ms = last.ms.max(ms),
            Some(_) | None => {
                series.samples.push_back(LatencySample { at_seconds, ms });
                if series.samples.len() > SAMPLE_COUNT_MAX {
                    series.samples.pop_front();
                }
            }
        }
    }

    pub fn all(&self) -> SortedMap<LatencyEvent, LatencySeries> {
        self.0.lock().clone()
    }

    pub fn history(&self, event: LatencyEvent) -> LatencySeries {
        self.0.lock().get(&event).cloned().unwrap_or_default()
    }

    /// How many series were dropped; `None` drops all.
    pub fn reset(&self, event: Option<LatencyEvent>) -> usize {
        let mut all = self.0.lock();
        match event {
            Some(event) => usize::from(all.remove(&event).is_some()),
            None => std::mem::take(&mut *all).len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_command::table;

    use super::*;

    #[test]
    fn spikes_within_a_second_are_one_sample_with_the_worst_value() {
        let latency = Latency::default();
        latency.record(LatencyEvent::Commit, 120);
        latency.record(LatencyEvent::Commit, 300);
        latency.record(LatencyEvent::Commit, 150);
        let series = latency.history(LatencyEvent::Commit);
        assert!(series.samples.len() <= 2);
        assert_eq!(series.max_ms, 300);
        assert_eq!(latency.reset(None), 1);
        assert!(latency.all().is_empty());
    }

    #[test]
    fn events_are_found_by_name_in_lower_case_alone() {
        for event in LatencyEvent::all() {
            assert_eq!(LatencyEvent::of_name(event.name().as_bytes()), Some(event));
        }
        for unknown in [&b"COMMIT"[..], b"fork"] {
            assert_eq!(LatencyEvent::of_name(unknown), None);
        }
    }

    #[test]
    fn a_slow_command_is_told_by_its_fast_flag_as_in_redis() {
        for (name, event) in
            [("get", "fast-command"), ("incr", "fast-command"), ("set", "command"), ("keys", "command")]
        {
            let row = table::lookup(name.as_bytes()).unwrap();
            assert_eq!(LatencyEvent::of_command(row).name(), event, "{name}");
        }
    }
}
