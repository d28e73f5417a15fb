//! A private copy of the keys that transactions and scripts touch, on which a leader evaluates them.
//!
//! The copy is a keyspace of its own, so commands run on it unchanged. A key's record is cloned into it before the
//! first write, which takes constant time for large values too. The source is only read. § While a key is loaded, the
//! source may change it only by the ops that were run on the copy.

mod merged;

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::hash_secret::HashSecret;
pub use merged::MergedKeys;

use crate::activity::ActivityContext;
use crate::entry::Lookup;
use crate::storage::{Bucket, Context, DATABASE_COUNT, Record, TableRef};
use crate::store::Keyspace;
use crate::terms::{SlotState, Time};
use crate::transfer::Restored;

#[derive(Debug)]
pub struct Scratch {
    keyspace: Keyspace,
    /// The hashes that were looked up in the source, found or not, each with the last entry that has loaded it. All
    /// keys of one hash are loaded together, so that a deleted key costs no copy of its name.
    loaded: BTreeMap<(KeySlot, u32), u64>,
    /// The key slots that share all their sub-tables with the source.
    shared: BTreeSet<KeySlot>,
    has_all: bool,
    /// By database: how many of the source's keys are loaded. It counts from the last time that none was.
    loaded_counts: [u64; DATABASE_COUNT],
    /// What the records took when the entry began, or when it loaded them.
    loaded_bytes: i64,
    /// The memory of the entry's strings that some replica may have spilled.
    maybe_cold_bytes: u64,
    /// The graveyard's `sliced_bytes` when the entry began.
    start_sliced_bytes: u64,
    /// The number of the entry that is being evaluated.
    entry: u64,
}

/// The source does not own the slot of a key that is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotOwned;

impl Scratch {
    /// An empty copy for keys of `source`.
    pub fn new(source: &Keyspace) -> Self {
        let hasher = source.context.hasher.clone();
        let member_hasher = source.context.member_hasher;
        let activity = ActivityContext::of_copy(&source.context.activity);
        let mut context = Context { hasher, member_hasher, activity, ..Context::new(HashSecret([0; 4])) };
        context.index_marks.schemas = source.context.index_marks.schemas.clone();
        let keyspace = Keyspace::of_context(context, SlotState::Owned);
        let (loaded, shared, loaded_counts) = Default::default();
        Self {
            keyspace,
            loaded,
            shared,
            has_all: false,
            loaded_counts,
            loaded_bytes: 0,
            maybe_cold_bytes: 0,
            start_sliced_bytes: 0,
            entry: 0,
        }
    }

    /// Begins the evaluation of another entry. Its number ascends, and is the index of its ops' positions.
    pub fn begin_entry(&mut self, entry: u64) {
        (self.entry, self.loaded_bytes) = (entry, self.keyspace.bytes().cast_signed());
        self.forget_uncounted();
        if self.is_empty() {
            self.loaded_counts = Default::default();
        }
    }

    /// § An op must follow the same links on the copy as on the source; see `links.rs`. The op's worst case must
    /// include the same fetches.
    pub fn link_like(&self, source: &Keyspace) {
        self.keyspace.is_copy_of_part.store(!source.links_across_slots(), Relaxed);
        self.keyspace.set_any_replica_spills(source.does_any_replica_spill());
    }

    pub fn is_empty(&self) -> bool {
        self.loaded.is_empty() && self.shared.is_empty() && !self.has_all
    }

    /// It answers correctly only for keys that are loaded.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// How much more memory the keys take than when they were loaded.
    pub fn growth_bytes(&self) -> u64 {
        self.keyspace.bytes().saturating_add_signed(-self.loaded_bytes)
    }

