//! What all vectors of a set have in common, and the form in which one vector is stored. Hot path.
//!
//! ```text
//! vector       norm f32 | range f32 | components                             little-endian
//! components   f32...   or   i8..., where 127 stands for the range   or   u64..., one bit for each positive component
//! ```
//! The components are those of the vector divided by its norm.
//!
//! § Quantization is replicated behaviour. It uses only operations that IEEE 754 defines exactly, in a fixed order,
//! which is also Redis's.

use std::ops::RangeInclusive;

pub const DIMENSIONS_MAX: usize = 65_536;
/// The most weights of a projection: its input dimensions times its output dimensions. Each VADD multiplies by all.
pub const WEIGHT_COUNT_MAX: usize = 1 << 24;
pub const M_RANGE: RangeInclusive<usize> = 4..=4096;
pub const M_DEFAULT: usize = 16;
const HEAD_BYTES: usize = 8;
pub(super) const INT8_MAX: f32 = 127.0;

/// The discriminants are stored, and are Redis's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Quantization {
    Float32 = 0,
    Int8 = 1,
    Binary = 2,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Settings {
    pub quantization: Quantization,
    /// The number of links that a graph should give each element.
    pub m: usize,
    pub dimensions: usize,
    /// The dimensions before REDUCE's projection, or 0 without one.
    pub input_dimensions: usize,
}

/// A vector in its stored form. Its numbers may be anything, because Redis stores infinities and NaN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredVector<'a>(pub &'a [u8]);

impl Quantization {
    pub(crate) fn of_code(code: u8) -> Option<Self> {
        [Self::Float32, Self::Int8, Self::Binary].get(usize::from(code)).copied()
    }

    /// As VINFO prints it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Float32 => "f32",
            Self::Int8 => "int8",
            Self::Binary => "bin",
        }
    }
}

impl Settings {
    pub fn is_within_limits(self) -> bool {
        (1..=DIMENSIONS_MAX).contains(&self.dimensions)
            && self.input_dimensions <= DIMENSIONS_MAX
            && self.weight_count() <= WEIGHT_COUNT_MAX
            && M_RANGE.contains(&self.m)
    }

    pub fn weight_count(self) -> usize {
        self.dimensions * self.input_dimensions
    }

    pub fn component_bytes(self) -> usize {
        match self.quantization {
            Quantization::Float32 => self.dimensions * size_of::<f32>(),
            Quantization::Int8 => self.dimensions,
            Quantization::Binary => self.dimensions.div_ceil(64) * size_of::<u64>(),
        }
    }

    pub fn vector_bytes(self) -> usize {
        HEAD_BYTES + self.component_bytes()
    }

    /// The stored form of `values`. If their norm is not finite, that is a zero vector with the norm NaN.
    pub fn quantize(self, mut values: Vec<f32>) -> Vec<u8> {
        assert_eq!(values.len(), self.dimensions);
        let (fours, rest) = values.as_chunks::<4>();
        let sum = fours.iter().fold(0.0, |sum, [a, b, c, d]| sum + (a * a + b * b + c * c + d * d));
        let sum = rest.iter().fold(sum, |sum: f32, value| sum + value * value);
        if !sum.is_finite() {
            // § A NaN that was computed has other bits on other processors, so this one is spelled out.
            return StoredVector::encode(f32::from_bits(0x7FC0_0000), 0.0, &vec![0; self.component_bytes()]);
        }
        let norm = if sum == 0.0 { 1.0 } else { sum.sqrt() };
        values.iter_mut().for_each(|value| *value /= norm);
        let (range, components): (f32, Vec<u8>) = match self.quantization {
            Quantization::Float32 => (0.0, values.iter().flat_map(|value| value.to_le_bytes()).collect()),
            Quantization::Int8 => {
                let range = values.iter().fold(0.0, |range: f32, value| range.max(value.abs()));
                let scale = if range == 0.0 { 0.0 } else { INT8_MAX / range };
                (range, values.iter().map(|value| ((value * scale).round() as i8).cast_unsigned()).collect())
            }
            Quantization::Binary => {
                let word = |values: &[f32]| values.iter().rfold(0, |word, value| word << 1 | u64::from(*value > 0.0));
                (0.0, values.chunks(64).flat_map(|values| word(values).to_le_bytes()).collect())
            }
        };
        StoredVector::encode(norm, range, &components)
    }

    /// The values that were stored, as far as quantization has kept them. A binary vector has only 1 and -1.
    pub fn values(self, vector: StoredVector<'_>) -> Vec<f32> {
        let norm = vector.norm();
        let range = vector.range();
        let components = vector.components();
        match self.quantization {
            Quantization::Float32 => {
                components.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes) * norm).collect()
            }
            Quantization::Int8 => {
                components.iter().map(|byte| f32::from(byte.cast_signed()) * range / INT8_MAX * norm).collect()
            }
            Quantization::Binary => (0..self.dimensions)
                .map(|at| if components[at / 8] >> (at % 8) & 1 == 1 { 1.0 } else { -1.0 })
                .collect(),
        }
    }
}

impl<'a> StoredVector<'a> {
    pub(crate) fn encode(norm: f32, range: f32, components: &[u8]) -> Vec<u8> {
        [&norm.to_le_bytes(), &range.to_le_bytes(), components].concat()
    }

    pub fn norm(self) -> f32 {
        f32::from_le_bytes([self.0[0], self.0[1], self.0[2], self.0[3]])
    }

    #[inline]
    pub fn range(self) -> f32 {
        f32::from_le_bytes([self.0[4], self.0[5], self.0[6], self.0[7]])
    }

    #[inline]
    pub fn components(self) -> &'a [u8] {
        &self.0[HEAD_BYTES..]
    }
}
