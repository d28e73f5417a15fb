//! Capturing a keyspace for a snapshot while ops are being applied.
//!
//! § A snapshot shows each bucket exactly as of one position. A small bucket is exported in one step. A large one is
//! read in steps behind a hash cursor, since an export of the whole would make writers copy all of it. Before a writer
//! first changes a hash at or above the cursor, it saves the records with that hash, possibly none, and the cursor
//! later skips that hash. Pieces may be imported in any order, so saved records are written out, and freed, ahead of
//! the rest. Only stubs wait for the cursor (`capture/saved_stubs.rs`).
//!
//! § Replay skips an op by its buckets' positions. An op whose effect on one bucket depends on another cannot be
//! replayed if the snapshot has one of them from before it and the other from after it. So if a snapshot has begun any
//! bucket of such an op, it begins the others before the op changes them.

mod saved_stubs;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_runtime::meter;
use kvorum_runtime::planted::{self, Bug};
use parking_lot::Mutex;

use self::saved_stubs::SavedStubs;
use crate::storage::{Bucket, Record, SCANNED, SubTable};
use crate::store::Keyspace;
use crate::terms::{Position, SlotState};
use crate::transfer::export::BucketExport;

/// A step ends with the record that reaches this many bytes.
const STEP_BYTES: usize = 256 << 10;
/// With more bytes of saved records, the snapshot should not rest.
const SAVED_BYTES_MAX: usize = 1 << 20;

/// The snapshots that are being built. Its lock is taken after the buckets' locks.
#[derive(Debug, Default)]
pub struct Captures(Mutex<BTreeMap<u64, Progress>>);

/// Yields every key once, in exports of parts of buckets. Dropping it forgets what it has captured.
#[derive(Debug)]
pub struct SnapshotCapture<'a> {
    keyspace: &'a Keyspace,
    id: u64,
}

/// A capture that borrows nothing. § It goes on saving records until it is resumed and dropped.
#[derive(Debug)]
pub struct ParkedCapture(u64);

#[derive(Debug, Default)]
struct Progress {
    /// The buckets below this key slot have had their turn to begin.
    next: u16,
    /// By key slot and database. A bucket that has begun before its turn always has one for database 0.
    scans: BTreeMap<(KeySlot, u8), Scan>,
    saved: VecDeque<(Origin, Record)>,
    saved_bytes: usize,
    stubs: SavedStubs,
    /// The sum of the scans' `table_bytes`.
    table_bytes: u64,
    /// Apply waits for a saved record to be released, so the saved records come next however few they are.
    is_awaited: bool,
}

/// A database of a bucket, as of the position at which its capture began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Origin {
    pub key_slot: KeySlot,
    pub database: u8,
    pub position: Position,
    pub state: SlotState,
}

#[derive(Debug)]
struct Scan {
    origin: Origin,
    /// Records with a lower hash have been captured.
    cursor: u32,
    /// Hashes at or above the cursor whose records have been saved.
    changed: BTreeSet<u32>,
    /// The remaining tables that have records, once the database has been emptied or swapped. Until then they are
    /// read from the bucket.
    tables: Option<VecDeque<Arc<SubTable>>>,
    /// The database's size when it handed over `tables`, which the keyspace no longer counts.
    table_bytes: u64,
}

/// What a scan has passed in one step.
struct Step {
    origin: Origin,
    records: Option<(Arc<SubTable>, Range<usize>)>,
    changed: BTreeSet<u32>,
}

