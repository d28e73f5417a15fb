//! Aggregation: buckets of time, and the running figures from which one bucket's value follows.
//!
//! § Rules store these figures and their results, so only operations that IEEE 754 defines exactly are used.

use std::ops::Range;

use bytes::{Buf, BufMut};

use crate::types::time_series::run::{Sample, stored_bits};

pub(super) const TALLY_BYTES: usize = 6 * 8 + 2;

/// The numbers are Redis's, and are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aggregator {
    Min = 1,
    Max,
    Sum,
    Avg,
    Count,
    First,
    Last,
    Range,
    StdP,
    StdS,
    VarP,
    VarS,
    /// The time-weighted average of the line through the samples.
    Twa,
    CountNan,
    CountAll,
}

/// Buckets of equal duration, one of which starts at `alignment_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Buckets {
    /// From 1 to `TIME_MS_MAX`.
    pub duration_ms: u64,
    pub alignment_ms: u64,
}

/// What one aggregator knows of a bucket's samples so far. The default is an empty bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Tally {
    /// Of the samples that the aggregator accepts.
    pub count: u64,
    /// The sum, the minimum, the first or last value, or the area under the line.
    pub value: f64,
    /// The sum of squares, or the maximum.
    pub second: f64,
    /// The sum of an average has overflowed, and `value` is the mean instead.
    pub has_overflowed: bool,
    /// Where the area of a time-weighted average begins.
    pub since_ms: u64,
    /// Where it ends. In an empty bucket, this is the last sample before the bucket.
    pub last: Option<Sample>,
}

impl Aggregator {
    const NAMED: [(Self, &'static str); 15] = [
        (Self::Min, "min"),
        (Self::Max, "max"),
        (Self::Sum, "sum"),
        (Self::Avg, "avg"),
        (Self::Count, "count"),
        (Self::First, "first"),
        (Self::Last, "last"),
        (Self::Range, "range"),
        (Self::StdP, "std.p"),
        (Self::StdS, "std.s"),
        (Self::VarP, "var.p"),
        (Self::VarS, "var.s"),
        (Self::Twa, "twa"),
        (Self::CountNan, "countnan"),
        (Self::CountAll, "countall"),
    ];

    pub(crate) fn of_number(number: u64) -> Option<Self> {
        Self::NAMED.get(usize::try_from(number).ok()?.checked_sub(1)?).map(|named| named.0)
    }

    pub fn of_name(name: &[u8]) -> Option<Self> {
        Self::NAMED.iter().find(|named| name.eq_ignore_ascii_case(named.1.as_bytes())).map(|named| named.0)
    }

    pub fn name(self) -> &'static str {
        Self::NAMED[self as usize - 1].1
    }

    /// All aggregators but two skip NaN.
    pub fn accepts(self, value: f64) -> bool {
        self == Self::CountAll || value.is_nan() == (self == Self::CountNan)
    }
}

impl Buckets {
    /// The bucket that contains this time. The first bucket is cut off at 0.
    pub fn around(self, time_ms: u64) -> Range<u64> {
        let from_alignment = time_ms.wrapping_sub(self.alignment_ms).cast_signed();
        let offset_ms = from_alignment.rem_euclid(self.duration_ms.cast_signed()).cast_unsigned();
        time_ms.saturating_sub(offset_ms)..time_ms.saturating_add(self.duration_ms - offset_ms)
    }
}

impl Tally {
    /// Samples must come oldest first. `start_ms` is the start of the bucket, which only `Twa` needs.
    #[inline]
    pub fn add(&mut self, aggregator: Aggregator, sample: Sample, start_ms: u64) {
        let value = sample.value;
        let is_first = self.count == 0;
        if !aggregator.accepts(value) {
            return;
        }
        self.count = self.count.saturating_add(1);
        match aggregator {
            Aggregator::Count | Aggregator::CountNan | Aggregator::CountAll => (),
            Aggregator::Sum => self.value += value,
            Aggregator::Avg => self.add_to_average(value),
            Aggregator::First => self.value = if is_first { value } else { self.value },
            Aggregator::Last => self.value = value,
            Aggregator::Min | Aggregator::Max | Aggregator::Range => {
                // `f64::min` may return either of two zeros.
                self.value = if is_first || value < self.value { value } else { self.value };
                self.second = if is_first || value > self.second { value } else { self.second };
            }
            Aggregator::StdP | Aggregator::StdS | Aggregator::VarP | Aggregator::VarS => {
                self.value += value;
                self.second += value * value;
            }
            Aggregator::Twa => match self.last.replace(sample) {
                None => self.since_ms = sample.time_ms,
                Some(last) if is_first => {
                    (self.since_ms, self.value) = (start_ms, area(last.toward(sample, start_ms), sample));
                }
                Some(last) => self.value += area(last, sample),
            },
        }
    }

