//! Runs the AGGREGATION of a range query.
//!
//! Buckets are always aggregated oldest sample first, so both directions give the same values. A backward query first
//! finds the earliest bucket that it needs, and reverses its rows at the end.

use std::ops::{Range, RangeInclusive};

use kvorum_keyspace::types::time_series::{Aggregator, Buckets, Direction, Sample, TIME_MS_MAX, Tally};

use super::query::{Admit, Aggregators, Rows, Selection};
use crate::errors::WireError;

#[derive(Debug, Clone)]
pub(super) struct Aggregation {
    pub aggregators: Aggregators,
    pub duration_ms: u64,
    pub time: BucketTime,
    /// Whether the buckets between samples are reported too.
    pub has_empty_buckets: bool,
}

/// The time by which a bucket is reported.
#[derive(Debug, Clone, Copy)]
pub(super) enum BucketTime {
    Start,
    Middle,
    End,
}

/// The nearest samples on both sides of a range that are not NaN.
#[derive(Debug, Clone, Copy, Default)]
struct Neighbours {
    before: Option<Sample>,
    after: Option<Sample>,
}

impl Aggregation {
    pub fn run(&self, selection: Selection<'_>, buckets: Buckets, admit: Admit<'_>) -> Result<Rows, WireError> {
        let query = selection.query;
        let mut rows = Rows { width: self.aggregators.len(), ..Rows::default() };
        let outside = if self.has_twa() { Neighbours::of(selection) } else { Neighbours::default() };
        let from_ms = *query.times.start();
        let to_ms = *query.times.end();
        let (mut next_ms, end_ms) = if self.has_empty_buckets {
            let Some(span) = span_with_empty_buckets(selection, buckets, outside) else { return Ok(rows) };
            let bucket_count = (span.end() - span.start()) / self.duration_ms;
            Rows::check_size(usize::try_from(bucket_count).unwrap_or(usize::MAX).saturating_mul(rows.width))?;
            span.into_inner()
        } else {
            (self.earliest_needed_ms(selection, buckets), to_ms)
        };
        let mut samples = selection.samples(next_ms..=to_ms, Direction::Forward).peekable();
        let mut numbers_ahead = selection.samples(next_ms..=to_ms, Direction::Forward).filter(is_number).peekable();
        let skipped = (next_ms > from_ms).then(|| selection.samples(from_ms..=next_ms - 1, Direction::Backward));
        let mut previous = skipped.and_then(|mut skipped| skipped.find(is_number)).or(outside.before);
        let mut tallies = vec![Tally::default(); rows.width];
        while next_ms <= end_ms && query.count.is_none_or(|count| rows.times_ms.len() < count) {
            let within_ms =
                if self.has_empty_buckets { Some(next_ms) } else { samples.peek().map(|next| next.time_ms) };
            let Some(bucket) = within_ms.map(|time_ms| buckets.around(time_ms)) else { break };
            let covered = bucket.start.max(from_ms)..bucket.end.min(to_ms);
            tallies.fill(Tally { last: previous, ..Tally::default() });
            while let Some(sample) = samples.next_if(|sample| sample.time_ms < bucket.end) {
                previous = Some(sample).filter(is_number).or(previous);
                for (tally, aggregator) in tallies.iter_mut().zip(&self.aggregators) {
                    tally.add(*aggregator, sample, covered.start);
                }
            }
            let mut after = None;
            if self.has_twa() {
                while numbers_ahead.next_if(|sample| sample.time_ms < bucket.end).is_some() {}
                after = numbers_ahead.peek().copied().or(outside.after);
            }
            if self.has_empty_buckets || tallies.iter().any(|tally| tally.count > 0) {
                let value_of =
                    |(tally, aggregator): (&Tally, &Aggregator)| result(*tally, *aggregator, &covered, after);
                rows.push(self.time_of(bucket.start), tallies.iter().zip(&self.aggregators).map(value_of), admit)?;
            }
            next_ms = bucket.end;
        }
        if query.direction == Direction::Backward {
            rows.times_ms.reverse();
            rows.values.reverse();
            rows.values.chunks_mut(rows.width).for_each(<[f64]>::reverse);
        }
        Ok(rows)
    }

