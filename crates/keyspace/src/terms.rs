//! The small types that the keyspace's callers speak.

use bytes::Bytes;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::{ClockOffset, Moment, Timestamp};
use smallvec::SmallVec;

use crate::storage::SharedValue;

/// Short keys take no allocation each.
pub type Key = SmallVec<u8, 40>;

/// Where an op stands in the log: index of its entry, then its number in the entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub index: u64,
    pub op: u32,
}

/// Where a key lies, up to keys of equal hash. The hash means nothing to a node of another build.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyAddress {
    pub key_slot: KeySlot,
    pub database: u8,
    pub hash: u32,
}

/// Whether this group owns a bucket's slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SlotState {
    #[default]
    Absent,
    Owned,
}

/// What became of an op given to [`crate::Keyspace::apply`].
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub enum Applied<R> {
    /// The bucket already holds this op (replay after a snapshot); nothing was run.
    Skipped,
    /// The slot is not owned here; nothing was run and the position did not move.
    NotOwned,
    Done(R),
}

/// What a read needs beside its key: the last stamp applied from the log, and the group clock now. `stamp <= clock`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Time {
    pub stamp: Timestamp,
    pub clock: Timestamp,
    /// Converts the times that a reply shows.
    pub offset: ClockOffset,
    pub marking: Marking,
}

/// What a read does with access marks, which are no replicated state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Marking {
    /// It leaves none, unless that is what it is for (TOUCH).
    pub untouched: bool,
    /// Their counter counts, not their age.
    pub by_frequency: bool,
    /// The read is only tried out or repeated, and counts as neither a hit nor a miss.
    pub is_trial: bool,
}

impl Time {
    pub fn new(stamp: Timestamp, clock: Timestamp) -> Self {
        Self { stamp, clock, offset: ClockOffset::NONE, marking: Marking::default() }
    }

    pub fn with_offset(self, offset: ClockOffset) -> Self {
        Self { offset, ..self }
    }

    pub fn moment(self) -> Moment {
        Moment { clock: self.clock, offset: self.offset }
    }
}

/// A value to store, or a value that was read. Pass large values as `Shared`, which keeps them by reference count
/// instead of copying them under the lock.
#[derive(Debug, Clone)]
pub enum Value<'a> {
    Slice(&'a [u8]),
    Shared(SharedValue),
}

impl Value<'_> {
    pub fn len(&self) -> usize {
        match self {
            Self::Slice(bytes) => bytes.len(),
            Self::Shared(value) => value.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes; `None` if they are in several pieces, and then they are more than 128 KiB.
    pub fn as_slice(&self) -> Option<&[u8]> {
        match self {
            Self::Slice(bytes) => Some(bytes),
            Self::Shared(value) => value.as_slice(),
        }
    }

    /// Copies the bytes from `offset` on into `out`, which is filled up with zeros where the value ends.
    pub fn read_at(&self, offset: usize, out: &mut [u8]) {
        let range = offset.min(self.len())..(offset + out.len()).min(self.len());
        let mut rest = out;
        let mut put = |bytes: &[u8]| rest.split_off_mut(..bytes.len()).expect("the range fits").copy_from_slice(bytes);
        match self {
            Self::Slice(bytes) => put(&bytes[range]),
            Self::Shared(value) => value.slices(range).for_each(put),
        }
        rest.fill(0);
    }

    /// The value without its lock; a small one is copied.
    pub fn into_shared(self) -> SharedValue {
        match self {
            Self::Slice(bytes) => Bytes::copy_from_slice(bytes).into(),
            Self::Shared(value) => value,
        }
    }
}
