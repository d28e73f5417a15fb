//! The dense encoding: six bits per register. Hot path.
//!
//! Three bytes, read as a little-endian number, hold four registers. The first register is in the lowest bits.

use fearless_simd::{Level, dispatch};

use crate::families::hyperloglog::registers::{Observation, REGISTER_COUNT, Registers};

pub const BODY_BYTES: usize = REGISTER_COUNT / 4 * 3;

/// All registers, four at a time.
pub fn quads(body: &[u8]) -> impl Iterator<Item = [u8; 4]> {
    body.as_chunks().0.iter().copied().map(unpack)
}

/// Raises each of `union`'s registers to that of `body`.
pub fn merge_into(body: &[u8], union: &mut Registers) {
    dispatch!(Level::new(), _simd => merge_blocks(body, union));
}

/// Inlined into `dispatch!`, which enables the processor's vector instructions.
#[inline(always)]
fn merge_blocks(body: &[u8], union: &mut Registers) {
    for (block, into) in body.as_chunks::<96>().0.iter().zip(union.0.as_chunks_mut::<128>().0) {
        // Each number is read as four bytes, so the last one needs a byte behind it.
        let mut padded = [0; 97];
        padded[..96].copy_from_slice(block);
        let mut values = [[0; 4]; 32];
        for (index, quad) in values.iter_mut().enumerate() {
            let bits = u32::from_le_bytes(*padded[3 * index..].first_chunk().expect("the block is padded"));
            *quad = (bits & 0x3F | bits << 2 & 0x3F00 | bits << 4 & 0x3F_0000 | bits << 6 & 0x3F00_0000).to_le_bytes();
        }
        for (into, value) in into.iter_mut().zip(values.as_flattened()) {
            *into = (*into).max(*value);
        }
    }
}

pub fn encode(registers: &Registers, out: &mut Vec<u8>) {
    out.extend(registers.0.as_chunks().0.iter().copied().flat_map(pack));
}

/// The bytes to write for this observation and their offset; `None` if the register is high enough. `body` has
/// [`BODY_BYTES`] bytes.
pub fn raised(body: &[u8], Observation { index, value }: Observation) -> Option<(usize, [u8; 3])> {
    let mut quad = unpack(body.as_chunks().0[index / 4]);
    let old = std::mem::replace(&mut quad[index % 4], value);
    (old < value).then(|| (index / 4 * 3, pack(quad)))
}

fn unpack([a, b, c]: [u8; 3]) -> [u8; 4] {
    [a & 63, (a >> 6 | b << 2) & 63, (b >> 4 | c << 4) & 63, c >> 2]
}

fn pack([a, b, c, d]: [u8; 4]) -> [u8; 3] {
    [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]
}
