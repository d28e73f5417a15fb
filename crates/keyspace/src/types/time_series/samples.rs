//! Reading and changing the samples of a series, without regard to its rules. Hot path.
//!
//! The samples are in part 1, as runs (`run.rs`) in the order of their times. § Where a run ends follows from the ops
//! alone. That matters because retention removes whole runs.

use std::ops::{Range, RangeInclusive};

use crate::tree::Tree;
use crate::types::time_series::run::{Head, RUN_SAMPLES_MAX, Run, Sample, decode};
use crate::types::time_series::series::TimeSeries;

const RUNS: usize = 1;
/// § Retention removes at most this many runs per write. An append adds at most one, so it catches up.
const TRIMMED_RUNS_MAX: usize = 64;
/// Decoding and aggregating a sample takes about as long as copying this many bytes.
const SAMPLE_WORK_BYTES: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Backward,
}

impl TimeSeries {
    pub fn last(&self) -> Option<Sample> {
        self.tree().last().map(|run| Head::of(run).last)
    }

    /// Earlier samples are past the retention period. They may still be stored, but reads must hide them.
    pub fn retained_from_ms(&self) -> u64 {
        match self.settings().retention_ms {
            0 => 0,
            retention_ms => self.last().map_or(0, |last| last.time_ms.saturating_sub(retention_ms)),
        }
    }

    /// The stored samples at these times, whether they are retained or not.
    pub fn samples(&self, times: RangeInclusive<u64>, direction: Direction) -> impl Iterator<Item = Sample> {
        let mut runs = self.tree().range(self.ranks_of(&times));
        let mut decoded = Vec::new().into_iter();
        std::iter::from_fn(move || {
            loop {
                match direction.next_of(&mut decoded) {
                    Some(sample @ Sample { time_ms, .. }) if times.contains(&time_ms) => return Some(sample),
                    Some(_) => (),
                    None => decoded = decode(direction.next_of(&mut runs)?).into_iter(),
                }
            }
        })
    }

    /// Like [`Self::samples`], for the retained ones only.
    pub fn retained(&self, times: RangeInclusive<u64>, direction: Direction) -> impl Iterator<Item = Sample> {
        self.samples(self.retained_from_ms().max(*times.start())..=*times.end(), direction)
    }

    /// The number of stored samples at these times. Only the first and the last of their runs are decoded.
    pub fn count(&self, times: RangeInclusive<u64>) -> u64 {
        let count_in = |run: &[u8]| match Head::of(run) {
            head if times.contains(&head.first_ms) && times.contains(&head.last.time_ms) => u64::from(head.count),
            _ => decode(run).iter().filter(|sample| times.contains(&sample.time_ms)).count() as u64,
        };
        self.tree().range(self.ranks_of(&times)).map(count_in).sum()
    }

    pub fn runs(&self) -> impl ExactSizeIterator<Item = Head> {
        self.tree().iter().map(Head::of)
    }

    /// The work of reading the samples at these times, in bytes copied.
    pub fn work_bytes(&self, times: RangeInclusive<u64>) -> usize {
        self.ranks_of(&times).len().saturating_mul(RUN_SAMPLES_MAX * SAMPLE_WORK_BYTES)
    }

    /// Panics unless the sample is later than the last. Each time that it opens a run, retention is applied.
    pub(crate) fn append(&mut self, sample: Sample) {
        let tree = self.0.part_mut(RUNS);
        if let Some(mut run) = tree.last().map(Run::of)
            && run.push(sample)
        {
            return tree.replace(tree.len() - 1, run.element());
        }
        tree.push(Run::new(sample).element());
        let retained_from_ms = self.retained_from_ms();
        let old = self.runs().take(TRIMMED_RUNS_MAX).take_while(|run| run.last.time_ms < retained_from_ms);
        let old_count = old.count();
        self.0.part_mut(RUNS).remove(0..old_count);
    }

    /// Stores a sample at any time. If there is one already, `merge` turns its value into the one to store; if that
    /// fails, nothing changes.
    pub(super) fn upsert<E>(&mut self, sample: Sample, merge: impl FnOnce(f64) -> Result<f64, E>) -> Result<(), E> {
        let Some(last) = self.last().filter(|last| last.time_ms >= sample.time_ms) else {
            self.append(sample);
            return Ok(());
        };
        if last.time_ms == sample.time_ms {
            let tree = self.0.part_mut(RUNS);
            let mut run = Run::of(tree.last().expect("there is a last sample"));
            run.set_last_value(merge(last.value)?);
            tree.replace(tree.len() - 1, run.element());
            return Ok(());
        }
        let rank = self.tree().partition_point(|run| Head::of(run).first_ms <= sample.time_ms).saturating_sub(1);
        let mut samples = decode(self.tree().get(rank).expect("there is a run"));
        match samples.binary_search_by_key(&sample.time_ms, |stored| stored.time_ms) {
            Ok(index) => samples[index].value = merge(samples[index].value)?,
            Err(index) => samples.insert(index, sample),
        }
        self.replace_runs(rank..rank + 1, &samples);
        Ok(())
    }

    /// Removes the samples at these times, and counts them.
    pub(super) fn remove(&mut self, times: RangeInclusive<u64>) -> u64 {
        let ranks = self.ranks_of(&times);
        let count = self.count(times.clone());
        if count > 0 {
            let mut runs = self.tree().range(ranks.clone());
            let edges = [runs.next(), runs.next_back()].into_iter().flatten().flat_map(decode);
            let kept: Vec<Sample> = edges.filter(|sample| !times.contains(&sample.time_ms)).collect();
            self.replace_runs(ranks, &kept);
        }
        count
    }

    fn replace_runs(&mut self, ranks: Range<usize>, samples: &[Sample]) {
        let mut runs = Vec::new();
        let tree = self.0.part_mut(RUNS);
        encode_halving(samples, &mut runs);
        let replaced_count = runs.len().min(ranks.len());
        tree.remove(ranks.start + replaced_count..ranks.end);
        for (index, run) in runs.iter_mut().enumerate() {
            if index < replaced_count {
                tree.replace(ranks.start + index, run.element());
            } else {
                tree.insert(ranks.start + index, run.element());
            }
        }
    }

    /// The runs that may have samples at these times.
    fn ranks_of(&self, times: &RangeInclusive<u64>) -> Range<usize> {
        if times.is_empty() {
            return 0..0;
        }
        let start = self.tree().partition_point(|run| Head::of(run).last.time_ms < *times.start());
        start..self.tree().partition_point(|run| Head::of(run).first_ms <= *times.end())
    }

    fn tree(&self) -> &Tree {
        self.0.part(RUNS)
    }
}

impl Direction {
    #[inline]
    fn next_of<I: DoubleEndedIterator>(self, items: &mut I) -> Option<I::Item> {
        match self {
            Self::Forward => items.next(),
            Self::Backward => items.next_back(),
        }
    }
}

/// Samples that overflow a run are halved. Cutting off only the excess would leave a tiny run with each insertion.
fn encode_halving(samples: &[Sample], runs: &mut Vec<Run>) {
    match Run::of_samples(samples) {
        Some(run) => runs.push(run),
        None if samples.is_empty() => (),
        None => samples.chunks(samples.len().div_ceil(2)).for_each(|half| encode_halving(half, runs)),
    }
}