    /// The most memory that the entry's ops so far keep on a replica. § This exceeds the growth where an op replaces
    /// bytes that count as data, but whose removal frees nothing: a spilled string, or a piece of a string that is
    /// all zeros or is a slice of the whole.
    pub fn kept_bytes_max(&self) -> u64 {
        let sliced_bytes = self.keyspace.context.graveyard.sliced_bytes() - self.start_sliced_bytes;
        (self.keyspace.bytes() + sliced_bytes + self.maybe_cold_bytes).saturating_add_signed(-self.loaded_bytes)
    }

    /// Whether the key is available, and so may differ from the source's.
    pub fn holds(&self, key: &[u8]) -> bool {
        !self.is_empty() && self.holds_hash(KeySlot::of_key(key), self.keyspace.context.hash(key))
    }

    /// Makes the key available. It is loaded in all databases, since MOVE and COPY name a second one.
    pub fn load(&mut self, source: &Keyspace, key: &[u8]) -> Result<(), NotOwned> {
        let key_slot = KeySlot::of_key(key);
        let hash = source.context.hash(key);
        if self.is_whole(key_slot) {
            return Ok(());
        }
        if source.does_any_replica_spill() && self.loaded.get(&(key_slot, hash)) != Some(&self.entry) {
            self.maybe_cold_bytes += source.maybe_cold_bytes(key);
        }
        match self.loaded.entry((key_slot, hash)) {
            btree_map::Entry::Occupied(mut known) => *known.get_mut() = self.entry,
            btree_map::Entry::Vacant(new) => {
                self.loaded_bytes += copy_bucket(source, &self.keyspace, key_slot, &mut |from, to| {
                    for record in from.records_with(hash) {
                        self.loaded_counts[usize::from(from.database)] += 1;
                        Restored::Whole(record.clone()).make(to.database_mut(from.database));
                    }
                })?;
                new.insert(self.entry);
            }
        }
        Ok(())
    }

    /// Makes all keys of a key slot available. Sub-tables are shared with the source, so this does not visit keys.
    pub fn load_key_slot(&mut self, source: &Keyspace, key_slot: KeySlot) -> Result<(), NotOwned> {
        self.share(source, key_slot, &|_| false)
    }

    /// Makes all keys available.
    pub fn load_all(&mut self, source: &Keyspace) -> Result<(), NotOwned> {
        self.load_all_but(source, &|_| false)
    }

    /// Like [`Self::load_all`], ahead of a flush. § The caller must then empty each database for which `is_flushed`
    /// holds, because its keys are left out.
    pub fn load_all_but(&mut self, source: &Keyspace, is_flushed: &dyn Fn(u8) -> bool) -> Result<(), NotOwned> {
        if self.has_all {
            return Ok(());
        }
        if !Slot::all().all(|slot| source.owns(slot)) {
            return Err(NotOwned);
        }
        let mut in_use = KeySlot::all().filter(|key_slot| source.keys_in_slot(*key_slot) > 0);
        in_use.try_for_each(|key_slot| self.share(source, key_slot, is_flushed))?;
        self.has_all = true;
        Ok(())
    }

    /// The most that loading all keys copies, or those of `only`: each sub-table of the source that has a loaded key.
    pub fn sharing_bytes_max(&self, source: &Keyspace, only: Option<KeySlot>, is_flushed: &dyn Fn(u8) -> bool) -> u64 {
        let mut bytes = 0;
        let mut last_tables = [None; DATABASE_COUNT];
        let loaded = only.map_or(self.loaded.range(..), |only| self.loaded.range((only, 0)..=(only, u32::MAX)));
        for (&(key_slot, hash), _) in loaded {
            source.read(key_slot, |outer| {
                for bucket in outer.databases().filter(|bucket| !is_flushed(bucket.database)) {
                    let index = bucket.table_of(hash);
                    if last_tables[usize::from(bucket.database)].replace((key_slot, index)) != Some((key_slot, index)) {
                        bytes += bucket.tables.get(index).map_or(0, |one| one.table.clone_bytes());
                    }
                }
            });
        }
        bytes as u64
    }

