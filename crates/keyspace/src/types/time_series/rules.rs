//! Adding and deleting samples as the commands do: under the series's settings and compaction rules. Hot path.
//!
//! A rule aggregates the bucket of the newest sample as samples arrive. The first sample of a later bucket closes that
//! *open bucket*, whose value then belongs in the destination. Any other change aggregates the affected bucket anew.
//! The view changes only the source, and returns what the caller must do to the destinations.
//!
//! ```text
//! rule:  aggregator u8 | duration u64 | alignment u64 | number of tallies u8 | start u64 | tally | tally
//! ```

use std::convert::Infallible;
use std::ops::{Range, RangeInclusive};

use bytes::{Buf, BufMut};

use crate::types::time_series::run::{Sample, TIME_MS_MAX};
use crate::types::time_series::samples::Direction;
use crate::types::time_series::series::{DuplicatePolicy, TimeSeries};
use crate::types::time_series::tally::{Aggregator, Buckets, TALLY_BYTES, Tally};

pub(super) const RULE_BYTES: usize = 2 + 3 * 8 + 2 * TALLY_BYTES;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rule {
    pub aggregator: Aggregator,
    pub buckets: Buckets,
    /// `None` until the rule has seen a sample.
    pub open: Option<OpenBucket>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct OpenBucket {
    pub start_ms: u64,
    pub tally: Tally,
    /// The tally without the newest sample, if the rule has seen all of the bucket. Counters replace their newest
    /// sample many times, and this saves reading the whole bucket each time.
    pub before_newest: Option<Tally>,
}

/// A change to the destination of a rule.
#[derive(Debug, Clone, PartialEq)]
pub enum Compaction {
    /// A bucket was closed.
    Closed(Sample),
    /// A closed bucket has another value now.
    Revised(Sample),
    Removed(RangeInclusive<u64>),
}

/// Each change with the key of its destination.
type Compactions = Vec<(Box<[u8]>, Compaction)>;

#[derive(Debug, PartialEq)]
pub enum Added {
    Stored(Compactions),
    /// The sample is too close to the last one, which has this time.
    Ignored(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    PastRetention,
    Duplicate,
}

impl TimeSeries {
    /// `policy` overrides the series's own. After a refusal nothing has changed.
    pub fn add(&mut self, sample: Sample, policy: Option<DuplicatePolicy>) -> Result<Added, Refusal> {
        let settings = self.settings();
        let last = self.last();
        let policy = policy.unwrap_or(settings.duplicate_policy);
        if let Some(last) = last {
            check_retention(sample, last, settings.retention_ms)?;
            if policy == DuplicatePolicy::Last
                && sample.time_ms.checked_sub(last.time_ms).is_some_and(|step_ms| step_ms <= settings.ignored_ms)
                && (sample.value - last.value).abs() <= settings.ignored_difference
            {
                return Ok(Added::Ignored(last.time_ms));
            }
        }
        if last.is_none_or(|last| last.time_ms < sample.time_ms) {
            self.append(sample);
            return Ok(Added::Stored(self.update_rules(|_, rule| rule.advance(sample))));
        }
        self.upsert(sample, |old| policy.merge(old, sample.value).ok_or(Refusal::Duplicate))?;
        Ok(Added::Stored(self.revise_apart(sample.time_ms, None)))
    }

    /// Whether a sample of this time comes before the newest, and has rules to follow it.
    #[inline]
    pub fn is_late(&self, time_ms: u64) -> bool {
        self.rule_count() > 0 && self.last().is_some_and(|last| time_ms < last.time_ms)
    }

    /// Like [`Self::add`] for a late sample, without its rules. § The caller has to call [`Self::revise_apart`].
    pub fn insert_late(&mut self, sample: Sample) -> Result<(), Refusal> {
        let settings = self.settings();
        self.last().map_or(Ok(()), |last| check_retention(sample, last, settings.retention_ms))?;
        self.upsert(sample, |old| settings.duplicate_policy.merge(old, sample.value).ok_or(Refusal::Duplicate))
    }

    /// Has the rules follow a changed sample, except those that have `other_ms` in the same bucket.
    pub fn revise_apart(&mut self, time_ms: u64, other_ms: Option<u64>) -> Compactions {
        self.update_rules(
            |series, rule| if rule.joins(time_ms, other_ms) { None } else { rule.revise(series, time_ms) },
        )
    }

    /// Removes the samples at these times, and counts them.
    pub fn delete(&mut self, times: RangeInclusive<u64>) -> (u64, Compactions) {
        let Some(last) = self.last().filter(|last| !times.is_empty() && *times.start() <= last.time_ms) else {
            return (0, Vec::new());
        };
        let times = *times.start()..=last.time_ms.min(*times.end());
        let count = self.remove(times.clone());
        (count, self.update_rules(|series, rule| rule.follow_deletion(series, &times, last.time_ms)))
    }

    /// Applies a change to this series as a destination. § Rules are not chained, so one write reaches no further
    /// than the keys that its source names.
    pub fn receive(&mut self, compaction: Compaction) {
        match compaction {
            // As in Redis, the destination's retention and IGNORE apply, and the source's write succeeds anyway.
            Compaction::Closed(sample) => drop(self.add(sample, Some(DuplicatePolicy::Last))),
            Compaction::Revised(sample) => {
                let Ok(()) = self.upsert(sample, |_| Ok::<_, Infallible>(sample.value));
            }
            Compaction::Removed(times) => _ = self.remove(times),
        }
    }

    /// The value so far of the open bucket of the rule for this destination.
    pub fn latest_for(&self, destination: &[u8]) -> Option<Sample> {
        let Rule { aggregator, open, .. } = self.rule_for(destination)?;
        let OpenBucket { start_ms, tally, .. } = open.filter(|open| open.tally.count > 0)?;
        Some(Sample { time_ms: start_ms, value: tally.result(aggregator) })
    }

    /// The work of aggregating anew the buckets that a change at this time affects, in bytes copied.
    #[inline]
    pub fn revision_bytes(&self, time_ms: u64) -> usize {
        self.revision_bytes_apart(time_ms, None)
    }

    /// The same without the buckets that also hold `other_ms`.
    #[inline]
    pub fn revision_bytes_apart(&self, time_ms: u64, other_ms: Option<u64>) -> usize {
        let Some(last) = (self.rule_count() > 0).then(|| self.last()).flatten() else { return 0 };
        let bytes_of = |rule: Rule| {
            let is_newest = time_ms > last.time_ms || time_ms == last.time_ms && rule.without_newest().is_some();
            if is_newest || rule.joins(time_ms, other_ms) {
                return 0;
            }
            let bucket = rule.buckets.around(time_ms);
            self.work_bytes(bucket.start..=bucket.end - 1)
        };
        self.rules().map(|(_, rule)| bytes_of(rule)).fold(0, usize::saturating_add)
    }

    fn update_rules<C>(&mut self, update: impl Fn(&Self, &mut Rule) -> C) -> Compactions
    where
        C: IntoIterator<Item = Compaction>,
    {
        let mut compactions = Vec::new();
        for index in 0..self.rule_count() {
            let (destination, mut rule) = self.rule(index);
            compactions.extend(update(self, &mut rule).into_iter().map(|change| (destination.into(), change)));
            self.set_rule(index, rule);
        }
        compactions
    }
}

#[inline]
fn check_retention(sample: Sample, last: Sample, retention_ms: u64) -> Result<(), Refusal> {
    let is_past = retention_ms > 0 && last.time_ms.saturating_sub(sample.time_ms) > retention_ms;
    if is_past { Err(Refusal::PastRetention) } else { Ok(()) }
}

impl Rule {
    fn joins(&self, time_ms: u64, other_ms: Option<u64>) -> bool {
        other_ms.is_some_and(|other_ms| self.buckets.around(time_ms).contains(&other_ms))
    }

    /// Takes in the series's new last sample.
    fn advance(&mut self, sample: Sample) -> Option<Compaction> {
        let start_ms = self.buckets.around(sample.time_ms).start;
        let mut closed = None;
        let open = self.open.get_or_insert(OpenBucket { start_ms, tally: Tally::default(), before_newest: None });
        if start_ms > open.start_ms {
            let tally = Tally { last: open.tally.last.filter(|_| open.tally.count > 0), ..Tally::default() };
            let mut old = std::mem::replace(open, OpenBucket { start_ms, tally, before_newest: Some(tally) });
            old.tally.close(sample, self.buckets.around(old.start_ms).end);
            let value = old.tally.result(self.aggregator);
            closed = (old.tally.count > 0).then_some(Compaction::Closed(Sample { time_ms: old.start_ms, value }));
        }
        open.before_newest = open.before_newest.and(Some(open.tally));
        open.tally.add(self.aggregator, sample, open.start_ms);
        closed
    }

    /// Follows the insertion or replacement of the sample at this time.
    fn revise(&mut self, series: &TimeSeries, time_ms: u64) -> Option<Compaction> {
        let last = series.last()?;
        let bucket = self.buckets.around(time_ms);
        if last.time_ms >= bucket.end {
            // A count of NaN samples falls to nothing when the last one is replaced by a number.
            let emptied = Compaction::Removed(bucket.start..=bucket.start);
            return self.revised(series, bucket).or(Some(emptied));
        }
        self.open = match self.without_newest().filter(|_| time_ms == last.time_ms) {
            Some(mut open) => {
                open.tally.add(self.aggregator, last, open.start_ms);
                Some(open)
            }
            None => Some(self.aggregate(series, bucket)),
        };
        None
    }

    /// `old_last_ms` is the time of the last sample before the deletion, and `times` end there at the latest.
    fn follow_deletion(
        &mut self,
        series: &TimeSeries,
        times: &RangeInclusive<u64>,
        old_last_ms: u64,
    ) -> Vec<Compaction> {
        let [first, last, old_open] = [*times.start(), *times.end(), old_last_ms].map(|ms| self.buckets.around(ms));
        let open = series.last().map(|last| self.buckets.around(last.time_ms));
        let mut changes = Vec::new();
        if first.start < old_open.start {
            changes.push(Compaction::Removed(first.start..=last.end.min(old_open.start) - 1));
        }
        // The buckets at the two ends may have samples left.
        for edge in [Some(first.clone()), Some(last.clone()).filter(|last| *last != first)].into_iter().flatten() {
            if open.as_ref().is_some_and(|open| edge.start < open.start) {
                changes.extend(self.revised(series, edge));
            }
        }
        // If the open bucket was emptied, the bucket of the last remaining sample is opened again.
        if let Some(open) = open.as_ref().filter(|open| **open != old_open) {
            changes.push(Compaction::Removed(open.start..=open.start));
        }
        if last == old_open {
            self.open = open.map(|open| self.aggregate(series, open));
        }
        changes
    }

    fn without_newest(&self) -> Option<OpenBucket> {
        self.open.and_then(|open| Some(OpenBucket { tally: open.before_newest?, ..open }))
    }

    /// The value of a closed bucket, unless it is empty.
    fn revised(&self, series: &TimeSeries, bucket: Range<u64>) -> Option<Compaction> {
        let mut tally = self.aggregate(series, bucket.clone()).tally;
        if self.aggregator == Aggregator::Twa
            && let Some(next) = series.retained(bucket.end..=TIME_MS_MAX, Direction::Forward).next()
        {
            tally.close(next, bucket.end);
        }
        let value = tally.result(self.aggregator);
        (tally.count > 0).then_some(Compaction::Revised(Sample { time_ms: bucket.start, value }))
    }

    fn aggregate(&self, series: &TimeSeries, bucket: Range<u64>) -> OpenBucket {
        let mut open = OpenBucket { start_ms: bucket.start, tally: Tally::default(), before_newest: None };
        if self.aggregator == Aggregator::Twa && bucket.start > 0 {
            let before = series.retained(0..=bucket.start - 1, Direction::Backward).next();
            open.tally.last = before.filter(|sample| !sample.value.is_nan());
        }
        for sample in series.retained(bucket.start..=bucket.end - 1, Direction::Forward) {
            open.before_newest = Some(open.tally);
            open.tally.add(self.aggregator, sample, bucket.start);
        }
        open
    }

    pub(super) fn encode(&self) -> [u8; RULE_BYTES] {
        let mut bytes = [0; RULE_BYTES];
        let mut out = &mut bytes[..];
        out.put_u8(self.aggregator as u8);
        out.put_u64_le(self.buckets.duration_ms);
        out.put_u64_le(self.buckets.alignment_ms);
        if let Some(OpenBucket { start_ms, tally, before_newest }) = self.open {
            out.put_u8(1 + u8::from(before_newest.is_some()));
            out.put_u64_le(start_ms);
            tally.encode(&mut out);
            before_newest.unwrap_or_default().encode(&mut out);
        }
        bytes
    }

    pub(super) fn decode(mut fields: &[u8]) -> Self {
        let aggregator = Aggregator::of_number(fields.get_u8().into()).expect("a known aggregator was stored");
        let buckets = Buckets { duration_ms: fields.get_u64_le(), alignment_ms: fields.get_u64_le() };
        let tally_count = fields.get_u8();
        let start_ms = fields.get_u64_le();
        let tally = Tally::decode(&mut fields);
        let earlier = Tally::decode(&mut fields);
        let open = OpenBucket { start_ms, tally, before_newest: (tally_count == 2).then_some(earlier) };
        Self { aggregator, buckets, open: (tally_count > 0).then_some(open) }
    }
}
