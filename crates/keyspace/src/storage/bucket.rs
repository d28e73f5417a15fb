//! One key slot's data: position, ownership and sub-tables, all under one lock. Hot path.
//!
//! Sub-tables lie in ascending order of hash and cover all hashes without gaps. Only apply changes a bucket, through
//! `Keyspace::apply`, which holds the write lock and updates the keyspace's counters afterwards.
//!
//! A bucket holds the keys of database 0 itself. Each other database that has keys in this key slot is a nested bucket,
//! so database 0 pays nothing for them. Position and ownership are those of the outer bucket.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering::Relaxed};

use ahash::RandomState;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::hash_secret::HashSecret;
use kvorum_runtime::meter;
use smallvec::SmallVec;

use crate::activity::{Activity, ActivityContext};
use crate::cold::{BucketSizes, ColdContext, ColdSize};
use crate::collection::MemberHasher;
use crate::entry::{Entry, Lookup};
use crate::event::Event;
use crate::eviction::{BucketCache, CacheContext};
use crate::index_marks::IndexMarks;
use crate::journal::Journal;
use crate::memory::{Graveyard, Marks};
use crate::storage::body::Traits;
use crate::storage::cache_bits::CacheBits;
use crate::storage::lookup_counts::LookupCounts;
use crate::storage::record::{Discarded, Record};
use crate::storage::rope::Patch;
use crate::storage::series_list::SeriesList;
use crate::storage::table::{HashRange, MERGE_RECORDS_MAX, RECORDS_MAX, SubTable};
use crate::terms::{Position, SlotState, Time, Value};
use crate::transfer::{Backlogs, Captures};

/// A bit of `Bucket::hooks`: a snapshot may be reading this database in steps; see `capture.rs`.
pub(crate) const SCANNED: u8 = 1;
/// A bit of `Bucket::hooks`: changes are marked for the search indexes; see `index_marks.rs`.
pub(crate) const INDEXED: u8 = 2;
/// A bit of `Bucket::hooks`: the slot may be on its way to another group; see `unsent.rs`.
pub(crate) const MOVING: u8 = 4;

/// What all buckets of a keyspace share. The counts are of this process, and not replicated.
#[derive(Debug)]
pub struct Context {
    pub hasher: RandomState,
    pub member_hasher: MemberHasher,
    pub marks: Marks,
    pub graveyard: Graveyard,
    pub captures: Captures,
    pub(crate) backlogs: Backlogs,
    pub journal: Journal,
    pub(crate) cold: ColdContext,
    pub(crate) cache: CacheContext,
    /// The keyspace spills, or has had a list of `evict-only`; see `side_counts.rs`.
    pub(crate) has_side_counts: AtomicBool,
    pub(crate) index_marks: IndexMarks,
    /// Some collection has had an element that expires.
    pub has_expiring_elements: AtomicBool,
    pub lookups: LookupCounts,
    pub(crate) activity: ActivityContext,
    pub expired: AtomicU64,
    pub expired_fields: AtomicU64,
    pub evicted: AtomicU64,
    /// The sum of all values that were stored as copies of others.
    pub shared_bytes: AtomicU64,
    pub(crate) attached: std::sync::OnceLock<Arc<dyn std::any::Any + Send + Sync>>,
}

/// How much one database of a bucket holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    pub keys: u32,
    pub keys_with_ttl: u32,
    pub bytes: u64,
    pub bytes_with_ttl: u64,
}

#[derive(Debug)]
pub struct TableRef {
    pub first: u32,
    /// Lower bound of the earliest expiry in the table, raised by the scan for due keys under the read lock.
    pub next_expiry: AtomicI64,
    pub table: Arc<SubTable>,
    pub cache: CacheBits,
}

