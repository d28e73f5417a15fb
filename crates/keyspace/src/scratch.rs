//! A private copy of the keys that transactions and scripts touch, on which a leader evaluates them.
//!
//! The copy is a keyspace of its own, so commands run on it unchanged. A key's record is cloned into it before the
//! first write, which takes constant time for large values too. The source is only read. § While a key is loaded, the
//! source may change it only by the ops that were run on the copy.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering::Relaxed;

use ahash::RandomState;
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::hash_secret::HashSecret;

use crate::entry::Lookup;
use crate::storage::{Bucket, Context, TableRef};
use crate::store::Keyspace;
use crate::terms::{Key, SlotState, Time};
use crate::transfer::Restored;

/// Each key with the number of the last entry that has loaded it.
type Keys = HashMap<Key, u64, RandomState>;

#[derive(Debug)]
pub struct Scratch {
    keyspace: Keyspace,
    /// The keys that were looked up in the source, found or not. `None` stands for the whole key slot.
    loaded: BTreeMap<KeySlot, Option<Keys>>,
    has_all: bool,
    /// What the records took when the entry began, or when it loaded them.
    loaded_bytes: i64,
    /// The number of the entry that is being evaluated.
    entry: u64,
}

/// The source does not own the slot of a key that is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotOwned;

impl Scratch {
    /// An empty copy for keys of `source`.
    pub fn new(source: &Keyspace) -> Self {
        let (hasher, member_hasher) = (source.context.hasher.clone(), source.context.member_hasher);
        let mut context = Context { hasher, member_hasher, ..Context::new(HashSecret([0; 4])) };
        context.index_marks.schemas = source.context.index_marks.schemas.clone();
        let keyspace = Keyspace::of_context(context);
        Slot::all().for_each(|slot| keyspace.set_state(slot, SlotState::Owned));
        Self { keyspace, loaded: BTreeMap::new(), has_all: false, loaded_bytes: 0, entry: 0 }
    }

    /// Begins the evaluation of another entry. Its number ascends, and is the index of its ops' positions.
    #[doc(hidden)]
    pub fn begin_entry(&mut self, entry: u64) {
        (self.entry, self.loaded_bytes) = (entry, self.keyspace.bytes().cast_signed());
    }

    /// § An op must follow the same links on the copy as on the source; see `links.rs`. Its peak must include
    /// the same fetches.
    #[doc(hidden)]
    pub fn link_like(&self, source: &Keyspace) {
        self.keyspace.is_copy_of_part.store(!source.links_across_slots(), Relaxed);
        self.keyspace.set_any_replica_spills(source.does_any_replica_spill());
    }

    #[doc(hidden)]
    pub fn is_empty(&self) -> bool {
        self.loaded.is_empty() && !self.has_all
    }

    /// It answers correctly only for keys that are loaded.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// How much more memory the keys take than when they were loaded.
    pub fn growth_bytes(&self) -> u64 {
        self.keyspace.bytes().saturating_add_signed(-self.loaded_bytes)
    }

    /// Whether the key is available, and so may differ from the source's.
    #[doc(hidden)]
    pub fn holds(&self, key: &[u8]) -> bool {
        let in_key_slot = |keys: &Option<Keys>| keys.as_ref().is_none_or(|keys| keys.contains_key(key));
        self.has_all || (!self.loaded.is_empty() && self.loaded.get(&KeySlot::of_key(key)).is_some_and(in_key_slot))
    }

    /// Makes the key available. It is loaded in all databases, since MOVE and COPY name a second one.
    pub fn load(&mut self, source: &Keyspace, key: &[u8]) -> Result<(), NotOwned> {
        let key_slot = KeySlot::of_key(key);
        let keys =
            self.loaded.entry(key_slot).or_insert_with(|| Some(HashMap::with_hasher(source.context.hasher.clone())));
        let Some(keys) = keys.as_mut().filter(|_| !self.has_all) else { return Ok(()) };
        if let Some(entry) = keys.get_mut(key) {
            *entry = self.entry;
            return Ok(());
        }
        self.loaded_bytes += copy_bucket(source, &self.keyspace, key_slot, |from, to| {
            if let Ok(index) = from.find(from.hash(key), key) {
                Restored::Whole(from.record(index).clone()).make(to.database_mut(from.database));
            }
        })?;
        keys.insert(Key::from_slice(key), self.entry);
        Ok(())
    }

