//! Reads the cold strings of a snapshot or backup in batches, behind the reads of clients.
//!
//! The strings go into private copies of the sub-tables, so nothing in the keyspace becomes hot.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::cold::{FETCHED_BYTES_AT_ONCE, Fetch, Urgency};
use crate::storage::{Record, SubTable};
use crate::transfer::capture::Origin;
use crate::transfer::export::BucketExport;

/// Writers copy the sub-tables that waiting exports share, so only so many keys wait.
const KEYS_AHEAD_MAX: usize = 4096;

/// Exports without stubs, in their order.
#[derive(Debug, Default)]
pub struct ReadAhead {
    hot: VecDeque<BucketExport>,
    /// The rest of an export that was too large for one batch.
    parts: VecDeque<BucketExport>,
}

impl ReadAhead {
    /// Blocks.
    pub fn next_of(&mut self, source: &mut dyn Iterator<Item = BucketExport>) -> Option<BucketExport> {
        if self.hot.is_empty() {
            self.read_batch(source);
        }
        self.hot.pop_front()
    }

    pub fn is_empty(&self) -> bool {
        self.hot.is_empty() && self.parts.is_empty()
    }

    fn read_batch(&mut self, source: &mut dyn Iterator<Item = BucketExport>) {
        let mut bytes = 0;
        let mut key_count = 0;
        while let Some(export) = self.parts.pop_front().or_else(|| source.next()) {
            let own_bytes: usize = export.records().map(|(_, record)| cold_bytes(record)).sum();
            if own_bytes > 2 * FETCHED_BYTES_AT_ONCE {
                self.parts = parts_of(&export);
                continue;
            }
            (bytes, key_count) = (bytes + own_bytes, key_count + export.key_count() + 1);
            self.hot.push_back(export);
            if bytes == 0 {
                return;
            } else if bytes >= FETCHED_BYTES_AT_ONCE || key_count >= KEYS_AHEAD_MAX {
                break;
            }
        }
        let places = self.hot.iter().flat_map(BucketExport::records).filter_map(|(_, record)| record.place());
        let mut values = Fetch::begin(places.cloned().collect(), Urgency::Background).wait().into_iter();
        let mut hot = |record: &Record| match record.place() {
            Some(_) => record.warmed(values.next().expect("each stub has a value")),
            None => record.clone(),
        };
        for table in self.hot.iter_mut().flat_map(|export| &mut export.databases).flat_map(|(_, tables)| tables) {
            *table = Arc::new(SubTable::of_records(table.records().iter().map(&mut hot).collect()));
        }
    }
}

fn cold_bytes(record: &Record) -> usize {
    record.place().map_or(0, |place| place.bytes().len())
}

/// Each part is at most a batch and one more string.
fn parts_of(export: &BucketExport) -> VecDeque<BucketExport> {
    let key_slot = export.key_slot();
    let position = export.position();
    let state = export.state();
    let mut parts = VecDeque::new();
    let mut rest = export.records().peekable();
    while let Some((database, _)) = rest.peek().copied() {
        let mut records = Vec::new();
        let mut bytes = 0;
        while let Some((_, record)) = rest.next_if(|(own, _)| *own == database && bytes < FETCHED_BYTES_AT_ONCE) {
            bytes += cold_bytes(record);
            records.push(record.clone());
        }
        let origin = Origin { key_slot, database, position, state };
        let table = SubTable::of_records(records);
        parts.push_back(BucketExport::of_part(origin, export.member_hasher(), Some(Arc::new(table))));
    }
    parts
}
