//! Appends strings to segments, within the disk space that the segments may use.
//!
//! Compaction empties the segments in which less than half of the bytes are live. It thus at most doubles the writes,
//! and live strings may take half of the space. § A part of the space is reserved for compaction, which has to write
//! before it frees.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use kvorum_runtime::planted::{self, Bug};

use crate::spill::disk::{FileSegment, SpillDisk, WRITER};
use crate::spill::file::{AlignedBuffer, BLOCK_BYTES, is_full};
use crate::{FETCHED_BYTES_AT_ONCE, Place, SPILLED_BYTES_MAX, Value};

/// A segment's size is `spill-max` divided by this, within the two bounds below.
const SEGMENT_PART: u64 = 1000;
const SEGMENT_BYTES_MIN: u64 = 8 << 20;
/// Offsets in a segment have 32 bits.
const SEGMENT_BYTES_MAX: u64 = 2 << 30;
/// The allowed disk space divided by this, and at least two segments, is reserved for compaction.
const RESERVE_PART: u64 = 32;
/// Finding a segment's stubs takes a walk over all keys, so compaction waits until it can free the files' size divided
/// by this.
const GAIN_PART: u64 = 16;
/// The size of the write buffer. A batch ends with the string that takes it past `FETCHED_BYTES_AT_ONCE`, and that
/// string may have the largest size.
const BATCH_BYTES_MAX: usize = FETCHED_BYTES_AT_ONCE + SPILLED_BYTES_MAX;

pub struct SegmentWriter {
    disk: Arc<SpillDisk>,
    bytes_max: u64,
    pub segment_bytes: u64,
    open: Option<Arc<FileSegment>>,
    full: Vec<Weak<FileSegment>>,
    buffer: AlignedBuffer,
    /// The disk space that the files may use permanently, as of the last measurement.
    lasting_bytes: u64,
    /// The disk space that the files may use temporarily, during compaction, as of the last measurement.
    passing_bytes: u64,
}

/// The space that spilling leaves free on its disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct Allowance {
    /// The disk space that spilling never uses.
    pub free_bytes_min: u64,
    /// Further space that is kept for the log and the next snapshots. Compaction may borrow from it.
    pub kept_bytes: u64,
}

/// How many files may be open under this `spill-max`.
pub fn segment_count_max(bytes_max: u64) -> u64 {
    bytes_max.div_ceil(segment_bytes(bytes_max))
}

fn segment_bytes(bytes_max: u64) -> u64 {
    (bytes_max / SEGMENT_PART).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
}

impl SegmentWriter {
    pub fn new(disk: Arc<SpillDisk>, bytes_max: u64) -> Self {
        let segment_bytes = segment_bytes(bytes_max);
        let buffer = AlignedBuffer::new(BATCH_BYTES_MAX);
        Self {
            disk,
            bytes_max,
            segment_bytes,
            open: None,
            full: Vec::new(),
            buffer,
            lasting_bytes: 0,
            passing_bytes: 0,
        }
    }

    /// Measures the free disk space. § The log and the snapshots have priority over spilling.
    pub fn measure(&mut self, Allowance { free_bytes_min, kept_bytes }: Allowance) {
        let free_bytes = self.disk.watched(WRITER, || self.disk.directory.free_bytes()).saturating_sub(free_bytes_min);
        let with = |bytes: u64| self.file_bytes().saturating_add(bytes).min(self.bytes_max);
        (self.lasting_bytes, self.passing_bytes) = (with(free_bytes.saturating_sub(kept_bytes)), with(free_bytes));
    }

    /// How many bytes of strings may be cold.
    pub fn available_bytes(&self) -> u64 {
        let reserve_bytes = (2 * self.segment_bytes).max(self.lasting_bytes / RESERVE_PART);
        self.lasting_bytes.saturating_sub(reserve_bytes) / 2
    }

    /// Whether the disk allows less than `spill-max`.
    pub fn is_disk_short(&self) -> bool {
        self.lasting_bytes < self.bytes_max
    }