    /// Makes all keys of a key slot available. Sub-tables are shared with the source, so this does not visit keys.
    pub fn load_key_slot(&mut self, source: &Keyspace, key_slot: KeySlot) -> Result<(), NotOwned> {
        if self.is_whole(key_slot) {
            return Ok(());
        }
        let keys = self.loaded.get(&key_slot).and_then(Option::as_ref).into_iter().flatten().map(|(key, _)| &**key);
        self.loaded_bytes += copy_bucket(source, &self.keyspace, key_slot, |from, to| {
            to.database_mut(from.database).share_tables_of(from, keys.clone());
        })?;
        self.loaded.insert(key_slot, None);
        Ok(())
    }

    /// Makes all keys available.
    pub fn load_all(&mut self, source: &Keyspace) -> Result<(), NotOwned> {
        if self.has_all {
            return Ok(());
        }
        if !Slot::all().all(|slot| source.owns(slot)) {
            return Err(NotOwned);
        }
        let mut in_use = KeySlot::all().filter(|key_slot| source.keys_in_slot(*key_slot) > 0);
        in_use.try_for_each(|key_slot| self.load_key_slot(source, key_slot))?;
        self.has_all = true;
        Ok(())
    }

    /// Forgets the keys that were last loaded before `entry`. § Only if all keys were loaded one by one.
    #[doc(hidden)]
    pub fn forget_before(&mut self, entry: u64) {
        self.loaded.retain(|key_slot, keys| {
            let keys = keys.as_mut().expect("no key slot was loaded whole");
            for (key, _) in keys.extract_if(|_, loaded| *loaded < entry) {
                self.keyspace.change(*key_slot, |outer| {
                    outer.for_each_database(|bucket| Restored::Removed(&key).make(bucket));
                });
            }
            !keys.is_empty()
        });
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
        std::mem::take(&mut self.loaded).into_keys().for_each(clear);
        self.loaded_bytes = 0;
        self.keyspace.reclaim(usize::MAX);
        self.pass_on_lookups(source);
    }

    /// Adds the hits and misses so far to those of `source`.
    #[doc(hidden)]
    pub fn pass_on_lookups(&self, source: &Keyspace) {
        let (hits, misses) = self.take_lookups();
        source.context.lookups.own().hits.fetch_add(hits, Relaxed);
        source.context.lookups.own().misses.fetch_add(misses, Relaxed);
    }

    #[doc(hidden)]
    pub fn take_lookups(&self) -> (u64, u64) {
        self.keyspace.context.lookups.take()
    }

    fn is_whole(&self, key_slot: KeySlot) -> bool {
        self.has_all || self.loaded.get(&key_slot).is_some_and(Option::is_none)
    }
}

/// Calls `copy` with each database of the source's bucket, and with the outer bucket of `copies`. Returns by how many
/// bytes that has grown.
fn copy_bucket(
    source: &Keyspace,
    copies: &Keyspace,
    key_slot: KeySlot,
    copy: impl Fn(&Bucket, &mut Bucket),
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
    /// Takes on the keys of `source`, except that `kept` stay as they are here, present or not.
    fn share_tables_of<'a>(&mut self, source: &Self, kept: impl Iterator<Item = &'a [u8]>) {
        let as_it_is = |key| match self.find(self.hash(key), key) {
            Ok(index) => Restored::Whole(self.record(index).clone()),
            Err(_) => Restored::Removed(key),
        };
        let kept: Vec<Restored<'_>> = kept.map(as_it_is).collect();
        let share = |TableRef { first, next_expiry, table }: &TableRef| TableRef {
            first: *first,
            next_expiry: next_expiry.load(Relaxed).into(),
            table: table.clone(),
        };
        (self.tables, self.size) = (source.tables.iter().map(share).collect(), source.size);
        kept.into_iter().for_each(|change| change.make(self));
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
        let (before, mut scratch) = (contents(&source), Scratch::new(&source));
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
    fn keys_of_a_slot_that_is_not_owned_are_not_loaded() {
        let source = source();
        source.set_state(KeySlot::of_key(b"far").slot(), SlotState::Absent);
        let mut scratch = Scratch::new(&source);
        assert_eq!(scratch.load(&source, b"{t}a"), Ok(()));
        assert_eq!((scratch.load(&source, b"far"), scratch.load_all(&source)), (Err(NotOwned), Err(NotOwned)));
    }
}
