//! What a bucket counts only for some features: its cold strings, and its cache keys. Hot path.
//!
//! Every change of a record calls the functions here. They cost one untaken branch while no such feature is on.

use std::sync::atomic::Ordering::Relaxed;

use crate::storage::bucket::{Bucket, RecordIndex};

/// Whether a record enters the counts or leaves them.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Sign {
    Plus,
    Minus,
}

/// A record that has left the counts while it changes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Uncounted {
    was_persistent_set: bool,
}

impl Bucket {
    /// § To be called before an existing record changes. The result is for [`Self::count_changed`].
    #[inline]
    pub(super) fn count_changing(&mut self, index: RecordIndex) -> Uncounted {
        if !self.has_side_counts() {
            return Uncounted { was_persistent_set: false };
        }
        self.count_aside(index, Sign::Minus);
        Uncounted { was_persistent_set: self.record(index).is_persistent_set() }
    }

    /// § To be called after the change. A new type or expiry can move the key into the cache or out of it.
    #[inline]
    pub(super) fn count_changed(&mut self, index: RecordIndex, before: Uncounted) {
        if self.has_side_counts() {
            if self.record(index).is_persistent_set() != before.was_persistent_set {
                self.classify(index);
            }
            self.count_aside(index, Sign::Plus);
        }
    }

    /// To be called once the record is in its sub-table. Returns whether `evict-only` protects the key.
    #[inline]
    pub(super) fn count_inserted(&mut self, index: RecordIndex) -> bool {
        self.has_side_counts() && {
            self.tables[index.table].cache.insert(index.record);
            let is_protected = self.classify(index);
            self.count_aside(index, Sign::Plus);
            is_protected
        }
    }

    /// To be called while the record is still in its sub-table.
    #[inline]
    pub(super) fn count_removed(&mut self, index: RecordIndex) {
        if self.has_side_counts() {
            self.count_aside(index, Sign::Minus);
            self.tables[index.table].cache.remove(index.record);
        }
    }

    #[inline]
    pub(crate) fn has_side_counts(&self) -> bool {
        self.context.has_side_counts.load(Relaxed)
    }

    #[inline(never)]
    fn count_aside(&mut self, index: RecordIndex, sign: Sign) {
        if self.context.cold.spills() {
            let size = self.context.cold.size_of(self.record(index));
            let sizes = self.cold.get_or_insert_default();
            sizes.now = match sign {
                Sign::Plus => sizes.now.combine(size, u64::wrapping_add),
                Sign::Minus => sizes.now.combine(size, u64::wrapping_sub),
            };
        }
        if self.tables[index.table].cache.get(index.record) {
            self.count_cache_key(index, sign);
        }
    }
}