    /// Whether the files have grown into the space that is reserved for compaction.
    pub fn is_tight(&self) -> bool {
        self.file_bytes() >= 2 * self.available_bytes()
    }

    /// How many more bytes may be written, including the space that compaction may borrow.
    pub fn spare_bytes(&self) -> u64 {
        self.passing_bytes.saturating_sub(self.file_bytes() + BATCH_BYTES_MAX as u64)
    }

    /// Writes as many of the first values as fit into one batch. § Their places are returned only if the write has
    /// succeeded.
    pub fn append(&mut self, values: &[Value<'_>]) -> io::Result<Vec<Place>> {
        let segment = match &self.open {
            Some(open) => open.clone(),
            None => self.open.insert(FileSegment::create(&self.disk)?).clone(),
        };
        let buffer = self.buffer.get();
        let offset = segment.bytes.load(Relaxed) as usize;
        assert!(offset.is_multiple_of(BLOCK_BYTES), "a write to a spill file starts inside a block");
        let mut places = Vec::with_capacity(values.len());
        let mut end = 0;
        for value in values {
            let Some(copy) = buffer.get_mut(end..end + value.len()) else { break };
            value.read_at(0, copy);
            let bytes = (offset + end) as u32..(offset + end + copy.len()) as u32;
            places.push(Place::new(segment.clone(), bytes, crc32fast::hash(copy)));
            end += copy.len();
        }
        let bytes = &buffer[..end.next_multiple_of(BLOCK_BYTES)];
        let written = self.disk.watched(WRITER, || segment.file().write(bytes, offset));
        let figures = &self.disk.figures;
        if written.is_ok() {
            for count in [&segment.bytes, &figures.file_bytes, &figures.written_bytes] {
                count.fetch_add(bytes.len() as u64, Relaxed);
            }
        }
        // A segment is also ended after a write error other than a full disk, because a bad block would fail again.
        if segment.bytes.load(Relaxed) >= self.segment_bytes || written.as_ref().is_err_and(|error| !is_full(error)) {
            self.full.extend(self.open.take().as_ref().map(Arc::downgrade));
        }
        if planted::is(Bug::StubBeforeItsWrite) { Ok(places) } else { written.map(|()| places) }
    }

    /// Marks the segments that compaction should empty. Returns false if compaction would not free enough yet.
    pub fn choose_sparse(&mut self) -> bool {
        self.full.retain(|segment| segment.strong_count() > 0);
        let with_size = |segment: Arc<FileSegment>| (segment.usage.live_bytes.load(Relaxed), segment);
        let mut segments: Vec<_> = self.full.iter().filter_map(Weak::upgrade).map(with_size).collect();
        segments.sort_unstable_by_key(|(live_bytes, _)| *live_bytes);
        // § Files at their limit are about half live. Some segment must qualify then, or spilling would stop for good.
        let live_eighths_max = if self.is_tight() { 6 } else { 4 };
        let mut spare_bytes = self.spare_bytes() / 2;
        let mut gain_bytes = 0;
        for (live_bytes, segment) in segments {
            let bytes = segment.bytes.load(Relaxed);
            let eighths = if gain_bytes == 0 { live_eighths_max } else { 4 };
            let is_chosen = live_bytes < bytes / 8 * eighths && live_bytes <= spare_bytes;
            segment.usage.is_emptying.store(is_chosen, Relaxed);
            if is_chosen {
                spare_bytes -= live_bytes;
                gain_bytes = gain_bytes + bytes - live_bytes;
            }
        }
        // Close to the limit a smaller gain is enough: half of the space that is left.
        gain_bytes
            > (self.file_bytes() / GAIN_PART).min((2 * self.available_bytes()).saturating_sub(self.file_bytes()) / 2)
    }

    fn file_bytes(&self) -> u64 {
        self.disk.figures.file_bytes.load(Relaxed)
    }
}
