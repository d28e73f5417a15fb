//! The keys of some slots as of one instant, for RDB files.
//!
//! An image shares its memory with the keyspace. While it lives, writers copy the sub-tables and tree nodes that they
//! change, so it costs memory only for what has changed since.

use kvorum_protocol::slot::{Slot, SlotSet};
use kvorum_runtime::clock::{ClockOffset, Moment, Timestamp};

use crate::collection::MemberHasher;
use crate::entry::AnyValue;
use crate::shape::ValueType;
use crate::storage::{Bucket, Record};
use crate::store::Keyspace;
use crate::transfer::export::BucketExport;
use crate::transfer::read_ahead::ReadAhead;

#[derive(Debug, Default)]
pub struct Image {
    slots: SlotSet,
    /// Keys that are due at this time are left out.
    stamp: Timestamp,
    offset: ClockOffset,
    buckets: Vec<BucketExport>,
}

#[derive(Debug)]
pub struct ImageKey<'a> {
    pub database: u8,
    /// Converts the expiry times of the value's fields.
    pub offset: ClockOffset,
    record: &'a Record,
    hasher: MemberHasher,
}

impl Keyspace {
    /// § The caller keeps ops from being applied during the call, and names only slots whose data is whole. A slot that
    /// waits for the outcome of a move is whole, although the keyspace's counters leave its keys out.
    pub fn image(&self, slots: SlotSet, at: Moment) -> Image {
        let export = |bucket: &Bucket| (!bucket.databases().all(Bucket::is_empty)).then(|| BucketExport::of(bucket));
        let buckets = slots.iter().flat_map(Slot::key_slots).filter_map(|key_slot| self.read(key_slot, export));
        Image { slots, stamp: at.clock, offset: at.offset, buckets: buckets.collect() }
    }
}

impl Image {
    pub fn slots(&self) -> SlotSet {
        self.slots
    }

    pub fn keys(&self) -> impl Iterator<Item = ImageKey<'_>> {
        self.buckets.iter().flat_map(|bucket| bucket.live_keys(self.moment()))
    }

    fn moment(&self) -> Moment {
        Moment { clock: self.stamp, offset: self.offset }
    }

    /// Visits the keys until `visit` returns `None`, and releases each bucket after its last key.
    pub fn drain(self, mut visit: impl FnMut(ImageKey<'_>) -> Option<()>) -> Option<()> {
        let at = self.moment();
        let mut buckets = self.buckets.into_iter();
        let mut ahead = ReadAhead::default();
        std::iter::from_fn(|| ahead.next_of(&mut buckets))
            .try_for_each(|bucket| bucket.live_keys(at).try_for_each(&mut visit))
    }
}

impl ImageKey<'_> {
    pub fn name(&self) -> &[u8] {
        self.record.key()
    }

    /// By the wall clock.
    pub fn expire_at(&self) -> Option<Timestamp> {
        self.record.expire_at().map(|at| self.offset.to_wall(at))
    }

    pub fn value_type(&self) -> ValueType {
        self.record.shape().value_type()
    }

    pub fn value(&self) -> AnyValue {
        let string = || AnyValue::String(self.record.value().into_shared());
        self.record.collection(self.hasher).map_or_else(string, AnyValue::Collection)
    }
}

impl BucketExport {
    /// The keys that are not due at this moment.
    pub fn live_keys(&self, Moment { clock: stamp, offset }: Moment) -> impl Iterator<Item = ImageKey<'_>> {
        let live = self.records().filter(move |(_, record)| record.gone_at().is_none_or(|at| at > stamp));
        live.map(move |(database, record)| ImageKey { database, offset, record, hasher: self.member_hasher() })
    }
}
