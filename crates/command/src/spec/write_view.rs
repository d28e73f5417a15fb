//! The data as a write command sees it while its op is applied. Hot path.
//!
//! The view does what every write would otherwise repeat: expiry by the entry's stamp, the check of the value's type,
//! access marks, the limit on a string's length, and moving long work out of the bucket's lock.
//!
//! § A command's function is deterministic, and checks everything before its first change: there is no rollback.
//!
//! § A function that changes a key says so with [`DbMut::notify`], or uses a method that takes the event. WATCH and
//! client-side caches rely on that. The view adds `new`, `expired`, and the `del` of an emptied collection.

use std::collections::BTreeSet;

use kvorum_keyspace::{
    AnyValue, Collection, CollectionType, Dice, Entry, Event, LockedBuckets, PIECE_BYTES, Patch, Value,
};
use kvorum_protocol::Reply;
use kvorum_runtime::clock::{ClockOffset, Moment, Timestamp};
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::feature::Formerly;

use crate::errors::WireError;
use crate::spec::codec::STRING_BYTES_MAX;
use crate::spec::job::{LOCKED_BYTES_MAX, WORK_PER_BODY_BYTE};
use crate::spec::read_view::string_of;
use crate::spec::wait::Wait;

/// The most work that changes a collection in place: about 12,000 members of a ZADD. A clone would copy a leaf for each
/// of them, but beyond this the lock would be held for too long.
const IN_PLACE_BYTES_MAX: usize = 16 << 20;
/// Releasing a bucket's lock and taking it again takes about as long as reading this many bytes. An op on all buckets
/// would otherwise spend most of its time on that.
const RELOCKING_BYTES: usize = 128;

/// An op's buckets under their write locks, at the entry's stamp. § A key that is due at the stamp counts as absent.
#[derive(Debug)]
pub struct DbMut<'a, 'lock> {
    buckets: &'a mut LockedBuckets<'lock>,
    database: u8,
    number: (u64, u32),
    stamp: Timestamp,
    offset: ClockOffset,
    due_at: Timestamp,
    level: u16,
    /// The work that the op's own size suggests.
    op_bytes: usize,
    /// § That work counts towards the next snapshot once, however many updates the op makes.
    is_op_counted: bool,
    has_changed: bool,
    /// The last update removed its collection's last element, and `del` has not been recorded yet.
    has_emptied: bool,
    wait: Option<Box<Wait>>,
    /// Work done by [`Self::compute`] since the lock was last taken.
    locked_bytes: usize,
    computed_bytes: u64,
}

/// What a view needs to know of its op.
#[derive(Debug, Clone, Copy)]
pub struct Occasion {
    pub database: u8,
    /// The entry's sequence number, and the op's number in the entry.
    pub number: (u64, u32),
    pub stamp: Timestamp,
    pub offset: ClockOffset,
    /// The entry's feature level.
    pub level: u16,
    pub body_bytes: usize,
}

/// The expiry of a key that is being set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    Never,
    At(Timestamp),
    /// The one that the key has now, if any.
    Keep,
}

/// What storing a value did to its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stored {
    Created,
    Replaced,
    /// The value was an empty collection or had expired already, so the key was deleted.
    Deleted,
    /// The same, and there was no key.
    Nothing,
}

impl<'a, 'lock> DbMut<'a, 'lock> {
    pub fn new(buckets: &'a mut LockedBuckets<'lock>, occasion: Occasion) -> Self {
        let Occasion { database, number, stamp, offset, level, body_bytes } = occasion;
        let op_bytes = body_bytes.saturating_mul(WORK_PER_BODY_BYTE);
        Self {
            due_at: buckets.keyspace().due_at(stamp),
            buckets,
            database,
            number,
            stamp,
            offset,
            level,
            op_bytes,
            is_op_counted: false,
            has_changed: false,
            has_emptied: false,
            wait: None,
            locked_bytes: 0,
            computed_bytes: 0,
        }
    }

