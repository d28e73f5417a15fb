//! What has changed between two exports of a bucket, or of a part of it. A moving slot is sent so (`unsent.rs`).
//!
//! ```text
//! change:  flags u8 | database << 28 + key length u32 | mark u32 | offset u32 | length u32 |
//!          [expire_at i64] | key | bytes
//! flags:   1 expires, 2 edited, 4 removed, 8 part, shape << 4; shape 15 is followed by the real shape u8
//! ```
//! Integers are little-endian. A string longer than [`PIECE_BYTES`] comes as its first piece, then as parts that are
//! written into it. The bytes of a collection are splices (`splice.rs`): a part applies them to the collection that is
//! there, and any other change to an empty one. An empty part carries nothing but the key's access mark and expiry.
//! `stage.rs` reads this back.
//!
//! The older export holds what was sent. Data that has not been written since is still the same memory, and is skipped
//! without being read. That applies to sub-tables, the pieces of a long string and the subtrees of a collection. So a
//! bucket of millions of keys, or a list of millions of items, costs only as much as was changed in it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_runtime::clock::Timestamp;

use crate::cold::{FETCHED_BYTES_AT_ONCE, Place};
use crate::shape::Shape;
use crate::storage::{DATABASE_COUNT, PIECE_BYTES, Record, SubTable};
use crate::terms::Value;
use crate::transfer::export::{BucketExport, FLAG_PART};
use crate::transfer::splice::{SPLICE_EXCESS_BYTES_MAX, Splices};

pub const FLAG_REMOVED: u8 = 4;
/// The database lies above the key's length.
pub const DATABASE_SHIFT: u32 = 28;
const HEADER_BYTES_MAX: usize = 25;

/// Records compared before others get a turn.
const LOOKS_MAX: usize = 4096;

/// Why a call ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoded {
    /// There are no more changes.
    All,
    /// The next one does not fit this page.
    Full,
    /// It has looked at enough for now.
    Paused,
    /// The next one is a cold string, which has to be fetched first.
    Cold,
}

/// See the module's text.
#[derive(Debug)]
pub struct Delta {
    older: Option<BucketExport>,
    newer: BucketExport,
    /// The one that is being compared.
    database: u8,
    older_at: Cursor,
    newer_at: Cursor,
    /// Found and not yet encoded.
    found: VecDeque<Change>,
    /// Where the value of the first of `found` goes on.
    offset: usize,
    /// The rest of the first of `found`, if that is a collection.
    splices: Option<Splices>,
    /// The strings of the first stubs in `found`.
    fetched: VecDeque<Bytes>,
    used_since: Option<Timestamp>,
}

/// Where a record is in an export.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Cursor {
    table: usize,
    record: usize,
}

#[derive(Debug, Clone, Copy)]
enum Change {
    Put { newer: Cursor, older: Option<Cursor> },
    Used { newer: Cursor },
    Removed { older: Cursor },
}

impl Delta {
    /// `older` of `None`: everything.
    pub fn new(older: Option<BucketExport>, newer: BucketExport) -> Self {
        let older_at = Cursor::default();
        let newer_at = Cursor::default();
        let found = VecDeque::new();
        Self {
            older,
            newer,
            database: 0,
            older_at,
            newer_at,
            found,
            offset: 0,
            splices: None,
            fetched: VecDeque::new(),
            used_since: None,
        }
    }

    /// Also includes the access marks of keys that were read since `used_since`, if it is given. Reads leave no other
    /// trace, so every record is then examined.
    pub fn with_marks(self, used_since: Option<Timestamp>) -> Self {
        Self { used_since, ..self }
    }

    /// What the next delta begins from, once this one has been sent to its end.
    pub fn into_newer(self) -> BucketExport {
        self.newer
    }

