//! The writer thread: drains the queue, writes one batch, syncs once, then calls back. Hot path.
//!
//! § A write or fsync error stops the node. The operation is not retried, because the kernel may have dropped the pages
//! that it could not write, and would then report success (as PostgreSQL found in 2018). Only a full disk is waited
//! out: see `segments.rs`.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::BytesMut;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::planted::{self, Bug};
use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::batch;
use crate::blocking::rest;
use crate::log::error::LogError;
use crate::log::format::{BATCH_HEADER_BYTES, LogKey, Record, payload, put_entry, put_part, put_record, put_rest};
use crate::log::marks::Marks;
use crate::log::node_log::{Fsync, Tails};
use crate::log::place::{Piece, Place};
use crate::log::queue::{Item, Lanes, Next, Queue, Waiter};
use crate::log::segments::{DISK_CHECK_INTERVAL, Segments};
use crate::log::tail::{Allowance, LARGE_KEPT_BYTES, entry_bytes};
use crate::types::{Entry, LogId};

/// Bytes of one batch, divided equally between the replicas. A replica's last item may exceed its share by up to
/// `PART_BYTES`.
pub const BATCH_BYTES: usize = 1 << 20;
/// A larger batch of ops is written in parts, so that votes and other groups' records can be written in between. A
/// value of 1 MiB takes two parts.
pub const PART_BYTES: usize = 520 << 10;
/// A shorter payload stays in memory, because its disk location would take as much space.
pub const MOVED_BYTES_MIN: usize = 32;
/// A replica keeps applied entries in 1/N of its memory allowance. A leader sends them to followers that lag; a
/// follower needs them only just after it is elected.
const APPLIED_PART_LEADER: u64 = 2;
const APPLIED_PART_FOLLOWER: u64 = 16;

/// An entry in the batch, or a part of one.
struct Placed {
    key: LogKey,
    log_id: LogId,
    share: Share,
    /// The offset in the batch at which the payload bytes end.
    end: usize,
    length: u32,
    crc32: u32,
}

enum Share {
    Whole,
    /// A whole entry that is too small to be worth reading back.
    Tiny,
    Part,
    Last,
}

pub struct Writer {
    segments: Segments,
    fsync: Fsync,
    queue: Arc<Queue>,
    failed: watch::Sender<Option<Arc<LogError>>>,
    marks: Marks,
    /// § Replicas that were removed. Their ids are never reused, so anything that their tasks still append can be
    /// refused. If it were written, it would never be purged and would pin its segments for ever.
    removed: BTreeSet<LogKey>,
    held: Lanes,
    /// The lanes that share the current batch. A field so that its allocation is reused.
    keys: Vec<LogKey>,
    tails: Arc<Mutex<Tails>>,
    /// The entries in the current batch, grouped by replica. Their tails learn the locations once it is written.
    placed: Vec<Placed>,
    /// For each replica, the parts already written of a large entry that is not yet complete.
    parts: SortedMap<LogKey, Vec<Piece>>,
    batch: BytesMut,
    records: u64,
    entry_bytes: u64,
    waiters: Vec<Waiter>,
    must_sync: bool,
}

impl Writer {
    /// Starts the first segment, so that an unwritable directory is noticed before the node starts.
    pub fn new(
        mut segments: Segments,
        fsync: Fsync,
        queue: Arc<Queue>,
        tails: Arc<Mutex<Tails>>,
        failed: watch::Sender<Option<Arc<LogError>>>,
        marks: Marks,
    ) -> Result<Self, LogError> {
        segments.begin(&marks)?;
        Ok(Self {
            segments,
            fsync,
            queue,
            failed,
            marks,
            removed: BTreeSet::new(),
            held: Lanes::default(),
            keys: Vec::new(),
            tails,
            placed: Vec::new(),
            parts: SortedMap::new(),
            batch: BytesMut::new(),
            records: 0,
            entry_bytes: 0,
            waiters: Vec::new(),
            must_sync: false,
        })
    }

    /// The thread's body. After `Queue::close`, it syncs everything, writes the stop record and returns. It also
    /// returns if the log cannot be written.
    pub fn run(mut self) {
        let served = catch_unwind(AssertUnwindSafe(|| self.serve()));
        self.end(served.unwrap_or(Err(LogError::Panicked)));
    }

