//! The search past a damaged batch, by which recovery finds out whether that batch had been durable.
//!
//! § A stored value may look like a batch header at millions of offsets, each with a body as long as the rest of the
//! file. Checksumming every such body would make a start take hours. Instead, each candidate's checksum is derived from
//! the checksums of two prefixes of the searched bytes.

use std::ops::Range;

use crc32fast::Hasher;

use crate::raft::log::format::{BATCH_HEADER_BYTES, Salt, batch_offsets, checksum, read_batch};

/// The checksum of a prefix is stored at every multiple of this length.
const STEP_BYTES: usize = 1024;

/// Whether `bytes` contain, at any offset, an intact batch that was written when batch `lsn` was known to be durable.
pub fn tells_durable(bytes: &[u8], salt: Salt, lsn: u64) -> bool {
    let beginnings = Beginnings::new(bytes);
    batch_offsets(bytes).any(|offset| {
        let batch = read_batch(&bytes[offset..]).filter(|batch| batch.header.durable_lsn >= lsn);
        batch.is_some_and(|batch| {
            let body = offset + BATCH_HEADER_BYTES;
            let of_header = checksum(salt, &bytes[offset..body - 4], &[]);
            beginnings.go_on(of_header, body..body + batch.body.len()) == batch.crc
        })
    })
}

struct Beginnings<'a> {
    bytes: &'a [u8],
    /// Checksums of the first 0, `STEP_BYTES`, 2 * `STEP_BYTES` ... bytes.
    checksums: Vec<u32>,
}

impl<'a> Beginnings<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        let (mut hasher, mut checksums) = (Hasher::new(), vec![0]);
        for step in bytes.chunks(STEP_BYTES) {
            hasher.update(step);
            checksums.push(hasher.clone().finalize());
        }
        Self { bytes, checksums }
    }

    fn checksum(&self, end: usize) -> u32 {
        let step = end / STEP_BYTES;
        let mut hasher = Hasher::new_with_initial(self.checksums[step]);
        hasher.update(&self.bytes[step * STEP_BYTES..end]);
        hasher.finalize()
    }

    /// Continues the checksum `before` over `range` of the bytes.
    ///
    /// `crc(a + b) = shift(crc(a), len(b)) ^ crc(b)`, and `shift` is linear. The prefix that ends at `range.end` has
    /// the same `b`. So the result is that prefix's checksum, XORed with the shifted XOR of `before` and the checksum
    /// of the prefix that ends at `range.start`.
    fn go_on(&self, before: u32, range: Range<usize>) -> u32 {
        let mut shifted = Hasher::new_with_initial(before ^ self.checksum(range.start));
        shifted.combine(&Hasher::new_with_initial_len(0, range.len() as u64));
        shifted.finalize() ^ self.checksum(range.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checksum_made_of_beginnings_is_that_of_the_bytes() {
        let bytes: Vec<u8> = (0..4 * STEP_BYTES).map(|number| (number * number / 7) as u8).collect();
        let beginnings = Beginnings::new(&bytes);
        let ends = [0, 1, STEP_BYTES - 1, STEP_BYTES, STEP_BYTES + 1, 3 * STEP_BYTES - 500, 4 * STEP_BYTES];
        for (number, start) in ends.into_iter().enumerate() {
            for end in ends[number..].iter().copied() {
                let whole = [b"before", &bytes[start..end]].concat();
                let made = beginnings.go_on(crc32fast::hash(b"before"), start..end);
                assert_eq!(made, crc32fast::hash(&whole), "{start}..{end}");
            }
        }
    }
}
