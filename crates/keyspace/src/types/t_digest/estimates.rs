//! What a t-digest says about quantiles, ranks and means.
//!
//! Half of a centroid's observations are taken to lie on each side of its mean, spread evenly up to its neighbour's.
//! A centroid of one observation is exact, and so are the minimum and the maximum.

use crate::types::t_digest::summary::Summary;

/// The merged centroids of a digest. The estimates of an empty one are NaN.
#[derive(Debug)]
pub struct Distribution {
    pub min: f64,
    pub max: f64,
    /// The number of observations.
    pub total: f64,
    spans: Vec<Span>,
}

/// A centroid, and the number of observations in the centroids below it.
#[derive(Debug, Clone, Copy)]
struct Span {
    mean: f64,
    weight: f64,
    start: f64,
}

impl Distribution {
    pub fn of(summary: Summary) -> Self {
        let Summary { figures, centroids } = summary.compressed();
        let mut below = 0;
        let spans = centroids.iter().map(|centroid| {
            below += centroid.weight;
            Span { mean: centroid.mean, weight: centroid.weight as f64, start: (below - centroid.weight) as f64 }
        });
        Self { min: figures.min, max: figures.max, total: figures.weight() as f64, spans: spans.collect() }
    }

    /// The value below which this fraction of the observations lies.
    pub fn quantile(&self, fraction: f64) -> f64 {
        let (first, last) = match self.spans[..] {
            [] => return f64::NAN,
            [only] => return only.mean,
            [first, .., last] => (first, last),
        };
        let rank = fraction * self.total;
        let from_end = self.total - fraction * self.total;
        // The share of the way from an extreme to the mean of its centroid.
        let share = |distance: f64, span: Span| (distance - 1.0) / (span.weight / 2.0 - 1.0);
        if rank < 1.0 {
            return self.min;
        } else if rank < first.middle() {
            return between(self.min + share(rank, first) * (first.mean - self.min), self.min, first.mean);
        } else if from_end < 1.0 {
            return self.max;
        } else if rank >= last.middle() {
            return between(self.max - share(from_end, last) * (self.max - last.mean), last.mean, self.max);
        }
        let next = self.spans.partition_point(|span| span.middle() <= rank).clamp(1, self.spans.len() - 1);
        let left = self.spans[next - 1];
        let right = self.spans[next];
        let passed = rank - left.middle() - left.exact_half();
        let ahead = right.middle() - rank - right.exact_half();
        if passed < 0.0 {
            left.mean
        } else if ahead <= 0.0 {
            right.mean
        } else {
            between((left.mean * ahead + right.mean * passed) / (ahead + passed), left.mean, right.mean)
        }
    }

    /// The fraction of the observations below `value`, plus half of those that equal it.
    pub fn fraction_below(&self, value: f64) -> f64 {
        let (first, last) = match self.spans[..] {
            [] => return f64::NAN,
            _ if value < self.min => return 0.0,
            _ if value > self.max => return 1.0,
            [_] => return 0.5,
            [first, .., last] => (first, last),
        };
        // The fraction between an extreme and `value`, which lies nearer to it than the mean of its centroid.
        let tail = |extreme: f64, span: Span| {
            let share = between((value - extreme) / (span.mean - extreme), 0.0, 1.0);
            (if value == extreme { 0.5 } else { 1.0 + share * (span.weight / 2.0 - 1.0) }) / self.total
        };
        if value < first.mean {
            return tail(self.min, first);
        } else if value > last.mean {
            return 1.0 - tail(self.max, last);
        }
        let next = self.spans.partition_point(|span| span.mean < value);
        let right = self.spans[next];
        if right.mean == value {
            let end = self.spans.get(self.spans.partition_point(|span| span.mean <= value));
            return match end.map_or(self.total, |span| span.start) {
                _ if next + 1 == self.spans.len() => 1.0 - 0.5 / self.total,
                end => (right.start + end) / 2.0 / self.total,
            };
        }
        let left = self.spans[next - 1];
        let from = left.middle() + left.exact_half();
        let to = right.middle() - right.exact_half();
        between(from + (to - from) * (value - left.mean) / (right.mean - left.mean), from, to) / self.total
    }

    /// The mean of the observations between two fractions.
    pub fn trimmed_mean(&self, [low, high]: [f64; 2]) -> f64 {
        if let [only] = self.spans[..] {
            return only.mean;
        }
        let from = (self.total * low).floor();
        let to = (self.total * high).ceil();
        let mut sum = 0.0;
        let mut count = 0.0;
        for span in &self.spans {
            let taken = (to.min(span.start + span.weight) - from.max(span.start)).max(0.0);
            sum += span.mean * taken;
            count += taken;
        }
        sum / count
    }
}

impl Span {
    fn middle(self) -> f64 {
        self.start + self.weight / 2.0
    }

    /// The weight on each side of the mean that is known to lie exactly at the mean.
    fn exact_half(self) -> f64 {
        if self.weight == 1.0 { 0.5 } else { 0.0 }
    }
}

/// Keeps an interpolated number within its ends, which rounding or an overflow may have left. NaN becomes `high`.
fn between(number: f64, low: f64, high: f64) -> f64 {
    if number < low {
        low
    } else if number <= high {
        number
    } else {
        high
    }
}
