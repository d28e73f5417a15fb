//! The data as a write command sees it while its op is applied. Hot path.
//!
//! The view does what every write would otherwise repeat: expiry by the entry's stamp, the check of the value's type,
//! access marks, the limit on a string's length, and moving long work out of the bucket's lock.
//!
//! § A command's function is deterministic, and checks everything before its first change: there is no rollback.

use crate::clock::Timestamp;
use crate::command::errors::WireError;
use crate::command::spec::codec::STRING_BYTES_MAX;
use crate::command::spec::job::LOCKED_BYTES_MAX;
use crate::command::spec::read_view::string_of;
use crate::keyspace::{Entry, LockedBucket, Patch, Value};
use crate::protocol::Reply;

/// One bucket under its write lock, at the entry's stamp. § A key that is due at the stamp counts as absent.
#[derive(Debug)]
pub struct DbMut<'a, 'lock> {
    bucket: &'a mut LockedBucket<'lock>,
    stamp: Timestamp,
    has_changed: bool,
    /// Work done by [`Self::compute`] since the lock was last taken.
    locked_bytes: usize,
    computed_bytes: u64,
}

/// The expiry of a key that is being set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    Never,
    At(Timestamp),
    /// The one that the key has now, if any.
    Keep,
}

impl<'a, 'lock> DbMut<'a, 'lock> {
    pub fn new(bucket: &'a mut LockedBucket<'lock>, stamp: Timestamp) -> Self {
        Self { bucket, stamp, has_changed: false, locked_bytes: 0, computed_bytes: 0 }
    }

    /// The time of the write: its entry's stamp, which is the same on every replica.
    pub fn now(&self) -> Timestamp {
        self.stamp
    }

    /// The key's entry, of any type, marked as used.
    pub fn entry(&mut self, key: &[u8]) -> Option<Entry<'_>> {
        self.bucket.live(key, self.stamp)
    }

    /// The key's string, marked as used.
    pub fn string(&mut self, key: &[u8]) -> Result<Option<Value<'_>>, WireError> {
        self.entry(key).map(string_of).transpose()
    }

    /// Like [`Self::string`], for a key that the command reads on the client's behalf. That counts as a hit or a miss,
    /// but only on the node that answers.
    pub fn read_string(&mut self, key: &[u8], reply: &Reply) -> Result<Option<Value<'_>>, WireError> {
        let entry = if reply.is_discarded() { self.entry(key) } else { self.bucket.live_read(key, self.stamp) };
        entry.map(string_of).transpose()
    }

    /// Makes the key a string, whatever it was. An expiry that has passed deletes the key instead.
    pub fn set_string(&mut self, key: &[u8], value: Value<'_>, expiry: Expiry) {
        self.has_changed = true;
        let expire_at = match expiry {
            Expiry::Never => None,
            Expiry::At(at) => Some(at),
            Expiry::Keep => self.entry(key).and_then(|entry| entry.expire_at()),
        };
        if expire_at.is_some_and(|at| at <= self.stamp) {
            self.remove(key);
        } else {
            self.bucket.replace(key, value, expire_at, self.stamp);
        }
    }

    /// Overwrites a few bytes of the key's string, which is created and padded with zeros as needed. It keeps its
    /// expiry, and OBJECT ENCODING shows it as `raw` from now on. On an error nothing has changed.
    pub fn edit_string(&mut self, key: &[u8], offset: usize, bytes: &[u8]) -> Result<(), WireError> {
        let exists = self.string(key)?.is_some();
        if (offset + bytes.len()) as u64 > STRING_BYTES_MAX {
            return Err(WireError::StringTooLong);
        }
        self.has_changed = true;
        if !exists {
            self.bucket.insert(key, Value::Slice(b""), None);
        }
        self.bucket.write(key, self.stamp, Patch::new(offset, bytes));
        Ok(())
    }

    /// Deletes the key, and says whether it existed.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        self.has_changed = true;
        self.bucket.remove(key, self.stamp)
    }

    /// Runs `work`, which takes about as long as reading `bytes` bytes. Once such work adds up to more than a moment, it
    /// runs with the lock released, so that reads go on. Only apply changes data, so nothing has changed afterwards.
    ///
    /// § Panics after the command's first change: readers and snapshots must not see half of an op.
    pub fn compute<T>(&mut self, bytes: usize, work: impl FnOnce() -> T) -> T {
        assert!(!self.has_changed, "a command computes before its first change");
        self.computed_bytes += bytes as u64;
        self.locked_bytes = self.locked_bytes.saturating_add(bytes);
        if self.locked_bytes <= LOCKED_BYTES_MAX {
            return work();
        }
        self.locked_bytes = 0;
        self.bucket.unlocked(work)
    }

    /// All work that was given to [`Self::compute`].
    pub fn computed_bytes(&self) -> u64 {
        self.computed_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{Applied, HashSecret, Keyspace, Position, SlotState};
    use crate::slot::KeySlot;

    #[test]
    fn a_reader_beside_long_work_sees_neither_the_ops_effect_nor_its_position() {
        let (keyspace, key_slot) = (Keyspace::new(HashSecret([1; 4])), KeySlot::of_key(b"k"));
        keyspace.set_state(key_slot.slot(), SlotState::Owned);
        let look = || keyspace.read(key_slot, |bucket| (bucket.len(), bucket.position()));
        let position = Position { index: 1, op: 0 };
        let applied = keyspace.apply_locked(key_slot, position, |bucket| {
            let mut db = DbMut::new(bucket, Timestamp(1));
            db.compute(LOCKED_BYTES_MAX, || ());
            // Under the lock, this read would never return.
            let seen = db.compute(1, look);
            db.set_string(b"k", Value::Slice(b"v"), Expiry::Never);
            seen
        });
        assert_eq!(applied, Applied::Done((0, Position::default())));
        assert_eq!((look(), keyspace.counters().keys), ((1, position), 1));
    }
}