#[derive(Debug)]
pub struct Bucket {
    pub(crate) position: Position,
    pub(crate) state: SlotState,
    pub(crate) key_slot: KeySlot,
    pub(crate) database: u8,
    /// Who must hear of changes. A write tests the whole byte once, so a hook that is off costs nothing.
    pub(crate) hooks: AtomicU8,
    /// A transaction is being applied to it; see `isolation.rs`.
    pub(crate) is_busy: bool,
    /// Most buckets have one, which is then found without another wait for memory.
    pub(crate) tables: SmallVec<TableRef, 1>,
    pub(crate) size: Size,
    /// What the keyspace's counters include of this bucket.
    pub(crate) reported: Size,
    /// Earliest expiry set during this apply.
    pub(crate) earliest_noted: i64,
    /// The other databases, in ascending order.
    #[expect(clippy::box_collection, reason = "most buckets have none, and there are 16384 buckets")]
    pub(crate) others: Option<Box<Vec<Bucket>>>,
    pub(crate) context: Arc<Context>,
    /// The time series of this database, if it has any.
    pub(super) series: Option<Box<SeriesList>>,
    /// `None` unless the keyspace spills.
    pub(crate) cold: Option<Box<BucketSizes>>,
    /// `None` unless this database has cache keys.
    pub(crate) cache: Option<Box<BucketCache>>,
}

/// Where a key's record is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RecordIndex {
    pub table: usize,
    pub record: usize,
}

/// Where a key is, or where it belongs.
pub(crate) type Found = Result<RecordIndex, RecordIndex>;

impl Context {
    pub fn new(secret: HashSecret) -> Self {
        Self {
            hasher: secret.hasher(),
            member_hasher: MemberHasher::new(secret),
            marks: Marks::default(),
            graveyard: Graveyard::default(),
            captures: Captures::default(),
            backlogs: Backlogs::default(),
            journal: Journal::default(),
            cold: ColdContext::default(),
            cache: CacheContext::default(),
            has_side_counts: AtomicBool::new(false),
            index_marks: IndexMarks::new(),
            has_expiring_elements: AtomicBool::new(false),
            lookups: LookupCounts::default(),
            activity: ActivityContext::default(),
            expired: AtomicU64::new(0),
            expired_fields: AtomicU64::new(0),
            evicted: AtomicU64::new(0),
            shared_bytes: AtomicU64::new(0),
            attached: std::sync::OnceLock::new(),
        }
    }

    #[inline]
    pub fn hash(&self, key: &[u8]) -> u32 {
        (self.hasher.hash_one(key) >> 32) as u32
    }
}

impl Bucket {
    pub(crate) fn new(context: Arc<Context>, key_slot: KeySlot, database: u8) -> Self {
        Self {
            position: Position::default(),
            state: SlotState::Absent,
            key_slot,
            database,
            hooks: AtomicU8::new(0),
            is_busy: false,
            tables: SmallVec::new(),
            size: Size::default(),
            reported: Size::default(),
            earliest_noted: i64::MAX,
            others: None,
            context,
            series: None,
            cold: None,
            cache: None,
        }
    }

    pub fn position(&self) -> Position {
        self.position
    }

    /// § To be checked under the same lock as the read it guards.
    pub fn state(&self) -> SlotState {
        self.state
    }

    /// Whether clients may read it now. § To be checked under the same lock as the read.
    #[inline]
    pub(crate) fn is_readable(&self) -> bool {
        self.state == SlotState::Owned && !self.is_busy
    }

    /// Number of keys in this database, those past due included.
    pub fn len(&self) -> usize {
        self.size.keys as usize
    }

    pub fn is_empty(&self) -> bool {
        self.size.keys == 0
    }

    pub fn member_hasher(&self) -> MemberHasher {
        self.context.member_hasher
    }

