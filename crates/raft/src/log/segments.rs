//! The log's files: writing batches, syncing, beginning a new segment, deleting old ones.
//!
//! § A disk may be full for hours, and votes, memberships and in-flight entries must still be written. So space is
//! preallocated before it is needed, with a reserve on top. When preallocation fails, [`Room`] reports it, and
//! this node stops accepting writes from clients and entries from leaders. Whatever must still be written goes into the
//! reserve, and the current segment grows beyond its normal size.

mod keeping;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::metrics::LogMetrics;
use kvorum_runtime::planted::{self, Bug};

use crate::blocking::rest;
use crate::disk::{Folder, is_crowded};
use crate::log::background_sync::{BackgroundSync, Synced};
use crate::log::direct::BLOCK_BYTES;
use crate::log::disk::{Disk, DiskFile};
use crate::log::disk_state::Room;
use crate::log::durable_lsn::DurableLsn;
use crate::log::error::LogError;
use crate::log::failed_sync;
use crate::log::format::{
    BATCH_HEADER_BYTES, BatchHeader, LogKey, Record, Salt, StartMark, put_record, seal, segment_header,
};
use crate::log::long_write::LongWrite;
use crate::log::marks::{Highest, Marks, OldContents, OldSegment, drop_from};
use crate::log::needed::{KEEP_INTERVAL, LossReport, NeededFile};
use crate::log::node_log::{Fsync, LogOptions};
use crate::log::place::SegmentFile;
use crate::log::spares::Spares;

/// How long a write may stay unsynced in `Fsync::EverySec` before a sync is started.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The most segments deleted when a new one is started, since each deletion costs the writer a directory sync.
const DELETED_AT_ONCE_MAX: usize = 8;

/// Once this many segments are unneeded, they are deleted without waiting for a new segment.
const SURPLUS_COUNT: usize = 3;

/// The zeros that are written ahead of the batches at one time.
static ZEROS: &[u8] = &[0; 1 << 20];
/// Zeros are written ahead only after batches up to this size. With larger ones they would double the bytes written.
const SMALL_BATCH_BYTES: usize = 64 << 10;
/// Bytes preallocated at a time, in addition to the reserve.
const AHEAD_BYTES: u64 = 4 << 20;
/// Bytes kept preallocated past the end of the log. This covers the writes in flight when the disk fills up, unless
/// they contain huge values.
pub const RESERVE_BYTES: u64 = 4 << 20;
/// How often preallocation is retried on a full disk.
pub const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait for a free file descriptor.
const CROWDED_MAX: Duration = Duration::from_secs(30);

/// The end of what was recovered; the log goes on from here in a new segment.
#[derive(Debug, Default)]
pub struct LogEnd {
    pub segments: VecDeque<OldSegment>,
    pub lsn: u64,
    pub crc: u32,
}

struct Current {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    /// The same file, shared with readers of entries that have left memory.
    readable: Arc<SegmentFile>,
    needed: Option<NeededFile>,
    salt: Salt,
    written: u64,
    /// Bytes of the file that are preallocated.
    reserved: u64,
    /// Bytes of the file that are written, with batches, with zeros ahead of them, or in its former use.
    prepared: u64,
    highest: Highest,
}

pub struct Segments {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    options: LogOptions,
    start: StartMark,
    old: VecDeque<OldSegment>,
    spares: Spares,
    old_contents: OldContents,
    current: Option<Current>,
    lsn: u64,
    crc: u32,
    durable_lsn: u64,
    /// The file that records `durable_lsn` for the next start.
    noted: DurableLsn,
    long_write: LongWrite,
    /// When the first batch that is not synced was written.
    dirty_since: Option<Boottime>,
    /// In `Fsync::EverySec` only.
    background: Option<BackgroundSync>,
    disk_state: Arc<Room>,
    /// When the last attempt to get space or a new segment failed. `None` once an attempt succeeds again.
    refused: Option<Boottime>,
    /// A new segment that could not be started for lack of space, and whose file is not yet removed.
    unbegun: Option<PathBuf>,
    /// When `keep_files` last ran.
    kept_at: Boottime,
    loss: LossReport,
    folder: Folder,
    metrics: LogMetrics,
}

