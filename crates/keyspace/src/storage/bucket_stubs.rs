//! A bucket's part in spilling: it counts its stubs, and exchanges a record for another form of the same string.

use std::sync::Arc;

use bytes::BytesMut;

use crate::cold::SPILLED_BYTES_MIN;
use crate::storage::bucket::{Bucket, RecordIndex};
use crate::storage::record::Record;

impl Bucket {
    /// § The key's content stays, so snapshots, moves and indexes need not hear of this.
    pub(crate) fn replace_form(&mut self, index: RecordIndex, new: Record) {
        self.count_cold(index, u64::wrapping_sub);
        self.size.add(&new);
        let table = Arc::make_mut(&mut self.tables[index.table].table);
        self.size.subtract(&std::mem::replace(&mut table.records_to_relocate()[index.record], new));
        self.count_cold(index, u64::wrapping_add);
    }

    /// For a detached bucket: copies the strings that could spill into one allocation, and lets go of the keyspace's.
    /// Separate copies would land in the gaps of the same pages.
    #[doc(hidden)]
    pub fn gather_strings(&mut self) {
        let mut indices = Vec::new();
        for (table, reference) in self.tables.iter().enumerate() {
            indices.extend((0..reference.table.records().len()).map(|record| RecordIndex { table, record }));
        }
        indices.retain(|index| self.record(*index).can_spill(SPILLED_BYTES_MIN));
        let mut buffer = BytesMut::zeroed(indices.iter().map(|index| self.record(*index).value_len()).sum());
        for index in indices {
            let record = self.record(index);
            let mut copy = buffer.split_to(record.value_len());
            record.value().read_at(0, &mut copy);
            let gathered = record.sharing(copy.freeze());
            self.replace_form(index, gathered);
        }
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
