//! Hot path. Dot products and squared differences in the widest vector instructions that the processor has.
//!
//! § Every processor computes the same bits, so that replicas rank alike: the lanes and the order of additions are
//! fixed, and multiplications are not fused with additions.
//!
//! Components are loaded in blocks of 64 bytes, as 32-bit words. Narrower components are split off by shifts. That
//! reorders them, but alike in both vectors. Functions that take a `Simd` token must be inlined into `dispatch!`, which
//! is where the instructions are enabled.

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, f32x16, f64x8, i32x16, u8x64, u32x16};

use super::element::{Element, FLOAT16_SCALE};
use super::spec::DIMENSIONS_MAX;

pub(super) const BLOCK_SIZE: usize = 64;
const LANE_COUNT: usize = 16;

const _: () = assert!(cfg!(target_endian = "little"), "components are loaded as native words");
const _: () = assert!(DIMENSIONS_MAX / LANE_COUNT * 255 * 255 < i32::MAX as usize, "an integer lane cannot overflow");

pub(super) type Block = [u8; BLOCK_SIZE];

/// What is added up over the pairs of components.
#[derive(Debug, Clone, Copy)]
pub(super) enum Term {
    Product,
    SquaredDifference,
}

pub(super) fn sum(level: Level, element: Element, term: Term, a: &[Block], b: &[Block]) -> f64 {
    match term {
        Term::Product => dispatch!(level, simd => sum_blocks::<_, true>(simd, element, a, b)),
        Term::SquaredDifference => dispatch!(level, simd => sum_blocks::<_, false>(simd, element, a, b)),
    }
}

/// Starts to load `bytes` into the cache.
pub(super) fn prefetch(level: Level, bytes: &[u8]) {
    #[cfg(target_arch = "x86_64")]
    if let Some(sse2) = level.as_sse2() {
        fearless_simd::kernel!(
            #[inline]
            fn prefetch_lines(sse2: Sse2, bytes: &[u8]) {
                use std::arch::x86_64::{_MM_HINT_T1, _mm_prefetch};
                for line in bytes.chunks(BLOCK_SIZE) {
                    _mm_prefetch::<_MM_HINT_T1>(line.as_ptr().cast());
                }
            }
        );
        return prefetch_lines(sse2, bytes);
    }
    // Other processors have no prefetch instruction in stable Rust. A load starts the hardware's own prefetcher.
    std::hint::black_box((level, bytes.first().copied()));
}

#[inline(always)]
fn sum_blocks<S: Simd, const IS_PRODUCT: bool>(simd: S, element: Element, a: &[Block], b: &[Block]) -> f64 {
    // Adds up the terms in vectors of type `$lanes`, of which `$split` makes an array from each block.
    macro_rules! add_up {
        ($lanes:ident, $split:ident) => {{
            let mut total = $lanes::splat(simd, Default::default());
            for (a, b) in a.iter().zip(b) {
                let a = $split(u8x64::load_array_ref(simd, a));
                let b = $split(u8x64::load_array_ref(simd, b));
                for part in 0..a.len() {
                    let x = a[part];
                    let y = b[part];
                    total += if IS_PRODUCT { x * y } else { (x - y) * (x - y) };
                }
            }
            total
        }};
    }
    match element {
        Element::Float32 => add_lanes(add_up!(f32x16, split_float32)),
        Element::Float16 => add_lanes(add_up!(f32x16, split_float16)),
        Element::BFloat16 => add_lanes(add_up!(f32x16, split_bfloat16)),
        Element::Float64 => add_up!(f64x8, split_float64).to_array().into_iter().sum(),
        Element::Int8 => add_up!(i32x16, split_int8).to_array().into_iter().map(i64::from).sum::<i64>() as f64,
        Element::UInt8 => add_up!(i32x16, split_uint8).to_array().into_iter().map(i64::from).sum::<i64>() as f64,
        Element::Bits => {
            let mut count = 0;
            for (a, b) in a.as_flattened().as_chunks().0.iter().zip(b.as_flattened().as_chunks().0) {
                let x = u64::from_le_bytes(*a);
                let y = u64::from_le_bytes(*b);
                count += if IS_PRODUCT { x & y } else { x ^ y }.count_ones();
            }
            f64::from(count)
        }
    }
}

#[inline(always)]
fn add_lanes<S: Simd>(lanes: f32x16<S>) -> f64 {
    let (low, high) = lanes.split();
    let (low, high) = (low + high).split();
    let [a, b, c, d] = (low + high).to_array();
    f64::from((a + c) + (b + d))
}

#[inline(always)]
fn split_float32<S: Simd>(block: u8x64<S>) -> [f32x16<S>; 1] {
    [block.bitcast()]
}

#[inline(always)]
fn split_float64<S: Simd>(block: u8x64<S>) -> [f64x8<S>; 1] {
    [block.bitcast()]
}

#[inline(always)]
fn split_bfloat16<S: Simd>(block: u8x64<S>) -> [f32x16<S>; 2] {
    let words: u32x16<S> = block.bitcast();
    [(words << 16).bitcast(), (words & 0xffff_0000).bitcast()]
}

/// Moves sign, exponent and fraction to their places in a FLOAT32, and corrects the exponent's bias.
#[inline(always)]
fn split_float16<S: Simd>(block: u8x64<S>) -> [f32x16<S>; 2] {
    const FIELDS: i32 = 0x8fff_e000_u32.cast_signed();
    let words: i32x16<S> = block.bitcast();
    let low: f32x16<S> = (((words << 16) >> 3) & FIELDS).bitcast();
    let high: f32x16<S> = ((words >> 3) & FIELDS).bitcast();
    [low * FLOAT16_SCALE, high * FLOAT16_SCALE]
}

#[inline(always)]
fn split_int8<S: Simd>(block: u8x64<S>) -> [i32x16<S>; 4] {
    let words: i32x16<S> = block.bitcast();
    [(words << 24) >> 24, (words << 16) >> 24, (words << 8) >> 24, words >> 24]
}

#[inline(always)]
fn split_uint8<S: Simd>(block: u8x64<S>) -> [i32x16<S>; 4] {
    let words: i32x16<S> = block.bitcast();
    [words & 0xff, (words >> 8) & 0xff, (words >> 16) & 0xff, (words >> 24) & 0xff]
}