impl Segments {
    /// § All recovered data must already be durable, because the first new segment declares it so.
    pub fn new(
        disk: Arc<dyn Disk>,
        directory: &Path,
        options: LogOptions,
        start: StartMark,
        end: LogEnd,
    ) -> Result<Self, LogError> {
        let background = match options.fsync {
            Fsync::EverySec => {
                Some(BackgroundSync::start().map_err(|error| LogError::io("start a thread for", directory, error))?)
            }
            Fsync::Always | Fsync::No => None,
        };
        let noted = DurableLsn::open(&*disk, directory)?;
        let disk_state = Arc::<Room>::default();
        Ok(Self {
            long_write: LongWrite::open(&*disk, directory)?,
            spares: Spares::new(disk.clone(), directory)?,
            disk,
            directory: directory.to_owned(),
            options,
            start,
            old: end.segments,
            old_contents: OldContents::default(),
            current: None,
            lsn: end.lsn,
            crc: end.crc,
            durable_lsn: end.lsn,
            noted,
            dirty_since: None,
            background,
            kept_at: Boottime::now(),
            folder: Folder::at(directory),
            loss: LossReport::new(disk_state.clone()),
            disk_state,
            refused: None,
            unbegun: None,
            metrics: LogMetrics::new(),
        })
    }

    pub fn old_contents(&self) -> OldContents {
        self.old_contents.clone()
    }

    pub fn disk_state(&self) -> Arc<Room> {
        self.disk_state.clone()
    }

    /// True if the current segment is full and a new one should be tried before the next batch.
    pub fn is_full(&self) -> bool {
        let full = self.current.as_ref().is_some_and(|current| current.written >= self.options.segment_bytes);
        full && self.may_ask_for_space()
    }

    fn may_ask_for_space(&self) -> bool {
        self.refused.is_none_or(|refused| Boottime::now().saturating_since(refused) >= DISK_CHECK_INTERVAL)
    }

    /// Preallocates space for a batch of this size, plus the reserve. A full disk is not an error here, because the
    /// batch may still fit into the reserve.
    pub fn take_space(&mut self, bytes: u64) -> Result<(), LogError> {
        let current = self.current.as_ref().expect("a segment is open");
        let end = current.written + bytes;
        if end + RESERVE_BYTES <= current.reserved || !self.may_ask_for_space() {
            return Ok(());
        }
        let ahead = self.options.segment_bytes.saturating_sub(end).min(AHEAD_BYTES);
        let more = end + ahead + RESERVE_BYTES - current.reserved;
        let taken = current.file.reserve(current.reserved, more);
        let taken = taken.map_err(|error| LogError::io("take space for", &current.path, error));
        if self.is_granted(taken)? {
            self.disk_state.take(more);
            self.current.as_mut().expect("a segment is open").reserved += more;
        }
        Ok(())
    }

    /// Whether half of the reserve would be left after a batch of this size.
    pub fn can_spare(&self, bytes: u64) -> bool {
        let current = self.current.as_ref().expect("a segment is open");
        current.written + bytes + RESERVE_BYTES / 2 <= current.reserved
    }

    /// Deletes unneeded segments at once if there are many, or if the disk is low or full. Normally they are deleted
    /// when the next segment is started, which may never happen on a quiet node or while writes are refused. § The
    /// records that make the segments unneeded are synced first.
    pub fn free_space(&mut self, marks: &Marks) -> Result<(), LogError> {
        // The path may lead to another node's folder by now.
        if self.disk_state.has_lost_file() && self.folder.is_lost() {
            return Ok(());
        }
        self.spares.trim(self.spare_count_max());
        let count_min = if self.disk_state.has_ended() || self.disk_state.is_low() { 1 } else { SURPLUS_COUNT };
        if self.has_unneeded(count_min, marks) {
            self.sync()?;
            self.delete_old(marks)?;
        }
        Ok(())
    }

