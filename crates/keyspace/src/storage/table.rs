//! A sub-table: up to 1,000 records in ascending order of hash.
//!
//! Hot path. A sorted vector instead of a hash table: hashes are uniform, so interpolation lands within a few records
//! of the right one; SCAN and splits need the order anyway; and there are no empty slots to pay for (the spare places
//! are those that the allocator's size class has anyway).

use std::ops::Range;

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::meter;

use crate::memory::allocated;
use crate::storage::record::Record;
use crate::storage::soonest::Soonest;

/// § Splitting, copying or scanning one sub-table is the largest step taken under a bucket's lock.
pub const RECORDS_MAX: usize = 1000;
/// Neighbours that together hold fewer are merged.
pub const MERGE_RECORDS_MAX: usize = RECORDS_MAX / 4;

/// A search compares so many records without a branch. The key usually lies among them.
const WINDOW_RECORDS: usize = 8;

const _: () = assert!(RECORDS_MAX * super::body::INLINE_BYTES_MAX <= 256 * 1024);

#[cfg(debug_assertions)]
thread_local! {
    /// What this thread has copied of shared sub-tables.
    pub(crate) static COPIED_TABLE_BYTES: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

#[derive(Debug, Default)]
pub struct SubTable {
    records: Vec<Record>,
    soonest: Soonest,
}

/// The hashes that a sub-table covers, both inclusive.
#[derive(Debug, Clone, Copy)]
pub struct HashRange {
    pub first: u32,
    pub last: u32,
}

impl Clone for SubTable {
    #[cold]
    fn clone(&self) -> Self {
        #[cfg(debug_assertions)]
        COPIED_TABLE_BYTES.set(COPIED_TABLE_BYTES.get() + self.clone_bytes() as u64);
        // The holder of the table pays for this copy; see `versions.rs`.
        meter::set_aside(|| Self { records: self.records.clone(), soonest: Soonest::default() })
    }
}

impl SubTable {
    /// The records must be in ascending order of hash.
    pub(crate) fn of_records(records: Vec<Record>) -> Self {
        debug_assert!(records.is_sorted_by_key(|record| record.hash), "records are not in order of hash");
        Self { records, soonest: Soonest::default() }
    }

    /// What a copy of the table allocates.
    pub(crate) fn clone_bytes(&self) -> usize {
        self.records.iter().map(|record| size_of::<Record>() + record.clone_bytes()).sum()
    }

    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// § The caller changes only addresses, since snapshots and moves do not hear of this.
    pub(crate) fn records_to_relocate(&mut self) -> &mut Vec<Record> {
        &mut self.records
    }

    pub(crate) fn into_records(self) -> Vec<Record> {
        self.records
    }

    pub fn len(&self) -> usize {
        self.records.len()
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(crate) fn get_mut(&mut self, index: usize) -> &mut Record {
        &mut self.records[index]
    }

    /// Index of the key's record, or where it belongs.
    pub(crate) fn find(&self, range: HashRange, hash: u32, key: &[u8]) -> Result<usize, usize> {
        let mut index = self.lower_bound(range, hash);
        while let Some(record) = self.records.get(index)
            && record.hash == hash
        {
            if record.key() == key {
                return Ok(index);
            }
            index += 1;
        }
        Err(index)
    }

    /// The records whose keys have this hash: hardly ever more than one.
    #[inline]
    pub(crate) fn records_with(&self, range: HashRange, hash: u32) -> &[Record] {
        let records = &self.records[self.lower_bound(range, hash)..];
        &records[..records.iter().take_while(|record| record.hash == hash).count()]
    }

    /// Where the hash should be, as hashes are uniform. That is wrong by about the square root of the table's length.
    #[inline]
    pub(crate) fn guess(&self, range: HashRange, hash: u32) -> usize {
        let width = u64::from(range.last - range.first) + 1;
        let scaled = u64::from(hash.saturating_sub(range.first)) * self.records.len() as u64;
        // Most buckets have one table, which needs no division.
        let guess = if width > u64::from(u32::MAX) { scaled >> u32::BITS } else { scaled / width };
        (guess as usize).min(self.records.len())
    }

    /// The few records among which the hash should be. The first guess is corrected by the error that a guess makes for
    /// the record at that place, since neighbours share most of their error.
    #[inline]
    pub(crate) fn window(&self, range: HashRange, hash: u32) -> Range<usize> {
        let guess = self.guess(range, hash);
        let there = self.records.get(guess).map_or(guess, |record| self.guess(range, record.hash));
        let end = ((2 * guess).saturating_sub(there) + WINDOW_RECORDS / 2).max(WINDOW_RECORDS).min(self.records.len());
        end.saturating_sub(WINDOW_RECORDS)..end
    }

    /// Index of the first record whose hash is at least `hash`.
    #[inline]
    pub(crate) fn lower_bound(&self, range: HashRange, hash: u32) -> usize {
        let window = self.window(range, hash);
        let mut index = window.start + self.records[window].iter().filter(|record| record.hash < hash).count();
        while index > 0 && self.records[index - 1].hash >= hash {
            index -= 1;
        }
        while index < self.records.len() && self.records[index].hash < hash {
            index += 1;
        }
        index
    }

    pub(crate) fn insert(&mut self, index: usize, record: Record) {
        debug_assert!(index == 0 || self.records[index - 1].hash <= record.hash, "a record follows a higher hash");
        debug_assert!(
            self.records.get(index).is_none_or(|next| record.hash <= next.hash),
            "a record precedes a lower hash"
        );
        if self.records.len() == self.records.capacity() {
            // As many records as the next size class holds.
            let places = allocated((self.records.len() + 2) * size_of::<Record>()) / size_of::<Record>();
            self.records.reserve_exact(places - self.records.len());
        }
        self.records.insert(index, record);
    }

    pub(crate) fn remove(&mut self, index: usize) -> Record {
        let record = self.records.remove(index);
        if self.records.len() < self.records.capacity() / 2 {
            self.records.shrink_to(self.records.len() + self.records.len() / 8);
        }
        record
    }

    /// The upper half of an overfull table, cut between two different hashes; `None` when there is no such place.
    pub(crate) fn split(&mut self) -> Option<Self> {
        let middle = self.records.len() / 2;
        let hash = self.records[middle].hash;
        let mut cut = self.records.partition_point(|record| record.hash < hash);
        if cut == 0 {
            cut = self.records.partition_point(|record| record.hash <= hash);
        }
        if cut == self.records.len() {
            return None;
        }
        let mut records = Vec::with_capacity(self.records.len() - cut + self.records.len() / 8);
        records.extend(self.records.drain(cut..));
        self.records.shrink_to(cut + cut / 8);
        Some(Self { records, soonest: Soonest::default() })
    }

    pub(crate) fn append(&mut self, mut upper: Self) {
        debug_assert!(
            self.records.last().zip(upper.records.first()).is_none_or(|(last, first)| last.hash < first.hash),
            "the hashes of merged sub-tables overlap"
        );
        self.records.append(&mut upper.records);
        self.soonest = Soonest::default();
    }

    /// See [`Soonest::note`].
    #[inline]
    pub(crate) fn note_expiry(&self, index: usize, at: Timestamp) {
        self.soonest.note(at, self.records[index].hash);
    }

    /// Calls `found` for each record that is due at `clock`. Returns a lower bound of the table's expiries.
    pub(crate) fn find_due<'t>(&'t self, range: HashRange, clock: Timestamp, found: impl FnMut(&'t Record)) -> i64 {
        self.soonest.find_due(&self.records, |hash| self.records_with(range, hash), clock, found)
    }

    /// Milliseconds of the earliest expiry, `i64::MAX` without any.
    pub(crate) fn next_expiry(&self) -> i64 {
        self.records.iter().filter_map(Record::next_expiry).map(|at| at.0).min().unwrap_or(i64::MAX)
    }
}
