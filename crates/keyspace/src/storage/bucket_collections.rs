//! A bucket's operations on collections, and on values of any type. Hot path.

use kvorum_runtime::clock::Timestamp;

use crate::collection::Collection;
use crate::entry::{AnyValue, Entry};
use crate::shape::ValueType;
use crate::storage::bucket::{Bucket, RecordIndex};
use crate::storage::record::Record;
use crate::terms::Value;
use crate::transfer::Restored;
use crate::types::hash::Hash;

/// The key holds a value of another type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrongType;

impl Bucket {
    /// Lets `change` turn the key's collection, or an empty one, into its next version. The key keeps its expiry, and
    /// is removed if the result is empty.
    pub fn update_collection(
        &mut self,
        key: &[u8],
        stamp: Timestamp,
        value_type: ValueType,
        change: &mut dyn FnMut(Collection) -> Collection,
    ) -> Result<(), WrongType> {
        let hash = self.hash(key);
        match self.find_live(hash, key, stamp) {
            Ok(index) if self.record(index).shape().value_type() != value_type => return Err(WrongType),
            Ok(index) => self.update_collection_at(index, change),
            Err(index) => {
                let created = change(Collection::new(value_type, self.member_hasher()));
                if !created.is_empty() {
                    self.insert_new(index, Record::of_collection(hash, key, created, None));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn update_collection_at(
        &mut self,
        index: RecordIndex,
        change: &mut dyn FnMut(Collection) -> Collection,
    ) {
        let hasher = self.member_hasher();
        let mut is_left = true;
        self.change_in_place(index, |record| {
            is_left = record.update_collection(hasher, change);
            None
        });
        if !is_left {
            self.remove_at(index);
        }
    }

    /// Adds `shift_ms` to the expiry times of this database's keys and fields.
    pub(crate) fn shift_expiries(&mut self, shift_ms: i64) {
        let shift = |at: Timestamp| Timestamp(at.0.saturating_add(shift_ms).max(1));
        for table in 0..self.tables.len() {
            for record in 0..self.tables[table].table.records().len() {
                let index = RecordIndex { table, record };
                if let Some(at) = self.record(index).expire_at() {
                    self.change_in_place(index, |record| {
                        record.set_expire(Some(shift(at)));
                        None
                    });
                }
                if self.record(index).big_collection().is_some_and(|hash| hash.next_expiry().is_some()) {
                    self.update_collection_at(index, &mut |collection| {
                        let mut hash = Hash::from(collection);
                        hash.convert_expiries(shift);
                        hash.into()
                    });
                }
            }
        }
    }

    /// Like [`Self::insert`], for a value of any type. An empty collection removes the key.
    pub fn insert_any(&mut self, key: &[u8], value: AnyValue, expire_at: Option<Timestamp>) {
        let collection = match value {
            AnyValue::String(string) => return self.insert(key, Value::Shared(string), expire_at),
            AnyValue::Collection(collection) => collection,
        };
        let hash = self.hash(key);
        match self.find(hash, key) {
            Ok(index) if collection.is_empty() => self.remove_at(index),
            Err(_) if collection.is_empty() => (),
            Ok(index) => self.change(index, |record| {
                let mut new = Record::of_collection(hash, key, collection, expire_at);
                new.mark = record.mark.clone();
                Some(std::mem::replace(record, new).discard())
            }),
            Err(index) => self.insert_new(index, Record::of_collection(hash, key, collection, expire_at)),
        }
    }
}

impl Entry<'_> {
    /// A bucket outside the keyspace that holds clones of these entries, at least one. A long read works on it without
    /// a lock.
    pub fn detach(entries: &[Self]) -> Bucket {
        let first = entries[0].bucket();
        let mut detached = Bucket::new(first.context.clone(), first.key_slot, first.database);
        entries.iter().for_each(|entry| Restored::Whole(entry.record().clone()).make(&mut detached));
        detached
    }
}