    /// Buffered writes gain nothing from spares.
    fn spare_count_max(&self) -> usize {
        let bytes = if self.options.fsync == Fsync::Always { self.disk_state.reusable_bytes() } else { 0 };
        (bytes / self.options.segment_bytes) as usize
    }

    /// Whether at least `count` segments can be deleted.
    fn has_unneeded(&self, count: usize, marks: &Marks) -> bool {
        self.old.iter().take(count).take_while(|segment| !segment.is_needed(marks)).count() == count
    }

    fn note_reserve(&self) {
        let left = self.current.as_ref().map_or(0, |current| current.reserved.saturating_sub(current.written));
        self.disk_state.set_spent(self.disk_state.has_ended() && left < RESERVE_BYTES / 2);
    }

    /// Records the result of a preallocation. Returns false, and no error, if the disk is full.
    fn is_granted(&mut self, taken: Result<(), LogError>) -> Result<bool, LogError> {
        let granted = match taken {
            Ok(()) => true,
            Err(LogError::Full { .. }) => false,
            Err(error) => return Err(error),
        };
        self.refused = (!granted).then(Boottime::now);
        self.disk_state.set_ended(!granted);
        self.note_reserve();
        Ok(granted)
    }

    /// § If a write fails for lack of space, `Room` must report it, even if the space was preallocated. NFS does
    /// not really reserve space, and a file system that copies on write needs more to write into a reserved range.
    fn note_unwritten(&mut self, error: LogError) -> LogError {
        if matches!(error, LogError::Full { .. }) {
            let current = self.current.as_mut().expect("a segment is open");
            current.reserved = current.reserved.min(current.written);
            self.spares.trim(0);
            self.refused = Some(Boottime::now());
            self.disk_state.set_ended(true);
            self.note_reserve();
        }
        error
    }

    /// Records that the next batch holds at least a part of this entry.
    pub fn holds(&mut self, key: LogKey, index: u64) {
        let highest = self.current.as_mut().expect("a segment is open").highest.entry(key).or_default();
        *highest = (*highest).max(index);
    }

    /// Records that the next batch truncates the replica's log from index `from` on.
    pub fn drop_from(&mut self, key: LogKey, from: u64) {
        drop_from(&mut self.current.as_mut().expect("a segment is open").highest, key, from);
        self.old.iter_mut().for_each(|segment| segment.drop_from(key, from));
        self.publish_old();
    }

    fn publish_old(&self) {
        *self.old_contents.lock() = self.old.iter().map(|segment| segment.highest.clone()).collect();
    }

