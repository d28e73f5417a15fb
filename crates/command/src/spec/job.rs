//! Work that a read leaves for later, because it is too long to do under a bucket's lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use kvorum_keyspace::{FETCHED_BYTES_AT_ONCE, Fetch, Urgency};
use kvorum_protocol::Reply;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use crate::errors::WireError;
use crate::spec::cold_read::ColdRead;
use crate::spec::replies::{check_reply_size, check_scratch, reply_or_error};

/// § At most this many bytes are read or copied in one go under a bucket's lock.
pub const LOCKED_BYTES_MAX: usize = 256 << 10;

/// A byte of an op that consists of short elements makes about as much work as copying this many bytes.
pub const WORK_PER_BODY_BYTE: usize = 8;

/// The rest of a read. It owns the values that it needs, so it sees them as they were when the read had its turn.
///
/// A write to such a value has to copy it. § If there is no memory for that, the group *revokes* the job, which drops
/// the values wherever the job happens to wait.
pub struct Job(Arc<Shared>);

/// Revokes a job, and tells whether that has happened.
#[derive(Clone)]
pub struct Revocation(Arc<Shared>);

struct Shared {
    /// `None` once the job runs, is revoked or is dropped.
    work: Mutex<Option<Work>>,
    is_revoked: AtomicBool,
    has_stopped: AtomicBool,
    has_ended: AtomicBool,
}

enum Work {
    Compute(Box<dyn FnOnce(&mut Reply) + Send + Sync>),
    Cold(Box<ColdRead>),
}

impl Job {
    pub fn new(work: impl FnOnce(&mut Reply) + Send + Sync + 'static) -> Self {
        Self::of(Work::Compute(Box::new(work)))
    }

    pub(super) fn of_cold(read: ColdRead) -> Self {
        Self::of(Work::Cold(Box::new(read)))
    }

    fn of(work: Work) -> Self {
        let (is_revoked, has_stopped, has_ended) = Default::default();
        Self(Arc::new(Shared { work: Mutex::new(Some(work)), is_revoked, has_stopped, has_ended }))
    }

    /// For a caller that can await the disk, instead of having [`Self::run`] sleep on it. `None` also if the job has
    /// been revoked.
    pub fn cold_read(&self) -> Option<MappedMutexGuard<'_, ColdRead>> {
        let read = MutexGuard::try_map(self.0.work.lock(), |work| match work {
            Some(Work::Cold(read)) => Some(&mut **read),
            Some(Work::Compute(_)) | None => None,
        });
        read.ok()
    }

    pub fn revocation(&self) -> Revocation {
        Revocation(self.0.clone())
    }

    /// Appends the read's whole reply, which is an error if the job has been revoked. This may take long, so call it
    /// where it blocks nobody.
    pub fn run(self, reply: &mut Reply) {
        let work = self.0.work.lock().take();
        reply_or_error(reply, |reply| {
            match work.ok_or(WireError::NoMemoryLeft)? {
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

impl Revocation {
    /// Drops the values of a job that has not begun. A job that runs stops when it next calls [`Self::stops`]. Freeing
    /// the values may take long.
    pub fn revoke(&self) {
        self.0.is_revoked.store(true, SeqCst);
        let mut work = self.0.work.lock();
        self.0.has_stopped.fetch_or(work.is_some(), SeqCst);
        let dropped = work.take();
        drop(work);
        self.0.has_ended.fetch_or(dropped.map(drop).is_some(), SeqCst);
    }

    /// Whether the running job has to stop. If so, the caller must make its reply an error.
    pub fn stops(&self) -> bool {
        let is_revoked = self.0.is_revoked.load(SeqCst);
        self.0.has_stopped.fetch_or(is_revoked, SeqCst);
        is_revoked
    }

    /// Whether the job's reply is, or will be, an error because it was revoked.
    pub fn has_stopped(&self) -> bool {
        self.0.has_stopped.load(SeqCst)
    }

    /// Whether the job holds no values any more.
    pub fn has_ended(&self) -> bool {
        self.0.has_ended.load(SeqCst)
    }
}

impl Drop for Job {
    /// A `Revocation` must not keep the values alive.
    fn drop(&mut self) {
        let work = self.0.work.lock().take();
        drop(work);
        self.0.has_ended.store(true, SeqCst);
    }
}

impl std::fmt::Debug for Revocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Revocation(..)")
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Job(..)")
    }
}