    /// The most that loading keys of so many key slots allocates for their buckets.
    pub fn bucket_bytes_max(&self, key_slot_count: usize) -> u64 {
        self.keyspace.cells.making_bytes_max(key_slot_count) as u64
    }

    /// The most that a write to these keys copies of the sub-tables that are shared with the source.
    pub fn table_copy_bytes<'a>(&self, keys: impl Iterator<Item = &'a [u8]>, database: u8) -> u64 {
        if self.shared.is_empty() {
            return 0;
        }
        let mut seen = BTreeSet::new();
        let bytes_of = |key: &[u8]| {
            self.keyspace.read_owned(KeySlot::of_key(key), database, |bucket| {
                let TableRef { first, table, .. } = bucket.tables.get(bucket.table_of(bucket.hash(key)))?;
                (Arc::strong_count(table) > 1 && seen.insert((bucket.key_slot, *first))).then(|| table.clone_bytes())
            })?
        };
        keys.filter_map(bytes_of).sum::<usize>() as u64
    }

    /// Forgets the keys that were last loaded before `entry`. § Only if all keys were loaded one by one.
    pub fn forget_before(&mut self, entry: u64) {
        assert!(self.shared.is_empty(), "a key slot was loaded whole");
        for ((key_slot, hash), _) in self.loaded.extract_if(.., |_, loaded| *loaded < entry) {
            self.keyspace.change(key_slot, |outer| outer.for_each_database(|bucket| bucket.remove_all_with(hash)));
        }
        self.keyspace.reclaim(usize::MAX);
    }

    /// Forgets all keys, frees what only the copy held, and adds its hits and misses to those of `source`.
    pub fn clear(&mut self, source: &Keyspace) {
        let clear = |key_slot| {
            if self.keyspace.keys_in_slot(key_slot) > 0 {
                self.keyspace.change(key_slot, Bucket::clear);
            }
        };
        if std::mem::take(&mut self.has_all) {
            KeySlot::all().for_each(clear);
        }
        let loaded = std::mem::take(&mut self.loaded).into_keys().map(|(key_slot, _)| key_slot);
        loaded.chain(std::mem::take(&mut self.shared)).for_each(clear);
        (self.loaded_bytes, self.loaded_counts) = Default::default();
        self.forget_uncounted();
        self.keyspace.reclaim(usize::MAX);
        self.pass_on_lookups(source);
    }

    /// Adds the hits and misses so far to those of `source`.
    pub fn pass_on_lookups(&self, source: &Keyspace) {
        let (hits, misses) = self.take_lookups();
        source.context.lookups.own().hits.fetch_add(hits, Relaxed);
        source.context.lookups.own().misses.fetch_add(misses, Relaxed);
    }

    pub fn take_lookups(&self) -> (u64, u64) {
        self.keyspace.context.lookups.take()
    }

    fn forget_uncounted(&mut self) {
        self.maybe_cold_bytes = 0;
        self.start_sliced_bytes = self.keyspace.context.graveyard.sliced_bytes();
    }

    fn is_whole(&self, key_slot: KeySlot) -> bool {
        self.has_all || self.shared.contains(&key_slot)
    }

    fn holds_hash(&self, key_slot: KeySlot, hash: u32) -> bool {
        self.is_whole(key_slot) || self.loaded.contains_key(&(key_slot, hash))
    }

    fn share(&mut self, source: &Keyspace, key_slot: KeySlot, is_flushed: &dyn Fn(u8) -> bool) -> Result<(), NotOwned> {
        if self.is_whole(key_slot) {
            return Ok(());
        }
        let range = (key_slot, 0)..=(key_slot, u32::MAX);
        let hashes = self.loaded.range(range.clone()).map(|((_, hash), _)| *hash);
        let mut flushed_bytes = 0;
        self.loaded_bytes += copy_bucket(source, &self.keyspace, key_slot, &mut |from, to| {
            let loaded = hashes.clone().flat_map(|hash| from.records_with(hash));
            self.loaded_counts[usize::from(from.database)] += (from.len() - loaded.clone().count()) as u64;
            if is_flushed(from.database) {
                flushed_bytes += from.size.bytes - loaded.map(Record::memory_bytes).sum::<usize>() as u64;
            } else {
                to.database_mut(from.database).share_tables_of(from, hashes.clone());
            }
        })?;
        self.loaded_bytes += flushed_bytes.cast_signed();
        self.loaded.extract_if(range, |_, _| true).for_each(drop);
        self.shared.insert(key_slot);
        Ok(())
    }
}

