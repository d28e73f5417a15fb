//! Reads a segment a piece at a time, so that a start needs far less memory than a segment's size.

use crate::raft::log::error::LogError;
use crate::raft::log::format::{BATCH_HEADER_BYTES, batch_bytes};
use crate::raft::log::place::SegmentFile;

/// The size of one read, unless more is asked for.
const STEP_BYTES: usize = 1 << 20;

/// The part of a segment that is in memory.
pub struct Window<'a> {
    segment: &'a SegmentFile,
    file_bytes: usize,
    offset: usize,
    bytes: Vec<u8>,
}

impl<'a> Window<'a> {
    pub fn open(segment: &'a SegmentFile) -> Result<Self, LogError> {
        let file_bytes = segment.file.length().map_err(|error| LogError::io("read", &segment.path, error))?;
        Ok(Self { segment, file_bytes: file_bytes as usize, offset: 0, bytes: Vec::new() })
    }

    /// The `length` bytes from `offset` on, or fewer at the end of the file.
    pub fn read(&mut self, offset: usize, length: usize) -> Result<&[u8], LogError> {
        let left = self.file_bytes.saturating_sub(offset);
        let length = length.min(left);
        if offset < self.offset || offset + length > self.offset + self.bytes.len() {
            self.bytes.resize(length.max(STEP_BYTES).min(left), 0);
            let read = self.segment.file.read_at(&mut self.bytes, offset as u64);
            self.bytes.truncate(read.map_err(|error| LogError::io("read", &self.segment.path, error))?);
            self.offset = offset;
        }
        let rest = &self.bytes[offset - self.offset..];
        Ok(&rest[..length.min(rest.len())])
    }

    /// The bytes that the batch at `offset` claims to have; none if no batch begins there.
    pub fn batch(&mut self, offset: usize) -> Result<&[u8], LogError> {
        let length = batch_bytes(self.read(offset, BATCH_HEADER_BYTES)?).unwrap_or(0);
        self.read(offset, length)
    }

    /// Writes the bytes of `range` over themselves.
    pub fn write_again(&mut self, range: std::ops::Range<usize>) -> Result<(), LogError> {
        let SegmentFile { file, path } = self.segment;
        for offset in range.clone().step_by(STEP_BYTES) {
            let written = file.write_at(self.read(offset, STEP_BYTES.min(range.end - offset))?, offset as u64);
            written.map_err(|error| LogError::io("write again the end of", path, error))?;
        }
        Ok(())
    }
}