    /// Extends the area of a time-weighted average to the end of the bucket, along the line to the `next` sample.
    pub fn close(&mut self, next: Sample, end_ms: u64) {
        if let Some(last) = self.last.filter(|_| self.count > 0 && !next.value.is_nan()) {
            let end = last.toward(next, end_ms);
            self.value += area(last, end);
            self.last = Some(Sample { value: last.value, ..end });
        }
    }

    /// For an empty bucket, sums and counts are 0, and all else is NaN.
    pub fn result(&self, aggregator: Aggregator) -> f64 {
        let count = self.count as f64;
        let variance = || {
            let sum = self.value;
            let mean = self.value / count;
            let variance = (self.second - 2.0 * sum * sum / count + mean * mean * count) / count;
            // Rounding can take the variance of nearly equal values below zero.
            if variance < 0.0 { 0.0 } else { variance }
        };
        let sample_variance = || if self.count == 1 { 0.0 } else { variance() * count / (count - 1.0) };
        let result = match aggregator {
            Aggregator::Count | Aggregator::CountNan | Aggregator::CountAll => return count,
            Aggregator::Sum => return self.value,
            Aggregator::Min | Aggregator::First | Aggregator::Last => self.value,
            Aggregator::Max => self.second,
            Aggregator::Range => self.second - self.value,
            Aggregator::Avg => self.value / if self.has_overflowed { 1.0 } else { count },
            Aggregator::VarP => variance(),
            Aggregator::VarS => sample_variance(),
            Aggregator::StdP => variance().sqrt(),
            Aggregator::StdS => sample_variance().sqrt(),
            Aggregator::Twa => self.last.map_or(f64::NAN, |last| match last.time_ms.abs_diff(self.since_ms) {
                0 => last.value,
                span_ms => self.value / span_ms as f64,
            }),
        };
        if self.count == 0 { f64::NAN } else { result }
    }

    fn add_to_average(&mut self, value: f64) {
        let count = self.count as f64;
        let sum = self.value + value;
        if self.has_overflowed {
            self.value = self.value / count * (count - 1.0) + value / count;
        } else if sum.is_infinite() {
            self.value = self.value / count + value / count;
            self.has_overflowed = true;
        } else {
            self.value = sum;
        }
    }

    pub(super) fn encode(&self, out: &mut &mut [u8]) {
        let last = self.last.unwrap_or(Sample { time_ms: 0, value: 0.0 });
        [self.count, self.since_ms, last.time_ms].into_iter().for_each(|number| out.put_u64_le(number));
        [last.value, self.value, self.second].into_iter().for_each(|value| out.put_u64_le(stored_bits(value)));
        out.put_slice(&[self.has_overflowed.into(), self.last.is_some().into()]);
    }

    pub(super) fn decode(fields: &mut &[u8]) -> Self {
        let count = fields.get_u64_le();
        let since_ms = fields.get_u64_le();
        let last = Sample { time_ms: fields.get_u64_le(), value: fields.get_f64_le() };
        let value = fields.get_f64_le();
        let second = fields.get_f64_le();
        let has_overflowed = fields.get_u8() != 0;
        Self { count, value, second, has_overflowed, since_ms, last: (fields.get_u8() != 0).then_some(last) }
    }
}

impl Sample {
    /// The point at `time_ms` on the line from this sample to a later one.
    pub fn toward(self, later: Self, time_ms: u64) -> Self {
        let rise = self.span_ms(time_ms) * (later.value - self.value);
        Self { time_ms, value: self.value + rise / self.span_ms(later.time_ms) }
    }

    /// An imported tally may have its times in any order, which must not panic.
    fn span_ms(self, until_ms: u64) -> f64 {
        until_ms.wrapping_sub(self.time_ms) as f64
    }
}

fn area(from: Sample, to: Sample) -> f64 {
    (from.value + to.value) * from.span_ms(to.time_ms) / 2.0
}
