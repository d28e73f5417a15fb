//! A sub-table: up to 1,000 records in ascending order of hash.
//!
//! Hot path. A sorted vector instead of a hash table: hashes are uniform, so interpolation lands within a few records
//! of the right one; SCAN and splits need the order anyway; and there are no empty slots to pay for (the spare places
//! are those that the allocator's size class has anyway).

use std::sync::{Arc, Weak};

use kvorum_protocol::slot::KeySlot;

use crate::memory::allocated;
use crate::storage::bucket::Context;
use crate::storage::record::Record;

/// § Splitting, copying or scanning one sub-table is the largest step taken under a bucket's lock.
pub const RECORDS_MAX: usize = 1000;
/// Neighbours that together hold fewer are merged.
pub const MERGE_RECORDS_MAX: usize = RECORDS_MAX / 4;
/// Writes that a copy remembers. With more, a look at each of its records costs no more than they did.
const CHANGES_MAX: usize = 32;

const _: () = assert!(RECORDS_MAX * super::body::INLINE_BYTES_MAX <= 256 * 1024);

#[derive(Debug, Clone, Default)]
pub struct SubTable {
    records: Vec<Record>,
    /// How this copy differs from the exported sub-table, or `None` if that is unknown. § Code that changes `records`
    /// must record the change here or reset this to `None`. Otherwise a moving slot would arrive without that write.
    changes: Option<Box<Changes>>,
}

/// Holds exports for long, and so answers for the copies that they cause. A move implements this from a higher layer.
pub trait ExportHolder: Send + Sync {
    /// Called under the bucket's write lock.
    fn note_copy(&self, key_slot: KeySlot, bytes: usize);

    /// Drops its exports of this key slot, because a writer has no room for a copy.
    fn release(&self, key_slot: KeySlot);
}

/// Where a copy differs from the sub-table that an export holds.
#[derive(Debug, Clone)]
struct Changes {
    /// § Keeps its address from being another's.
    original: Weak<SubTable>,
    hashes: Vec<u32>,
}

/// The hashes that a sub-table covers, both inclusive.
#[derive(Debug, Clone, Copy)]
pub struct HashRange {
    pub first: u32,
    pub last: u32,
}

impl SubTable {
    /// The records must be in ascending order of hash.
    pub(crate) fn of_records(records: Vec<Record>) -> Self {
        Self { records, changes: None }
    }

    /// Copy-on-write: an export may hold it.
    #[inline]
    pub(crate) fn make_mut<'a>(table: &'a mut Arc<Self>, context: &Context, key_slot: KeySlot) -> &'a mut Self {
        if Arc::strong_count(table) > 1 {
            *table = Self::copy(table, context, key_slot);
        }
        Arc::make_mut(table)
    }

    #[cold]
    fn copy(original: &Arc<Self>, context: &Context, key_slot: KeySlot) -> Arc<Self> {
        for holder in context.export_holders.lock().iter().filter_map(Weak::upgrade) {
            holder.note_copy(key_slot, original.clone_bytes());
        }
        #[cfg(debug_assertions)]
        context.copied_table_bytes.fetch_add(original.clone_bytes() as u64, std::sync::atomic::Ordering::Relaxed);
        let changes = Changes { original: Arc::downgrade(original), hashes: Vec::new() };
        Arc::new(Self { records: original.records.clone(), changes: Some(Box::new(changes)) })
    }

    /// What a copy of the table allocates.
    pub(crate) fn clone_bytes(&self) -> usize {
        self.records.iter().map(|record| size_of::<Record>() + record.clone_bytes()).sum()
    }

    /// Hashes of all records that may differ from those of `older`, in no order and maybe twice; `None` if any may.
    pub(crate) fn changes_since(&self, older: &Arc<Self>) -> Option<&[u32]> {
        let changes = self.changes.as_ref()?;
        (changes.original.as_ptr() == Arc::as_ptr(older)).then_some(&changes.hashes)
    }

    fn note_change(&mut self, index: usize) {
        match &mut self.changes {
            Some(changes) if changes.hashes.len() < CHANGES_MAX => changes.hashes.push(self.records[index].hash),
            Some(_) => self.changes = None,
            None => (),
        }
    }

    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// § The caller changes only addresses, so nothing is noted as changed.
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
        self.note_change(index);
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

    /// Where the hash should be, as hashes are uniform.
    fn guess(&self, range: HashRange, hash: u32) -> usize {
        let width = u64::from(range.last - range.first) + 1;
        let guess = u64::from(hash.saturating_sub(range.first)) * self.records.len() as u64 / width;
        (guess as usize).min(self.records.len())
    }

    /// The records around where the hash should be.
    pub(crate) fn near(&self, range: HashRange, hash: u32) -> &[Record] {
        &self.records[self.guess(range, hash).saturating_sub(2)..]
    }

    /// Index of the first record whose hash is at least `hash`.
    pub(crate) fn lower_bound(&self, range: HashRange, hash: u32) -> usize {
        let mut index = self.guess(range, hash);
        while index > 0 && self.records[index - 1].hash >= hash {
            index -= 1;
        }
        while index < self.records.len() && self.records[index].hash < hash {
            index += 1;
        }
        index
    }

    pub(crate) fn insert(&mut self, index: usize, record: Record) {
        if self.records.len() == self.records.capacity() {
            // As many records as the next size class holds.
            let places = allocated((self.records.len() + 2) * size_of::<Record>()) / size_of::<Record>();
            self.records.reserve_exact(places - self.records.len());
        }
        self.records.insert(index, record);
        self.note_change(index);
    }

    pub(crate) fn remove(&mut self, index: usize) -> Record {
        self.note_change(index);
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
        self.changes = None;
        Some(Self { records, changes: None })
    }

    pub(crate) fn append(&mut self, mut upper: Self) {
        self.records.append(&mut upper.records);
        self.changes = None;
    }

    /// Milliseconds of the earliest expiry, `i64::MAX` without any.
    pub(crate) fn next_expiry(&self) -> i64 {
        self.records.iter().filter_map(Record::next_expiry).map(|at| at.0).min().unwrap_or(i64::MAX)
    }
}
