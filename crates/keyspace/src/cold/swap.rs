//! Exchanges a string for its stub, or a stub for its string.
//!
//! The disk is read or written without a lock, so the key may change meanwhile. § A swap happens only if the record
//! still holds the very string or place that was picked, and the record keeps its present expiry. § A swap changes
//! nothing that is replicated: it raises no event, and changes no log position or access mark.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::planted::{self, Bug};

use crate::cold::fetch::{FETCHED_BYTES_AT_ONCE, Fetch, Urgency};
use crate::cold::place::Place;
use crate::cold::sizes::{SPILLED_BYTES_MAX, SPILLED_BYTES_MIN};
use crate::entry::Entry;
use crate::locked::LOCK_POLL;
use crate::storage::{Bucket, Record};
use crate::store::Keyspace;
use crate::terms::Value;

/// Cold reads are counted in periods, and a string returns to memory if it is read again in the same period or the
/// next. A period ends after fetching max(spillable bytes / `PERIOD_HOT_PART`, cold bytes / `PERIOD_COLD_PART`). A
/// string that is read less often would spill again before its next read.
const PERIOD_HOT_PART: u64 = 8;
/// Keeps a period from becoming too short when few strings are hot; see `PERIOD_HOT_PART`.
const PERIOD_COLD_PART: u64 = 64;

/// A clone of a string's record or of a stub, and where it was found.
#[derive(Debug)]
pub struct Picked {
    key_slot: KeySlot,
    database: u8,
    pub(super) record: Record,
}

#[derive(Debug)]
pub struct Swap {
    old: Picked,
    new: Record,
}

/// The strings that are to return to memory, because they were read twice within two periods. A scan reads each string
/// only once, and so brings none back.
#[derive(Debug, Default)]
pub(super) struct Returns {
    period: u16,
    period_bytes: u64,
    swaps: Vec<Swap>,
    swap_bytes: usize,
}

impl Picked {
    pub(super) fn new(record: &Record, bucket: &Bucket) -> Self {
        Self { key_slot: bucket.key_slot, database: bucket.database, record: record.clone() }
    }

    /// Begins to read these stubs.
    pub fn fetch(stubs: &[Self], urgency: Urgency) -> Fetch {
        Fetch::begin(stubs.iter().map(|stub| stub.record.place().expect("it is a stub").clone()).collect(), urgency)
    }

    pub fn value(&self) -> Value<'_> {
        self.record.value()
    }

    pub fn value_len(&self) -> usize {
        self.record.value_len()
    }

    pub fn memory_bytes(&self) -> u64 {
        self.record.memory_bytes() as u64
    }

    /// The swap that replaces the string by a stub. § Call this only once the string has been written to `place`.
    pub fn cooled(self, place: Place) -> Swap {
        debug_assert_eq!(place.bytes().len(), self.value_len(), "a string gets the place of another string");
        Swap { new: self.record.cooled(place), old: self }
    }

    fn warmed(self, value: Bytes) -> Swap {
        Swap { new: self.record.warmed(value), old: self }
    }
}

impl Keyspace {
    /// Appends the key's stubs from all databases to `stubs`.
    pub fn pick_stubs(&self, key: &[u8], stubs: &mut Vec<Picked>) {
        self.visit_records(key, &mut |record, bucket| {
            stubs.extend(record.place().map(|_| Picked::new(record, bucket)))
        });
    }

    /// The memory of the key's strings, in all databases, that some replica may have spilled.
    pub fn maybe_cold_bytes(&self, key: &[u8]) -> u64 {
        let mut bytes = 0;
        self.visit_records(key, &mut |record, bucket| {
            let is_in_range = (SPILLED_BYTES_MIN..=SPILLED_BYTES_MAX).contains(&record.value_len());
            bytes += if is_in_range && Entry::new(record, bucket).is_string() { record.memory_bytes() } else { 0 };
        });
        bytes as u64
    }

