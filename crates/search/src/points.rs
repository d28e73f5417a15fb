//! Numbers and places are both indexed as points: 64-bit integers in an ordered set, which queries scan by ranges.

use std::ops::RangeInclusive;

use super::geo::Circle;

/// The points that a numeric or geographic condition matches.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Extent {
    Numbers(RangeInclusive<u64>),
    Circle(Circle),
}

impl Extent {
    /// Ranges that cover the extent. None of them is empty.
    pub(super) fn ranges(&self) -> Vec<RangeInclusive<u64>> {
        match self {
            Self::Numbers(range) if range.is_empty() => Vec::new(),
            Self::Numbers(range) => vec![range.clone()],
            Self::Circle(circle) => circle.ranges(),
        }
    }

    pub(super) fn contains(&self, point: u64) -> bool {
        match self {
            Self::Numbers(range) => range.contains(&point),
            Self::Circle(circle) => circle.contains(point),
        }
    }
}

/// Keeps the order of numbers. Since NaN is never indexed, every point has a neighbour on both sides.
pub(super) fn number_point(number: f64) -> u64 {
    let bits = (number + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}
