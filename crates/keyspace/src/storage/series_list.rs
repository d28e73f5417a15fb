//! The time series of a bucket, so that a query by labels visits no other keys.
//!
//! The list holds the key hash of each series, and a [`Signature`] of its labels that the first query computes. A query
//! opens only the series whose signatures can match. A bucket without series has no list, and adding a sample does not
//! touch the list. The list is not replicated: it follows from the records, under the bucket's lock.
//!
//! § Only [`Bucket::walk_series`] reads labels. A staged series can be half spliced, and reading it could panic.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use crate::entry::Entry;
use crate::memory::{Relocation, span_of};
use crate::murmur::murmur_hash_64a;
use crate::shape::ValueType;
use crate::storage::bucket::Bucket;
use crate::storage::record::Record;
use crate::types::time_series::TimeSeries;

/// One step of a walk visits so many key hashes, which bounds the time for which it holds the bucket's lock.
const STEP_COUNT_MAX: usize = 256;
/// A longer list stays where it is, because it would be copied at once under the bucket's lock.
const RELOCATED_COUNT_MAX: usize = 4096;
const BITS_PER_LABEL: u32 = 3;

/// Series whose keys have the same hash share an entry.
pub(crate) type SeriesList = BTreeMap<u32, OnceLock<Signature>>;

/// A Bloom filter of labels with their values. With ten labels, about one test in a hundred is a false positive.
#[derive(Debug, Clone, Copy, Default)]
pub struct Signature([u64; 2]);

impl Signature {
    pub fn of_label(name: &[u8], value: &[u8]) -> Self {
        let hash = murmur_hash_64a(value, murmur_hash_64a(name, 0));
        let mut words = [0; 2];
        for bit in (0..BITS_PER_LABEL).map(|index| (hash >> (7 * index)) % 128) {
            words[bit as usize / 64] |= 1 << (bit % 64);
        }
        Self(words)
    }

    pub fn may_contain(self, label: Self) -> bool {
        self.union(label).0 == self.0
    }

    fn union(self, other: Self) -> Self {
        Self([self.0[0] | other.0[0], self.0[1] | other.0[1]])
    }
}

impl Record {
    #[inline]
    pub(super) fn is_time_series(&self) -> bool {
        self.big_collection().is_some_and(|collection| collection.value_type() == ValueType::TimeSeries)
    }
}

impl Bucket {
    pub(crate) fn has_series(&self) -> bool {
        self.series.is_some()
    }

    /// A clone of the key's time series, due or not.
    pub(crate) fn stored_series(&self, key: &[u8]) -> Option<TimeSeries> {
        TimeSeries::of_entry(Entry::new(self.record(self.find(self.hash(key), key).ok()?), self))
    }

    /// § To be called when the labels of an existing series are changed in place.
    pub fn note_new_labels(&mut self, key: &[u8]) {
        self.relist(self.hash(key));
    }

    /// Takes one step through the series, due or not, from the key hash `from` on. `visit` sees those whose signatures
    /// `is_candidate` accepts. Returns where the next step begins. § The bucket must be owned.
    pub fn walk_series(
        &self,
        from: u32,
        is_candidate: impl Fn(Signature) -> bool,
        mut visit: impl FnMut(Entry<'_>),
    ) -> Option<u32> {
        let mut listed = self.series.as_ref()?.range(from..);
        for (hash, signature) in listed.by_ref().take(STEP_COUNT_MAX) {
            if is_candidate(*signature.get_or_init(|| self.signature_at(*hash))) {
                self.series_at(*hash).for_each(|record| visit(Entry::new(record, self)));
            }
        }
        listed.next().map(|(hash, _)| *hash)
    }

    /// Moves the list for a defragmentation pass. The page of its first node decides for all of its nodes.
    pub(crate) fn relocate_series_list(&mut self, relocation: &mut Relocation) {
        let Some(list) = &mut self.series else { return };
        relocation.relocate_box(list);
        if list.len() <= RELOCATED_COUNT_MAX {
            let span = |list: &SeriesList| span_of(list.values().next().expect("a bucket has no empty list"));
            relocation.relocate(&mut **list, span, |list| list.clone());
        }
    }

    /// § To be called after a series with this key hash was inserted, replaced or removed.
    #[cold]
    pub(super) fn relist(&mut self, hash: u32) {
        if self.series_at(hash).next().is_some() {
            self.series.get_or_insert_default().insert(hash, OnceLock::new());
        } else if let Some(list) = &mut self.series {
            list.remove(&hash);
            self.series.take_if(|list| list.is_empty());
        }
    }

    fn series_at(&self, hash: u32) -> impl Iterator<Item = &Record> {
        let table = self.table_of(hash);
        let onwards = self.tables.get(table).map_or(&[][..], |reference| {
            &reference.table.records()[reference.table.lower_bound(self.range(table), hash)..]
        });
        onwards.iter().take_while(move |record| record.hash == hash).filter(|record| record.is_time_series())
    }

    fn signature_at(&self, hash: u32) -> Signature {
        let all = self.series_at(hash).filter_map(|record| TimeSeries::of_entry(Entry::new(record, self)));
        all.fold(Signature::default(), |signature, series| {
            series.labels().map(|(name, value)| Signature::of_label(name, value)).fold(signature, Signature::union)
        })
    }
}