    /// The wall time of the write, which is the same on every replica. § It follows steps of the wall clocks, so it
    /// can run backwards, and an expiry time is never computed from it.
    pub fn now(&self) -> Timestamp {
        self.moment().wall()
    }

    /// The entry's stamp and offset, for computing an expiry time.
    pub fn moment(&self) -> Moment {
        Moment { clock: self.stamp, offset: self.offset }
    }

    /// § Expiry times are compared with this time. It is the entry's stamp, except while the cluster follows a Redis.
    pub(crate) fn due_at(&self) -> Timestamp {
        self.due_at
    }

    /// Whether the op repeats a write of Redis, from its stream or its append-only file.
    pub(crate) fn is_from_redis(&self) -> bool {
        self.buckets.keyspace().is_expiry_suspended()
    }

    /// Fails if the op's entry was logged below this feature level. § Older releases log any arguments, and their ops
    /// must replay to the same state. So call this for a new option or payload at the point where they refuse it, and
    /// keep their behaviour wherever it fails.
    pub fn require_level(&self, needed: u16) -> Result<(), WireError> {
        if needed <= self.level { Ok(()) } else { Err(WireError::FeatureLevel { needed, current: self.level }) }
    }

    /// Whether the op's entry was logged with this earlier meaning.
    pub(crate) fn formerly(&self, meaning: Formerly) -> bool {
        meaning.holds_at(self.level)
    }

    /// Fails as [`Self::require_level`] does, if the op's entry was logged with this earlier meaning.
    pub(crate) fn refuse_formerly(&self, meaning: Formerly) -> Result<(), WireError> {
        self.require_level(meaning.end_level())
    }

    /// Whether compaction rules may span key slots. The op then has the buckets that its keys are linked to.
    pub(crate) fn links_across_slots(&self) -> bool {
        !self.formerly(Formerly::NoRulesAcrossSlots) && self.buckets.keyspace().links_across_slots()
    }

