//! Reads cold strings concurrently. A worker awaits a fetch, and any other thread may block on it.
//!
//! The sweep writes keys in the order in which snapshots, backups and compaction visit them. So neighbours in a file
//! are read together, as a *run*.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use kvorum_runtime::planted::{self, Bug};
use parking_lot::{Condvar, Mutex};

use crate::cold::place::{Place, Segment};

/// Work on many cold strings reads about this much at a time.
pub const FETCHED_BYTES_AT_ONCE: usize = 1 << 20;
/// Strings that are at most this far apart in a file share a read, since reading the bytes between them costs less than
/// another read.
const GAP_BYTES_MAX: usize = 16 << 10;
/// A run of several strings spans at most this many bytes of its segment.
const RUN_BYTES_MAX: usize = 120 << 10;

/// A read of cold strings that is under way. It yields the strings in the order in which their places were given.
#[must_use]
pub struct Fetch {
    progress: Arc<Progress>,
    any_segment: Option<Arc<dyn Segment>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// A client waits.
    Awaited,
    Background,
}

/// Strings that lie close together in one segment, by ascending offset.
pub(crate) struct Run {
    pub urgency: Urgency,
    /// For each string: its index in the fetch, its place, and the bytes that have been read so far.
    strings: Vec<(usize, Place, Vec<u8>)>,
    progress: Arc<Progress>,
}

struct Progress {
    results: Mutex<Results>,
    ended: Condvar,
}

struct Results {
    values: Vec<Bytes>,
    missing_count: usize,
    waker: Option<Waker>,
}

impl Fetch {
    /// Starts the reads. The strings' buffers are allocated on the calling thread. Otherwise each reader thread would
    /// retain allocator pages of every size class.
    pub fn begin(places: Vec<Place>, urgency: Urgency) -> Self {
        let results = Results { values: vec![Bytes::new(); places.len()], missing_count: places.len(), waker: None };
        let progress = Arc::new(Progress { results: Mutex::new(results), ended: Condvar::new() });
        let any_segment = places.first().map(|place| place.segment.clone());
        let mut sorted: Vec<_> = places.into_iter().enumerate().collect();
        sorted.sort_unstable_by_key(|(_, place)| place.address());
        let mut rest = sorted.into_iter().peekable();
        while let Some(segment) = rest.peek().map(|(_, first)| first.segment.clone()) {
            let mut run = Run { urgency, strings: Vec::new(), progress: progress.clone() };
            while let Some((index, place)) = rest.next_if(|(_, next)| run.takes(next)) {
                let value = Vec::with_capacity(place.bytes().len());
                run.strings.push((index, place, value));
            }
            segment.submit(run);
        }
        Self { progress, any_segment }
    }

    /// Blocks until all strings are read. § Never call this on a worker, where it counts as a *stall*.
    pub fn wait(self) -> Vec<Bytes> {
        self.any_segment.iter().for_each(|segment| segment.note_wait());
        let mut results = self.progress.results.lock();
        self.progress.ended.wait_while(&mut results, |results| results.missing_count > 0);
        std::mem::take(&mut results.values)
    }
}

impl Future for Fetch {
    type Output = Vec<Bytes>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Vec<Bytes>> {
        let mut results = self.progress.results.lock();
        if results.missing_count == 0 {
            return Poll::Ready(std::mem::take(&mut results.values));
        }
        results.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Run {
    /// The part of the segment to read.
    pub fn span(&self) -> Range<usize> {
        self.strings[0].1.bytes().start..self.strings[self.strings.len() - 1].1.bytes().end
    }

    /// Takes the segment's next bytes, which begin at `offset`.
    pub fn take_in(&mut self, offset: usize, bytes: &[u8]) {
        for (_, place, value) in &mut self.strings {
            let start = place.bytes().start + value.len();
            let end = place.bytes().end.min(offset + bytes.len());
            if start < end {
                value.extend_from_slice(&bytes[start - offset..end - offset]);
            }
        }
    }

    /// Hands the strings to the fetch. § Returns false, and hands over nothing, if a checksum is wrong.
    #[must_use]
    pub fn finish(self) -> bool {
        let is_intact = self.strings.iter().all(|(_, place, value)| crc32fast::hash(value) == place.crc32);
        if !is_intact && !planted::is(Bug::ColdChecksumIsIgnored) {
            return false;
        }
        let mut results = self.progress.results.lock();
        results.missing_count -= self.strings.len();
        self.strings.into_iter().for_each(|(index, _, value)| results.values[index] = value.into());
        if results.missing_count == 0 {
            let waker = results.waker.take();
            drop(results);
            waker.into_iter().for_each(Waker::wake);
            self.progress.ended.notify_one();
        }
        true
    }

    fn takes(&self, next: &Place) -> bool {
        self.strings.first().is_none_or(|(_, first, _)| {
            first.address().0 == next.address().0
                && next.bytes().start <= self.span().end + GAP_BYTES_MAX
                && next.bytes().end <= self.span().start + RUN_BYTES_MAX
        })
    }
}
