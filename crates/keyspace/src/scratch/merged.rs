//! All keys as an evaluation sees them, for KEYS, SCAN, DBSIZE and RANDOMKEY.
//!
//! These read the source, skip the keys that the scratch copy holds, and add its versions. Sharing the source's
//! sub-tables instead would make each later write copy one, so that deleting a few keys copies all of them. Both
//! keyspaces order their keys by the same hash, so a cursor is that of the source.

use bytes::Bytes;
use kvorum_protocol::slot::KEY_SLOT_COUNT;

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
}

impl Scratch {
    #[doc(hidden)]
    pub fn merged_with<'a>(&'a self, source: &'a Keyspace) -> MergedKeys<'a> {
        MergedKeys { source, scratch: self }
    }
}

impl MergedKeys<'_> {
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
        let Self { source, scratch } = self;
        if scratch.has_all {
            return scratch.keyspace.scan_database(database, cursor, |_| true, count, visit);
        }
        let next = source.scan_database(database, cursor, |_| true, count, &mut |key, entry| {
            if !scratch.holds_hash(entry.bucket().key_slot, entry.record().hash) {
                visit(key, entry);
            }
        });
        scratch.keyspace.scan_between(database, [cursor, next], visit);
        next
    }

    /// Like [`Keyspace::random_key_of`].
    pub fn random(self, database: u8, seed: u64, time: Time) -> Option<Bytes> {
        let (Self { source, scratch }, mut dice) = (self, Dice::new(seed));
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
                if found.is_none() && entry.record().gone_at().is_none_or(|at| at > time.stamp.max(time.clock)) {
                    found = Some(entry.shared_key());
                }
            });
            if found.is_some() || cursor == ScanCursor::default() {
                return found;
            }
        }
    }
}
