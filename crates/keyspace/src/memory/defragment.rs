//! A pass over a keyspace that packs its allocations into fewer pages, in short steps. `relocation.rs` decides what
//! moves.
//!
//! § A pass changes addresses and nothing else: no position, no counter, no access mark, nothing that is replicated.
//! Keys that are written during a pass may be visited twice or not at all.

use crate::locked::LOCK_POLL;
use crate::memory::relocation::{Relocation, STEP_BYTES, span_of};
use crate::storage::{Bucket, INDEXED};
use crate::store::Keyspace;
use crate::terms::SlotState;

/// The position at which a pass continues.
#[derive(Debug, Clone, Copy, Default)]
pub struct DefragmentCursor {
    key_slot: usize,
    database: u8,
    hash: u32,
    /// How many records with this hash are done.
    done: usize,
    element: ElementCursor,
}

/// The position at which a pass continues within a large collection.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ElementCursor {
    pub part: usize,
    pub rank: usize,
}

impl Keyspace {
    /// Takes one step, which lasts a fraction of a millisecond. Returns false when the pass is over. Call this on the
    /// thread that applies ops, because the allocator offers the free blocks of a page only to the thread that owns the
    /// page.
    pub fn defragment(&self, cursor: &mut DefragmentCursor, relocation: &mut Relocation) -> bool {
        relocation.begin_step();
        while let Some((key_slot, cell)) = self.cells.first_from(cursor.key_slot) {
            if key_slot > cursor.key_slot {
                *cursor = DefragmentCursor::at(key_slot, 0, 0);
            }
            // § A long read or write on another thread must not hold up this worker.
            let Some(mut bucket) = cell.bucket.try_write_for(LOCK_POLL) else { return true };
            let mut is_done = true;
            bucket.for_each_database(|database| {
                if is_done && database.database >= cursor.database {
                    if database.database > cursor.database {
                        *cursor = DefragmentCursor::at(cursor.key_slot, database.database, 0);
                    }
                    is_done = database.defragment(cursor, relocation);
                }
            });
            if is_done {
                *cursor = DefragmentCursor::at(cursor.key_slot + 1, 0, 0);
            }
            relocation.count_look();
            if relocation.is_step_over() {
                return true;
            }
        }
        false
    }
}

impl DefragmentCursor {
    fn at(key_slot: usize, database: u8, hash: u32) -> Self {
        Self { key_slot, database, hash, ..Self::default() }
    }
}

impl Bucket {
    /// Continues in this database until the step is over. Returns true if the database is done.
    fn defragment(&mut self, cursor: &mut DefragmentCursor, relocation: &mut Relocation) -> bool {
        if (cursor.hash, cursor.done) == (0, 0) {
            self.relocate_bookkeeping(relocation);
        }
        let first = self.table_of(cursor.hash);
        let is_indexed = *self.hooks.get_mut() & INDEXED != 0 && self.state == SlotState::Owned;
        let marks = is_indexed.then_some(&self.context.index_marks);
        for reference in &mut self.tables[first..] {
            if let Some(words) = reference.cache.allocation() {
                relocation.relocate_box(words);
            }
            // A sub-table that an export shares is skipped.
            let Some(table) = relocation.relocate_arc(&mut reference.table) else { continue };
            let start = table.records().partition_point(|record| record.hash < cursor.hash);
            let same_hash = table.records()[start..].iter().take_while(|record| record.hash == cursor.hash);
            let start = start + same_hash.take(cursor.done).count();
            let records = table.records_to_relocate();
            if start == 0 {
                relocation.relocate_vec(records);
            }
            for record in &mut records[start..] {
                if record.hash != cursor.hash {
                    *cursor = DefragmentCursor::at(cursor.key_slot, cursor.database, record.hash);
                }
                let marks = marks.filter(|_| record.memory_bytes() <= STEP_BYTES);
                // The key is checked last: most records do not move, and loading all their keys from memory would take
                // most of the pass's time.
                relocation.is_at_document =
                    marks.is_some_and(|marks| record.can_be_shared() && marks.covers(record.key()));
                let moved_bytes = relocation.moved_bytes();
                let is_done = record.relocate(relocation, &mut cursor.element);
                if let Some(marks) = marks.filter(|_| relocation.moved_bytes() > moved_bytes) {
                    marks.mark_dirty(record, self.key_slot);
                }
                if !is_done {
                    return false;
                }
                cursor.done += 1;
                cursor.element = ElementCursor::default();
                if relocation.is_step_over() {
                    return false;
                }
            }
        }
        true
    }

    /// Moves what the bucket allocates besides its sub-tables. § These allocations are small, but a snapshot is loaded
    /// bucket by bucket, so each lies among its own bucket's records. They would keep up to 16384 pages resident after
    /// those records have gone.
    fn relocate_bookkeeping(&mut self, relocation: &mut Relocation) {
        if self.tables.spilled() {
            relocation.relocate(&mut self.tables, |tables| span_of(&tables[..]), |tables| tables.drain(..).collect());
        }
        if let Some(sizes) = &mut self.cold {
            relocation.relocate_box(sizes);
        }
        if let Some(cache) = &mut self.cache {
            relocation.relocate_box(cache);
        }
        if let Some(others) = &mut self.others {
            relocation.relocate_box(others);
            relocation.relocate_vec(others);
        }
        self.relocate_series_list(relocation);
    }
}

#[cfg(test)]
#[path = "defragment_tests.rs"]
mod tests;
