//! The stubs that writers have saved for a capture, kept until their scans pass them.
//!
//! The sweep writes strings in the order of the scans, so a scan reads dozens of neighbours at once. Writers save their
//! records in any order, and a few wide MSETs or DELs make them do so in all buckets. Reading those strings one by one
//! would take the capture so long that most keys would be saved. A stub is small, so it can wait for its neighbours.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use kvorum_protocol::slot::KeySlot;

use crate::cold::Place;
use crate::storage::Record;

/// A longer string is worth a read of its own, and would keep much of the spill disk.
const STRING_BYTES_MAX: usize = 16 << 10;
/// So many stubs may wait, which take about 4 MiB, or this part of all stubs if that is more.
const COUNT_MAX: u64 = 32 << 10;
const COLD_PART: u64 = 32;
/// What the map takes for each stub.
const PLACE_BYTES: usize = 48;
/// Each step of a scan looks at the segments of so many stubs.
const LOOKS_PER_STEP: usize = 64;

/// A key slot and a database.
type ScanKey = (KeySlot, u8);

#[derive(Debug, Default)]
pub(super) struct SavedStubs {
    /// By scan and hash.
    stubs: BTreeMap<(ScanKey, u32), Record>,
    count_max: u64,
    pub bytes: usize,
    /// The last stub whose segment was looked at.
    looked_at: Option<(ScanKey, u32)>,
}

impl SavedStubs {
    pub fn new(cold_key_count: u64) -> Self {
        Self { count_max: COUNT_MAX.max(cold_key_count / COLD_PART), ..Self::default() }
    }

    /// False if the record has to be written out ahead of its scan.
    pub fn try_keep(&mut self, scan: ScanKey, record: &Record) -> bool {
        let keeps = record.place().is_some_and(|place| place.bytes().len() <= STRING_BYTES_MAX)
            && (self.stubs.len() as u64) < self.count_max
            && !self.stubs.contains_key(&(scan, record.hash));
        if keeps {
            self.bytes += bytes_of(record);
            self.stubs.insert((scan, record.hash), record.clone());
        }
        keeps
    }

    /// The stubs with these hashes, which the scan has just passed.
    pub fn take_passed(&mut self, scan: ScanKey, hashes: &BTreeSet<u32>) -> Vec<Record> {
        hashes.iter().filter_map(|hash| self.take((scan, *hash))).collect()
    }

    /// Some of the stubs in segments that compaction is emptying. § A stub keeps its segment open, so during a long
    /// capture compaction would otherwise free nothing.
    pub fn take_obstacles(&mut self) -> Vec<(ScanKey, Record)> {
        let after = self.looked_at.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut obstacles = Vec::new();
        for (address, stub) in self.stubs.range((after, Bound::Unbounded)).take(LOOKS_PER_STEP) {
            self.looked_at = Some(*address);
            obstacles.extend(stub.place().is_some_and(Place::is_emptying).then_some(*address));
        }
        obstacles.into_iter().filter_map(|address| Some((address.0, self.take(address)?))).collect()
    }

    fn take(&mut self, address: (ScanKey, u32)) -> Option<Record> {
        self.stubs.remove(&address).inspect(|stub| self.bytes -= bytes_of(stub))
    }
}

fn bytes_of(stub: &Record) -> usize {
    PLACE_BYTES + stub.memory_bytes().saturating_sub(stub.saved_bytes() as usize)
}