impl Keyspace {
    pub fn begin_snapshot(&self) -> SnapshotCapture<'_> {
        let mut builds = self.context.captures.0.lock();
        let id = builds.last_key_value().map_or(0, |(id, _)| id + 1);
        builds.insert(id, Progress { stubs: SavedStubs::new(self.cold_size().keys), ..Progress::default() });
        SnapshotCapture { keyspace: self, id }
    }

    pub fn resume_capture(&self, parked: ParkedCapture) -> SnapshotCapture<'_> {
        SnapshotCapture { keyspace: self, id: parked.0 }
    }

    /// A capture of all buckets as they are now. No op may be applied during this call.
    pub fn begin_snapshot_of_now(&self) -> SnapshotCapture<'_> {
        self.begin_now(&|bucket| bucket.position != Position::default() || bucket.state != SlotState::Absent)
    }

    /// Like [`Self::begin_snapshot_of_now`], for only the keys of `slots`.
    pub fn begin_capture_of_keys(&self, slots: SlotSet) -> SnapshotCapture<'_> {
        self.begin_now(&|bucket| slots.contains(bucket.key_slot.slot()) && !bucket.databases().all(Bucket::is_empty))
    }

    /// Scans of all buckets take megabytes, and most buckets may belong to other groups.
    fn begin_now(&self, is_wanted: &dyn Fn(&Bucket) -> bool) -> SnapshotCapture<'_> {
        let capture = self.begin_snapshot();
        for key_slot in KeySlot::all() {
            self.read(key_slot, |bucket| {
                capture.progress(|progress| {
                    if is_wanted(bucket) {
                        progress.begin(bucket);
                    }
                    progress.next += 1;
                });
            });
        }
        capture
    }
}

impl Captures {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Has every capture save the records with this hash now, and yield them next. § None takes them again afterwards.
    pub(crate) fn save_now(&self, outer: &Bucket, database: u8, hash: u32) {
        self.0.lock().values_mut().for_each(|progress| progress.begin(outer));
        outer.database(database).into_iter().for_each(|bucket| bucket.save_records(hash));
        self.0.lock().values_mut().for_each(|progress| progress.is_awaited = !progress.saved.is_empty());
    }

    /// To be called with the write locks of all the op's buckets, before its first change.
    pub(crate) fn before_joint_change<'a>(&self, buckets: impl Iterator<Item = &'a Bucket> + Clone) {
        for progress in self.0.lock().values_mut() {
            if buckets.clone().any(|bucket| progress.has_begun(bucket)) && !planted::is(Bug::JointOpSkipsCapture) {
                // The scans belong to the capture, which begins each bucket only once.
                meter::set_aside(|| buckets.clone().for_each(|bucket| progress.begin(bucket)));
            }
        }
    }
}

impl Bucket {
    /// § To be called before this database's tables are dropped or swapped.
    #[inline]
    pub(crate) fn before_losing_tables(&mut self) {
        if *self.hooks.get_mut() & SCANNED != 0 {
            // The capture reserves the tables as a part of its `kept_bytes`.
            meter::set_aside(|| self.hand_over_tables());
        }
    }

    /// § To be called before a record with this hash is inserted, changed or removed in a scanned database.
    #[cold]
    pub(crate) fn save_records(&self, hash: u32) {
        let mut is_scanned = false;
        for Progress { scans, saved, saved_bytes, stubs, .. } in self.context.captures.0.lock().values_mut() {
            let Some(scan) = scans.get_mut(&(self.key_slot, self.database)).filter(|scan| scan.tables.is_none()) else {
                continue;
            };
            is_scanned = true;
            if hash >= scan.cursor && scan.changed.insert(hash) {
                let key = (self.key_slot, self.database);
                for record in self.records_with(hash).iter().filter(|record| !stubs.try_keep(key, record)) {
                    *saved_bytes += record.memory_bytes();
                    saved.push_back((scan.origin, record.clone()));
                }
            }
        }
        if !is_scanned {
            self.hooks.fetch_and(!SCANNED, Relaxed);
        }
    }

    #[cold]
    fn hand_over_tables(&self) {
        for progress in self.context.captures.0.lock().values_mut() {
            if let Some(scan) = progress.scans.get_mut(&(self.key_slot, self.database))
                && scan.tables.is_none()
            {
                let remaining = self.tables[self.table_of(scan.cursor)..].iter().map(|reference| &reference.table);
                scan.tables = Some(remaining.filter(|table| !table.is_empty()).cloned().collect());
                scan.table_bytes = self.size.bytes;
                progress.table_bytes += scan.table_bytes;
            }
        }
        self.hooks.fetch_and(!SCANNED, Relaxed);
    }
}