    fn end(&mut self, served: Result<(), LogError>) {
        let error = match served {
            Ok(()) => Arc::new(LogError::Closed),
            Err(error) => {
                // § Record a failed sync before reporting the error, because the report ends the process.
                self.segments.note_end(&error);
                self.report(error)
            }
        };
        for waiter in self.waiters.drain(..) {
            waiter.complete(Err(error.to_io()));
        }
        self.queue.end(std::mem::take(&mut self.held), &error);
    }

    /// Runs one round of the thread's loop, for the simulation, which has no threads. False once the log has ended.
    #[cfg(debug_assertions)]
    pub fn step(&mut self) -> bool {
        if self.queue.take(&mut self.held, Some(std::time::Duration::ZERO)) == Next::Close {
            self.end(Ok(()));
            return false;
        }
        // No space can appear during a step, so a batch that finds none is kept for the next step.
        let filled = if self.records == 0 { self.fill_batch() } else { Ok(()) };
        let turn = filled.and_then(|()| match self.write_batch() {
            Err(LogError::Full { .. }) => Ok(()),
            written => written.and_then(|()| self.end_turn()),
        });
        turn.map_err(|error| self.end(Err(error))).is_ok()
    }

    fn report(&self, error: LogError) -> Arc<LogError> {
        tracing::error!(%error, "the log cannot be written: this node stops");
        let error = Arc::new(error);
        self.failed.send_replace(Some(error.clone()));
        error
    }

    fn serve(&mut self) -> Result<(), LogError> {
        while let Next::Write = self.queue.take(&mut self.held, Some(self.segments.patience())) {
            self.fill_batch()?;
            self.write_when_there_is_space()?;
            self.end_turn()?;
        }
        self.segments.keep_files(&self.marks)?;
        // § The stop record declares that everything before it is on disk, so sync first.
        self.segments.sync()?;
        self.begin_batch();
        put_record(&mut self.batch, LogKey::default(), &Record::Stop);
        match self.segments.write(&mut self.batch, 1) {
            // The stop record is optional: without it, the next start treats the stop as unclean.
            Err(LogError::Full { .. }) => (),
            written => written.and_then(|()| self.segments.sync())?,
        }
        self.segments.note_stop()
    }

    fn end_turn(&mut self) -> Result<(), LogError> {
        self.acknowledge_batch()?;
        self.segments.sync_in_turn()?;
        self.segments.note_durable()
    }

    /// § If the reserve is used up too, the writer waits for space and fails no waiter, because the batch may still be
    /// written. It gives up only when the node is told to stop.
    fn write_when_there_is_space(&mut self) -> Result<(), LogError> {
        loop {
            match self.write_batch() {
                Err(LogError::Full { .. }) if !self.queue.is_closing() => rest(DISK_CHECK_INTERVAL),
                written => return written,
            }
        }
    }

    fn begin_batch(&mut self) {
        assert!(self.records == 0 && self.placed.is_empty(), "a batch is discarded before it is written");
        assert!(self.waiters.is_empty(), "a batch begins before the previous batch is acknowledged");
        // Free the buffer if a huge record has enlarged it.
        if self.batch.capacity() > 2 * (BATCH_BYTES + PART_BYTES) {
            self.batch = BytesMut::new();
        }
        self.batch.clear();
        self.batch.resize(BATCH_HEADER_BYTES, 0);
        self.records = 0;
        self.entry_bytes = 0;
        self.must_sync = false;
    }

    fn fill_batch(&mut self) -> Result<(), LogError> {
        // No record has been taken for this batch yet, so the marks match what is written.
        if self.segments.is_keeping_due() {
            self.segments.keep_files(&self.marks)?;
        }
        self.segments.free_space(&self.marks)?;
        if self.segments.is_full() {
            self.segments.begin(&self.marks)?;
        }
        self.begin_batch();
        let mut keys = std::mem::take(&mut self.keys);
        keys.extend(self.held.busy());
        let share = BATCH_BYTES / keys.len().max(1);
        keys.drain(..).for_each(|key| self.take_turn(key, share));
        self.keys = keys;
        Ok(())
    }

    /// Writes the filled batch. May be called again after `LogError::Full`.
    fn write_batch(&mut self) -> Result<(), LogError> {
        if self.records == 0 {
            return self.segments.take_space(0);
        }
        self.segments.write(&mut self.batch, self.records)?;
        self.records = 0;
        self.tell_places();
        Ok(())
    }

