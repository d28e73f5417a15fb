//! Compares series with a map of their samples, and destinations with the aggregation of their sources.

use std::collections::BTreeMap;

use super::*;
use crate::{Collection, Dice, HashSecret, MemberHasher, ValueType};

const ALL: std::ops::RangeInclusive<u64> = 0..=TIME_MS_MAX;

fn series(settings: Settings) -> TimeSeries {
    let mut series = TimeSeries::from(Collection::new(ValueType::TimeSeries, MemberHasher::new(HashSecret([1; 4]))));
    series.set_settings(settings);
    series
}

fn bits(samples: impl Iterator<Item = Sample>) -> Vec<(u64, u64)> {
    samples.map(|sample| (sample.time_ms, sample.value.to_bits())).collect()
}

fn any_value(dice: &mut Dice) -> f64 {
    let special = [0.0, -0.0, f64::MAX, f64::MIN, f64::INFINITY, 5e-324, 9.223372036854776e18, -9.3e18, f64::NAN];
    match dice.roll() % 5 {
        0 => special[dice.roll() as usize % special.len()],
        1 => Some(f64::from_bits(dice.roll())).filter(|value| !value.is_nan()).unwrap_or(1.0),
        2 => (dice.roll().cast_signed() >> (dice.roll() % 64)) as f64,
        _ => (dice.roll() % 20_000) as f64 / 10_f64.powi((dice.roll() % 10) as i32) - 1.0,
    }
}

#[test]
fn samples_come_back_bit_for_bit_after_any_insertions_and_deletions() {
    for seed in 0..6 {
        let mut dice = Dice::new(seed);
        let mut series = series(Settings::DEFAULT);
        let mut model = BTreeMap::new();
        let span_ms = [3000, 1 << 40, TIME_MS_MAX][seed as usize % 3];
        for step in 0..1200 {
            let time_ms = if step % 2 == 0 { span_ms / 1200 * step } else { dice.roll() % span_ms };
            if step % 100 == 99 {
                let times = time_ms..=time_ms.saturating_add(span_ms / (4 + dice.roll() % 100));
                let count = model.extract_if(times.clone(), |_, _| true).count();
                assert_eq!(series.delete(times).0, count as u64, "seed {seed}");
            } else {
                let value = any_value(&mut dice);
                series.receive(Compaction::Revised(Sample { time_ms, value }));
                model.insert(time_ms, value);
            }
        }
        for times in [ALL, span_ms / 3..=span_ms / 2] {
            let expected = || model.range(times.clone()).map(|(&time_ms, &value)| Sample { time_ms, value });
            assert_eq!(bits(series.samples(times.clone(), Direction::Forward)), bits(expected()), "seed {seed}");
            assert_eq!(bits(series.samples(times.clone(), Direction::Backward)), bits(expected().rev()), "seed {seed}");
            assert_eq!(series.count(times.clone()), expected().count() as u64, "seed {seed}");
        }
    }
}

#[test]
fn regular_series_take_at_most_three_bytes_per_sample() {
    const COUNT: u64 = 30_000;
    let bytes_per_sample = |jitter_ms: u64, value_at: &dyn Fn(u64, u64) -> f64| {
        let mut dice = Dice::new(1);
        let mut series = series(Settings::DEFAULT);
        for index in 0..COUNT {
            let time_ms = 1_700_000_000_000 + index * 10_000 + dice.roll() % (jitter_ms + 1);
            series.append(Sample { time_ms, value: value_at(index, dice.roll()) });
        }
        series.memory_bytes() as f64 / COUNT as f64
    };
    let sizes = [
        ("constant", bytes_per_sample(0, &|_, _| 0.1), 0.5),
        ("counter", bytes_per_sample(0, &|index, roll| (index * 50 + roll % 40) as f64), 2.0),
        ("percentage", bytes_per_sample(0, &|_, roll| (roll % 10_000) as f64 / 100.0), 3.0),
        ("temperature with jitter", bytes_per_sample(4, &|_, roll| (2100 + roll % 100) as f64 / 100.0), 3.0),
        ("noise", bytes_per_sample(0, &|_, roll| roll as f64 / u64::MAX as f64), 11.0),
    ];
    println!("{sizes:?}");
    assert!(sizes.iter().all(|(_, bytes, bytes_max)| bytes <= bytes_max), "{sizes:?}");
}

#[test]
fn every_nan_is_stored_alike() {
    let mut series = series(Settings::DEFAULT);
    for (time_ms, pattern) in [(1, u64::MAX), (2, 0x7FF0 << 48 | 1), (3, 0xFFF8 << 48)] {
        series.append(Sample { time_ms, value: f64::from_bits(pattern) });
    }
    assert_eq!(bits(series.samples(ALL, Direction::Forward)), [1, 2, 3].map(|time_ms| (time_ms, 0x7FF8 << 48)));
}

#[test]
fn retention_removes_old_runs_in_bounded_steps() {
    let mut series = series(Settings::DEFAULT);
    let mut append = |times: std::ops::Range<u64>, retention_ms| {
        series.set_settings(Settings { retention_ms, ..Settings::DEFAULT });
        times.for_each(|time_ms| series.append(Sample { time_ms, value: 1.0 }));
        (series.runs().len(), series.retained(ALL, Direction::Forward).count())
    };
    assert_eq!(append(0..51_200, 0), (100, 51_200));
    assert_eq!(append(51_200..51_201, 10), (37, 11));
    assert_eq!(append(51_201..51_713, 10), (2, 11));
}

#[test]
fn a_destination_equals_the_aggregation_of_its_source_after_any_writes() {
    // Like Redis, a rule does not revise the neighbours of a changed bucket, on which a time-weighted average depends.
    for aggregator in (1..=15).filter_map(Aggregator::of_number).filter(|aggregator| *aggregator != Aggregator::Twa) {
        let mut dice = Dice::new(aggregator as u64);
        let buckets = Buckets { duration_ms: 10, alignment_ms: 23 };
        let mut source = series(Settings::DEFAULT);
        let mut destination = series(Settings::DEFAULT);
        source.push_rule(b"d", Rule { aggregator, buckets, open: None });
        for step in 0..200 {
            let last_ms = source.last().map_or(0, |last| last.time_ms);
            let time_ms = (last_ms + 12).saturating_sub([dice.roll() % 12, 12, dice.roll() % 60][step % 3]);
            let value = if dice.roll().is_multiple_of(6) { f64::NAN } else { (dice.roll() % 100) as f64 };
            let compactions = if dice.roll().is_multiple_of(10) {
                source.delete(time_ms..=time_ms + dice.roll() % 30).1
            } else if let Ok(Added::Stored(compactions)) =
                source.add(Sample { time_ms, value }, Some(DuplicatePolicy::Last))
            {
                compactions
            } else {
                continue;
            };
            compactions.into_iter().for_each(|(_, compaction)| destination.receive(compaction));
            let mut tallies = BTreeMap::<u64, Tally>::new();
            for sample in source.samples(ALL, Direction::Forward).filter(|sample| aggregator.accepts(sample.value)) {
                tallies.entry(buckets.around(sample.time_ms).start).or_default().add(aggregator, sample, 0);
            }
            let expected = tallies.iter().map(|(&time_ms, tally)| Sample { time_ms, value: tally.result(aggregator) });
            let found = destination.samples(ALL, Direction::Forward).chain(source.latest_for(b"d"));
            assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{aggregator:?} at step {step}");
        }
    }
}