    /// Writes a batch: `batch` has space for its header at the start, then its records.
    ///
    /// § After `LogError::Full` the batch may be written again, because bytes past the last complete batch are ignored
    /// and none of them were synced. A failed sync is different: it leaves the contents of the disk unknown.
    pub fn write(&mut self, batch: &mut [u8], records: u64) -> Result<(), LogError> {
        assert!(records > 0 && batch.len() > BATCH_HEADER_BYTES, "a batch has no records");
        assert!(self.durable_lsn <= self.lsn, "the durable LSN is beyond the written LSN");
        self.withdraw().map_err(|error| self.note_unwritten(error))?;
        self.take_space(batch.len() as u64)?;
        let current = self.current.as_mut().expect("a segment is open");
        let header = BatchHeader { lsn: self.lsn + 1, previous_crc: self.crc, durable_lsn: self.durable_lsn };
        let crc = seal(batch, current.salt, header);
        let failed = |error| LogError::io("write", &current.path, error);
        let end = current.written + batch.len() as u64;
        let block_bytes = self.disk.block_bytes();
        if current.written / block_bytes != (end - 1) / block_bytes {
            self.long_write.begin(self.lsn, self.crc)?;
        }
        let written = current.file.write_at(batch, current.written).map_err(failed);
        if let Err(error) = written.and_then(|()| self.long_write.end()) {
            return Err(self.note_unwritten(error));
        }
        self.lsn += 1;
        self.crc = crc;
        let prepare = match self.options.fsync {
            Fsync::Always => end > current.prepared && batch.len() <= SMALL_BATCH_BYTES,
            Fsync::EverySec | Fsync::No => false,
        };
        // Start at a block boundary: the rest of the batch's last block is already zeros.
        let begin = end.next_multiple_of(BLOCK_BYTES);
        let zero_bytes = self.options.segment_bytes.min(current.reserved).saturating_sub(begin).min(ZEROS.len() as u64);
        let zero_bytes = zero_bytes / BLOCK_BYTES * BLOCK_BYTES;
        if prepare && zero_bytes > 0 {
            // Fill the space for later batches with zeros now. A batch that changes neither the file's length nor its
            // extents can be synced without a journal commit, which is most of a small batch's cost.
            match current.file.write_at(&ZEROS[..zero_bytes as usize], begin).map_err(failed) {
                Ok(()) => current.prepared = begin + zero_bytes,
                // This file system cannot preallocate. The batch is written, and the zeros are optional.
                Err(LogError::Full { .. }) => (),
                Err(error) => return Err(error),
            }
        }
        current.written = end;
        if self.disk_state.has_ended() {
            self.note_reserve();
        }
        self.dirty_since.get_or_insert_with(Boottime::now);
        self.metrics.write_bytes.increment(batch.len() as u64);
        self.metrics.bytes.increment(batch.len() as f64);
        self.metrics.batch_records.record(records as f64);
        Ok(())
    }

    /// About how many bytes of entries may stay in memory, for all replicas together.
    pub fn memory_bytes(&self) -> u64 {
        self.options.memory_bytes
    }

    /// The segment that holds the last batch, and the offset at which that batch ends.
    pub fn place_of_batch(&self) -> (Arc<SegmentFile>, u64) {
        let current = self.current.as_ref().expect("a segment is open");
        (current.readable.clone(), current.written)
    }

    /// Returns when everything written is on the disk.
    pub fn sync(&mut self) -> Result<(), LogError> {
        let current = self.current.as_ref().expect("a segment is open");
        let failed = |error| LogError::unsynced(&current.path, error);
        if let Some(background) = &mut self.background {
            background.finish().map_err(failed)?;
        }
        if self.dirty_since.is_none() {
            assert_eq!(self.durable_lsn, self.lsn, "a sync is skipped although batches are not durable");
            return Ok(());
        }
        let started = Instant::now();
        current.file.sync().map_err(failed)?;
        self.metrics.note_sync(started.elapsed());
        self.durable_lsn = self.lsn;
        self.dirty_since = None;
        Ok(())
    }

    /// Called when the log stops with `error`. § In modes that acknowledge before syncing, a failed sync leaves a
    /// marker for the next start. That includes a background sync whose result has not been collected yet.
    pub fn note_end(&mut self, error: &LogError) {
        if self.options.fsync == Fsync::Always {
            return;
        }
        let finished = self.background.as_mut().map_or(Ok(None), BackgroundSync::finish);
        if finished.is_err() || matches!(error, LogError::Unsynced { .. }) {
            failed_sync::mark(&*self.disk, &self.directory);
        }
    }

    /// Updates the durable LSN file for the next start, if an update is due.
    pub fn note_durable(&mut self) -> Result<(), LogError> {
        self.noted.follow(self.durable_lsn)
    }

    /// Removes the spares and updates the durable LSN file a last time, when the log stops.
    pub fn note_stop(&mut self) -> Result<(), LogError> {
        assert_eq!(self.durable_lsn, self.lsn, "the log stops cleanly with batches that are not durable");
        self.spares.trim(0);
        // Release 0.4 would take the old bytes for a torn tail, and warn. On a full disk they are the reserve.
        if let Some(current) = self.current.as_ref().filter(|_| self.start.is_reused && self.spare_count_max() > 0) {
            let _ = current.file.cut(current.written);
        }
        self.noted.write(self.durable_lsn)
    }

