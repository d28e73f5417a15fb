//! SCAN, KEYS, RANDOMKEY and the listing of a key slot.
//!
//! A cursor is (key slot, hash) in ascending order and does not refer to tables, so it stays valid through inserts,
//! splits and merges: a key that exists throughout a scan is visited exactly once. The lock is released after each
//! sub-table.
//!
//! § The hash differs between builds, and a client may bring its cursor to another node or to a restarted one. A scan
//! therefore stops only at hashes whose low bits equal a tag that the hash function determines. A cursor with another
//! tag starts its key slot again, which repeats keys and misses none. Two builds share a tag with a chance of 1
//! in 4096.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot, Slot};
use kvorum_runtime::clock::Timestamp;

use crate::dice::Dice;
use crate::entry::Entry;
use crate::storage::Bucket;
use crate::store::Keyspace;
use crate::terms::{KeyAddress, SlotState, Time};

const RANDOM_TRIES_MAX: u64 = 100;
/// § The key that reaches this is the last one passed under one hold of a read lock, or the last one of its hash.
pub const KEY_BYTES_PER_LOCK: usize = 128 * 1024;
/// The bits of a cursor's hash that hold the tag.
const TAG_MASK: u32 = 0xFFF;

/// ```text
/// 0 (18 bits) | key slot (14 bits) | hash to go on from (32 bits)
/// ```
/// Zero is both the start and the end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScanCursor(pub u64);

impl ScanCursor {
    pub(super) fn at(key_slot: usize, hash: u32) -> Self {
        Self((key_slot as u64) << 32 | u64::from(hash))
    }

    /// Whether the scan from `earlier` has begun that cursor's key slot again, and is still in it.
    pub fn has_restarted(self, earlier: Self) -> bool {
        let [own, other] = [self, earlier].map(|cursor| cursor.0 as u32);
        self.0 >> 32 == earlier.0 >> 32 && own != 0 && other != 0 && (own ^ other) & TAG_MASK != 0
    }

    /// The cursor of a client: `None` when its key slot does not exist.
    fn split(self) -> Option<(usize, u32)> {
        let key_slot = usize::try_from(self.0 >> 32).ok().filter(|key_slot| *key_slot < KEY_SLOT_COUNT)?;
        Some((key_slot, self.0 as u32))
    }
}

