//! Sampling keys: sixteen hands sweep the records in the order of their addresses.
//!
//! Sweeping reads neighbouring records and sees each key once per lap. A single hand would take all its samples from
//! one bucket while it crosses a large hash tag, and evict that tag's keys however hot they are. So each lap is cut
//! into sixteen stretches of equally many keys, and every sample draws on all of them.
//!
//! Under `evict-only` the hands see only the cache keys, and the stretches have equally many of those.

use std::sync::atomic::Ordering::Relaxed;

use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot};

use crate::cells::Cell;
use crate::eviction::policy::{Judge, Policy};
use crate::storage::{Bucket, RECORDS_MAX, TableRef};
use crate::store::Keyspace;
use crate::terms::{KeyAddress, SlotState};

const HANDS: usize = 16;
/// Where the key slot lies in a packed address.
const KEY_SLOT_SHIFT: u32 = 36;

/// A key that may be evicted.
#[derive(Debug, Clone, Copy)]
pub struct Candidate {
    /// See [`KeyAddress::packed`].
    pub address: u64,
    /// The key's mark when it was scored.
    pub mark: u32,
    pub score: f32,
}

#[derive(Debug, Default)]
pub struct Hands {
    /// The hands that have not finished their stretch.
    hands: Vec<Hand>,
    /// The hand that moves next.
    turn: usize,
    pub laps: u32,
}

/// The packed addresses that are left of a stretch.
#[derive(Debug, Clone, Copy)]
struct Hand {
    at: u64,
    end: u64,
}

/// One request for samples.
pub struct Sampling<'a> {
    pub keyspace: &'a Keyspace,
    pub judge: Judge,
    /// Whether the key at a packed address is left out.
    pub is_excluded: Option<&'a dyn Fn(u64) -> bool>,
    /// § Records, sub-tables and buckets that may still be looked at. It bounds the work when few keys qualify.
    pub budget: usize,
    pub found: &'a mut Vec<Candidate>,
}

impl Hands {
    /// Adds `count` candidates, or fewer if the budget ends or a whole lap has no more. A key may be added twice.
    pub fn sample(&mut self, sampling: &mut Sampling<'_>, count: usize) {
        let goal = sampling.found.len() + count;
        let mut has_lapped = false;
        while sampling.found.len() < goal && sampling.budget > 0 {
            if self.hands.is_empty() {
                if std::mem::replace(&mut has_lapped, true) {
                    return;
                }
                let cost = self.begin_lap(sampling.keyspace, sampling.judge.policy);
                sampling.budget = sampling.budget.saturating_sub(cost);
                continue;
            }
            self.turn %= self.hands.len();
            let goal = goal.min(sampling.found.len() + count.div_ceil(self.hands.len()));
            let hand = &mut self.hands[self.turn];
            hand.advance(sampling, goal);
            if hand.at < hand.end {
                self.turn += 1;
            } else {
                self.hands.remove(self.turn);
            }
        }
    }

    /// Returns the number of cells that it has looked at.
    fn begin_lap(&mut self, keyspace: &Keyspace, policy: Policy) -> usize {
        self.laps = self.laps.wrapping_add(1);
        let total = if policy.is_cache_only { keyspace.cache_counters() } else { keyspace.counters() }.keys as usize;
        let mut starts = vec![0];
        let mut passed = 0;
        let mut cell_count = 0;
        let mut from = 0;
        while let Some((index, cell)) = next_cell(keyspace, from, policy) {
            let keys = seen_count(cell, policy);
            while starts.len() < HANDS && total * starts.len() / HANDS < passed + keys {
                let rank = (total * starts.len() / HANDS).saturating_sub(passed);
                starts.push((index as u64) << KEY_SLOT_SHIFT | place_of_rank(&cell.bucket.read(), rank, policy));
            }
            passed += keys;
            cell_count += 1;
            from = index + 1;
        }
        let ends = starts.iter().skip(1).copied().chain([(KEY_SLOT_COUNT as u64) << KEY_SLOT_SHIFT]);
        self.hands = starts.iter().zip(ends).map(|(at, end)| Hand { at: *at, end }).collect();
        cell_count
    }
}

impl Hand {
    /// Moves on until `goal` candidates are found, or the stretch or the budget ends.
    fn advance(&mut self, sampling: &mut Sampling<'_>, goal: usize) {
        let policy = sampling.judge.policy;
        while self.at < self.end && sampling.found.len() < goal && sampling.budget > 0 {
            sampling.budget -= 1;
            let index = self.at >> KEY_SLOT_SHIFT;
            let has_some = |cell: &&Cell| {
                seen_count(cell, policy) > 0 && !(policy.is_volatile && cell.next_expiry.load(Relaxed) == i64::MAX)
            };
            let cell = KeySlot::new(index as u16).and_then(|key_slot| sampling.keyspace.cells.get(key_slot));
            let stop = cell.filter(has_some).and_then(|cell| self.cross(&cell.bucket.read(), sampling, goal));
            self.at = stop.unwrap_or_else(|| {
                let next = next_cell(sampling.keyspace, index as usize + 1, policy);
                (next.map_or(KEY_SLOT_COUNT, |(index, _)| index) as u64) << KEY_SLOT_SHIFT
            });
        }
    }