    /// How long the writer may wait for work before it has something to do by itself.
    pub fn patience(&self) -> Duration {
        let waits = self.background.as_ref().and(self.dirty_since);
        let left = |since: Boottime, interval| since.saturating_add(interval).saturating_since(Boottime::now());
        let sync = waits.map(|since| left(since, SYNC_INTERVAL));
        let retry = self.refused.map(|refused| left(refused, DISK_CHECK_INTERVAL));
        // `free_space` runs whenever `keep_files` is due.
        sync.into_iter()
            .chain(retry)
            .chain(self.noted.patience())
            .fold(left(self.kept_at, KEEP_INTERVAL), Duration::min)
    }

    /// In `Fsync::EverySec`: starts a sync when one is due, and takes note of one that has finished.
    pub fn sync_in_turn(&mut self) -> Result<(), LogError> {
        let (Some(background), Some(current)) = (&mut self.background, &self.current) else { return Ok(()) };
        if planted::is(Bug::EverySecondIsForgotten) {
            return Ok(());
        }
        let finished = background.poll().map_err(|error| LogError::unsynced(&current.path, error))?;
        if let Some(Synced { lsn, took }) = finished {
            assert!(lsn <= self.lsn, "a background sync covers batches that are not written");
            self.metrics.note_sync(took);
            self.durable_lsn = self.durable_lsn.max(lsn);
        }
        if self.durable_lsn == self.lsn {
            self.dirty_since = None;
        } else if self.dirty_since.is_some_and(|since| Boottime::now().saturating_since(since) >= SYNC_INTERVAL) {
            background.request(&current.file, self.lsn);
            // The result is polled after every batch, or one interval from now if no batch arrives.
            self.dirty_since = Some(Boottime::now());
        }
        Ok(())
    }

    /// Starts a new segment. § The old segment is synced first, so the existence of a segment proves that the earlier
    /// ones were complete. The new segment starts with every replica's vote, purge point, snapshot id and last log id.
    /// It is made durable, directory entry included, before any older segment is deleted. If there is no space or no
    /// file descriptor for a new segment, or if the folder is lost, the log continues in the old one.
    pub fn begin(&mut self, marks: &Marks) -> Result<(), LogError> {
        if self.current.is_some() {
            self.sync()?;
            if self.folder.is_lost() {
                self.refused = Some(Boottime::now());
                return Ok(());
            }
            if let Err(error) = self.withdraw() {
                return self.is_granted(Err(error)).map(drop);
            }
        }
        let path = segment_path(&self.directory, self.lsn + 1);
        let (segment, crc) = match self.make_segment(&path, marks) {
            Err(error @ LogError::Full { .. }) if self.current.is_some() => {
                self.is_granted(Err(error))?;
                self.unbegun = Some(path);
                return match self.withdraw() {
                    Err(error) => self.is_granted(Err(error)).map(drop),
                    Ok(()) => Ok(()),
                };
            }
            // No file was created. Keep writing to the old segment and try again later.
            Err(error @ LogError::Crowded { .. }) if self.current.is_some() => {
                tracing::warn!(%error, "the log goes on in its present segment");
                self.refused = Some(Boottime::now());
                return Ok(());
            }
            Err(LogError::Io { .. }) if self.current.is_some() && self.folder.is_lost() => return Ok(()),
            // Another program has deleted the spare or the new file. The next batch tries again.
            Err(LogError::Io { source, .. }) if self.current.is_some() && source.kind() == io::ErrorKind::NotFound => {
                return Ok(());
            }
            begun => begun?,
        };
        self.lsn += 1;
        self.crc = crc;
        if let Some(full) = self.current.replace(segment) {
            // Free the old segment's reserve only now: until the new segment existed, there was no other. Some file
            // systems need space to truncate a file. The unused bytes then stay, and recovery ignores them.
            match full.file.cut(full.written).map_err(|error| LogError::io("cut", &full.path, error)) {
                Ok(()) => self.disk_state.give_back(full.reserved.saturating_sub(full.written)),
                Err(LogError::Full { .. }) => (),
                Err(error) => return Err(error),
            }
            let Current { path, written, highest, needed, .. } = full;
            self.old.push_back(OldSegment { path, bytes: written, highest: Arc::new(highest), needed });
        }
        self.note_reserve();
        self.dirty_since.get_or_insert_with(Boottime::now);
        self.sync()?;
        self.sync_directory()?;
        self.delete_old(marks)
    }

