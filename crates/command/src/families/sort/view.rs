//! What sorting needs of the data, so that one function serves the write SORT and the read SORT_RO.

use kvorum_keyspace::Entry;
use kvorum_keyspace::types::hash::Hash;
use kvorum_protocol::Reply;
use kvorum_runtime::clock::Timestamp;

use crate::errors::{SortError, WireError};
use crate::spec::{Db, DbMut, LOCKED_BYTES_MAX, check_scratch};

/// § The most work of a SORT_RO whose patterns form keys. A read cannot release its locks between two lookups, and the
/// group's writes wait for those locks.
pub const READ_WORK_BYTES_MAX: usize = 64 << 20;
/// The part of that work which a worker tries by itself.
pub const WORKER_WORK_BYTES_MAX: usize = 4 << 20;

pub trait View {
    /// `None` also for a key of another type.
    fn string(&mut self, key: &[u8]) -> Option<Entry<'_>>;

    /// `None` also for a key of another type. The hash may hold fields that are due at [`Self::stamp`].
    fn hash(&mut self, key: &[u8]) -> Option<Hash>;

    fn stamp(&self) -> Timestamp;

    /// Runs `work`, which takes about as long as copying `bytes` bytes.
    fn compute<T>(&mut self, bytes: usize, work: impl FnOnce() -> T) -> Result<T, WireError>;

    /// Runs `work`, which waits for the disk, where that holds up no worker.
    fn wait(&mut self, work: impl FnOnce()) -> Result<(), WireError>;

    /// Asks for a read's scratch memory. A write has declared its worst case.
    fn admit(&mut self, _bytes: impl FnOnce() -> usize) -> Result<(), WireError> {
        Ok(())
    }
}

/// A read that fails once it has worked too long.
pub struct BoundedRead<'d, 'a> {
    pub db: &'d mut Db<'a>,
    pub reply: &'d mut Reply,
    pub bytes_left: usize,
}

impl BoundedRead<'_, '_> {
    pub fn check_work(&mut self, bytes: usize) -> Result<(), WireError> {
        if bytes <= self.bytes_left {
            return Ok(());
        }
        self.db.leave_worker();
        Err(SortError::TooLongForARead.into())
    }
}

impl View for DbMut<'_, '_> {
    fn string(&mut self, key: &[u8]) -> Option<Entry<'_>> {
        self.entry(key).filter(Entry::is_string)
    }

    fn hash(&mut self, key: &[u8]) -> Option<Hash> {
        self.get(key).ok()?
    }

    fn stamp(&self) -> Timestamp {
        self.due_at()
    }

    fn compute<T>(&mut self, bytes: usize, work: impl FnOnce() -> T) -> Result<T, WireError> {
        Ok(DbMut::compute(self, bytes, work))
    }

    fn wait(&mut self, work: impl FnOnce()) -> Result<(), WireError> {
        View::compute(self, LOCKED_BYTES_MAX + 1, work)
    }
}

impl View for BoundedRead<'_, '_> {
    fn string(&mut self, key: &[u8]) -> Option<Entry<'_>> {
        self.db.string_entry(key).ok()?
    }

    fn hash(&mut self, key: &[u8]) -> Option<Hash> {
        self.db.get_with_due(key).ok()?
    }

    fn stamp(&self) -> Timestamp {
        self.db.time().stamp
    }

    fn compute<T>(&mut self, bytes: usize, work: impl FnOnce() -> T) -> Result<T, WireError> {
        self.check_work(bytes)?;
        self.bytes_left -= bytes;
        Ok(work())
    }

    fn wait(&mut self, work: impl FnOnce()) -> Result<(), WireError> {
        self.compute(if self.db.is_on_worker() { usize::MAX } else { 0 }, work)
    }

    fn admit(&mut self, bytes: impl FnOnce() -> usize) -> Result<(), WireError> {
        check_scratch(self.reply, bytes())
    }
}
