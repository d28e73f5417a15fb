//! The changes that the op being applied has made, for WATCH, tracking and keyspace notifications. Hot path.
//!
//! Commands record events, and apply takes them after each op. While nobody listens, an event costs one relaxed load.
//!
//! § The journal is local to this process. Nothing that is replicated may depend on whether it records.
//!
//! § An event is recorded under its bucket's write lock. A listener that starts to listen and then reads a key
//! therefore either sees a change in the value or hears of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use kvorum_runtime::ledger::Reservation;
use kvorum_runtime::meter;
use parking_lot::Mutex;

use crate::event::Event;
use crate::storage::{Bucket, Context};
use crate::store::Keyspace;

/// The most memory that untaken changes may hold: about a million events on short keys.
pub const JOURNAL_BYTES_MAX: usize = 64 << 20;
/// The changes of an op may take this much without a reservation.
const UNRESERVED_BYTES_MAX: usize = 64 << 10;
/// The list of changes may be half empty, and it is copied when it is taken.
const RESERVED_PER_BYTE: usize = 3;
/// The capacity of the list of changes that is kept between ops.
const KEPT_CHANGES_MAX: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Key {
        event: Event,
        database: u8,
        key: Bytes,
    },
    /// One database was emptied, or all of them.
    Flushed(Option<u8>),
    Swapped([u8; 2]),
    /// The journal was full and has dropped the op's later changes. § Any key may have changed.
    Overflowed,
}

/// The journal records for as long as one of these lives.
#[derive(Debug)]
pub struct Listening(Arc<Context>);

#[derive(Debug, Default)]
pub struct Journal {
    listeners: AtomicUsize,
    has_changes: AtomicBool,
    untaken: Mutex<Untaken>,
}

#[derive(Debug, Default)]
struct Untaken {
    changes: Vec<Change>,
    bytes: usize,
    /// See [`Keyspace::reserve_changes_in`].
    reservation: Option<Reservation>,
}

impl Keyspace {
    pub fn listen(&self) -> Listening {
        self.context.journal.listeners.fetch_add(1, Relaxed);
        Listening(self.context.clone())
    }

    #[inline]
    pub fn has_changes(&self) -> bool {
        self.context.journal.has_changes.load(Relaxed)
    }

    /// With a reservation, the journal reserves memory as it grows, and overflows if that is refused.
    pub fn reserve_changes_in(&self, reservation: Option<Reservation>) {
        self.context.journal.untaken.lock().reservation = reservation;
    }

    /// Appends the recorded changes to `out`, oldest first.
    pub fn take_changes(&self, out: &mut Vec<Change>) {
        let journal = &self.context.journal;
        let mut untaken = journal.untaken.lock();
        out.append(&mut untaken.changes);
        untaken.changes.shrink_to(KEPT_CHANGES_MAX);
        untaken.bytes = 0;
        journal.has_changes.store(false, Relaxed);
    }

    /// Records a flush of one database or of all. § Called after the last bucket has been emptied.
    pub fn record_flush(&self, database: Option<u8>) {
        if self.context.journal.is_on() {
            self.context.journal.record(0, || Change::Flushed(database));
        }
    }

    /// Records [`Event::Replaced`].
    pub fn record_replacement(&self) {
        if self.context.journal.is_on() {
            self.context.journal.record(0, || Change::Key { event: Event::Replaced, database: 0, key: Bytes::new() });
        }
    }
}

impl Bucket {
    #[inline]
    pub fn is_journal_on(&self) -> bool {
        self.context.journal.is_on()
    }

    /// Records an event on a key of this database.
    #[inline]
    pub fn notify(&self, event: Event, key: &[u8]) {
        if self.is_journal_on() {
            self.record_event(event, key);
        }
    }

    /// Records that two databases were exchanged, in all buckets.
    pub fn record_swap(&self, databases: [u8; 2]) {
        if self.context.journal.is_on() {
            self.context.journal.record(0, || Change::Swapped(databases));
        }
    }

