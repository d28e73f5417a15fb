//! A t-digest's figures and centroids in plain memory, and how its buffer is merged.
//!
//! § Replicas must get the same bits. So the sort is stable, and the logarithm comes from `libm`.

use std::f64::consts::TAU;

pub const COMPRESSION_MAX: u32 = 100_000;
/// The most observations that commands put into a digest. A saved digest rounds its weights, and must then still fit
/// an i64.
pub const WEIGHT_MAX: u64 = 1 << 62;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Centroid {
    /// Always finite.
    pub mean: f64,
    /// The number of observations, at least 1.
    pub weight: u64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Figures {
    pub compression: u32,
    pub min: f64,
    pub max: f64,
    /// So many centroids are sorted and merged. The ones behind them are the buffer.
    pub merged_count: usize,
    pub merged_weight: u64,
    pub buffered_weight: u64,
    /// How often the buffer was merged.
    pub compression_count: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Summary {
    pub figures: Figures,
    pub centroids: Vec<Centroid>,
}

impl Figures {
    /// Of a digest without observations.
    pub fn new(compression: u32) -> Self {
        let min = f64::MAX;
        let max = f64::MIN;
        Self { compression, min, max, merged_count: 0, merged_weight: 0, buffered_weight: 0, compression_count: 0 }
    }

    /// The most centroids, including the buffer.
    pub fn capacity(self) -> usize {
        6 * self.compression as usize + 10
    }

    pub fn weight(self) -> u64 {
        self.merged_weight + self.buffered_weight
    }

    /// Whether a digest with this many centroids merges its buffer before it takes another.
    pub(super) fn is_full_at(self, centroid_count: usize) -> bool {
        centroid_count + 1 >= self.capacity()
    }

    /// Counts a centroid that joins the buffer.
    pub(super) fn note(&mut self, Centroid { mean, weight }: Centroid) {
        // § `f64::min` may return either of 0 and -0, depending on the platform.
        if mean < self.min {
            self.min = mean;
        }
        if mean > self.max {
            self.max = mean;
        }
        self.buffered_weight += weight;
    }
}

impl Summary {
    pub fn new(compression: u32) -> Self {
        Self { figures: Figures::new(compression), centroids: Vec::new() }
    }

    /// Adds another digest's observations. The caller has checked the sum of the weights.
    pub fn absorb(&mut self, other: Self) {
        self.compress();
        for centroid in other.compressed().centroids {
            if self.figures.is_full_at(self.centroids.len()) {
                self.compress();
            }
            self.figures.note(centroid);
            self.centroids.push(centroid);
        }
    }

    pub fn compressed(mut self) -> Self {
        self.compress();
        self
    }

    /// Merges the buffer.
    fn compress(&mut self) {
        if self.figures.buffered_weight == 0 {
            return;
        }
        self.centroids.sort_by(|left, right| left.mean.total_cmp(&right.mean));
        let total = self.figures.weight() as f64;
        let mut scale = f64::from(self.figures.compression) / (TAU * total * libm::log(total));
        self.join_neighbours(scale);
        // § With a tiny compression and a huge weight, the centroids may still fill the capacity. No payload can hold
        // more, so they get coarser. Redis reports an overflow instead.
        while self.figures.is_full_at(self.centroids.len()) {
            scale /= 2.0;
            self.join_neighbours(scale);
        }
        self.figures = Figures {
            merged_count: self.centroids.len(),
            merged_weight: self.figures.weight(),
            buffered_weight: 0,
            compression_count: self.figures.compression_count.wrapping_add(1),
            ..self.figures
        };
    }

    /// Each sorted centroid takes in the next ones for as long as its weight times `scale` stays within q(1 - q), at
    /// the quantiles q of both of its ends.
    fn join_neighbours(&mut self, scale: f64) {
        let weight = self.figures.weight();
        let total = self.figures.weight() as f64;
        let mut below = 0;
        // The weight above is exact, where 1 - q would round to 0 and leave the upper tail of a huge digest unmerged.
        let bound_at = |below: u64| (below as f64 / total) * ((weight - below) as f64 / total);
        self.centroids.dedup_by(|next, kept| {
            let joined = kept.weight + next.weight;
            let fits = joined as f64 * scale <= bound_at(below).min(bound_at(below + joined));
            if fits {
                *kept = kept.joined_with(*next);
            } else {
                below += kept.weight;
            }
            fits
        });
    }
}

impl Centroid {
    /// § The new mean lies between the two, even if their distance is too large for a double. `higher` has the higher
    /// mean.
    fn joined_with(self, higher: Self) -> Self {
        let weight = self.weight + higher.weight;
        let mut mean = self.mean + (higher.mean - self.mean) * higher.weight as f64 / weight as f64;
        if !mean.is_finite() {
            let share = higher.weight as f64 / weight as f64;
            mean = self.mean * (1.0 - share) + higher.mean * share;
        }
        Self { mean: mean.clamp(self.mean, higher.mean), weight }
    }
}
