//! The soonest expiries of a sub-table. Hot path.
//!
//! A record's expiry lies in its body, so finding one due key would mean reading all bodies of its sub-table. Instead
//! such a search notes a fixed part of the records, those that expire first. Writes add to that list, and the bodies
//! are read again only when it is used up. So the cost of an expiry does not grow with the number of keys.
//!
//! § Every record that expires before the *horizon* is listed, with that time or an earlier one. The list may also name
//! records that have gone or now expire later. It is not replicated, and only a leader's searches fill it.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::meter;
use parking_lot::Mutex;
use small_fixed_array::FixedArray;

use crate::storage::record::Record;

/// One of so many records is listed, which costs a byte for each key. An expiry reads about as many bodies.
const RECORDS_PER_ENTRY: usize = 16;

#[derive(Debug)]
pub(super) struct Soonest {
    /// In milliseconds. Changed only under the lock of `list`.
    horizon: AtomicI64,
    list: Mutex<List>,
}

/// The first `len` entries are in use, in ascending order.
#[derive(Debug, Default)]
struct List {
    entries: FixedArray<Expiry, u8>,
    len: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Expiry {
    at: i64,
    hash: u32,
}

impl Default for Soonest {
    fn default() -> Self {
        Self { horizon: AtomicI64::new(i64::MIN), list: Mutex::default() }
    }
}

impl Soonest {
    /// § To be called whenever a record gets an expiry, or an earlier one.
    #[inline]
    pub fn note(&self, at: Timestamp, hash: u32) {
        if at.0 < self.horizon.load(Relaxed) {
            self.add(&mut self.list.lock(), Expiry { at: at.0, hash });
        }
    }

    /// Calls `found` for each of `records` that is due at `clock`, and returns a lower bound of their expiries.
    /// `records_with` finds the records with a hash. § A due record stays listed until it has gone, because the op that
    /// deletes it may be lost.
    pub fn find_due<'r>(
        &self,
        records: &'r [Record],
        records_with: impl Fn(u32) -> &'r [Record],
        clock: Timestamp,
        mut found: impl FnMut(&'r Record),
    ) -> i64 {
        let mut list = self.list.lock();
        let mut visit = |record: &'r Record| {
            let at = record.next_expiry()?;
            if at <= clock {
                found(record);
            }
            Some(Expiry { at: at.0, hash: record.hash })
        };
        if self.horizon.load(Relaxed) <= clock.0 {
            self.refill(&mut list, records.iter().filter_map(visit).collect(), records.len() / RECORDS_PER_ENTRY);
        } else {
            for hash in list.take_due(clock) {
                for expiry in records_with(hash).iter().filter_map(&mut visit) {
                    self.add(&mut list, expiry);
                }
            }
        }
        list.in_use().first().map_or(self.horizon.load(Relaxed), |first| first.at)
    }

    /// Lists the first `capacity` of all the table's `expiries`.
    fn refill(&self, list: &mut List, mut expiries: Vec<Expiry>, capacity: usize) {
        let capacity = capacity.min(u8::MAX.into());
        let is_cut = expiries.len() > capacity;
        let horizon = if is_cut { expiries.select_nth_unstable(capacity).1.at } else { i64::MAX };
        expiries.truncate(capacity);
        expiries.sort_unstable();
        list.len = expiries.len() as u8;
        let places = expiries.into_iter().chain(std::iter::repeat(Expiry { at: i64::MAX, hash: 0 }));
        // The list stays with its table, whichever request has caused the search.
        list.entries = meter::set_aside(|| FixedArray::from_vec_trunc(places.take(capacity).collect()));
        self.horizon.store(horizon, Relaxed);
    }

    /// A full list drops its last entry, whose time becomes the horizon.
    fn add(&self, list: &mut List, expiry: Expiry) {
        let Err(index) = list.in_use().binary_search(&expiry) else { return };
        if expiry.at >= self.horizon.load(Relaxed) {
            return;
        }
        let len = usize::from(list.len);
        let entries = list.entries.as_slice_mut();
        if len < entries.len() {
            entries[len] = expiry;
            entries[index..=len].rotate_right(1);
            list.len += 1;
        } else if index == len {
            self.horizon.store(expiry.at, Relaxed);
        } else {
            self.horizon.store(std::mem::replace(&mut entries[len - 1], expiry).at, Relaxed);
            entries[index..].rotate_right(1);
        }
    }
}

