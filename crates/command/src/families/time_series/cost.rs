//! The memory and the time that writes of samples may take. Both depend on the rules of the series.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use kvorum_keyspace::types::time_series::{RULE_COUNT_MAX, SAMPLE_BYTES_MAX, TimeSeries};

use super::options::parse_time;
use crate::parse::Argv;
use crate::spec::{Size, Sizing, WorstCase};

/// A sample with its share of a run's head, in a leaf that may be half empty.
const STORED_SAMPLE_BYTES: u64 = 2 * (SAMPLE_BYTES_MAX as u64 + 4);
/// One sample can make a first leaf, take a leaf to a size class that is a quarter larger, or split a full one.
const STEP_BYTES_MIN: u64 = 128;
const STEP_BYTES_MAX: u64 = 1536;
/// Between those limits, a step takes `1 / STEP_PART` of the series. This is a margin above the quarter of a size
/// class, which `allocation_tests` checks.
const STEP_PART: u64 = 3;
/// Changing a sample decodes and encodes its run, which takes about as long as copying this many bytes.
const REWRITE_BYTES: usize = 32 << 10;

/// The work that an op of TS.ADD, TS.MADD, TS.INCRBY or TS.DECRBY has with samples that are not the newest, in bytes
/// copied. It is an estimate by the series as they are now, which `stored` looks up.
pub(crate) fn revision_bytes<'a>(
    command: &str,
    mut words: impl Iterator<Item = &'a [u8]>,
    stored: impl Fn(&[u8]) -> Option<TimeSeries>,
) -> usize {
    let mut bytes = 0_usize;
    while let (Some(key), Some(time)) = (words.next(), words.next()) {
        if let Some(series) = stored(key)
            && let Some(last) = series.last()
        {
            let time_ms = parse_time(time).filter(|_| matches!(command, "ts.add" | "ts.madd")).unwrap_or(last.time_ms);
            let rewrite_count = if time_ms < last.time_ms { 1 + series.rule_count() } else { 0 };
            bytes = bytes.saturating_add(series.revision_bytes(time_ms)).saturating_add(rewrite_count * REWRITE_BYTES);
        }
        if command != "ts.madd" {
            break;
        }
        words.next();
    }
    bytes
}

/// The buckets at both ends are aggregated anew. Of the samples between them, only the heads of the runs are read.
pub(super) fn deletion_bytes(series: &TimeSeries, times: &RangeInclusive<u64>) -> usize {
    let end_ms = series.last().map_or(0, |last| last.time_ms.saturating_sub(1).min(*times.end()));
    let edges = series.revision_bytes(*times.start()).saturating_add(series.revision_bytes(end_ms));
    edges.saturating_add(series.work_bytes(times.clone()) / 64)
}

/// Each sample may close a bucket of each rule of its series.
pub(super) fn madd_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let mut counts = BTreeMap::<&[u8], u64>::new();
    let mut worst_case = WorstCase::default();
    args.step_by(3).for_each(|key| *counts.entry(key).or_default() += 1);
    for (key, count) in counts {
        let series = sizing.collection::<TimeSeries>(key);
        let rule_count = series.as_ref().map_or(0, TimeSeries::rule_count);
        let rule_count = if sizing.noted(key).is_replaced { RULE_COUNT_MAX } else { rule_count };
        let added = Size { bytes: count * STORED_SAMPLE_BYTES, len: 0 };
        let series_count = 1 + rule_count as u64;
        sizing.grow(key, added);
        series.iter().flat_map(TimeSeries::rules).for_each(|(destination, _)| sizing.grow(destination, added));
        // A step that happens is paid for by the samples around it, so it does not count as growth.
        let step_of = |key: &[u8]| match sizing.collection::<TimeSeries>(key) {
            _ if sizing.noted(key).is_replaced => STEP_BYTES_MAX,
            Some(series) => (STEP_BYTES_MIN + series.memory_bytes() as u64 / STEP_PART).min(STEP_BYTES_MAX),
            None => STEP_BYTES_MIN,
        };
        let step_bytes = if sizing.is_exact() && !sizing.noted(key).is_replaced {
            let destinations = series.iter().flat_map(TimeSeries::rules).map(|(destination, _)| destination);
            destinations.map(step_of).sum::<u64>() + step_of(key)
        } else {
            series_count * STEP_BYTES_MAX
        };
        let kept_bytes = series_count * added.bytes + step_bytes;
        worst_case = worst_case.then(WorstCase { kept_bytes, ..WorstCase::keeping(series_count * added.bytes) });
    }
    Some(worst_case)
}