    /// Where a query without empty buckets starts. Only a backward query with COUNT skips anything.
    fn earliest_needed_ms(&self, selection: Selection<'_>, buckets: Buckets) -> u64 {
        let query = selection.query;
        let from_ms = *selection.query.times.start();
        let Some(count) = query.count.filter(|_| query.direction == Direction::Backward) else { return from_ms };
        let samples = selection.samples(query.times.clone(), Direction::Backward);
        let mut start_ms = u64::MAX;
        let mut starts = samples.filter_map(|sample| {
            let is_accepted = || self.aggregators.iter().any(|aggregator| aggregator.accepts(sample.value));
            (sample.time_ms < start_ms && is_accepted()).then(|| {
                start_ms = buckets.around(sample.time_ms).start;
                start_ms
            })
        });
        starts.nth(count - 1).map_or(from_ms, |start_ms| start_ms.max(from_ms))
    }

    fn time_of(&self, start_ms: u64) -> u64 {
        let offset_ms = match self.time {
            BucketTime::Start => 0,
            BucketTime::Middle => self.duration_ms / 2,
            BucketTime::End => self.duration_ms,
        };
        TIME_MS_MAX.min(start_ms + offset_ms)
    }

    fn has_twa(&self) -> bool {
        self.aggregators.contains(&Aggregator::Twa)
    }
}

impl Neighbours {
    /// As in Redis, the filters do not apply to them.
    fn of(Selection { query, series, .. }: Selection<'_>) -> Self {
        let earlier = query.times.start().checked_sub(1).map(|ms| series.retained(0..=ms, Direction::Backward));
        let mut later = series.retained(query.times.end() + 1..=TIME_MS_MAX, Direction::Forward);
        Self { before: earlier.and_then(|mut earlier| earlier.find(is_number)), after: later.find(is_number) }
    }
}

/// The times whose buckets a query with EMPTY reports: from its first sample to its last, or up to the bound of the
/// range where a time-weighted average has a neighbour to interpolate with. COUNT shortens that.
fn span_with_empty_buckets(
    selection: Selection<'_>,
    buckets: Buckets,
    outside: Neighbours,
) -> Option<RangeInclusive<u64>> {
    let query = selection.query;
    let times = &selection.query.times;
    let edge_ms = |direction| selection.samples(times.clone(), direction).next().map(|sample| sample.time_ms);
    let first_ms = outside.before.map(|_| *times.start()).or_else(|| edge_ms(Direction::Forward))?;
    let last_ms = outside.after.map(|_| *times.end()).or_else(|| edge_ms(Direction::Backward))?;
    let other_count = query.count.map_or(u64::MAX, |count| count as u64 - 1);
    let reach_ms = other_count.saturating_mul(buckets.duration_ms);
    let span = match query.direction {
        Direction::Forward => first_ms..=last_ms.min(first_ms.saturating_add(reach_ms)),
        Direction::Backward => first_ms.max(buckets.around(last_ms).start.saturating_sub(reach_ms))..=last_ms,
    };
    Some(span).filter(|span| !span.is_empty())
}

/// The value of a bucket of which the query covers these times. `after` is the next number behind it.
fn result(mut tally: Tally, aggregator: Aggregator, covered: &Range<u64>, after: Option<Sample>) -> f64 {
    let before = tally.last.filter(|_| tally.count == 0);
    if aggregator == Aggregator::Twa
        && let Some(after) = after
    {
        if let Some(before) = before {
            return (before.toward(after, covered.start).value + before.toward(after, covered.end).value) / 2.0;
        }
        tally.close(after, covered.end);
    }
    before.filter(|_| aggregator == Aggregator::Last).map_or_else(|| tally.result(aggregator), |before| before.value)
}

fn is_number(sample: &Sample) -> bool {
    !sample.value.is_nan()
}
