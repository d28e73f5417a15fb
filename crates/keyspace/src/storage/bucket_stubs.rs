//! A bucket's part in spilling: it counts its stubs, and exchanges a record for another form of the same string.

use std::sync::Arc;

use crate::storage::bucket::{Bucket, RecordIndex};
use crate::storage::record::Record;

impl Bucket {
    /// § The key's content stays, so snapshots, moves and indexes need not hear of this.
    pub(crate) fn replace_form(&mut self, index: RecordIndex, new: Record) {
        debug_assert!(self.record(index).key() == new.key(), "a swap replaces the record of another key");
        self.count_cold(index, u64::wrapping_sub);
        self.size.add(&new);
        let table = Arc::make_mut(&mut self.tables[index.table].table);
        self.size.subtract(&std::mem::replace(&mut table.records_to_relocate()[index.record], new));
        self.count_cold(index, u64::wrapping_add);
    }

    /// Adds the record to the bucket's cold size, or subtracts it. Hot path.
    #[inline]
    pub(super) fn count_cold(&mut self, index: RecordIndex, operator: fn(u64, u64) -> u64) {
        if self.context.cold.spills() {
            self.count_while_spilling(index, operator);
        }
    }

    #[inline(never)]
    fn count_while_spilling(&mut self, index: RecordIndex, operator: fn(u64, u64) -> u64) {
        let size = self.context.cold.size_of(self.record(index));
        let sizes = self.cold.get_or_insert_default();
        sizes.now = sizes.now.combine(size, operator);
    }
}
