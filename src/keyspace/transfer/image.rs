//! The keys of some slots as of one instant, for backups.
//!
//! An image shares its memory with the keyspace. While it lives, writers copy the sub-tables and tree nodes that they
//! change, so it costs memory only for what has changed since.

use crate::clock::Timestamp;
use crate::keyspace::collection::MemberHasher;
use crate::keyspace::entry::AnyValue;
use crate::keyspace::shape::ValueType;
use crate::keyspace::storage::Record;
use crate::keyspace::store::Keyspace;
use crate::keyspace::transfer::export::BucketExport;
use crate::slot::{Slot, SlotSet};

#[derive(Debug, Default)]
pub struct Image {
    slots: SlotSet,
    /// Keys that are due at this time are left out.
    stamp: Timestamp,
    buckets: Vec<BucketExport>,
}

#[derive(Debug)]
pub struct ImageKey<'a> {
    pub database: u8,
    record: &'a Record,
    hasher: MemberHasher,
}

impl Keyspace {
    /// § The caller keeps ops from being applied during the call, and names only slots that are owned.
    pub fn image(&self, slots: SlotSet, stamp: Timestamp) -> Image {
        let occupied = slots.iter().flat_map(Slot::key_slots).filter(|key_slot| self.keys_in_slot(*key_slot) > 0);
        Image { slots, stamp, buckets: occupied.map(|key_slot| self.export(key_slot)).collect() }
    }
}

impl Image {
    pub fn slots(&self) -> SlotSet {
        self.slots
    }

    pub fn remove_slots(&mut self, slots: &SlotSet) {
        self.slots = self.slots.without(slots);
        self.buckets.retain(|bucket| !slots.contains(bucket.key_slot().slot()));
    }

    pub fn keys(&self) -> impl Iterator<Item = ImageKey<'_>> {
        self.buckets.iter().flat_map(|bucket| live_keys(bucket, self.stamp))
    }

    /// Visits the keys until `visit` returns `None`, and releases each bucket after its last key.
    pub fn drain(self, mut visit: impl FnMut(ImageKey<'_>) -> Option<()>) -> Option<()> {
        self.buckets.into_iter().try_for_each(|bucket| live_keys(&bucket, self.stamp).try_for_each(&mut visit))
    }
}

impl ImageKey<'_> {
    pub fn name(&self) -> &[u8] {
        self.record.key()
    }

    pub fn expire_at(&self) -> Option<Timestamp> {
        self.record.expire_at()
    }

    pub fn value_type(&self) -> ValueType {
        self.record.shape().value_type()
    }

    pub fn value(&self) -> AnyValue {
        let string = || AnyValue::String(self.record.value().into_shared());
        self.record.collection(self.hasher).map_or_else(string, AnyValue::Collection)
    }
}

fn live_keys(bucket: &BucketExport, stamp: Timestamp) -> impl Iterator<Item = ImageKey<'_>> {
    let live = bucket.records().filter(move |(_, record)| record.gone_at().is_none_or(|at| at > stamp));
    live.map(|(database, record)| ImageKey { database, record, hasher: bucket.member_hasher() })
}