    /// Starts a segment in a spare, or else in a new file.
    fn make_segment(&mut self, path: &Path, marks: &Marks) -> Result<(Current, u32), LogError> {
        let spare = self.spares.take();
        self.start.is_reused = spare.is_some();
        let Some((spare, file)) = spare else {
            let created = match self.options.fsync {
                Fsync::Always => self.disk.create_for_syncs(path),
                // Buffered writes, which the kernel can combine.
                Fsync::EverySec | Fsync::No => self.disk.create(path),
            };
            let file = created.map_err(|error| LogError::io("create", path, error))?;
            return self.start_segment(file, path.to_owned(), marks);
        };
        let begun = self.start_segment(file, path.to_owned(), marks).and_then(|(segment, crc)| {
            segment.file.sync().map_err(|error| LogError::unsynced(&spare, error))?;
            self.disk.rename(&spare, path).map_err(|error| LogError::io("rename", &spare, error))?;
            Ok((Current { prepared: self.options.segment_bytes, ..segment }, crc))
        });
        begun.inspect_err(|_| self.spares.remove(&spare))
    }

    /// Writes a new segment's header and first batch, without syncing. Returns the segment and the batch's checksum.
    fn start_segment(
        &mut self,
        file: Arc<dyn DiskFile>,
        path: PathBuf,
        marks: &Marks,
    ) -> Result<(Current, u32), LogError> {
        assert_eq!(self.durable_lsn, self.lsn, "a segment starts before the previous segment is durable");
        let salt = Salt::random();
        let mut batch = start_batch(&self.start, marks);
        let header = BatchHeader { lsn: self.lsn + 1, previous_crc: self.crc, durable_lsn: self.durable_lsn };
        let crc = seal(&mut batch, salt, header);
        let bytes = [&segment_header(salt)[..], &batch].concat();
        let written = bytes.len() as u64;
        let mut reserved =
            written + self.options.segment_bytes.saturating_sub(written).min(AHEAD_BYTES) + RESERVE_BYTES;
        let taken = file.reserve(0, reserved).map_err(|error| LogError::io("take space for", &path, error));
        if self.current.is_some() {
            taken?;
            self.is_granted(Ok(()))?;
        } else if !self.is_granted(taken)? {
            // § Count less than a full reserve, so that the next batch tries to preallocate again. That is how the log
            // notices that the disk has space again.
            reserved = reserve_less(&*file, &path, reserved)?.min(written + RESERVE_BYTES - 1);
        }
        self.disk_state.take(reserved);
        file.write_at(&bytes, 0).map_err(|error| LogError::io("write", &path, error))?;
        let readable = Arc::new(SegmentFile { file: file.clone(), path: path.clone() });
        let needed = NeededFile::new(&path, &file, written);
        Ok((
            Current { file, path, readable, needed, salt, written, reserved, prepared: 0, highest: SortedMap::new() },
            crc,
        ))
    }

    /// Removes a segment that could not be started. § A segment's name says where the previous segment ends, so the
    /// file must be durably removed before the previous segment grows. Some file systems need space to remove a file,
    /// and all writes then wait.
    fn withdraw(&mut self) -> Result<(), LogError> {
        let Some(path) = &self.unbegun else { return Ok(()) };
        match self.disk.remove(path) {
            // The file was never created.
            Err(error) if error.kind() == io::ErrorKind::NotFound => (),
            removed => {
                removed.map_err(|error| LogError::io("remove", path, error))?;
                self.sync_directory()?;
            }
        }
        self.unbegun = None;
        Ok(())
    }

