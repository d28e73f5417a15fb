//! Work that a read leaves for later, because it is too long to do under a bucket's lock.

use kvorum_keyspace::{FETCHED_BYTES_AT_ONCE, Fetch, Urgency};
use kvorum_protocol::Reply;

use crate::spec::cold_read::ColdRead;
use crate::spec::replies::{check_reply_size, check_scratch, reply_or_error};

/// § At most this many bytes are read or copied in one go under a bucket's lock.
pub const LOCKED_BYTES_MAX: usize = 256 << 10;

/// A byte of an op that consists of short elements makes about as much work as copying this many bytes.
pub const WORK_PER_BODY_BYTE: usize = 8;

/// The rest of a read. It owns the values that it needs, so it sees them as they were when the read had its turn.
pub struct Job(Work);

enum Work {
    Compute(Box<dyn FnOnce(&mut Reply) + Send + Sync>),
    Cold(Box<ColdRead>),
}

impl Job {
    pub fn new(work: impl FnOnce(&mut Reply) + Send + Sync + 'static) -> Self {
        Self(Work::Compute(Box::new(work)))
    }

    pub(super) fn of_cold(read: ColdRead) -> Self {
        Self(Work::Cold(Box::new(read)))
    }

    /// For a caller that can await the disk, instead of having [`Self::run`] sleep on it.
    #[doc(hidden)]
    pub fn cold_read(&mut self) -> Option<&mut ColdRead> {
        if let Work::Cold(read) = &mut self.0 { Some(read) } else { None }
    }

    /// Appends the read's whole reply. This may take long, so call it where it blocks nobody.
    pub fn run(self, reply: &mut Reply) {
        reply_or_error(reply, |reply| {
            match self.0 {
                Work::Compute(work) => work(reply),
                Work::Cold(mut read) => {
                    let places: Vec<_> = read.places().collect();
                    // The allocator rounds each string up. § A transaction's reply keeps the strings of its earlier
                    // reads, so a long reply asks however little it adds.
                    let bytes = read.bytes / 4 * 5 + reply.total_len().min(FETCHED_BYTES_AT_ONCE);
                    check_scratch(reply, if places.is_empty() { 0 } else { bytes })?;
                    read.fill_in(&mut Fetch::begin(places, Urgency::Awaited).wait().into_iter());
                    read.answer(reply).into_iter().for_each(|rest| rest.run(reply));
                }
            }
            check_reply_size(reply, 0)
        });
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Job(..)")
    }
}