    #[cold]
    pub(super) fn record_event(&self, event: Event, key: &[u8]) {
        let change = || Change::Key { event, database: self.database, key: Bytes::copy_from_slice(key) };
        self.context.journal.record(key.len(), change);
    }
}

impl Journal {
    #[inline]
    pub fn is_on(&self) -> bool {
        self.listeners.load(Relaxed) > 0
    }

    fn record(&self, key_bytes: usize, change: impl FnOnce() -> Change) {
        let mut untaken = self.untaken.lock();
        if untaken.bytes > JOURNAL_BYTES_MAX {
            return;
        }
        untaken.bytes += size_of::<Change>() + key_bytes;
        // `JOURNAL_BYTES_MAX` limits the changes, and apply passes them on and frees them.
        meter::set_aside(|| {
            if untaken.has_capacity() {
                untaken.changes.push(change());
            } else {
                untaken.bytes = usize::MAX;
                untaken.changes.push(Change::Overflowed);
            }
        });
        self.has_changes.store(true, Relaxed);
    }
}

impl Untaken {
    /// Whether the changes may take `self.bytes`.
    fn has_capacity(&mut self) -> bool {
        if self.bytes <= UNRESERVED_BYTES_MAX {
            return true;
        }
        let needed_bytes = (RESERVED_PER_BYTE * self.bytes).next_multiple_of(UNRESERVED_BYTES_MAX) as u64;
        let is_reserved = |held: &mut Reservation| held.bytes() >= needed_bytes || held.try_resize(needed_bytes);
        self.bytes <= JOURNAL_BYTES_MAX && self.reservation.as_mut().is_none_or(is_reserved)
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        self.0.journal.listeners.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::slot::KeySlot;
    use kvorum_runtime::clock::Timestamp;

    use super::*;
    use crate::{Eviction, HashSecret, Value};

    fn changes_of(keyspace: &Keyspace, change: impl FnOnce(&mut Bucket)) -> Vec<Change> {
        keyspace.change(KeySlot::of_key(b"k"), |bucket| change(bucket.database_mut(3)));
        let had_changes = keyspace.has_changes();
        let mut changes = Vec::new();
        keyspace.take_changes(&mut changes);
        assert_eq!((had_changes, keyspace.has_changes()), (!changes.is_empty(), false));
        changes
    }

    fn on_key(event: Event) -> Change {
        Change::Key { event, database: 3, key: Bytes::from_static(b"k") }
    }

    #[test]
    fn events_are_recorded_only_while_somebody_listens() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let set = || changes_of(&keyspace, |bucket| bucket.notify(Event::Set, b"k"));
        assert_eq!(set(), []);
        let first = keyspace.listen();
        let second = keyspace.listen();
        drop(first);
        assert_eq!(set(), [on_key(Event::Set)]);
        drop(second);
        assert_eq!(set(), []);
    }

    #[test]
    fn the_bucket_records_creation_expiry_and_eviction() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let _listening = keyspace.listen();
        let changes = changes_of(&keyspace, |bucket| {
            bucket.insert(b"k", Value::Slice(b"1"), None);
            bucket.insert(b"k", Value::Slice(b"2"), Some(Timestamp(5)));
            bucket.replace(b"k", Value::Slice(b"3"), None, Timestamp(5));
            bucket.apply_eviction(Eviction { key: b"k", count: 0, exemption: crate::Exemption::None }, Timestamp(5));
        });
        assert_eq!(changes, [Event::New, Event::Expired, Event::New, Event::Evicted].map(on_key));
    }

    #[test]
    fn a_full_journal_says_so_once_and_records_again_after_it_is_taken() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let _listening = keyspace.listen();
        let long = vec![0; JOURNAL_BYTES_MAX];
        let changes = changes_of(&keyspace, |bucket| {
            [&b"k"[..], &long, b"k", &long].iter().for_each(|key| bucket.notify(Event::Del, key));
        });
        assert_eq!(changes, [on_key(Event::Del), Change::Overflowed]);
        assert_eq!(changes_of(&keyspace, |bucket| bucket.notify(Event::Set, b"k")), [on_key(Event::Set)]);
    }
}
