//! Clones of records of database 0, which the search indexes keep as their documents.
//!
//! § A bucket that is not owned is never read. A staged collection can be half spliced, and reading it could panic.

use bytes::Bytes;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;

use crate::collection::{Collection, MemberHasher};
use crate::shape::{Encoding, ValueType};
use crate::storage::Record;
use crate::store::Keyspace;
use crate::terms::KeyAddress;
use crate::types::hash::Field;

/// One version of a key. It shares the keyspace's memory, unless it is tiny.
#[derive(Debug, Clone)]
pub struct KeptRecord {
    record: Record,
    key_slot: KeySlot,
}

/// A record during a walk, which is cloned only if it is wanted.
#[derive(Debug, Clone, Copy)]
pub struct WalkedRecord<'a> {
    record: &'a Record,
    key_slot: KeySlot,
}

impl Keyspace {
    pub fn member_hasher(&self) -> MemberHasher {
        self.context.member_hasher
    }

    /// The key's record, due or not, if it holds this type.
    pub fn keep(&self, key_slot: KeySlot, key: &[u8], value_type: ValueType) -> Option<KeptRecord> {
        self.read_owned(key_slot, 0, |bucket| {
            let record = bucket.record(bucket.find(bucket.hash(key), key).ok()?);
            WalkedRecord { record, key_slot }.keep(value_type)
        })?
    }

    /// Shows the bucket's records to `visit` in the order of their hashes, from the hash `from` on. If `visit` returns
    /// false, the walk stops, and the result is the hash of that record.
    pub fn walk_records(
        &self,
        key_slot: KeySlot,
        from: u32,
        mut visit: impl FnMut(WalkedRecord<'_>) -> bool,
    ) -> Option<u32> {
        self.read_owned(key_slot, 0, |bucket| {
            let tables = bucket.tables[bucket.table_of(from)..].iter().map(|reference| reference.table.records());
            let mut records = tables.flat_map(|all| &all[all.partition_point(|record| record.hash < from)..]);
            records.find(|record| !visit(WalkedRecord { record, key_slot })).map(|record| record.hash)
        })?
    }
}

impl WalkedRecord<'_> {
    pub fn key(&self) -> &[u8] {
        self.record.key()
    }

    pub fn hash(&self) -> u32 {
        self.record.hash
    }

    /// `None` if the key holds another type.
    pub fn keep(self, value_type: ValueType) -> Option<KeptRecord> {
        let Self { record, key_slot } = self;
        (record.shape().value_type() == value_type).then(|| KeptRecord { record: record.clone(), key_slot })
    }
}

impl KeptRecord {
    pub fn shared_key(&self) -> Bytes {
        self.record.shared_key()
    }

    pub fn address(&self) -> KeyAddress {
        KeyAddress { key_slot: self.key_slot, database: 0, hash: self.record.hash }
    }

    /// `None` for a string.
    pub fn collection(&self, hasher: MemberHasher) -> Option<Collection> {
        self.record.collection(hasher)
    }

    pub fn warm(&self) {
        self.record.warm();
    }

    /// The fields of a small hash, read in place. `None` for any other value.
    pub fn small_fields(&self) -> Option<impl Iterator<Item = Field<'_>>> {
        let (shape, elements) = self.record.packed()?;
        let is_small_hash = (shape.value_type(), shape.encoding()) == (ValueType::Hash, Encoding::Listpack);
        is_small_hash.then(|| (0..elements.len()).map(move |index| Field::of_small(elements.get(index))))
    }

    /// When the key or one of its fields expires, whichever is earlier.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.record.next_expiry()
    }

    pub fn has_expiring_fields(&self) -> bool {
        self.record.big_collection().and_then(Collection::next_expiry).is_some()
    }

    /// The memory of the key in the keyspace.
    pub fn memory_bytes(&self) -> usize {
        self.record.memory_bytes()
    }

    /// The memory that this clone does not share with the keyspace.
    pub fn unshared_bytes(&self) -> usize {
        self.record.clone_bytes()
    }

    /// The record as a read at `stamp` sees it: without its due fields, and `None` if it is gone.
    pub fn without_due(mut self, stamp: Timestamp, hasher: MemberHasher) -> Option<Self> {
        if self.record.gone_at().is_some_and(|at| at <= stamp) {
            return None;
        }
        if self.next_expiry().is_some_and(|at| at <= stamp) {
            self.record.update_collection(hasher, |mut collection| {
                collection.remove_due(stamp);
                collection
            });
        }
        Some(self)
    }
}