    /// Replaces the stubs by the strings that were fetched for them.
    pub fn make_hot(&self, stubs: Vec<Picked>, values: Vec<Bytes>) {
        for (stub, value) in stubs.into_iter().zip(values) {
            let Swap { old, new } = stub.warmed(value);
            self.change(old.key_slot, |outer| outer.database_mut(old.database).swap(&old.record, new));
        }
    }

    /// Reads the stubs' strings and puts them back into memory. Blocks the thread.
    pub fn fetch_and_make_hot(&self, stubs: Vec<Picked>) {
        let values = Picked::fetch(&stubs, Urgency::Awaited).wait();
        self.make_hot(stubs, values);
    }

    /// Performs the swap, or skips it if its bucket is busy or its sub-table is shared. § The caller holds the apply
    /// turn, so that no string spills between apply's fetch and its op.
    pub fn try_swap(&self, Swap { old, new }: Swap) {
        let cell = self.cells.get_or_make(old.key_slot);
        let Some(mut outer) = cell.bucket.try_write_for(LOCK_POLL) else { return };
        let bucket = outer.database_mut(old.database);
        let hash = old.record.hash;
        let is_shared = bucket.tables.get(bucket.table_of(hash)).is_some_and(|one| Arc::strong_count(&one.table) > 1);
        if !is_shared && !self.context.cold.is_growing(&old.record) {
            bucket.swap(&old.record, new);
        }
        self.settle(cell, &mut outer);
    }

    pub fn take_returns(&self) -> Vec<Swap> {
        let mut returns = self.context.cold.returns.lock();
        returns.swap_bytes = 0;
        std::mem::take(&mut returns.swaps)
    }

    fn visit_records(&self, key: &[u8], visit: &mut dyn FnMut(&Record, &Bucket)) {
        let hash = self.context.hash(key);
        self.read(KeySlot::of_key(key), |outer| {
            for bucket in outer.databases() {
                bucket.find(hash, key).into_iter().for_each(|index| visit(bucket.record(index), bucket));
            }
        });
    }
}

impl Entry<'_> {
    /// `None` unless the string is cold.
    #[inline]
    pub fn place(&self) -> Option<&Place> {
        self.record().place()
    }

    /// Notes a client's read of a cold string, and returns whether the string should return to memory.
    pub fn note_cold_read(&self) -> bool {
        let cold = &self.bucket().context.cold;
        let total = cold.total();
        let mut returns = cold.returns.lock();
        returns.period_bytes += self.value_len() as u64;
        if returns.period_bytes > (total.spillable_bytes / PERIOD_HOT_PART).max(total.bytes / PERIOD_COLD_PART) {
            returns.period = returns.period.wrapping_add(1);
            returns.period_bytes = 0;
        }
        cold.spills() && self.record().is_read_again(returns.period)
    }
}

impl Bucket {
    /// Replaces the key's stub by its string in a detached bucket. If `returns` is set, also queues the same swap for
    /// the keyspace, unless the queue is full.
    pub fn fill_in(&mut self, key: &[u8], value: Bytes, returns: bool) {
        let index = self.find(self.hash(key), key).expect("the stub was cloned into this bucket");
        let hot = self.record(index).warmed(value);
        if returns {
            let old = Picked { key_slot: KeySlot::of_key(key), ..Picked::new(self.record(index), self) };
            let mut returns = self.context.cold.returns.lock();
            if returns.swap_bytes < FETCHED_BYTES_AT_ONCE {
                returns.swap_bytes += hot.value_len();
                returns.swaps.push(Swap { old, new: hot.clone() });
            }
        }
        self.replace_form(index, hot);
    }

    fn swap(&mut self, old: &Record, mut new: Record) {
        match self.find(old.hash, old.key()) {
            Ok(index) if self.record(index).has_string_of(old) || planted::is(Bug::SwapOverNewerValue) => {
                let present = self.record(index);
                if present.traits() != new.traits() && !planted::is(Bug::SwapKeepsOldExpiry) {
                    new.set_traits(present.traits());
                }
                new.mark = present.mark.clone();
                self.replace_form(index, new);
            }
            Err(index) if planted::is(Bug::LateFetchRevivesKey) => self.insert_at(index, new),
            Ok(_) | Err(_) => (),
        }
    }
}
