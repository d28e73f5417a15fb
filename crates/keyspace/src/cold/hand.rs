//! Two cursors that go round the keyspace, like the *hands* of the CLOCK algorithm: one samples the strings that could
//! spill, and one finds the stubs of the segments that are being compacted.
//!
//! § Both hands skip sub-tables that an export shares. A swap there would copy the sub-table, and free nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kvorum_runtime::clock::Timestamp;

use crate::cold::place::Place;
use crate::cold::sizes::ColdSize;
use crate::cold::swap::Picked;
use crate::locked::LOCK_POLL;
use crate::storage::{Bucket, Record};
use crate::store::Keyspace;

/// One call looks at about this many records at most.
const LOOKS_MAX: usize = 1 << 16;

#[derive(Debug, Default)]
pub(super) struct Hands {
    spilling: Hand,
    compacting: Hand,
}

#[derive(Debug, Clone, Copy, Default)]
struct Hand {
    key_slot: usize,
    database: u8,
    hash: u32,
}

struct Search<'a> {
    may_be_in: fn(ColdSize) -> bool,
    is_wanted: &'a dyn Fn(&Record) -> bool,
    /// The total length of the strings that are still to be found.
    bytes: usize,
    look_count: usize,
    found: Vec<Picked>,
}

impl Keyspace {
    /// The next strings that could spill, each with its coldness. Together they have about `bytes` or less.
    pub fn sample_spillable(&self, bytes: usize, now: Timestamp) -> Vec<(u64, Picked)> {
        let cold = &self.context.cold;
        let ages = self.context.marks.ages(now);
        let is_wanted = |record: &Record| record.can_spill(cold.bytes_min.load(Relaxed)) && !cold.is_growing(record);
        let mut search = Search::new(bytes, |size| size.spillable_bytes > 0, &is_wanted);
        self.turn(&mut cold.hands.lock().spilling, &mut search);
        search.found.into_iter().map(|picked| (ages.coldness(picked.record.mark.bits()), picked)).collect()
    }

    /// The next stubs in segments that are being emptied, and whether the hand has reached the end.
    pub fn stubs_to_compact(&self, bytes: usize) -> (Vec<Picked>, bool) {
        let is_wanted = |record: &Record| record.place().is_some_and(Place::is_emptying);
        let mut search = Search::new(bytes, |size| size.keys > 0, &is_wanted);
        let is_round = self.turn(&mut self.context.cold.hands.lock().compacting, &mut search);
        (search.found, is_round)
    }

    /// Advances the hand until the search is satisfied. Returns true if the hand has passed the last bucket, and starts
    /// anew.
    fn turn(&self, hand: &mut Hand, search: &mut Search<'_>) -> bool {
        let has_only_owned_keys = self.moving_bytes() == 0;
        while let Some((key_slot, cell)) = self.cells.first_from(hand.key_slot) {
            if key_slot > hand.key_slot {
                *hand = Hand { key_slot, database: 0, hash: 0 };
            }
            if search.bytes == 0 || search.look_count >= LOOKS_MAX {
                return false;
            }
            let is_empty = has_only_owned_keys && cell.keys.load(Relaxed) == 0;
            let outer = if is_empty { None } else { cell.bucket.try_read_for(LOCK_POLL) };
            let next = outer.and_then(|outer| search.visit_table(&outer, *hand));
            *hand = next.unwrap_or(Hand { key_slot: hand.key_slot + 1, database: 0, hash: 0 });
        }
        *hand = Hand::default();
        true
    }
}

impl<'a> Search<'a> {
    fn new(bytes: usize, may_be_in: fn(ColdSize) -> bool, is_wanted: &'a dyn Fn(&Record) -> bool) -> Self {
        Self { may_be_in, is_wanted, bytes, look_count: 0, found: Vec::new() }
    }

    /// Searches one sub-table. Returns the hand's next position, or `None` if the bucket is done.
    fn visit_table(&mut self, outer: &Bucket, hand: Hand) -> Option<Hand> {
        let bucket =
            outer.databases().find(|one| one.database >= hand.database && (self.may_be_in)(one.cold_size()))?;
        let database = bucket.database;
        let hash = if bucket.database == hand.database { hand.hash } else { 0 };
        let index = bucket.table_of(hash);
        let table = &bucket.tables[index].table;
        if Arc::strong_count(table) == 1 {
            for record in &table.records()[table.lower_bound(bucket.range(index), hash)..] {
                if self.bytes == 0 && record.hash > hash {
                    return Some(Hand { database, hash: record.hash, ..hand });
                }
                self.look_count += 1;
                if (self.is_wanted)(record) {
                    self.bytes = self.bytes.saturating_sub(record.value_len());
                    self.found.push(Picked::new(record, bucket));
                }
            }
        }
        Some(match bucket.tables.get(index + 1) {
            Some(next) => Hand { database, hash: next.first, ..hand },
            None => Hand { database: database + 1, hash: 0, ..hand },
        })
    }
}
