//! The search for an intact batch behind damage, or behind the end of the log in a reused segment.
//!
//! § A stored value may look like a batch header at millions of offsets, each with a body as long as the rest of the
//! file. Checksumming every such body would make a start take hours. Instead, each candidate's checksum is derived from
//! the checksums of two prefixes of the searched bytes.

use std::ops::Range;

use crc32fast::Hasher;

use crate::log::error::LogError;
use crate::log::format::{BATCH_HEADER_BYTES, BatchHeader, Salt, batch_offsets, checksum, read_batch_header};
use crate::log::window::{READ_BYTES, Window};

/// The checksum of a prefix is stored at every multiple of this length.
const STEP_BYTES: usize = 1024;

/// The offset of the first intact batch from `from` on whose header is wanted. Without a salt, any batch counts as
/// intact.
pub fn find_batch(
    window: &mut Window<'_>,
    from: usize,
    salt: Option<Salt>,
    is_wanted: impl Fn(BatchHeader) -> bool,
) -> Result<Option<usize>, LogError> {
    let mut beginnings = Beginnings::new(window, from);
    let file_bytes = window.file_bytes();
    for start in (from..file_bytes).step_by(READ_BYTES) {
        let bytes = window.read(start, READ_BYTES + BATCH_HEADER_BYTES - 1)?;
        for offset in batch_offsets(bytes) {
            let Some(salt) = salt else { return Ok(Some(start + offset)) };
            let Some((header, crc, body_bytes)) = read_batch_header(&bytes[offset..]) else { continue };
            let body = start + offset + BATCH_HEADER_BYTES;
            if is_wanted(header) && body + body_bytes <= file_bytes {
                let of_header = checksum(salt, &bytes[offset..][..BATCH_HEADER_BYTES - 4], &[]);
                if beginnings.go_on(of_header, body..body + body_bytes)? == crc {
                    return Ok(Some(start + offset));
                }
            }
        }
    }
    Ok(None)
}

struct Beginnings<'a> {
    window: Window<'a>,
    from: usize,
    /// Checksums of the first 0, `STEP_BYTES`, 2 * `STEP_BYTES` ... bytes, as far as they were needed.
    checksums: Vec<u32>,
}

impl<'a> Beginnings<'a> {
    fn new(window: &Window<'a>, from: usize) -> Self {
        Self { window: window.anew(STEP_BYTES), from, checksums: vec![0] }
    }

    fn checksum(&mut self, end: usize) -> Result<u32, LogError> {
        let step = (end - self.from) / STEP_BYTES;
        let rest_bytes = (end - self.from) % STEP_BYTES;
        for known in self.checksums.len() - 1..step {
            let next = self.extend(known, STEP_BYTES)?;
            self.checksums.push(next);
        }
        self.extend(step, rest_bytes)
    }

    fn extend(&mut self, step: usize, bytes: usize) -> Result<u32, LogError> {
        let mut hasher = Hasher::new_with_initial(self.checksums[step]);
        hasher.update(self.window.read(self.from + step * STEP_BYTES, bytes)?);
        Ok(hasher.finalize())
    }

    /// Continues the checksum `before` over `range` of the file.
    ///
    /// `crc(a + b) = shift(crc(a), len(b)) ^ crc(b)`, and `shift` is linear. The prefix that ends at `range.end` has
    /// the same `b`. So the result is that prefix's checksum, XORed with the shifted XOR of `before` and the checksum
    /// of the prefix that ends at `range.start`.
    fn go_on(&mut self, before: u32, range: Range<usize>) -> Result<u32, LogError> {
        let mut shifted = Hasher::new_with_initial(before ^ self.checksum(range.start)?);
        shifted.combine(&Hasher::new_with_initial_len(0, range.len() as u64));
        Ok(shifted.finalize() ^ self.checksum(range.end)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::format::seal;
    use crate::log::place::SegmentFile;
    use crate::log::{Disk, MemoryDisk};

    #[test]
    #[ignore = "ci"]
    fn ci_a_batch_is_found_across_the_ends_of_steps_and_reads_and_only_with_its_salt() {
        let header = BatchHeader { lsn: 7, previous_crc: 0, durable_lsn: 6 };
        for offset in [5, STEP_BYTES - 27, STEP_BYTES + 5, READ_BYTES - 20, READ_BYTES + 4, READ_BYTES + 5] {
            for body_bytes in [0, 1, STEP_BYTES, 3 * STEP_BYTES - 500] {
                let mut batch: Vec<u8> = (0..BATCH_HEADER_BYTES + body_bytes).map(|at| (at * at / 7) as u8).collect();
                seal(&mut batch, Salt(1), header);
                let file = MemoryDisk::default().create("wal".as_ref()).unwrap();
                file.write_at(&batch, offset as u64).unwrap();
                let segment = SegmentFile { file, path: "wal".into() };
                let mut window = Window::open(&segment).unwrap();
                let found = [1, 2].map(|salt| find_batch(&mut window, 5, Some(Salt(salt)), |_| true).unwrap());
                assert_eq!(found, [Some(offset), None], "{body_bytes} bytes");
            }
        }
    }
}