    /// Appends changes to `page`, which may have `page_bytes_max`; a change that is longer is a page of its own.
    pub fn encode_into(&mut self, page: &mut Vec<u8>, page_bytes_max: usize) -> Encoded {
        let mut looks = 0;
        loop {
            let Some(change) = self.found.front().copied() else {
                if looks >= LOOKS_MAX {
                    return Encoded::Paused;
                }
                let Some(looked) = self.find() else { return Encoded::All };
                looks += looked;
                continue;
            };
            let is_cold = self.place_of(change).is_some();
            if is_cold && self.fetched.is_empty() {
                return Encoded::Cold;
            }
            let length = self.key_of(change).len();
            if !page.is_empty() && page.len() + HEADER_BYTES_MAX + length + self.next_bytes(change) > page_bytes_max {
                return Encoded::Full;
            }
            if self.encode(change, page) {
                self.found.pop_front();
                self.fetched.pop_front_if(|_| is_cold);
                self.offset = 0;
            } else if self.splices.is_some() {
                // Comparing collections takes time, however little it finds.
                return Encoded::Paused;
            }
        }
    }

    /// After [`Encoded::Cold`]: the next cold strings, which [`Self::supply`] must be given.
    pub fn next_places(&mut self) -> Vec<Place> {
        let mut places = Vec::new();
        let mut bytes = 0;
        let mut seen = 0;
        let mut looks = 0;
        loop {
            for place in self.found.range(seen..).filter_map(|change| self.place_of(*change)) {
                bytes += place.bytes().len();
                places.push(place.clone());
            }
            seen = self.found.len();
            // § The changes in `found` are of the present database, so the search must not go on to the next.
            let is_done = settle(&mut self.newer_at, self.newer.tables_of(self.database)).is_none();
            if is_done || bytes >= FETCHED_BYTES_AT_ONCE / 4 || looks >= LOOKS_MAX {
                return places;
            }
            looks += self.find().unwrap_or(0);
        }
    }

    pub fn supply(&mut self, strings: Vec<Bytes>) {
        self.fetched = strings.into();
    }

    fn place_of(&self, change: Change) -> Option<&Place> {
        let Change::Put { newer, .. } = change else { return None };
        self.newer_record(newer).place()
    }

    fn older_tables(&self) -> &[Arc<SubTable>] {
        self.older.as_ref().map_or(&[], |older| older.tables_of(self.database))
    }

    fn newer_tables(&self) -> &[Arc<SubTable>] {
        self.newer.tables_of(self.database)
    }

    fn older_record(&self, at: Cursor) -> &Record {
        &self.older_tables()[at.table].records()[at.record]
    }

    fn newer_record(&self, at: Cursor) -> &Record {
        &self.newer_tables()[at.table].records()[at.record]
    }

    fn key_of(&self, change: Change) -> &[u8] {
        match change {
            Change::Put { newer, .. } | Change::Used { newer } => self.newer_record(newer).key(),
            Change::Removed { older } => self.older_record(older).key(),
        }
    }

    fn next_bytes(&self, change: Change) -> usize {
        match change {
            Change::Put { newer, .. } => {
                let record = self.newer_record(newer);
                if record.shape() == Shape::STRING {
                    (record.value_len() - self.offset).min(part_bytes(record))
                } else {
                    splice_budget(record) + SPLICE_EXCESS_BYTES_MAX
                }
            }
            Change::Used { .. } | Change::Removed { .. } => 0,
        }
    }

    /// Goes on to the next hash, or past a sub-table that is as it was: how many looks that took. `None` at the end.
    fn find(&mut self) -> Option<usize> {
        let older = settle(&mut self.older_at, self.older.as_ref().map_or(&[], |older| older.tables_of(self.database)));
        let newer = settle(&mut self.newer_at, self.newer.tables_of(self.database));
        match (older, newer) {
            (Some(older), Some(newer)) if self.at_same_table(&older, &newer) => {
                self.pass_tables();
                Some(if self.used_since.is_some() { newer.len() } else { 0 })
            }
            (None, None) if usize::from(self.database) + 1 == DATABASE_COUNT => None,
            (None, None) => {
                self.database += 1;
                self.older_at = Cursor::default();
                self.newer_at = Cursor::default();
                Some(0)
            }
            (_, _) => {
                self.find_in_runs(self.next_hash());
                Some(1)
            }
        }
    }

