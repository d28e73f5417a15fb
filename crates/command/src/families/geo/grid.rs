//! The geohash grid. At level n the map has 2^n rows and 2^n columns, and a cell's hash interleaves their numbers:
//!
//! ```text
//! column bit n-1 | row bit n-1 | ... | column bit 0 | row bit 0
//! ```
//! § A score is the hash of a cell at level 26. That is stored data, and equal to Redis's.

use std::ops::Range;

pub const LEVEL_MAX: u32 = 26;
pub const LONGITUDE: Axis = Axis { limit: 180.0 };
/// The Web Mercator projection ends here.
pub const LATITUDE: Axis = Axis { limit: 85.051_128_78 };

/// The degrees from `-limit` to `limit`.
#[derive(Debug, Clone, Copy)]
pub struct Axis {
    pub limit: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cell {
    pub row: u32,
    pub column: u32,
}

impl Axis {
    pub fn contains(self, degrees: f64) -> bool {
        degrees.abs() <= self.limit
    }

    /// The row or column at level 26. As in Redis, the upper limit itself gets the number 2^26, just beyond the map.
    pub fn index_of(self, degrees: f64) -> u32 {
        ((degrees + self.limit) / (2.0 * self.limit) * f64::from(1 << LEVEL_MAX)) as u32
    }

    /// The middle of a row or column at level 26.
    pub fn middle_of(self, index: u32) -> f64 {
        let edge = |index: f64| index / f64::from(1 << LEVEL_MAX) * (2.0 * self.limit) - self.limit;
        ((edge(f64::from(index)) + edge(f64::from(index) + 1.0)) / 2.0).clamp(-self.limit, self.limit)
    }
}

impl Cell {
    pub fn of_hash(hash: u64) -> Self {
        Self { row: even_bits(hash), column: even_bits(hash >> 1) }
    }

    pub fn hash(self) -> u64 {
        spread(self.row) | spread(self.column) << 1
    }

    /// The scores of all places in this cell of `level`.
    pub fn scores(self, level: u32) -> Range<f64> {
        let score = |hash: u64| (hash << (2 * (LEVEL_MAX - level))) as f64;
        score(self.hash())..score(self.hash() + 1)
    }
}

/// Mask n has runs of 2^n ones and 2^n zeros in turn.
const MASKS: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0F0F_0F0F_0F0F_0F0F,
    0x00FF_00FF_00FF_00FF,
    0x0000_FFFF_0000_FFFF,
    0x0000_0000_FFFF_FFFF,
];

/// Moves bit n to bit 2n.
fn spread(number: u32) -> u64 {
    (0..5).rev().fold(number.into(), |bits: u64, step| (bits | bits << (1 << step)) & MASKS[step])
}

/// Moves bit 2n to bit n.
fn even_bits(bits: u64) -> u32 {
    (0..5).fold(bits & MASKS[0], |bits, step| (bits | bits >> (1 << step)) & MASKS[step + 1]) as u32
}
