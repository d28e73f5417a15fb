//! Reads a segment a piece at a time, so that a start needs far less memory than a segment's size.

use crate::log::error::LogError;
use crate::log::format::{BATCH_HEADER_BYTES, read_batch_header};
use crate::log::place::SegmentFile;

/// The usual size of one read.
pub const READ_BYTES: usize = 1 << 20;
const SECTOR_BYTES: usize = 4096;

/// The part of a segment that is in memory.
pub struct Window<'a> {
    segment: &'a SegmentFile,
    file_bytes: usize,
    /// The size of one read, unless more is asked for.
    read_bytes: usize,
    is_tolerant: bool,
    offset: usize,
    bytes: Vec<u8>,
}

impl<'a> Window<'a> {
    pub fn open(segment: &'a SegmentFile) -> Result<Self, LogError> {
        let file_bytes = segment.file.length().map_err(|error| LogError::io("read", &segment.path, error))?;
        Ok(Self { is_tolerant: false, ..Self::tolerant(segment, file_bytes as usize) })
    }

    /// A window whose reads never fail. Sectors that the disk cannot read come back as zeros, and so count as damage.
    pub fn tolerant(segment: &'a SegmentFile, file_bytes: usize) -> Self {
        Self { segment, file_bytes, read_bytes: READ_BYTES, is_tolerant: true, offset: 0, bytes: Vec::new() }
    }

    /// Another window on the segment, which holds nothing yet.
    pub fn anew(&self, read_bytes: usize) -> Self {
        Self { read_bytes, bytes: Vec::new(), ..*self }
    }

    pub fn file_bytes(&self) -> usize {
        self.file_bytes
    }

    /// The `length` bytes from `offset` on, or fewer at the end of the file.
    pub fn read(&mut self, offset: usize, length: usize) -> Result<&[u8], LogError> {
        let left = self.file_bytes.saturating_sub(offset);
        let length = length.min(left);
        if offset < self.offset || offset + length > self.offset + self.bytes.len() {
            self.bytes.resize(length.max(self.read_bytes).min(left), 0);
            self.offset = offset;
            match self.segment.file.read_at(&mut self.bytes, offset as u64) {
                Ok(count) => self.bytes.truncate(count),
                Err(_) if self.is_tolerant => self.read_sectors(),
                Err(error) => return Err(LogError::io("read", &self.segment.path, error)),
            }
        }
        let rest = &self.bytes[offset - self.offset..];
        Ok(&rest[..length.min(rest.len())])
    }

    fn read_sectors(&mut self) {
        for (sector, offset) in self.bytes.chunks_mut(SECTOR_BYTES).zip((self.offset..).step_by(SECTOR_BYTES)) {
            let count = self.segment.file.read_at(sector, offset as u64).unwrap_or(0);
            sector[count..].fill(0);
        }
    }

    /// The bytes that the batch at `offset` claims to have; none if no batch begins there.
    pub fn batch(&mut self, offset: usize) -> Result<&[u8], LogError> {
        let header = read_batch_header(self.read(offset, BATCH_HEADER_BYTES)?);
        self.read(offset, header.map_or(0, |(.., body_bytes)| BATCH_HEADER_BYTES + body_bytes))
    }

    /// How many bytes there are from `offset` on, without trailing zeros.
    pub fn used_bytes_from(&mut self, offset: usize) -> Result<usize, LogError> {
        for start in (offset..self.file_bytes).step_by(READ_BYTES).rev() {
            if let Some(last) = self.read(start, READ_BYTES)?.iter().rposition(|byte| *byte != 0) {
                return Ok(start + last + 1 - offset);
            }
        }
        Ok(0)
    }

    /// Writes the bytes of `range` over themselves.
    pub fn write_again(&mut self, range: std::ops::Range<usize>) -> Result<(), LogError> {
        let SegmentFile { file, path } = self.segment;
        for offset in range.clone().step_by(READ_BYTES) {
            let written = file.write_at(self.read(offset, READ_BYTES.min(range.end - offset))?, offset as u64);
            written.map_err(|error| LogError::io("write again the end of", path, error))?;
        }
        Ok(())
    }
}