    fn pass_tables(&mut self) {
        self.older_at = Cursor { table: self.older_at.table + 1, record: 0 };
        self.newer_at = Cursor { table: self.newer_at.table + 1, record: 0 };
    }

    fn at_same_table(&self, older: &Arc<SubTable>, newer: &Arc<SubTable>) -> bool {
        let is_unread = || self.used_since.is_none() || !newer.records().iter().any(|record| self.is_used(record));
        self.older_at.record == 0 && self.newer_at.record == 0 && Arc::ptr_eq(older, newer) && is_unread()
    }

    fn is_used(&self, record: &Record) -> bool {
        self.used_since.is_some_and(|since| record.mark.is_since(since))
    }

    /// The smallest on either side.
    fn next_hash(&self) -> u32 {
        let hash_at = |tables: &[Arc<SubTable>], at: Cursor| Some(tables.get(at.table)?.records()[at.record].hash);
        let hashes = [hash_at(self.older_tables(), self.older_at), hash_at(self.newer_tables(), self.newer_at)];
        hashes.into_iter().flatten().min().expect("one side has a record")
    }

    /// Compares the records of this hash, from the cursors on. Those of one hash are in one sub-table.
    fn find_in_runs(&mut self, hash: u32) {
        let older_run = run(self.older_tables(), self.older_at, hash);
        let newer_run = run(self.newer_tables(), self.newer_at, hash);
        for newer in newer_run.clone() {
            let record = self.newer_record(newer);
            let older = older_run.clone().find(|older| self.older_record(*older).key() == record.key());
            if older.is_none_or(|older| !is_same(self.older_record(older), record)) {
                self.found.push_back(Change::Put { newer, older });
            } else if self.is_used(record) {
                self.found.push_back(Change::Used { newer });
            }
        }
        for older in older_run.clone() {
            let key = self.older_record(older).key();
            if !newer_run.clone().any(|newer| self.newer_record(newer).key() == key) {
                self.found.push_back(Change::Removed { older });
            }
        }
        self.older_at.record += older_run.count();
        self.newer_at.record += newer_run.count();
    }

    /// Appends the change, or its next part; true when that was the last.
    fn encode(&mut self, change: Change, page: &mut Vec<u8>) -> bool {
        let (newer, older) = match change {
            Change::Removed { older } => {
                self.head(self.older_record(older), FLAG_REMOVED, 0..0, page);
                return true;
            }
            Change::Used { newer } => {
                self.head(self.newer_record(newer), FLAG_PART, 0..0, page);
                return true;
            }
            Change::Put { newer, older } => (newer, older),
        };
        let record = self.newer_record(newer);
        if record.shape() != Shape::STRING {
            return self.encode_collection(newer, older, page);
        }
        let length = record.value_len();
        // Written into only where it was changed, if it can have been.
        let edited = older.map(|older| self.older_record(older)).filter(|older| {
            let before = older.value_len();
            before > PIECE_BYTES && before <= length && older.place().or(record.place()).is_none()
        });
        let mut at = self.offset;
        if let Some(older) = edited {
            while at + PIECE_BYTES < length && is_same_part(older, record, at) {
                at += PIECE_BYTES;
            }
        }
        let end = length.min(at + part_bytes(record));
        let part = if at > 0 || edited.is_some() { FLAG_PART } else { 0 };
        self.head(record, part, at..end, page);
        match record.place().map_or_else(|| record.value(), |_| Value::Slice(&self.fetched[0])) {
            Value::Slice(bytes) => page.extend_from_slice(&bytes[at..end]),
            Value::Shared(value) => value.pieces(at..end).for_each(|piece| page.extend_from_slice(&piece)),
        }
        self.offset = end;
        end == length
    }