    fn sync_directory(&self) -> Result<(), LogError> {
        let began = Instant::now();
        loop {
            match self.disk.sync_directory(&self.directory) {
                // The directory could not be opened, so no sync was attempted and a retry is safe.
                Err(error) if is_crowded(&error) && began.elapsed() < CROWDED_MAX => rest(DISK_CHECK_INTERVAL),
                synced => return synced.map_err(|error| LogError::unsynced(&self.directory, error)),
            }
        }
    }

    /// Deletes unneeded segments. § The oldest goes first, and each removal is durable before the next, so a power loss
    /// always leaves a contiguous suffix of the log. `marks` must reflect only records that are already durable.
    fn delete_old(&mut self, marks: &Marks) -> Result<(), LogError> {
        assert_eq!(self.durable_lsn, self.lsn, "segments are deleted on the basis of records that are not durable");
        for _ in 0..DELETED_AT_ONCE_MAX {
            let Some(oldest) = self.old.front() else { break };
            if oldest.is_needed(marks) {
                break;
            }
            let is_kept = oldest.bytes >= self.options.segment_bytes
                && oldest.bytes <= self.options.segment_bytes + RESERVE_BYTES
                && self.spares.count() < self.spare_count_max();
            let removed = if is_kept { self.spares.add(&oldest.path) } else { self.disk.retire(&oldest.path) };
            match removed.map_err(|error| LogError::io("remove", &oldest.path, error)) {
                Ok(()) => (),
                // Another program has removed the file.
                Err(LogError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => (),
                // Some file systems need space to remove a file. Try again later.
                Err(LogError::Full { .. }) => break,
                Err(error) => return Err(error),
            }
            self.disk_state.give_back(if is_kept { 0 } else { oldest.bytes });
            self.old.pop_front();
            self.sync_directory()?;
        }
        self.publish_old();
        self.metrics.segments.set((self.old.len() + 1) as f64);
        let current = self.current.as_ref().map_or(0, |current| current.written);
        let bytes = self.old.iter().map(|segment| segment.bytes).sum::<u64>() + current;
        self.metrics.bytes.set(bytes as f64);
        self.disk_state.set_log_bytes(bytes);
        Ok(())
    }
}

/// Preallocates less than `wanted`, and returns how much. § A node that starts with a full disk must still serve reads.
/// For that its groups need leaders, and a new leader must log a vote and commit the earlier entries. The space for
/// this comes from the reserve that the previous process freed.
fn reserve_less(file: &dyn DiskFile, path: &Path, wanted: u64) -> Result<u64, LogError> {
    let mut bytes = wanted;
    while bytes >= BLOCK_BYTES {
        // Shrink in small steps to get most of the free space, so that it lasts for many restarts.
        bytes -= bytes / 8;
        match file.reserve(0, bytes).map_err(|error| LogError::io("take space for", path, error)) {
            Err(LogError::Full { .. }) => (),
            taken => return taken.map(|()| bytes),
        }
    }
    Ok(0)
}

/// Builds a segment's first batch, with space left for the batch's header.
fn start_batch(start: &StartMark, marks: &Marks) -> BytesMut {
    let mut batch = BytesMut::zeroed(BATCH_HEADER_BYTES);
    put_record(&mut batch, LogKey::default(), &Record::Start(start.clone()));
    for (key, mark) in marks {
        let records = [
            mark.vote.map(Record::Vote),
            mark.purged.map(Record::Purge),
            mark.snapshot.map(Record::Snapshot),
            mark.last.map(Record::Last),
        ];
        records.iter().flatten().for_each(|record| put_record(&mut batch, *key, record));
    }
    batch
}

pub fn segment_path(directory: &Path, first_lsn: u64) -> PathBuf {
    directory.join(format!("wal-{first_lsn:020}.log"))
}

/// The LSN a segment's name says it begins with; `None` for other files.
pub fn first_lsn(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix("wal-")?.strip_suffix(".log")?.parse().ok()
}
