//! The dimensions of a top-k sketch, and their limits.
//!
//! § No command builds a sketch in pieces, so the limits must let one RESTORE carry the largest sketch.

use bytes::Buf;

use crate::types::top_k::cell::CELL_BYTES;

pub const K_MAX: u32 = 1_000_000;
pub const DEPTH_MAX: u32 = 256;
pub const CELL_COUNT_MAX: usize = 1 << 24;
/// The most bytes of the k items together. Each may have an equal share.
const ITEMS_BYTES_MAX: usize = 256 << 20;
pub(super) const HEAP_ENTRY_BYTES: usize = 12;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Dimensions {
    pub k: u32,
    pub width: u32,
    pub depth: u32,
    /// Another item lowers a cell's count with the probability `decay` to the power of that count.
    pub decay: f64,
}

impl Dimensions {
    pub fn is_sound(self) -> bool {
        (1..=K_MAX).contains(&self.k)
            && (1..=DEPTH_MAX).contains(&self.depth)
            && (1..=CELL_COUNT_MAX as u64).contains(&(u64::from(self.width) * u64::from(self.depth)))
            && self.decay > 0.0
            && self.decay <= 1.0
    }

    pub fn cells_bytes(self) -> usize {
        self.width as usize * self.depth as usize * CELL_BYTES
    }

    pub fn heap_bytes(self) -> usize {
        self.k as usize * HEAP_ENTRY_BYTES
    }

    pub fn item_bytes_max(self) -> usize {
        ITEMS_BYTES_MAX / self.k as usize
    }

    pub(super) fn encode(self) -> Vec<u8> {
        [[self.k, self.width, self.depth].map(u32::to_le_bytes).as_flattened(), &self.decay.to_le_bytes()].concat()
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Self {
        Self { k: bytes.get_u32_le(), width: bytes.get_u32_le(), depth: bytes.get_u32_le(), decay: bytes.get_f64_le() }
    }
}