/// Calls `copy` with each database of the source's bucket, and with the outer bucket of `copies`. Returns by how many
/// bytes that has grown.
fn copy_bucket(
    source: &Keyspace,
    copies: &Keyspace,
    key_slot: KeySlot,
    copy: &mut dyn FnMut(&Bucket, &mut Bucket),
) -> Result<i64, NotOwned> {
    let bytes_before = copies.bytes().cast_signed();
    source.read(key_slot, |from| {
        if from.state != SlotState::Owned {
            return Err(NotOwned);
        }
        copies.change(key_slot, |to| from.databases().for_each(|database| copy(database, to)));
        Ok(copies.bytes().cast_signed() - bytes_before)
    })
}

impl Keyspace {
    /// Marks the key as used, for a read that was answered from a copy.
    pub fn note_read(&self, key: &[u8], database: u8, time: Time) {
        self.read_owned(KeySlot::of_key(key), database, |bucket| {
            if let Lookup::Hit(entry) = bucket.peek(key, time) {
                entry.note_read(time);
            }
        });
    }
}

impl Bucket {
    /// Takes on the keys of `source`, except that those with the `kept` hashes stay as they are here, present or not.
    fn share_tables_of(&mut self, source: &Self, kept: impl Iterator<Item = u32> + Clone) {
        let records: Vec<Record> = kept.clone().flat_map(|hash| self.records_with(hash)).cloned().collect();
        let share = |TableRef { first, next_expiry, table, .. }: &TableRef| TableRef {
            first: *first,
            next_expiry: next_expiry.load(Relaxed).into(),
            table: table.clone(),
            cache: Default::default(),
        };
        self.tables = source.tables.iter().map(share).collect();
        self.size = source.size;
        kept.for_each(|hash| self.remove_all_with(hash));
        records.into_iter().for_each(|record| Restored::Whole(record).make(self));
    }
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::clock::Timestamp;

    use super::*;
    use crate::terms::{Position, Value};

    fn write(keyspace: &Keyspace, key: &[u8], database: u8, value: Option<&[u8]>) {
        let key_slot = KeySlot::of_key(key);
        let position = Position { index: keyspace.read(key_slot, Bucket::position).index + 1, op: 0 };
        let _ = keyspace.apply(key_slot, position, |bucket| match value {
            Some(value) => bucket.database_mut(database).insert(key, Value::Slice(value), None),
            None => drop(bucket.database_mut(database).remove(key, Timestamp(0))),
        });
    }

    fn contents(keyspace: &Keyspace) -> Vec<String> {
        let mut found = Vec::new();
        for database in [0, 1] {
            keyspace.scan_database(database, Default::default(), |_| true, usize::MAX, &mut |key, entry| {
                let value = entry.value();
                found.push(format!("{database} {} {}", key.escape_ascii(), value.as_slice().unwrap().escape_ascii()));
            });
        }
        found.sort();
        found
    }

    fn source() -> Keyspace {
        let source = Keyspace::new(HashSecret([1, 2, 3, 4]));
        Slot::all().for_each(|slot| source.set_state(slot, SlotState::Owned));
        for (key, database) in [("{t}a", 0), ("{t}b", 0), ("{t}c", 0), ("{t}a", 1), ("far", 0)] {
            write(&source, key.as_bytes(), database, Some(b"old"));
        }
        source
    }