    fn acknowledge_batch(&mut self) -> Result<(), LogError> {
        assert_eq!(self.records, 0, "a batch is acknowledged before it is written");
        let acknowledges = self.entry_bytes > 0 || !self.waiters.is_empty();
        let promised = self.fsync == Fsync::Always && !planted::is(Bug::AcknowledgeBeforeSync);
        if self.must_sync || (promised && acknowledges) {
            self.segments.sync()?;
        }
        self.queue.written(self.entry_bytes);
        for waiter in self.waiters.drain(..) {
            waiter.complete(Ok(()));
        }
        Ok(())
    }

    /// Tells each tail where its entries were written, which lets it drop them from memory. § This must wait until the
    /// batch is in the file, but need not wait for the sync or the acknowledgement.
    fn tell_places(&mut self) {
        let (segment, end) = self.segments.place_of_batch();
        let begin = end - self.batch.len() as u64;
        let (replicas, mut used_bytes) = {
            let tails = self.tails.lock();
            (tails.len().max(1) as u64, tails.values().map(|tail| tail.lock().memory_bytes()).sum::<u64>())
        };
        for run in self.placed.chunk_by(|one, next| one.key == next.key) {
            // A removed replica has no tail.
            let Some(tail) = self.tails.lock().get(&run[0].key).cloned() else { continue };
            let mut tail = tail.lock();
            let others_bytes = used_bytes.saturating_sub(tail.memory_bytes());
            for Placed { key, log_id, share, end, length, crc32 } in run {
                let length = *length;
                let crc32 = *crc32;
                let offset = begin + *end as u64 - u64::from(length);
                let piece = || Piece { segment: segment.clone(), offset, length, crc32 };
                let place = match share {
                    Share::Tiny => None,
                    Share::Whole => Some(Place::Whole(piece())),
                    Share::Part => {
                        self.parts.entry(*key).or_default().push(piece());
                        continue;
                    }
                    Share::Last => {
                        let mut parts = self.parts.remove(key).unwrap_or_default();
                        parts.push(piece());
                        Some(Place::Parts(parts.into()))
                    }
                };
                tail.written(*log_id, place);
            }
            // A replica may use an equal share of the node's allowance, or whatever the others leave if that is more.
            let node_bytes = self.segments.memory_bytes();
            let bytes = node_bytes.saturating_sub(others_bytes).max(node_bytes / replicas);
            let leads = tail.vote.is_some_and(|vote| vote.leader_id.node_id == run[0].key.1.0);
            let applied_bytes = bytes / if leads { APPLIED_PART_LEADER } else { APPLIED_PART_FOLLOWER };
            let large_bytes = LARGE_KEPT_BYTES.min(self.queue.bytes_max() / replicas);
            // § No limit on the count, because one large entry may have to displace thousands of small ones.
            tail.move_to_disk(Allowance { applied_bytes, bytes, large_bytes }, usize::MAX);
            used_bytes = others_bytes + tail.memory_bytes();
        }
        self.placed.clear();
    }

    /// Moves about `share` bytes of one replica's items into the batch, and at least one item.
    fn take_turn(&mut self, key: LogKey, share: usize) {
        let stop = self.batch.len() + share;
        while self.batch.len() < stop {
            let Some(item) = self.held.pop(key) else { break };
            if self.removed.contains(&key) {
                self.refuse(item);
                continue;
            }
            match item {
                Item::Entry(entry) if payload(&entry).len() > PART_BYTES => self.put_part(key, entry, 0),
                Item::Entry(entry) => self.put_whole(key, &entry),
                // § The last space on a full disk is kept for votes. Skip the rewrite: the old copies are still valid,
                // and the rewrite is requested again later.
                Item::Again { .. } if !self.segments.can_spare(self.batch.len() as u64 + item.entry_bytes()) => {
                    self.queue.written(item.entry_bytes());
                }
                Item::Again { purged, entries } => {
                    let from = entries.first().expect("there are some").log_id.index;
                    self.put_record(key, &Record::Truncate { from, last: purged });
                    entries.iter().for_each(|entry| self.put_whole(key, entry));
                }
                Item::Rest { entry, offset } => self.put_part(key, entry, offset),
                Item::Record(record) => self.put_record(key, &record),
                Item::Waiter(waiter) => self.waiters.push(waiter),
                Item::Sync(waiter) => {
                    self.must_sync = true;
                    self.waiters.push(waiter);
                }
            }
        }
    }