impl SnapshotCapture<'_> {
    /// Whether memory that writers have replaced is piling up until it is written.
    pub fn is_urgent(&self) -> bool {
        self.kept_bytes() > SAVED_BYTES_MAX as u64 || self.progress(|progress| progress.is_awaited)
    }

    /// An upper bound on the memory that only this capture keeps alive.
    pub fn kept_bytes(&self) -> u64 {
        self.progress(|progress| (progress.saved_bytes + progress.stubs.bytes) as u64 + progress.table_bytes)
    }

    pub fn park(self) -> ParkedCapture {
        ParkedCapture(std::mem::ManuallyDrop::new(self).id)
    }

    fn progress<R>(&self, use_it: impl FnOnce(&mut Progress) -> R) -> R {
        let mut builds = self.keyspace.context.captures.0.lock();
        use_it(builds.get_mut(&self.id).expect("only dropping the capture removes its progress"))
    }

    fn export(&self, origin: Origin, table: Option<Arc<SubTable>>) -> BucketExport {
        BucketExport::of_part(origin, self.keyspace.context.member_hasher, table)
    }

    /// Exports a small bucket whole, or else begins to scan it.
    fn take_turn(&self, key_slot: KeySlot) -> Option<BucketExport> {
        self.keyspace.read(key_slot, |bucket| {
            let is_small = bucket.databases().map(|database| database.size.bytes).sum::<u64>() <= STEP_BYTES as u64;
            self.progress(|progress| {
                debug_assert_eq!(progress.next, key_slot.get(), "a bucket is captured out of turn");
                let whole = (is_small && !progress.has_begun(bucket)).then(|| BucketExport::of(bucket));
                if whole.is_none() {
                    progress.begin(bucket);
                }
                progress.next += 1;
                whole
            })
        })
    }

    fn advance(&self, key: (KeySlot, u8)) -> BucketExport {
        let (Step { origin, records, changed }, mut stubs) = self.keyspace.read(key.0, |bucket| {
            self.progress(|progress| {
                let (step, is_done) = progress.scans.get_mut(&key).expect("only this call ends a scan").step(bucket);
                if is_done {
                    progress.table_bytes -= progress.scans.remove(&key).map_or(0, |scan| scan.table_bytes);
                    debug_assert!(
                        !progress.scans.is_empty() || progress.table_bytes == 0,
                        "ended scans still count bytes"
                    );
                }
                let stubs = progress.stubs.take_passed(key, &step.changed);
                for (scan, stub) in progress.stubs.take_obstacles() {
                    progress.saved_bytes += stub.memory_bytes();
                    progress.saved.push_back((progress.scans[&scan].origin, stub));
                }
                (step, stubs)
            })
        });
        let table = match records {
            Some((table, range)) if changed.is_empty() && range.len() == table.len() => Some(table),
            None if stubs.is_empty() => None,
            Some(_) | None => {
                let passed = records.iter().flat_map(|(table, range)| &table.records()[range.clone()]);
                stubs.extend(passed.filter(|record| !changed.contains(&record.hash)).cloned());
                stubs.sort_by_key(|record| record.hash);
                Some(Arc::new(SubTable::of_records(stubs)))
            }
        };
        self.export(origin, table)
    }
}

impl Iterator for SnapshotCapture<'_> {
    type Item = BucketExport;

    fn next(&mut self) -> Option<BucketExport> {
        loop {
            let (next, scan, are_saved_due) = self.progress(|progress| {
                let scan = progress.scans.keys().next().copied().filter(|(key_slot, _)| key_slot.get() < progress.next);
                // § The snapshot ends when no saved record is left, so only existing records may be due.
                let is_due = progress.saved_bytes >= STEP_BYTES || progress.is_awaited;
                (KeySlot::new(progress.next), scan, is_due && !progress.saved.is_empty())
            });
            match (scan, next) {
                (Some(key), _) if !are_saved_due => return Some(self.advance(key)),
                (None, Some(key_slot)) if !are_saved_due => {
                    if let Some(whole) = self.take_turn(key_slot) {
                        return Some(whole);
                    }
                }
                (_, _) => {
                    let saved = self.progress(Progress::take_saved);
                    let is_whole = scan.is_none() && next.is_none();
                    assert!(saved.is_some() || is_whole, "a snapshot ends before all buckets are captured");
                    let (origin, mut records) = saved?;
                    records.sort_by_key(|record| record.hash);
                    return Some(self.export(origin, Some(Arc::new(SubTable::of_records(records)))));
                }
            }
        }
    }
}

