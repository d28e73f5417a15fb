//! A bucket's part in spilling: it exchanges a record for another form of the same string.

use std::sync::Arc;

use crate::storage::bucket::{Bucket, RecordIndex};
use crate::storage::record::Record;

impl Bucket {
    /// § The key's content stays, so snapshots, moves and indexes need not hear of this.
    pub(crate) fn replace_form(&mut self, index: RecordIndex, new: Record) {
        debug_assert!(self.record(index).key() == new.key(), "a swap replaces the record of another key");
        let uncounted = self.count_changing(index);
        self.size.add(&new);
        let table = Arc::make_mut(&mut self.tables[index.table].table);
        self.size.subtract(&std::mem::replace(&mut table.records_to_relocate()[index.record], new));
        self.count_changed(index, uncounted);
    }
}
