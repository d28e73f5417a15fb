//! The matrix by which REDUCE maps a vector to fewer dimensions.
//!
//! The usual matrix is the top of a Hadamard matrix: a weight is `1 / sqrt(input dimensions)`, and negative if its row
//! and column numbers share an odd number of set bits. It is never stored. A set that comes from Redis with another
//! matrix keeps that one.
//!
//! § A projection is replicated behaviour. Each row is added up from its first column to its last, as in Redis.

use std::borrow::Cow;

use super::settings::Settings;
use crate::tree::Tree;

#[derive(Debug)]
pub struct Projection {
    settings: Settings,
    /// Rows of little-endian f32. Empty for the usual matrix.
    rows: Tree,
}

impl Projection {
    pub fn usual(settings: Settings) -> Self {
        Self::of_rows(settings, Tree::EMPTY)
    }

    pub(super) fn of_rows(settings: Settings, rows: Tree) -> Self {
        Self { settings, rows }
    }

    pub fn apply(&self, input: &[f32]) -> Vec<f32> {
        assert_eq!(input.len(), self.settings.input_dimensions);
        if !self.rows.is_empty() {
            let product = |row: &[u8]| {
                let terms = row.as_chunks().0.iter().zip(input);
                terms.fold(0.0, |sum, (weight, value)| sum + f32::from_le_bytes(*weight) * value)
            };
            return self.rows.iter().map(product).collect();
        }
        // All rows advance together, so that no addition waits for the one before.
        let mut sums = vec![0.0; self.settings.dimensions];
        let magnitude = self.magnitude();
        for (column, value) in input.iter().enumerate() {
            let term = magnitude * value;
            sums.iter_mut().enumerate().for_each(|(row, sum)| *sum += signed(term, row & column));
        }
        sums
    }

    /// The weights for one output dimension, as little-endian f32.
    pub(crate) fn row(&self, row: usize) -> Cow<'_, [u8]> {
        let columns = 0..self.settings.input_dimensions;
        let magnitude = self.magnitude();
        let usual = || columns.flat_map(|column| signed(magnitude, row & column).to_le_bytes()).collect();
        self.rows.get(row).map_or_else(|| Cow::Owned(usual()), Cow::Borrowed)
    }

    fn magnitude(&self) -> f32 {
        (1.0 / (self.settings.input_dimensions as f64).sqrt()) as f32
    }
}

/// Negates `value` if an odd number of `bits` is set.
#[inline]
fn signed(value: f32, bits: usize) -> f32 {
    f32::from_bits(value.to_bits() ^ (bits as u32).count_ones() << 31)
}
