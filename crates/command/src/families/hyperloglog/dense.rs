//! The dense encoding: six bits per register. Hot path.
//!
//! Three bytes, read as a little-endian number, hold four registers. The first register is in the lowest bits.

use crate::families::hyperloglog::registers::{Observation, REGISTER_COUNT, Registers};

pub const BODY_BYTES: usize = REGISTER_COUNT / 4 * 3;

/// All registers, four at a time.
pub fn quads(body: &[u8]) -> impl Iterator<Item = [u8; 4]> {
    body.as_chunks().0.iter().copied().map(unpack)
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