    #[test]
    fn loading_everything_keeps_what_was_changed_before_and_the_source_is_untouched() {
        let source = source();
        let before = contents(&source);
        let mut scratch = Scratch::new(&source);
        for (key, value) in [(&b"{t}a"[..], None), (b"{t}b", Some(&b"new"[..])), (b"{t}d", Some(b"new"))] {
            scratch.load(&source, key).unwrap();
            write(scratch.keyspace(), key, 0, value);
            scratch.load(&source, key).unwrap();
        }
        assert_eq!(contents(scratch.keyspace()), ["0 {t}b new", "0 {t}d new", "1 {t}a old"]);
        scratch.load_all(&source).unwrap();
        write(scratch.keyspace(), b"far", 0, Some(&[b'x'; 100]));
        assert!((90..200).contains(&scratch.growth_bytes()), "{}", scratch.growth_bytes());
        write(scratch.keyspace(), b"far", 0, None);
        assert_eq!(contents(scratch.keyspace()), ["0 {t}b new", "0 {t}c old", "0 {t}d new", "1 {t}a old"]);
        scratch.clear(&source);
        assert_eq!((scratch.keyspace().counters().keys, scratch.growth_bytes()), (0, 0));
        assert_eq!(contents(&source), before);
    }

    #[test]
    fn merged_keys_equal_those_of_a_whole_copy_in_steps_of_any_size() {
        let source = source();
        let time = Time::new(Timestamp(0), Timestamp(0));
        let name = |number: u32| format!("{{{}}}{number}", number % 3).into_bytes();
        (0..6000).for_each(|number| write(&source, &name(number), 0, Some(b"old")));
        let mut scratch = Scratch::new(&source);
        for number in (0..9000).step_by(7) {
            scratch.load(&source, &name(number)).unwrap();
            write(scratch.keyspace(), &name(number), 0, (number % 2 == 0).then_some(b"new"));
        }
        scratch.load_key_slot(&source, KeySlot::of_key(b"1")).unwrap();
        let listed = |scratch: &Scratch, count| {
            let keys = scratch.merged_with(&source);
            let mut found = Vec::new();
            let mut cursor = Default::default();
            loop {
                cursor = keys.scan(0, cursor, count, &mut |key, _| found.push(key.to_vec()));
                if cursor.0 == 0 {
                    found.sort();
                    assert_eq!(keys.count(0), found.len() as u64);
                    assert!((0..20).all(|seed| found.contains(&keys.random(0, seed, time).unwrap().to_vec())));
                    return found;
                }
            }
        };
        let merged = [1, 100, usize::MAX].map(|count| listed(&scratch, count));
        scratch.load_all(&source).unwrap();
        assert_eq!(merged, [(); 3].map(|()| listed(&scratch, 10)));
    }

    #[test]
    fn a_random_key_is_found_among_many_deleted_ones() {
        let source = source();
        let time = Time::new(Timestamp(0), Timestamp(0));
        (0..1000).for_each(|number: u32| write(&source, &number.to_le_bytes(), 2, Some(b"old")));
        let mut scratch = Scratch::new(&source);
        for number in 0..1000_u32 {
            if number == 999 {
                assert_eq!(scratch.merged_with(&source).random(2, 1, time).unwrap(), &number.to_le_bytes()[..]);
            }
            scratch.load(&source, &number.to_le_bytes()).unwrap();
            write(scratch.keyspace(), &number.to_le_bytes(), 2, None);
        }
        assert_eq!(scratch.merged_with(&source).random(2, 1, time), None);
    }

    #[test]
    fn keys_of_a_slot_that_is_not_owned_are_not_loaded() {
        let source = source();
        source.set_state(KeySlot::of_key(b"far").slot(), SlotState::Absent);
        let mut scratch = Scratch::new(&source);
        assert_eq!(scratch.load(&source, b"{t}a"), Ok(()));
        assert_eq!((scratch.load(&source, b"far"), scratch.load_all(&source)), (Err(NotOwned), Err(NotOwned)));
    }
}