    /// Samples the bucket that the hand is in. Returns where it stopped, or `None` at the bucket's end.
    /// § It stops after about one sub-table's worth of records, to release the lock.
    fn cross(&self, bucket: &Bucket, sampling: &mut Sampling<'_>, goal: usize) -> Option<u64> {
        let from = KeyAddress::unpack(self.at).filter(|_| bucket.state == SlotState::Owned)?;
        let pause_at = sampling.budget.saturating_sub(RECORDS_MAX);
        for database in bucket.databases().filter(|database| database.database >= from.database) {
            let base = KeyAddress { database: database.database, hash: 0, ..from }.packed();
            let hash = if database.database == from.database { from.hash } else { 0 };
            for (index, reference) in database.tables.iter().enumerate().skip(database.table_of(hash)) {
                let begin = base | u64::from(hash.max(reference.first));
                if begin > self.at && (begin >= self.end || sampling.budget <= pause_at) {
                    return Some(begin);
                }
                sampling.budget = sampling.budget.saturating_sub(1);
                let policy = sampling.judge.policy;
                let next_expiry = reference.next_expiry.load(Relaxed);
                if (policy.is_volatile && next_expiry == i64::MAX)
                    || (policy.is_cache_only && reference.cache.is_empty())
                {
                    continue;
                }
                let first =
                    if hash <= reference.first { 0 } else { reference.table.lower_bound(database.range(index), hash) };
                if let Some(stop) = self.cross_table(reference, first, begin, sampling, goal) {
                    return Some(stop);
                }
            }
        }
        None
    }

    /// Samples a sub-table from its record `first`, at the packed address `begin`. Returns where it stopped, or `None`
    /// at the sub-table's end.
    fn cross_table(
        &self,
        reference: &TableRef,
        first: usize,
        begin: u64,
        sampling: &mut Sampling<'_>,
        goal: usize,
    ) -> Option<u64> {
        let policy = sampling.judge.policy;
        let next_expiry = reference.next_expiry.load(Relaxed);
        let seen_from = |index| if policy.is_cache_only { reference.cache.next(index) } else { Some(index) };
        let base = begin & !u64::from(u32::MAX);
        let records = reference.table.records();
        let mut previous = begin;
        let mut has_evictable = false;
        let mut next = seen_from(first);
        while let Some((index, record)) = next.and_then(|index| Some((index, records.get(index)?))) {
            next = seen_from(index + 1);
            let address = base | u64::from(record.hash);
            // A hand cannot stop between two keys of one hash.
            if address >= self.end || (sampling.found.len() >= goal && address != previous) {
                return Some(address);
            }
            previous = address;
            sampling.budget = sampling.budget.saturating_sub(1);
            let Some(score) = sampling.judge.score(record, next_expiry) else { continue };
            has_evictable = true;
            if !sampling.keyspace.context.cold.is_spared(record)
                && !sampling.is_excluded.is_some_and(|is_excluded| is_excluded(address))
            {
                sampling.found.push(Candidate { address, mark: record.mark.bits(), score });
            }
        }
        // Under `evict-only` the bound may belong to a protected key, and would be computed again in every lap.
        if policy.is_volatile && !policy.is_cache_only && !has_evictable {
            // The read lock shuts writers out, so the bound cannot be raised past an expiry set meanwhile.
            reference.next_expiry.store(reference.table.next_expiry(), Relaxed);
        }
        None
    }
}

/// The first cell at `index` or behind it in which the hands may see keys.
fn next_cell(keyspace: &Keyspace, index: usize, policy: Policy) -> Option<(usize, &Cell)> {
    keyspace.cells.first_from(if policy.is_cache_only { keyspace.context.cache.next_occupied(index) } else { index })
}

/// How many keys of the bucket the hands see.
fn seen_count(cell: &Cell, policy: Policy) -> usize {
    (if policy.is_cache_only { &cell.cache_keys } else { &cell.keys }).load(Relaxed) as usize
}

/// The database and about the hash of the bucket's key with this rank, as in a packed address.
fn place_of_rank(bucket: &Bucket, mut rank: usize, policy: Policy) -> u64 {
    for database in bucket.databases() {
        let count = if policy.is_cache_only { database.cache_key_count() } else { database.len() };
        if rank < count {
            return u64::from(database.database) << 32 | (((rank as u64) << 32) / count as u64);
        }
        rank -= count;
    }
    0
}