    /// The key's entry, of any type, marked as used.
    pub fn entry(&mut self, key: &[u8]) -> Option<Entry<'_>> {
        self.buckets.of(key, self.database).live(key, self.due_at)
    }

    /// The key's string, marked as used.
    pub fn string(&mut self, key: &[u8]) -> Result<Option<Value<'_>>, WireError> {
        self.entry(key).map(string_of).transpose()
    }

    /// Like [`Self::string`], for a key that the command reads on the client's behalf. That counts as a hit or a miss,
    /// but only on the node that answers.
    pub fn read_string(&mut self, key: &[u8], reply: &Reply) -> Result<Option<Value<'_>>, WireError> {
        let entry = if reply.is_discarded() {
            self.entry(key)
        } else {
            self.buckets.of(key, self.database).live_read(key, self.due_at)
        };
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
        if expire_at.is_some_and(|at| at <= self.due_at) {
            self.buckets.of(key, self.database).set_expired(key, self.due_at);
        } else {
            self.buckets.of(key, self.database).replace(key, value, expire_at, self.due_at);
        }
    }

    /// [`Self::set_string`] with the events of SET.
    pub fn set(&mut self, key: &[u8], value: Value<'_>, expiry: Expiry) {
        self.set_string(key, value, expiry);
        match expiry {
            Expiry::At(at) if at <= self.due_at => (),
            Expiry::At(_) => [Event::Set, Event::Expire].into_iter().for_each(|event| self.notify(event, key)),
            Expiry::Never | Expiry::Keep => self.notify(Event::Set, key),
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
            self.buckets.of(key, self.database).insert(key, Value::Slice(b""), None);
        }
        self.buckets.of(key, self.database).write(key, self.due_at, Patch::new(offset, bytes));
        Ok(())
    }

    /// Pads the key's string to `length` like [`Self::edit_string`], ahead of edits at `offsets`. Each of them may have
    /// to copy a piece of the string, so if there are many, those copies are made here with the lock released.
    pub(crate) fn prepare_edits(
        &mut self,
        key: &[u8],
        length: usize,
        offsets: impl Iterator<Item = usize>,
    ) -> Result<(), WireError> {
        if self.op_bytes > LOCKED_BYTES_MAX {
            self.buckets.keyspace().begin_bulk_write();
        }
        if length <= LOCKED_BYTES_MAX {
            return self.edit_string(key, length, b"");
        }
        let string = self.string(key)?.unwrap_or(Value::Slice(b"")).into_shared();
        let starts = offsets.map(|offset| offset - offset % PIECE_BYTES);
        let starts: BTreeSet<usize> =
            starts.filter(|start| start + PIECE_BYTES <= length && string.edit_allocates(*start)).collect_tree();
        let pieces: Vec<_> = starts.into_iter().filter_map(|start| Some((start, string.whole_piece(start)?))).collect();
        drop(string);
        let copy = || pieces.iter().map(|(start, piece)| Patch::new(*start, piece)).collect::<Vec<_>>();
        let copies = self.compute(pieces.len() * PIECE_BYTES, copy);
        self.edit_string(key, length, b"")?;
        for copy in copies {
            self.buckets.of(key, self.database).write(key, self.due_at, copy);
        }
        Ok(())
    }

    /// A clone of the key's collection, marked as used. Drop it before the key is updated, or the update has to copy.
    pub fn get<T: CollectionType>(&mut self, key: &[u8]) -> Result<Option<T>, WireError> {
        match self.entry(key) {
            Some(entry) if entry.value_type() != T::TYPE => Err(WireError::WrongType),
            entry => Ok(entry.and_then(|entry| entry.collection()).map(T::from)),
        }
    }

    /// An empty collection, to be filled and stored.
    pub fn empty<T: CollectionType>(&self) -> T {
        Collection::new(T::TYPE, self.buckets.first().member_hasher()).into()
    }

    /// Lets `change` edit the key's collection, or an empty one if there is no key. The key keeps its expiry, and is
    /// removed if the collection ends up empty. § An error does not undo what `change` has changed.
    pub fn update<T: CollectionType, R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut T) -> Result<R, WireError>,
    ) -> Result<R, WireError> {
        self.update_long(key, |_| 0, change)
    }

    /// Like [`Self::update`], for work that grows with the collection and that `bytes` estimates (see
    /// `Tree::work_bytes`). If that or the op itself is very large, and nothing has changed yet, `change` edits a clone
    /// with the lock released, which then replaces the collection. § The clone can come to a second copy of the whole
    /// collection, which no command's bound includes, so it is made only if the node has that memory to spare.
    pub fn update_long<T: CollectionType, R>(
        &mut self,
        key: &[u8],
        bytes: impl Fn(&T) -> usize,
        change: impl FnOnce(&mut T) -> Result<R, WireError>,
    ) -> Result<R, WireError> {
        let mut change = Some(change);
        let mut result = None;
        self.update_once(key, &bytes, &mut |value| result = change.take().map(|change| change(value)))?;
        result.expect("the change has run")
    }

    /// The body of [`Self::update_long`], compiled once for each type instead of once for each command.
    fn update_once<T: CollectionType>(
        &mut self,
        key: &[u8],
        bytes: &dyn Fn(&T) -> usize,
        change: &mut dyn FnMut(&mut T),
    ) -> Result<(), WireError> {
        let mut long = None;
        let mut is_missing = false;
        let keyspace = self.buckets.keyspace();
        let counted_bytes = if std::mem::replace(&mut self.is_op_counted, true) { self.op_bytes } else { 0 };
        let bucket = self.buckets.of(key, self.database);
        let updated = bucket.update_collection(key, self.due_at, T::TYPE, &mut |collection| {
            let was_empty = collection.is_empty();
            let mut value = T::from(collection);
            let work_bytes = bytes(&value).saturating_add(self.op_bytes);
            let has_capacity =
                |value: &T| Into::<Collection>::into(value.clone()).memory_bytes() as u64 <= keyspace.spare_bytes();
            if work_bytes > IN_PLACE_BYTES_MAX && !self.has_changed && has_capacity(&value) {
                long = Some((work_bytes - counted_bytes, value.clone()));
            } else {
                if work_bytes > LOCKED_BYTES_MAX {
                    keyspace.begin_bulk_write();
                    self.computed_bytes = self.computed_bytes.saturating_add((work_bytes - counted_bytes) as u64);
                }
                change(&mut value);
            }
            let collection: Collection = value.into();
            debug_assert!(collection.level() <= self.level, "the entry's feature level has no such shape");
            let is_empty = collection.is_empty();
            is_missing = was_empty && is_empty;
            self.has_emptied = !was_empty && is_empty;
            collection
        });
        updated.map_err(|_| WireError::WrongType)?;
        if let Some((work_bytes, mut value)) = long {
            self.compute(work_bytes, || change(&mut value));
            self.has_emptied = self.set_any(key, AnyValue::Collection(value.into()), Expiry::Keep) == Stored::Deleted;
            return Ok(());
        }
        self.has_changed |= !is_missing;
        Ok(())
    }

    /// Makes the key this collection, without an expiry, whatever it was. An empty collection deletes the key.
    pub fn store(&mut self, key: &[u8], value: impl CollectionType, event: Event) {
        match self.set_any(key, AnyValue::Collection(value.into()), Expiry::Never) {
            Stored::Created | Stored::Replaced => self.notify(event, key),
            Stored::Deleted => self.notify(Event::Del, key),
            Stored::Nothing => (),
        }
    }

    /// Stores a value that comes from elsewhere, as RENAME, COPY and RESTORE do, and says whether the key exists now.
    /// As in Redis the key counts as new even if it replaces another.
    pub fn recreate(&mut self, key: &[u8], value: AnyValue, expiry: Expiry) -> bool {
        let stored = self.set_any(key, value, expiry);
        self.notify_if(stored == Stored::Replaced, Event::New, key);
        self.notify_if(stored == Stored::Deleted, Event::Del, key);
        matches!(stored, Stored::Created | Stored::Replaced)
    }

    /// Like [`Self::set_string`], for a value of any type. The caller records the events, a `del` too.
    pub fn set_any(&mut self, key: &[u8], value: AnyValue, expiry: Expiry) -> Stored {
        if let AnyValue::Collection(collection) = &value {
            debug_assert_eq!(self.require_level(collection.level()), Ok(()));
        }
        let old_expire_at = self.entry(key).map(|entry| entry.expire_at());
        let is_nothing = matches!(&value, AnyValue::Collection(collection) if collection.is_empty());
        self.has_changed |= old_expire_at.is_some() || !is_nothing;
        let expire_at = match expiry {
            Expiry::Never => None,
            Expiry::At(at) => Some(at),
            Expiry::Keep => old_expire_at.flatten(),
        };
        let has_expired = expire_at.is_some_and(|at| at <= self.due_at);
        if has_expired {
            self.remove(key);
        } else {
            self.buckets.of(key, self.database).insert_any(key, value, expire_at);
        }
        match (old_expire_at.is_some(), is_nothing || has_expired) {
            (false, false) => Stored::Created,
            (true, false) => Stored::Replaced,
            (true, true) => Stored::Deleted,
            (false, true) => Stored::Nothing,
        }
    }

    /// Records what the command has just done to the key. If that has emptied its collection, `del` follows.
    pub fn notify(&mut self, event: Event, key: &[u8]) {
        let has_emptied = std::mem::take(&mut self.has_emptied);
        if self.buckets.first().is_journal_on() {
            let bucket = self.buckets.of(key, self.database);
            bucket.notify(event, key);
            if has_emptied {
                bucket.notify(Event::Del, key);
            }
        }
    }

    pub fn notify_if(&mut self, has_happened: bool, event: Event, key: &[u8]) {
        if has_happened {
            self.notify(event, key);
        }
    }

    /// § To be called after [`Self::update`] has changed the labels of an existing time series.
    pub(crate) fn note_new_labels(&mut self, key: &[u8]) {
        self.buckets.of(key, self.database).note_new_labels(key);
    }

    /// Notes that a value of this size, which is about to be stored, may share the memory of another.
    pub(crate) fn note_shared(&self, bytes: usize) {
        self.buckets.keyspace().note_shared(bytes);
    }

    /// The database that keys are looked up in.
    pub fn database(&self) -> u8 {
        self.database
    }

    /// Looks keys up in another database from now on.
    pub fn select(&mut self, database: u8) {
        self.database = database;
    }

    /// § Random numbers that are the same on every replica: their seed is a keyed hash of the op's number and
    /// stamp. The entry's index has no part in it, because a transaction is evaluated before that is known.
    pub fn dice(&self) -> Dice {
        let place = [self.number.0, self.number.1.into(), self.stamp.0.cast_unsigned()].map(u64::to_le_bytes);
        Dice::new(self.buckets.first().member_hasher().hash(place.as_flattened()))
    }

    /// Says that a blocking command has found nothing. The reply that it writes is the one for a timeout.
    pub fn wait(&mut self, wait: Wait) {
        self.wait = Some(Box::new(wait));
    }

    pub fn take_wait(&mut self) -> Option<Box<Wait>> {
        self.wait.take()
    }

    /// Exchanges two databases in all of the op's buckets.
    pub fn swap_databases(&mut self, databases: [u8; 2]) {
        self.has_changed = true;
        self.buckets.iter_mut().for_each(|bucket| bucket.swap_databases(databases));
        self.buckets.first().record_swap(databases);
    }

    /// Deletes the key with the event `del`, and says whether it existed.
    pub fn delete(&mut self, key: &[u8]) -> bool {
        let existed = self.remove(key);
        self.notify_if(existed, Event::Del, key);
        existed
    }

    /// Like [`Self::delete`], for a caller that records another event.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        self.has_changed = true;
        self.buckets.of(key, self.database).remove(key, self.due_at)
    }

    /// Runs `work`, which takes about as long as reading `bytes` bytes. Once such work adds up to more than a moment,
    /// it runs with the lock released, so that reads go on. Only apply changes data, so nothing has changed afterwards.
    ///
    /// § After the command's first change the lock is kept: readers and snapshots must not see half of an op.
    pub fn compute<T>(&mut self, bytes: usize, work: impl FnOnce() -> T) -> T {
        self.computed_bytes = self.computed_bytes.saturating_add(bytes as u64);
        self.locked_bytes = self.locked_bytes.saturating_add(bytes);
        let bytes_max = LOCKED_BYTES_MAX.max(self.buckets.count() * RELOCKING_BYTES);
        if self.locked_bytes <= bytes_max || self.has_changed {
            return work();
        }
        self.locked_bytes = 0;
        self.buckets.unlocked(work)
    }

    /// All work that was given to [`Self::compute`].
    pub fn computed_bytes(&self) -> u64 {
        self.computed_bytes
    }
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::{Applied, HashSecret, Keyspace, Position, SlotState};
    use kvorum_protocol::slot::KeySlot;

    use super::*;

    #[test]
    fn a_reader_beside_long_work_sees_neither_the_ops_effect_nor_its_position() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let key_slot = KeySlot::of_key(b"k");
        keyspace.set_state(key_slot.slot(), SlotState::Owned);
        let look = || keyspace.read(key_slot, |bucket| (bucket.len(), bucket.position()));
        let position = Position { index: 1, op: 0 };
        let applied = keyspace.apply_together(&[key_slot], position, |buckets| {
            let mut db = DbMut::new(
                buckets,
                Occasion {
                    database: 0,
                    number: (1, 0),
                    stamp: Timestamp(1),
                    offset: ClockOffset::NONE,
                    level: 2,
                    body_bytes: 0,
                },
            );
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
