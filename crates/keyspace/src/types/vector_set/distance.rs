//! The distance between two stored vectors, in the widest vector instructions that the processor has. Hot path.
//!
//! Unlike the kernels of search, these read vectors of any length where they lie in a tree, without padding. The lanes
//! and the order of additions are fixed, so every processor computes the same bits. Functions that do the arithmetic
//! must be inlined into `dispatch!`, which is where the instructions are enabled.

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, f32x16, u8x64};

use super::settings::{DIMENSIONS_MAX, INT8_MAX, Quantization, Settings, StoredVector};

const _: () = assert!(DIMENSIONS_MAX * 128 * 128 <= i32::MAX as usize, "a product of 8-bit vectors cannot overflow");

/// Measures the vectors of one set.
#[derive(Debug, Clone, Copy)]
pub struct Metric {
    settings: Settings,
    level: Level,
}

impl Metric {
    pub fn new(settings: Settings) -> Self {
        Self { settings, level: Level::new() }
    }

    /// From 0 for the same direction to 2 for the opposite one. § Never negative or NaN, so distances order as their
    /// bits do. A vector without a direction has the distance 1.
    #[inline]
    pub fn distance(self, left: StoredVector<'_>, right: StoredVector<'_>) -> f32 {
        let a = left.components();
        let b = right.components();
        let distance = match self.settings.quantization {
            Quantization::Float32 => 1.0 - dispatch!(self.level, simd => float_product(simd, a, b)),
            Quantization::Int8 => {
                let product = dispatch!(self.level, _simd => integer_product(a, b));
                1.0 - product as f32 * ((left.range() / INT8_MAX) * (right.range() / INT8_MAX))
            }
            Quantization::Binary => {
                dispatch!(self.level, _simd => differing_bits(a, b)) as f32 * 2.0 / self.settings.dimensions as f32
            }
        };
        if distance.is_nan() { 1.0 } else { distance.clamp(0.0, 2.0) }
    }
}

#[inline(always)]
fn float_product<S: Simd>(simd: S, a: &[u8], b: &[u8]) -> f32 {
    let (a_blocks, a_rest) = a.as_chunks::<64>();
    let (b_blocks, b_rest) = b.as_chunks::<64>();
    let mut lanes = f32x16::splat(simd, 0.0);
    for (a, b) in a_blocks.iter().zip(b_blocks) {
        let a: f32x16<S> = u8x64::load_array_ref(simd, a).bitcast();
        let b: f32x16<S> = u8x64::load_array_ref(simd, b).bitcast();
        lanes += a * b;
    }
    let (low, high) = lanes.split();
    let (low, high) = (low + high).split();
    let [w, x, y, z] = (low + high).to_array();
    let mut sum = (w + y) + (x + z);
    for (a, b) in a_rest.as_chunks().0.iter().zip(b_rest.as_chunks().0) {
        sum += f32::from_le_bytes(*a) * f32::from_le_bytes(*b);
    }
    sum
}

/// Integer sums may be reordered, so the compiler turns this loop into multiply-add instructions by itself.
#[inline(always)]
fn integer_product(a: &[u8], b: &[u8]) -> i32 {
    let mut sum = 0_i32;
    for (a, b) in a.iter().zip(b) {
        sum = sum.wrapping_add(i32::from(a.cast_signed()) * i32::from(b.cast_signed()));
    }
    sum
}

#[inline(always)]
fn differing_bits(a: &[u8], b: &[u8]) -> u32 {
    let mut count = 0;
    for (a, b) in a.as_chunks().0.iter().zip(b.as_chunks().0) {
        count += (u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b)).count_ones();
    }
    count
}