    fn put_whole(&mut self, key: LogKey, entry: &Entry) {
        put_entry(&mut self.batch, key, entry);
        let bytes = payload(entry);
        let share = if bytes.len() < MOVED_BYTES_MIN { Share::Tiny } else { Share::Whole };
        self.place(key, entry.log_id, share, bytes);
        self.entry_is_written(key, entry);
    }

    /// Records the location of `bytes`, which were just appended to the batch.
    fn place(&mut self, key: LogKey, log_id: LogId, share: Share, bytes: &[u8]) {
        let crc32 = if matches!(share, Share::Tiny) { 0 } else { crc32fast::hash(bytes) };
        let length = u32::try_from(bytes.len()).expect("a part is far below 4 GiB");
        self.placed.push(Placed { key, log_id, share, end: self.batch.len(), length, crc32 });
    }

    /// Appends the next part of a large entry, or its remainder if that fits in one part.
    fn put_part(&mut self, key: LogKey, entry: Entry, offset: usize) {
        let log_id = entry.log_id;
        let rest = &payload(&entry)[offset..];
        self.segments.holds(key, log_id.index);
        // Create the mark if it is missing, because segments are kept only for replicas that have one.
        self.marks.entry(key).or_default();
        if rest.len() > PART_BYTES {
            let part = &rest[..PART_BYTES];
            put_part(&mut self.batch, key, log_id, offset as u64, part);
            self.place(key, log_id, Share::Part, part);
            self.records += 1;
            // Sync each part as it is written, so that the final sync is short and does not stall other groups.
            self.must_sync |= self.fsync == Fsync::Always;
            self.held.push_front(key, Item::Rest { entry, offset: offset + PART_BYTES });
        } else {
            put_rest(&mut self.batch, key, log_id, offset as u64, rest);
            self.place(key, log_id, Share::Last, rest);
            self.entry_is_written(key, &entry);
        }
    }

    fn entry_is_written(&mut self, key: LogKey, entry: &Entry) {
        debug_assert!(
            self.marks.get(&key).and_then(|mark| mark.last).is_none_or(|last| last.index + 1 == entry.log_id.index),
            "entry {} does not follow the last written entry",
            entry.log_id
        );
        self.records += 1;
        self.entry_bytes += entry_bytes(entry);
        self.segments.holds(key, entry.log_id.index);
        self.marks.entry(key).or_default().last = Some(entry.log_id);
        // § Memberships and durable batches are synced in every mode, along with all earlier records.
        self.must_sync |= match &entry.payload {
            EntryPayload::Membership(_) => true,
            EntryPayload::Normal(batch) => batch::is_durable(batch),
            EntryPayload::Blank => false,
        };
    }

    fn put_record(&mut self, key: LogKey, record: &Record) {
        put_record(&mut self.batch, key, record);
        self.records += 1;
        let mark = self.marks.entry(key).or_default();
        match record {
            // § Votes and truncations are synced in every mode.
            Record::Vote(vote) => {
                mark.vote = Some(*vote);
                self.must_sync = true;
            }
            Record::Truncate { from, last } => {
                mark.last = *last;
                self.segments.drop_from(key, *from);
                self.must_sync = true;
            }
            Record::Purge(log_id) => mark.purge(*log_id),
            Record::Snapshot(log_id) => mark.snapshot = Some(*log_id),
            Record::Remove => {
                self.marks.remove(&key);
                self.parts.remove(&key);
                self.removed.insert(key);
            }
            Record::Entry(_)
            | Record::Rest { .. }
            | Record::Part { .. }
            | Record::Last(_)
            | Record::Start(_)
            | Record::Stop => unreachable!("only the writer makes these"),
        }
    }

    fn refuse(&mut self, item: Item) {
        match item {
            Item::Entry(_) | Item::Rest { .. } | Item::Again { .. } => self.queue.written(item.entry_bytes()),
            Item::Record(_) => (),
            Item::Waiter(waiter) | Item::Sync(waiter) => waiter.complete(Err(LogError::Removed.to_io())),
        }
    }
}