impl List {
    fn in_use(&self) -> &[Expiry] {
        &self.entries.as_slice()[..usize::from(self.len)]
    }

    /// Removes the entries up to `clock`, and returns their distinct hashes.
    fn take_due(&mut self, clock: Timestamp) -> Vec<u32> {
        let len = usize::from(self.len);
        let count = self.in_use().partition_point(|entry| entry.at <= clock.0);
        let mut hashes: Vec<u32> = self.in_use()[..count].iter().map(|entry| entry.hash).collect();
        self.entries.as_slice_mut().copy_within(count..len, 0);
        self.len -= count as u8;
        hashes.sort_unstable();
        hashes.dedup();
        hashes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Traits;
    use crate::{Dice, Value};

    fn record(hash: u32, expire_at: Option<i64>) -> Record {
        let traits = Traits { expire_at: expire_at.map(Timestamp), ..Traits::default() };
        Record::new(hash, Default::default(), b"key", Value::Slice(b"value"), traits)
    }

    /// A table whose record at each index has that hash.
    fn due_in(soonest: &Soonest, records: &[Record], clock: i64) -> (Vec<u32>, i64) {
        let mut due = Vec::new();
        let records_with = |hash| std::slice::from_ref(&records[hash as usize]);
        let bound = soonest.find_due(records, records_with, Timestamp(clock), |record| due.push(record.hash));
        due.sort_unstable();
        (due, bound)
    }

    #[test]
    fn a_search_finds_what_a_look_at_all_records_finds() {
        for (seed, count, spread_ms) in [(1, 5, 20), (2, 40, 5), (3, 200, 100), (4, 200, 5000), (5, 1000, 400)] {
            let mut dice = Dice::new(seed);
            let soonest = Soonest::default();
            let mut records: Vec<Record> = (0..count).map(|hash| record(hash, None)).collect();
            for clock in 1..2000 {
                for _ in 0..dice.roll() % 4 {
                    let hash = (dice.roll() % u64::from(count)) as u32;
                    let at = (!dice.roll().is_multiple_of(5)).then(|| clock - 1 + (dice.roll() % spread_ms) as i64);
                    records[hash as usize] = record(hash, at);
                    if let Some(at) = at {
                        soonest.note(Timestamp(at), hash);
                    }
                }
                let (due, bound) = due_in(&soonest, &records, clock);
                let is_due = |record: &&Record| record.next_expiry().is_some_and(|at| at.0 <= clock);
                let expected: Vec<u32> = records.iter().filter(is_due).map(|record| record.hash).collect();
                assert_eq!(due, expected, "seed {seed} at {clock}");
                assert!(records.iter().filter_map(Record::next_expiry).all(|at| bound <= at.0), "seed {seed}");
                // Some deletions are lost.
                for hash in due.into_iter().filter(|_| !dice.roll().is_multiple_of(3)) {
                    records[hash as usize] = record(hash, None);
                }
            }
        }
    }

    #[test]
    fn all_records_are_read_only_once_in_many_expiries() {
        // Keys that expire one after the other, and short-lived keys among lasting ones.
        for is_renewed in [false, true] {
            let soonest = Soonest::default();
            let first_ms = if is_renewed { 1_000_000 } else { 1 };
            let mut records: Vec<Record> = (0..960).map(|hash| record(hash, Some(first_ms + hash as i64))).collect();
            let mut refill_count = 0;
            for hash in 0..480 {
                let clock = i64::from(hash) + 1;
                if is_renewed {
                    records[959] = record(959, Some(clock));
                    soonest.note(Timestamp(clock), 959);
                }
                refill_count += usize::from(soonest.horizon.load(Relaxed) <= clock);
                let gone = if is_renewed { 959 } else { hash };
                assert_eq!(due_in(&soonest, &records, clock).0, [gone]);
                records[gone as usize] = record(gone, None);
            }
            assert_eq!(refill_count, if is_renewed { 1 } else { 480 / (960 / RECORDS_PER_ENTRY) });
        }
    }
}