impl Drop for SnapshotCapture<'_> {
    fn drop(&mut self) {
        // Freed after the lock is released.
        let _progress = self.keyspace.context.captures.0.lock().remove(&self.id);
    }
}

impl Progress {
    fn has_begun(&self, bucket: &Bucket) -> bool {
        bucket.key_slot.get() < self.next || self.scans.contains_key(&(bucket.key_slot, 0))
    }

    /// Fixes the bucket's position in the snapshot, unless it is fixed already.
    fn begin(&mut self, bucket: &Bucket) {
        if self.has_begun(bucket) {
            return;
        }
        let Bucket { key_slot, position, state, .. } = *bucket;
        for database in bucket.databases() {
            let origin = Origin { key_slot, database: database.database, position, state };
            // A scan reads from the bucket only while the database has tables.
            let tables = database.tables.is_empty().then(VecDeque::new);
            database.hooks.fetch_or(if tables.is_none() { SCANNED } else { 0 }, Relaxed);
            self.scans.insert(
                (key_slot, origin.database),
                Scan { origin, cursor: 0, changed: BTreeSet::new(), tables, table_bytes: 0 },
            );
        }
    }

    /// The oldest saved records, as far as they have one origin and fit a step.
    fn take_saved(&mut self) -> Option<(Origin, Vec<Record>)> {
        let origin = self.saved.front()?.0;
        let mut records = Vec::new();
        let mut bytes = 0;
        while let Some((_, record)) = self.saved.pop_front_if(|(other, _)| *other == origin && bytes < STEP_BYTES) {
            bytes += record.memory_bytes();
            records.push(record);
        }
        self.saved_bytes -= bytes;
        self.is_awaited &= !self.saved.is_empty();
        Some((origin, records))
    }
}

impl Scan {
    /// Moves the cursor on within one table. Also returns whether the scan is done.
    fn step(&mut self, bucket: &Bucket) -> (Step, bool) {
        // The table, and the hash at which the next one begins.
        let (table, next_table) = match &self.tables {
            Some(tables) => {
                let next = tables.get(1).map(|next| next.records()[0].hash);
                (tables.front().cloned(), next)
            }
            None => {
                let database = bucket.database(self.origin.database).expect("it hands its tables over before it goes");
                let index = database.table_of(self.cursor);
                (Some(database.tables[index].table.clone()), database.tables.get(index + 1).map(|next| next.first))
            }
        };
        let records = table.as_deref().map_or(&[][..], SubTable::records);
        let start = records.partition_point(|record| record.hash < self.cursor);
        let mut end = start;
        let mut bytes = 0;
        while end < records.len() && (bytes < STEP_BYTES || records[end].hash == records[end - 1].hash) {
            bytes += records[end].memory_bytes();
            end += 1;
        }
        if end == records.len() {
            self.tables.as_mut().map(VecDeque::pop_front);
        }
        let cursor = records.get(end).map(|record| record.hash).or(next_table);
        assert!(cursor.is_none_or(|cursor| cursor > self.cursor), "a scan's cursor does not advance");
        let later = cursor.map_or_else(BTreeSet::new, |cursor| self.changed.split_off(&cursor));
        let changed = std::mem::replace(&mut self.changed, later);
        self.cursor = cursor.unwrap_or(u32::MAX);
        (Step { origin: self.origin, records: table.map(|table| (table, start..end)), changed }, cursor.is_none())
    }
}

#[cfg(test)]
#[path = "capture_tests.rs"]
mod tests;