    #[inline]
    pub fn get(&self, key: &[u8], time: Time) -> Lookup<'_> {
        let miss = || {
            if !time.marking.is_trial {
                self.context.activity.count(Activity::Miss, key, &self.context.lookups.own().misses);
            }
            Lookup::Miss
        };
        let Ok(index) = self.find(self.hash(key), key) else { return miss() };
        let record = self.record(index);
        match record.gone_at() {
            Some(at) if at <= time.stamp => miss(),
            // Looked up again when the log has decided.
            Some(at) if at <= time.clock => Lookup::Due,
            Some(_) | None => {
                if !time.marking.is_trial {
                    self.context.activity.count(Activity::Hit, key, &self.context.lookups.own().hits);
                }
                Lookup::Hit(Entry::new(record, self))
            }
        }
    }

    /// As `get`, and not counted. Written out, since `get` by way of this takes more instructions.
    pub fn peek(&self, key: &[u8], time: Time) -> Lookup<'_> {
        let Ok(index) = self.find(self.hash(key), key) else { return Lookup::Miss };
        let record = self.record(index);
        match record.gone_at() {
            Some(at) if at <= time.stamp => Lookup::Miss,
            Some(at) if at <= time.clock => Lookup::Due,
            Some(_) | None => Lookup::Hit(Entry::new(record, self)),
        }
    }

    /// Length of the key's string, 0 if there is none alive at `stamp`.
    pub fn value_len(&self, key: &[u8], stamp: Timestamp) -> usize {
        let record = self.find(self.hash(key), key).ok().map(|index| self.record(index));
        let live = record.filter(|record| record.expire_at().is_none_or(|at| at > stamp));
        live.map_or(0, Record::value_len)
    }

    /// The key's entry unless it is due at `stamp`, in which case it is removed and counted as expired. As in Redis the
    /// key is marked as used, whatever comes of the write.
    pub fn live(&mut self, key: &[u8], stamp: Timestamp) -> Option<Entry<'_>> {
        let index = self.find_live(self.hash(key), key, stamp).ok()?;
        Some(Entry::new(self.record(index), self))
    }

    /// The same for a write that answers with the value: counted as a read.
    pub fn live_read(&mut self, key: &[u8], stamp: Timestamp) -> Option<Entry<'_>> {
        let found = self.find_live(self.hash(key), key, stamp);
        let Context { activity, lookups, .. } = &*self.context;
        match found {
            _ if !activity.counts_writes() => (),
            Ok(_) => activity.count(Activity::Hit, key, &lookups.own().hits),
            Err(_) => activity.count(Activity::Miss, key, &lookups.own().misses),
        }
        if found.is_err() {
            self.notify(Event::KeyMiss, key);
        }
        Some(Entry::new(self.record(found.ok()?), self))
    }

    /// Creates or replaces the key, its value and its expiry.
    pub fn insert(&mut self, key: &[u8], value: Value<'_>, expire_at: Option<Timestamp>) {
        let hash = self.hash(key);
        self.put(self.find(hash, key), hash, key, value, expire_at);
    }

    /// `live`, then `insert`, with one search.
    pub fn replace(&mut self, key: &[u8], value: Value<'_>, expire_at: Option<Timestamp>, stamp: Timestamp) {
        let hash = self.hash(key);
        let found = self.find_live(hash, key, stamp);
        self.put(found, hash, key, value, expire_at);
    }

    fn put(&mut self, found: Found, hash: u32, key: &[u8], value: Value<'_>, expire_at: Option<Timestamp>) {
        let traits = Traits { expire_at, ..Traits::default() };
        match found {
            Ok(index) => {
                if self.record_mut(index).overwrite(&value, traits) {
                    self.note_expiry(index, expire_at);
                } else {
                    self.change(index, |record| record.set_value(value, traits));
                }
            }
            Err(index) => self.insert_new(index, Record::new(hash, Default::default(), key, value, traits)),
        }
    }

    /// False when there is no such key. An expiry in the past leaves the key to its next touch or to active expiry.
    pub fn set_expire(&mut self, key: &[u8], expire_at: Option<Timestamp>) -> bool {
        let Ok(index) = self.find(self.hash(key), key) else { return false };
        self.change_in_place(index, |record| {
            record.set_expire(expire_at);
            None
        });
        true
    }

    /// True when the key was there and alive at `stamp`; a due one is removed too, and counted as expired.
    pub fn remove(&mut self, key: &[u8], stamp: Timestamp) -> bool {
        let Ok(index) = self.find_live(self.hash(key), key, stamp) else { return false };
        self.remove_at(index);
        true
    }

    /// Sets the key to a value that is due at `stamp` already. Nothing is stored, but the events are those of a key
    /// that is set and then expires: a short time to live may have passed while the op waited for its entry.
    pub fn set_expired(&mut self, key: &[u8], stamp: Timestamp) {
        if !self.remove(key, stamp) {
            self.notify(Event::New, key);
        }
        [Event::Set, Event::Expire, Event::Expired].into_iter().for_each(|event| self.notify(event, key));
    }

    /// Writes into the key's string, which is created and padded with zeros as needed and keeps its expiry. Returns the
    /// new length. The caller has checked the type.
    pub fn write(&mut self, key: &[u8], stamp: Timestamp, patch: Patch<'_>) -> usize {
        let end = patch.end();
        let Ok(index) = self.find_live(self.hash(key), key, stamp) else {
            self.insert(key, patch.into_value(), None);
            return end;
        };
        self.change_in_place(index, |record| Some(record.write(patch)));
        self.record(index).value_len()
    }

    /// Removes the keys of all databases.
    pub fn clear(&mut self) {
        self.for_each_database(Self::clear_database);
    }

    /// Removes the keys of this database. § Nothing is freed here: the tables go to the graveyard.
    pub fn clear_database(&mut self) {
        self.before_losing_tables();
        self.note_all_unsent();
        let bytes = std::mem::take(&mut self.size).bytes as usize;
        if !self.tables.is_empty() {
            self.mark_stale();
            self.series = None;
            self.forget_cache_keys();
            self.cold.iter_mut().for_each(|sizes| sizes.now = ColdSize::default());
            let tables = std::mem::take(&mut self.tables).into_iter().map(|table| table.table);
            self.context.graveyard.bury_tables(tables, bytes);
        }
    }

    #[inline]
    pub(crate) fn hash(&self, key: &[u8]) -> u32 {
        self.context.hash(key)
    }

    #[inline]
    pub(crate) fn table_of(&self, hash: u32) -> usize {
        self.tables.partition_point(|table| table.first <= hash).saturating_sub(1)
    }

    #[inline]
    pub(crate) fn range(&self, table: usize) -> HashRange {
        let last = self.tables.get(table + 1).map_or(u32::MAX, |next| next.first - 1);
        HashRange { first: self.tables[table].first, last }
    }

    #[inline]
    pub(crate) fn find(&self, hash: u32, key: &[u8]) -> Found {
        let table = self.table_of(hash);
        let Some(reference) = self.tables.get(table) else { return Err(RecordIndex { table, record: 0 }) };
        match reference.table.find(self.range(table), hash, key) {
            Ok(record) => Ok(RecordIndex { table, record }),
            Err(record) => Err(RecordIndex { table, record }),
        }
    }

    /// Finds the key for a write. § What is due at `stamp`, the key or some of its elements, is removed first.
    pub(crate) fn find_live(&mut self, hash: u32, key: &[u8], stamp: Timestamp) -> Found {
        self.context.marks.advance_clock(stamp);
        let index = self.find(hash, key)?;
        let record = self.record(index);
        if record.next_expiry().is_some_and(|at| at <= stamp) {
            self.remove_due(index, key, stamp);
            // Sub-tables may have been merged.
            return self.find(hash, key);
        }
        self.context.marks.note_write(&record.mark, stamp);
        Ok(index)
    }

    #[cold]
    fn remove_due(&mut self, index: RecordIndex, key: &[u8], stamp: Timestamp) {
        if self.record(index).expire_at().is_some_and(|at| at <= stamp) {
            self.remove_at(index);
            self.context.expired.fetch_add(1, Relaxed);
            self.context.activity.count_expiry(key);
            return self.notify(Event::Expired, key);
        }
        let field_count = self.record(index).big_collection().map_or(0, |hash| hash.due_count(stamp));
        self.context.expired_fields.fetch_add(field_count as u64, Relaxed);
        if self.record(index).gone_at().is_some_and(|at| at <= stamp) {
            self.remove_at(index);
            [Event::Hexpired, Event::Del].into_iter().for_each(|event| self.notify(event, key));
        } else {
            self.update_collection_at(index, &mut |mut collection| {
                collection.remove_due(stamp);
                collection
            });
            self.notify(Event::Hexpired, key);
        }
    }

    #[inline]
    pub(crate) fn record(&self, index: RecordIndex) -> &Record {
        &self.tables[index.table].table.records()[index.record]
    }

    /// The records whose keys have this hash: hardly ever more than one.
    pub(crate) fn records_with(&self, hash: u32) -> &[Record] {
        let index = self.table_of(hash);
        self.tables.get(index).map_or(&[], |reference| reference.table.records_with(self.range(index), hash))
    }

    pub(crate) fn remove_all_with(&mut self, hash: u32) {
        while !self.records_with(hash).is_empty() {
            let table = self.table_of(hash);
            let record = self.tables[table].table.lower_bound(self.range(table), hash);
            self.remove_at(RecordIndex { table, record });
        }
    }

    /// § To be called before an existing record is changed or removed.
    #[inline]
    fn before_change(&mut self, index: RecordIndex) {
        if *self.hooks.get_mut() != 0 {
            self.run_hooks(self.record(index));
        }
    }

    #[cold]
    #[inline(never)]
    fn run_hooks(&self, record: &Record) {
        let hooks = self.hooks.load(Relaxed);
        // A capture and a move reserve their `kept_bytes`, and `index_marks.rs` limits the number and size of marks.
        meter::set_aside(|| {
            if hooks & SCANNED != 0 {
                self.save_records(record.hash);
            }
            if hooks & INDEXED != 0 {
                self.mark_dirty(record);
            }
            if hooks & MOVING != 0 {
                self.note_unsent(record.hash);
            }
        });
    }

    /// Every change of an existing record goes through here.
    #[inline]
    fn record_mut(&mut self, index: RecordIndex) -> &mut Record {
        self.before_change(index);
        Arc::make_mut(&mut self.tables[index.table].table).get_mut(index.record)
    }

    /// Changes or replaces a record, and accounts for its new size and expiry.
    pub(crate) fn change(&mut self, index: RecordIndex, change: impl FnOnce(&mut Record) -> Option<Discarded>) {
        let had_series = self.series.is_some() && self.record(index).is_time_series();
        self.change_in_place(index, change);
        let record = self.record(index);
        if had_series || record.is_time_series() {
            self.relist(record.hash);
        }
    }

    /// Like [`Self::change`], for a change that keeps the value's type, and the labels of a time series.
    pub(super) fn change_in_place(
        &mut self,
        index: RecordIndex,
        change: impl FnOnce(&mut Record) -> Option<Discarded>,
    ) {
        let uncounted = self.count_changing(index);
        let mut size = self.size;
        let record = self.record_mut(index);
        size.subtract(record);
        let discarded = change(record);
        size.add(record);
        self.size = size;
        self.count_changed(index, uncounted);
        self.note_expiries_of(index);
        if let Some(discarded) = discarded {
            self.context.graveyard.bury(discarded);
        }
    }

    /// Inserts the record of a key that is being created.
    pub(crate) fn insert_new(&mut self, index: RecordIndex, mut record: Record) {
        record.mark = self.context.marks.new_mark(record.hash);
        if self.context.journal.is_on() {
            self.record_event(Event::New, record.key());
        }
        let bytes_before = self.size.bytes;
        let is_protected = self.insert_record(index, record);
        if !is_protected {
            self.context.marks.note_created(self.size.bytes - bytes_before);
        }
    }

    pub(crate) fn insert_at(&mut self, index: RecordIndex, record: Record) {
        self.insert_record(index, record);
    }

    /// Returns whether `evict-only` protects the key.
    fn insert_record(&mut self, index: RecordIndex, record: Record) -> bool {
        debug_assert_eq!(self.table_of(record.hash), index.table, "a record goes into the wrong sub-table");
        if *self.hooks.get_mut() != 0 {
            self.run_hooks(&record);
        }
        if self.tables.is_empty() {
            self.tables.push(TableRef::new(0, Arc::default()));
        }
        self.size.add(&record);
        let hash = record.hash;
        let is_time_series = record.is_time_series();
        Arc::make_mut(&mut self.tables[index.table].table).insert(index.record, record);
        let is_protected = self.count_inserted(index);
        self.note_expiries_of(index);
        let reference = &mut self.tables[index.table];
        if reference.table.len() > RECORDS_MAX
            && let Some(upper) = Arc::make_mut(&mut reference.table).split()
        {
            let mut upper = TableRef::new(upper.records()[0].hash, Arc::new(upper));
            upper.cache = reference.cache.split_off(reference.table.len());
            // The bound of the whole is a bound of its half, and needs no look at the records.
            upper.next_expiry.store(reference.next_expiry.load(Relaxed), Relaxed);
            self.tables.insert(index.table + 1, upper);
        }
        if is_time_series {
            self.relist(hash);
        }
        is_protected
    }

    pub(crate) fn remove_at(&mut self, index: RecordIndex) {
        self.before_change(index);
        self.count_removed(index);
        let table = Arc::make_mut(&mut self.tables[index.table].table);
        let record = table.remove(index.record);
        let len = table.len();
        self.size.subtract(&record);
        if self.series.is_some() && record.is_time_series() {
            self.relist(record.hash);
        }
        self.context.graveyard.bury(record.discard());
        if self.is_empty() {
            debug_assert!(self.tables.iter().all(|one| one.table.is_empty()), "dropped sub-tables still have records");
            debug_assert_eq!(self.size.keys_with_ttl, 0, "an empty database counts keys that expire");
            self.before_losing_tables();
            self.tables = SmallVec::new();
        } else if len < MERGE_RECORDS_MAX / 2 {
            self.merge(index.table);
        }
    }

    /// Joins a shrunken table with its upper neighbour, or the lower one if it is the last.
    fn merge(&mut self, table: usize) {
        let lower = if table + 1 < self.tables.len() { table } else { table.saturating_sub(1) };
        let Some(upper) = self.tables.get(lower + 1) else { return };
        if self.tables[lower].table.len() + upper.table.len() > MERGE_RECORDS_MAX {
            return;
        }
        let upper = self.tables.remove(lower + 1);
        let lower = &mut self.tables[lower];
        lower.next_expiry.fetch_min(upper.next_expiry.load(Relaxed), Relaxed);
        lower.cache.append(lower.table.len(), &upper.cache);
        Arc::make_mut(&mut lower.table).append(Arc::unwrap_or_clone(upper.table));
    }

    fn note_expiries_of(&mut self, index: RecordIndex) {
        let record = self.record(index);
        let next_expiry = record.next_expiry();
        if next_expiry.is_some() && next_expiry != record.expire_at() {
            self.context.has_expiring_elements.store(true, Relaxed);
        }
        self.note_expiry(index, next_expiry);
    }

    /// Lowers the bounds by which active expiry finds due keys.
    #[inline]
    fn note_expiry(&mut self, index: RecordIndex, expire_at: Option<Timestamp>) {
        if let Some(Timestamp(at)) = expire_at {
            let reference = &mut self.tables[index.table];
            reference.table.note_expiry(index.record, Timestamp(at));
            let bound = reference.next_expiry.get_mut();
            *bound = at.min(*bound);
            self.earliest_noted = at.min(self.earliest_noted);
        }
    }

    /// Lower bound of the earliest expiry in this database, in milliseconds.
    pub(crate) fn next_expiry(&self) -> i64 {
        self.tables.iter().map(|table| table.next_expiry.load(Relaxed)).min().unwrap_or(i64::MAX)
    }
}

impl TableRef {
    fn new(first: u32, table: Arc<SubTable>) -> Self {
        Self { first, next_expiry: AtomicI64::new(i64::MAX), table, cache: CacheBits::default() }
    }
}

impl Size {
    pub(crate) fn add(&mut self, record: &Record) {
        let bytes = record.memory_bytes() as u64;
        self.keys += 1;
        self.bytes += bytes;
        if record.expire_at().is_some() {
            self.keys_with_ttl += 1;
            self.bytes_with_ttl += bytes;
        }
    }

    pub(crate) fn subtract(&mut self, record: &Record) {
        let bytes = record.memory_bytes() as u64;
        self.keys -= 1;
        self.bytes -= bytes;
        if record.expire_at().is_some() {
            self.keys_with_ttl -= 1;
            self.bytes_with_ttl -= bytes;
        }
    }
}
