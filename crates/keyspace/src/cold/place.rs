//! Where a cold string lies.
//!
//! § A segment's bytes are never overwritten, and the segment stays open while any `Place` refers to it. So a cloned
//! record keeps its value, whatever becomes of its key.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::cold::fetch::Run;

/// An append-only file. `spill/` implements this from a higher layer.
pub(crate) trait Segment: std::fmt::Debug + Send + Sync {
    fn usage(&self) -> &Usage;

    /// Reads the run's strings and calls `Run::finish`, usually on another thread. § If that fails, the node stops:
    /// there is no other copy of the strings on this node, and no caller may go on without them.
    fn submit(self: Arc<Self>, run: Run);

    /// Notes that the calling thread is about to sleep until a read ends.
    fn note_wait(&self);
}

#[derive(Debug, Default)]
pub(crate) struct Usage {
    /// The total length of all places in the segment. Each clone of a place counts again.
    pub live_bytes: AtomicU64,
    /// Compaction is moving the strings to another segment.
    pub is_emptying: AtomicBool,
}

#[derive(Debug)]
pub struct Place {
    pub(super) segment: Arc<dyn Segment>,
    offset: u32,
    len: u32,
    pub crc32: u32,
}

impl Place {
    pub(crate) fn new(segment: Arc<dyn Segment>, bytes: Range<u32>, crc32: u32) -> Self {
        segment.usage().live_bytes.fetch_add(bytes.len() as u64, Relaxed);
        Self { segment, offset: bytes.start, len: bytes.end - bytes.start, crc32 }
    }

    pub fn bytes(&self) -> Range<usize> {
        self.offset as usize..(self.offset + self.len) as usize
    }

    /// Whether compaction is moving the segment's strings to another segment.
    pub(crate) fn is_emptying(&self) -> bool {
        self.segment.usage().is_emptying.load(Relaxed)
    }

    /// Orders places by segment, and then by offset.
    pub(super) fn address(&self) -> (usize, u32) {
        (Arc::as_ptr(&self.segment).addr(), self.offset)
    }
}

impl PartialEq for Place {
    fn eq(&self, other: &Self) -> bool {
        self.address() == other.address()
    }
}

impl Clone for Place {
    fn clone(&self) -> Self {
        Self::new(self.segment.clone(), self.offset..self.offset + self.len, self.crc32)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.segment.usage().live_bytes.fetch_sub(self.len.into(), Relaxed);
    }
}