    fn encode_collection(&mut self, newer: Cursor, older: Option<Cursor>, page: &mut Vec<u8>) -> bool {
        let begun = self.splices.take();
        let hasher = self.newer.member_hasher();
        let record = self.newer_record(newer);
        let older = older.and_then(|older| self.older_record(older).collection(hasher));
        let part = if begun.is_some() || older.is_some() { FLAG_PART } else { 0 };
        let collection = || record.collection(hasher).expect("the record is no string");
        let mut splices = begun.unwrap_or_else(|| Splices::new(older, collection()));
        // § Straight into the page. A buffer that grows for each part would leave megabytes of freed blocks behind on
        // every blocking thread that has had a turn.
        let length_at = self.head(record, part, 0..0, page);
        let start = page.len();
        splices.encode_into(page, splice_budget(record));
        let length = u32::try_from(page.len() - start).expect("a budget is far below 4 GiB");
        page[length_at].copy_from_slice(&length.to_le_bytes());
        self.splices = (!splices.is_done()).then_some(splices);
        self.splices.is_none()
    }

    /// Appends a change up to its `bytes`, which are given as a range of the value. Returns where their length is.
    fn head(&self, record: &Record, flags: u8, bytes: Range<usize>, page: &mut Vec<u8>) -> Range<usize> {
        let traits = record.traits();
        let number = |number: usize| u32::try_from(number).expect("strings are limited to 512 MB");
        traits.store_flags(flags, page);
        let key_field = u32::from(self.database) << DATABASE_SHIFT | number(record.key().len());
        for field in [key_field, record.mark.bits(), number(bytes.start), number(bytes.len())] {
            page.extend_from_slice(&field.to_le_bytes());
        }
        let length_at = page.len() - size_of::<u32>()..page.len();
        if let Some(at) = traits.expire_at {
            page.extend_from_slice(&at.0.to_le_bytes());
        }
        page.extend_from_slice(record.key());
        length_at
    }
}

/// How much of a value goes into one change. Each names the key, so a long key takes as much of its value along.
fn part_bytes(record: &Record) -> usize {
    PIECE_BYTES * (record.key().len() / PIECE_BYTES).max(1)
}

/// The same for a collection. A small one gets a small budget, so that many fit a page.
fn splice_budget(record: &Record) -> usize {
    (part_bytes(record) - SPLICE_EXCESS_BYTES_MAX).min(SPLICE_EXCESS_BYTES_MAX + 2 * record.memory_bytes())
}

/// Moves a cursor past the end of its sub-table; the sub-table it is in then.
fn settle(at: &mut Cursor, tables: &[Arc<SubTable>]) -> Option<Arc<SubTable>> {
    while tables.get(at.table).is_some_and(|table| at.record == table.len()) {
        *at = Cursor { table: at.table + 1, record: 0 };
    }
    tables.get(at.table).cloned()
}

/// The records of one hash from a cursor on.
fn run(tables: &[Arc<SubTable>], at: Cursor, hash: u32) -> impl Iterator<Item = Cursor> + Clone + use<> {
    let rest = tables.get(at.table).map_or(&[][..], |table| &table.records()[at.record..]);
    let count = rest.iter().take_while(|record| record.hash == hash).count();
    (at.record..at.record + count).map(move |record| Cursor { table: at.table, record })
}

/// Whether two records are equal, ignoring access marks, which change without a write. Large values are equal if they
/// share their memory, since neither is changed in place while the exports exist. Stubs are equal if they name one
/// place.
fn is_same(older: &Record, newer: &Record) -> bool {
    let same_trees = || match (older.big_collection(), newer.big_collection()) {
        (Some(older), Some(newer)) => older.is_same(newer),
        (older, newer) => older.is_none() && newer.is_none(),
    };
    older.traits() == newer.traits() && older.has_string_of(newer) && same_trees()
}

fn is_same_part(older: &Record, newer: &Record, at: usize) -> bool {
    let end = at + PIECE_BYTES;
    match (older.value(), newer.value()) {
        (Value::Shared(older), Value::Shared(newer)) => end <= older.len() && older.shares(&newer, at..end),
        (Value::Slice(_), _) | (_, Value::Slice(_)) => false,
    }
}