impl Keyspace {
    /// [`Self::scan_database`] of database 0.
    pub fn scan(
        &self,
        cursor: ScanCursor,
        owned: impl Fn(KeySlot) -> bool,
        count: usize,
        visit: &mut dyn FnMut(&[u8], Entry<'_>),
    ) -> ScanCursor {
        self.scan_database(0, cursor, owned, count, visit)
    }

    /// Visits at least `count` keys of owned buckets that `owned` accepts (fewer only at the end), all keys of an equal
    /// hash together, keys past due included. The cursor to go on from; zero at the end, and for one that is nonsense.
    pub fn scan_database(
        &self,
        database: u8,
        cursor: ScanCursor,
        owned: impl Fn(KeySlot) -> bool,
        count: usize,
        visit: &mut dyn FnMut(&[u8], Entry<'_>),
    ) -> ScanCursor {
        let Some((start, mut hash)) = cursor.split() else { return ScanCursor::default() };
        let tag = self.cursor_tag();
        if hash & TAG_MASK != tag {
            hash = 0;
        }
        let mut left = count.max(1);
        for key_slot in KeySlot::all().skip(start) {
            if self.keys_in_slot(key_slot) > 0 && owned(key_slot) {
                while let ControlFlow::Break(next) =
                    self.scan_table(KeyAddress { key_slot, database, hash }, &mut left, visit)
                {
                    if left == 0 && next & TAG_MASK == tag {
                        return ScanCursor::at(key_slot.index(), next);
                    }
                    hash = next;
                }
            }
            hash = 0;
            if left == 0 && key_slot.index() + 1 < KEY_SLOT_COUNT {
                return ScanCursor::at(key_slot.index() + 1, 0);
            }
        }
        ScanCursor::default()
    }

    /// Visits the keys that a scan of a keyspace with the same hash function has passed between two cursors.
    pub(super) fn scan_between(
        &self,
        database: u8,
        [from, to]: [ScanCursor; 2],
        visit: &mut dyn FnMut(&[u8], Entry<'_>),
    ) {
        let Some((start, hash)) = from.split() else { return };
        let start_hash = if hash & TAG_MASK == self.cursor_tag() { hash } else { 0 };
        let is_ahead = |key_slot: KeySlot, hash| to.0 == 0 || ScanCursor::at(key_slot.index(), hash).0 < to.0;
        let key_slots = KeySlot::all().skip(start).take_while(|key_slot| is_ahead(*key_slot, 0));
        for key_slot in key_slots.filter(|key_slot| self.keys_in_slot(*key_slot) > 0) {
            let mut hash = if key_slot.index() == start { start_hash } else { 0 };
            let mut left = usize::MAX;
            let mut visit_ahead = |key: &[u8], entry: Entry<'_>| {
                if is_ahead(key_slot, entry.record().hash) {
                    visit(key, entry);
                }
            };
            while is_ahead(key_slot, hash)
                && let ControlFlow::Break(next) =
                    self.scan_table(KeyAddress { key_slot, database, hash }, &mut left, &mut visit_ahead)
            {
                hash = next;
            }
        }
    }

    /// The low 12 bits of the hash in every cursor that `scan` returns, unless that hash is zero.
    pub fn cursor_tag(&self) -> u32 {
        self.context.hash(b"cursor tag") & TAG_MASK
    }

    /// Visits one sub-table from `hash` on: `left` keys, then any others before the next tagged hash. Breaks with the
    /// hash to go on from in this bucket.
    pub(super) fn scan_table(
        &self,
        KeyAddress { key_slot, database, hash }: KeyAddress,
        left: &mut usize,
        visit: &mut dyn FnMut(&[u8], Entry<'_>),
    ) -> ControlFlow<u32> {
        let outer = self.cells.read(key_slot);
        // § Ownership is read under the same lock as the keys.
        let bucket = outer.database(database).filter(|bucket| outer.state == SlotState::Owned && !bucket.is_empty());
        let Some(bucket) = bucket else { return ControlFlow::Continue(()) };
        let table = bucket.table_of(hash);
        let range = bucket.range(table);
        let records = bucket.tables[table].table.records();
        let mut last = None;
        let mut key_bytes = 0;
        for record in &records[bucket.tables[table].table.lower_bound(range, hash)..] {
            if *left == 0 {
                let tagged = record.hash.checked_sub(record.hash.wrapping_sub(self.cursor_tag()) & TAG_MASK);
                if let Some(tagged) = tagged.filter(|tagged| *tagged >= hash && Some(*tagged) > last) {
                    return ControlFlow::Break(tagged);
                }
            }
            if key_bytes >= KEY_BYTES_PER_LOCK && last != Some(record.hash) {
                return ControlFlow::Break(record.hash);
            }
            visit(record.key(), Entry::new(record, bucket));
            *left = left.saturating_sub(1);
            key_bytes += record.key().len();
            last = Some(record.hash);
        }
        match range.last.checked_add(1) {
            Some(next) => ControlFlow::Break(next),
            None => ControlFlow::Continue(()),
        }
    }

    /// [`Self::list_slot_of`] database 0.
    pub fn list_slot(&self, key_slot: KeySlot, count: usize) -> Vec<Bytes> {
        self.list_slot_of(0, key_slot, count)
    }

    /// Up to `count` keys of one key slot, in no order a client may count on.
    pub fn list_slot_of(&self, database: u8, key_slot: KeySlot, count: usize) -> Vec<Bytes> {
        let mut keys = Vec::new();
        let mut left = count;
        let mut hash = 0;
        let mut visit = |_: &[u8], entry: Entry<'_>| keys.push(entry.shared_key());
        while left > 0
            && let ControlFlow::Break(next) =
                self.scan_table(KeyAddress { key_slot, database, hash }, &mut left, &mut visit)
        {
            hash = next;
        }
        keys.truncate(count);
        keys
    }

    /// [`Self::random_key_of`] database 0.
    pub fn random_key(&self, seed: u64, time: Time) -> Option<Bytes> {
        self.random_key_of(0, seed, time)
    }

    /// A key alive at both times, about evenly drawn; `None` if a hundred draws find none.
    pub fn random_key_of(&self, database: u8, seed: u64, time: Time) -> Option<Bytes> {
        // Without keys in other databases the counts can be had without the locks.
        let is_alone = self.key_counts(database).keys == self.counters().keys;
        let keys_in = |key_slot| match self.keys_in_slot(key_slot) {
            keys if is_alone || keys == 0 => keys,
            _ => self.read_owned(key_slot, database, Bucket::len).unwrap_or(0),
        };
        let counts: Vec<u32> = match is_alone {
            true => self.slot_keys.iter().map(|keys| keys.load(Relaxed)).collect(),
            false => Slot::all().map(|slot| slot.key_slots().map(keys_in).sum::<usize>() as u32).collect(),
        };
        let mut dice = Dice::new(seed);
        let total = Some(counts.iter().map(|keys| *keys as usize).sum()).filter(|total| *total > 0)?;
        (0..RANDOM_TRIES_MAX).find_map(|_| {
            let mut index = dice.below(total);
            let mut holds_it = |keys: usize| index.checked_sub(keys).map(|rest| index = rest).is_none();
            let (slot, _) = Slot::all().zip(&counts).find(|(_, keys)| holds_it(**keys as usize))?;
            let key_slot = slot.key_slots().find(|key_slot| holds_it(keys_in(*key_slot)))?;
            self.read_owned(key_slot, database, |bucket| draw_key(bucket, &mut dice, time))?
        })
    }

    /// A cursor near a random key, which may be past due.
    pub fn random_cursor(&self, database: u8, seed: u64) -> ScanCursor {
        let before_all = Time::new(Timestamp(i64::MIN), Timestamp(i64::MIN));
        let Some(key) = self.random_key_of(database, seed, before_all) else { return ScanCursor::default() };
        ScanCursor::at(KeySlot::of_key(&key).index(), (self.context.hash(&key) & !TAG_MASK) | self.cursor_tag())
    }
}

/// § Takes the sub-table of a random hash, not the one that counting through thousands of them would find. They cover
/// as much of the hashes as they have of the keys.
fn draw_key(bucket: &Bucket, dice: &mut Dice, time: Time) -> Option<Bytes> {
    let records = bucket.tables.get(bucket.table_of(dice.roll() as u32))?.table.records();
    let record = records.get(dice.below(records.len()))?;
    let is_due = record.gone_at().is_some_and(|at| at <= time.stamp.max(time.clock));
    (!is_due).then(|| record.shared_key())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_tag_inside_the_same_key_slot_shows_a_restart() {
        let earlier = ScanCursor::at(0, 0x5123);
        for (key_slot, hash, expected) in
            [(0, 0x1456, true), (0, 0x9456, true), (0, 0x9123, false), (1, 0x1456, false), (0, 0, false)]
        {
            assert_eq!(ScanCursor::at(key_slot, hash).has_restarted(earlier), expected, "{key_slot} {hash:x}");
        }
        assert!(!earlier.has_restarted(ScanCursor::default()));
    }
}
