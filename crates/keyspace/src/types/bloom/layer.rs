//! The figures of one layer, and the bits that an item has in it. Hot path.
//!
//! ```text
//! bytes u64 | bits u64 | items u64 | error rate f64 | bits per item f64 | hashes u32 | capacity u64 | power u8
//! ```
//! Numbers are little-endian. A layer is stored in this form, and BF.SCANDUMP sends it so.

use std::f64::consts::LN_2;

use bytes::{Buf, BufMut};

use crate::murmur::murmur_hash_64a;

pub const LAYER_BYTES: usize = 53;
/// The smallest error rate that a double can hold needs this many.
pub const HASH_COUNT_MAX: u32 = 1075;
/// § Rounded as in Redis, whose sizes and hash counts depend on the last digit.
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;
const SEED: u64 = 0xC6A4_A793_5BD1_E995;

#[derive(Debug, Clone, Copy)]
pub struct Layer {
    pub bit_count: u64,
    pub item_count: u64,
    pub error_rate: f64,
    pub bits_per_item: f64,
    pub hash_count: u32,
    pub capacity: u64,
    /// Unless 0, only two to this power of the bits are used. Old releases of RedisBloom made such layers.
    pub power: u8,
}

/// The two hashes from which all of an item's bits follow.
#[derive(Debug, Clone, Copy)]
pub struct Hashes(u64, u64);

impl Hashes {
    pub fn of(item: &[u8]) -> Self {
        let first = murmur_hash_64a(item, SEED);
        Self(first, murmur_hash_64a(item, first))
    }
}

impl Layer {
    /// § libm's logarithm gives the same bits on every replica.
    pub(super) fn new(capacity: u64, error_rate: f64) -> Self {
        let bits_per_item = -libm::log(error_rate) / LN_2_SQUARED;
        let bit_count = ((capacity as f64 * bits_per_item) as u64).clamp(1, 1 << 63).next_multiple_of(64);
        let hash_count = (LN_2 * bits_per_item).ceil() as u32;
        Self { bit_count, item_count: 0, error_rate, bits_per_item, hash_count, capacity, power: 0 }
    }

    pub fn bitmap_bytes(&self) -> usize {
        (self.bit_count / 8) as usize
    }

    /// Whether the figures, which may be a client's, are safe to work with, and would be taken back by Redis.
    pub(super) fn is_sound(&self) -> bool {
        (self.error_rate > 0.0 && self.error_rate < 1.0)
            && (1..=HASH_COUNT_MAX).contains(&self.hash_count)
            && f64::from(self.hash_count) == (LN_2 * self.bits_per_item).ceil()
            && self.bit_count.is_multiple_of(8)
            && self.bit_count.checked_ilog2().is_some_and(|power| power >= self.power.into())
            && (self.item_count.max(1)..1 << 52).contains(&self.capacity)
    }

    pub(super) fn bits_of(&self, Hashes(first, step): Hashes) -> impl Iterator<Item = u64> + use<> {
        let used = if self.power == 0 { self.bit_count } else { 1 << self.power };
        (0..u64::from(self.hash_count)).map(move |number| first.wrapping_add(number.wrapping_mul(step)) % used)
    }

    /// Panics on fewer than [`LAYER_BYTES`] bytes.
    pub(super) fn decode(mut bytes: &[u8]) -> Self {
        bytes.advance(8);
        Self {
            bit_count: bytes.get_u64_le(),
            item_count: bytes.get_u64_le(),
            error_rate: bytes.get_f64_le(),
            bits_per_item: bytes.get_f64_le(),
            hash_count: bytes.get_u32_le(),
            capacity: bytes.get_u64_le(),
            power: bytes.get_u8(),
        }
    }

    pub(super) fn encode(&self) -> [u8; LAYER_BYTES] {
        let mut bytes = [0; LAYER_BYTES];
        let mut out = &mut bytes[..];
        out.put_u64_le(self.bit_count / 8);
        out.put_u64_le(self.bit_count);
        out.put_u64_le(self.item_count);
        out.put_f64_le(self.error_rate);
        out.put_f64_le(self.bits_per_item);
        out.put_u32_le(self.hash_count);
        out.put_u64_le(self.capacity);
        out.put_u8(self.power);
        bytes
    }
}
