//! Judges the bytes behind the last intact batch of a log. A start (`recover.rs`) and a backup from a directory
//! (`salvage.rs`) must agree on whether those bytes may have been acknowledged.

use std::ops::Range;
use std::path::Path;

use crate::log::disk::Disk;
use crate::log::error::LogError;
use crate::log::format::{BATCH_HEADER_BYTES, SEGMENT_HEADER_BYTES, StartMark, follows, read_batch_header};
use crate::log::long_write;
use crate::log::window::Window;

/// Where the intact batches of the newest segment end.
#[derive(Debug, Default)]
pub struct IntactEnd {
    pub offset: usize,
    /// The LSN and the crc of the last intact batch.
    pub lsn: u64,
    pub crc: u32,
    /// The start mark of the newest segment.
    pub start: Option<StartMark>,
    /// The last intact record is that of a clean stop.
    pub is_clean: bool,
}

impl IntactEnd {
    /// Whether the segment has an intact batch. A segment without one was interrupted while it was being created.
    pub fn is_begun(&self) -> bool {
        self.offset > SEGMENT_HEADER_BYTES
    }

    /// The torn tail of the segment, which may be empty.
    pub fn torn_range(&self, disk: &dyn Disk, window: &mut Window<'_>) -> Result<Range<usize>, LogError> {
        Ok(self.offset..self.offset + self.torn_bytes(window, disk.block_bytes() as usize)?)
    }

    /// Whether a torn tail was certainly never acknowledged: it follows a stop record, or the last process ended while
    /// it wrote that tail.
    pub fn is_tail_unacknowledged(&self, disk: &dyn Disk, directory: &Path, boot_id: &[u8]) -> Result<bool, LogError> {
        if !self.is_begun() {
            return Ok(false);
        }
        let is_same_boot = self.start.as_ref().is_some_and(|start| start.is_of_boot(boot_id));
        Ok(self.is_clean || (is_same_boot && long_write::was_interrupted(disk, directory, self.lsn, self.crc)?))
    }

    /// § In a reused file, old bytes follow the last block that was written. A batch that has lost its header shows in
    /// the padding of that block, which is otherwise zeros. Where the log ends with a block, either of the two fields
    /// that continue the log shows the batch. Nothing is written after a stop record.
    fn torn_bytes(&self, window: &mut Window<'_>, block_bytes: usize) -> Result<usize, LogError> {
        if !self.is_begun() || self.start.as_ref().is_none_or(|start| !start.is_reused) {
            return window.used_bytes_from(self.offset);
        }
        if self.is_clean {
            return Ok(0);
        }
        let batch = window.batch(self.offset)?;
        if read_batch_header(batch).is_some_and(|(header, ..)| header.lsn == self.lsn + 1) {
            return Ok(batch.len());
        }
        let is_next = follows(window.read(self.offset, BATCH_HEADER_BYTES)?, self.lsn, self.crc);
        let padding = window.read(self.offset, self.offset.next_multiple_of(block_bytes) - self.offset)?;
        let padding_bytes = padding.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        Ok(padding_bytes.max(if is_next { BATCH_HEADER_BYTES } else { 0 }))
    }
}
