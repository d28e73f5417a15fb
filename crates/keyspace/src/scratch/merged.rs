//! All keys as an evaluation sees them, for KEYS, SCAN, DBSIZE and RANDOMKEY.
//!
//! These read the source, skip the keys that the scratch copy holds, and add its versions. Sharing the source's
//! sub-tables instead would make each later write copy one, so that deleting a few keys copies all of them. Both
//! keyspaces order their keys by the same hash, so a cursor is that of the source.

use bytes::Bytes;
use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot};

use crate::dice::Dice;
use crate::entry::Entry;
use crate::scan::ScanCursor;
use crate::scratch::Scratch;
use crate::store::Keyspace;
use crate::terms::Time;

/// If so many draws meet only keys that the evaluation has removed, a scan looks for one that is left.
const DRAW_COUNT_MAX: usize = 4;
const SEARCHED_AT_ONCE: usize = 16;

/// § No entry may be in flight: the counts need a source that has not changed since the first key was loaded.
#[derive(Debug, Clone, Copy)]
pub struct MergedKeys<'a> {
    source: &'a Keyspace,
    scratch: &'a Scratch,
    /// Scans begin and end in the home key slot.
    is_at_home: bool,
}

impl Scratch {
    pub fn merged_with<'a>(&'a self, source: &'a Keyspace) -> MergedKeys<'a> {
        MergedKeys { source, scratch: self, is_at_home: false }
    }
}

impl MergedKeys<'_> {
    /// Confines [`Self::scan`] to the home keys of `--spread`.
    #[must_use]
    pub fn at_home(self) -> Self {
        Self { is_at_home: true, ..self }
    }

    /// See [`Keyspace::cursor_tag`].
    pub fn cursor_tag(self) -> u32 {
        self.source.cursor_tag()
    }

    pub fn count(self, database: u8) -> u64 {
        let unloaded_count = self.source.key_counts(database).keys - self.scratch.loaded_counts[usize::from(database)];
        unloaded_count + self.scratch.keyspace.key_counts(database).keys
    }

    /// Like [`Keyspace::scan_database`]. Only the source's keys count towards `count`.
    pub fn scan(
        self,
        database: u8,
        cursor: ScanCursor,
        count: usize,
        visit: &mut dyn FnMut(&[u8], Entry<'_>),
    ) -> ScanCursor {
        let Self { source, scratch, is_at_home } = self;
        let is_read = |key_slot| !is_at_home || key_slot == KeySlot::HOME;
        let next = if scratch.has_all {
            scratch.keyspace.scan_database(database, cursor, is_read, count, visit)
        } else {
            let next = source.scan_database(database, cursor, is_read, count, &mut |key, entry| {
                if !scratch.holds_hash(entry.bucket().key_slot, entry.record().hash) {
                    visit(key, entry);
                }
            });
            // Other requests of the entry may have written spread keys.
            scratch.keyspace.scan_between(database, [cursor, next], &mut |key, entry| {
                if is_read(entry.bucket().key_slot) {
                    visit(key, entry);
                }
            });
            next
        };
        // The home key slot is the first, so a cursor in any other lies behind it.
        if is_at_home && next.0 >= ScanCursor::at(KeySlot::HOME.index() + 1, 0).0 {
            ScanCursor::default()
        } else {
            next
        }
    }

    /// Like [`Keyspace::random_key_of`].
    pub fn random(self, database: u8, seed: u64, time: Time) -> Option<Bytes> {
        let Self { source, scratch, .. } = self;
        let mut dice = Dice::new(seed);
        let count = Some(self.count(database) as usize).filter(|count| *count > 0)?;
        let drawn = if dice.below(count) < scratch.keyspace.key_counts(database).keys as usize {
            scratch.keyspace.random_key_of(database, dice.roll(), time)
        } else {
            let draws = (0..DRAW_COUNT_MAX).map_while(|_| source.random_key_of(database, dice.roll(), time));
            draws.into_iter().find(|key| !scratch.holds(key))
        };
        let middle = ScanCursor::at(dice.below(KEY_SLOT_COUNT), 0);
        drawn.or_else(|| {
            [middle, ScanCursor::default()].into_iter().find_map(|from| self.first_from(database, from, time))
        })
    }

    fn first_from(self, database: u8, mut cursor: ScanCursor, time: Time) -> Option<Bytes> {
        let mut found = None;
        loop {
            cursor = self.scan(database, cursor, SEARCHED_AT_ONCE, &mut |_, entry| {
                if found.is_none() && !entry.is_gone_at(time.stamp.max(time.clock)) {
                    found = Some(entry.shared_key());
                }
            });
            if found.is_some() || cursor == ScanCursor::default() {
                return found;
            }
        }
    }
}
