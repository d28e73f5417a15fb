//! Reads the segments at start. A segment may end in zeros, which were written ahead as space for later batches, or in
//! what its file held before it was reused.
//!
//! § Damage past the last recorded durable LSN is a torn tail: it is truncated, physically and durably, and reported.
//! Unless it provably was never acknowledged, the log is in doubt from then on (`doubt.rs`).
//! Damage at or before that LSN is corruption, and the node refuses to start. Any of these proves that a damaged batch
//! had been durable:
//! * a later segment, because a segment is synced before the next is started, and the next is named by its first LSN;
//! * an intact batch after the damage, written when the damaged batch was known to be durable;
//! * the durable LSN recorded beside the segments (`durable_lsn.rs`).

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_runtime::collections::SortedMap;

use crate::log::disk::Disk;
use crate::log::doubt;
use crate::log::durable_lsn;
use crate::log::error::LogError;
use crate::log::failed_sync;
use crate::log::format::{
    BATCH_HEADER_BYTES, LogKey, Record, SEGMENT_HEADER_BYTES, Salt, SegmentHeader, StartMark, payload,
    read_segment_header, take_record, unseal,
};
use crate::log::marks::{Highest, OldSegment, drop_from};
use crate::log::needed::NeededFile;
use crate::log::place::{Piece, Place, SegmentFile};
use crate::log::search::find_batch;
use crate::log::segments::{LogEnd, first_lsn};
use crate::log::tail::{Allowance, Tail};
use crate::log::torn_end::IntactEnd;
use crate::log::window::Window;
use crate::log::writer::MOVED_BYTES_MIN;
use crate::types::{Entry, LogId};

/// Unreadable bytes after the last intact batch, with no proof that they had been durable. They are most likely a write
/// that a crash cut short, although disk damage to a batch past the recorded durable LSN looks the same. A disk that
/// gives a synced batch back as unwritten space has not honoured the sync, and that is not noticed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DroppedTail {
    pub path: PathBuf,
    pub offset: u64,
    /// The length, not counting trailing zeros, which are unused space.
    pub bytes: u64,
}

/// The state recovered from the segments. All of it is durable.
#[derive(Default)]
pub struct Replayed {
    pub tails: SortedMap<LogKey, Tail>,
    pub end: LogEnd,
    pub dropped: Option<DroppedTail>,
    /// The start mark of the newest segment.
    pub start: Option<StartMark>,
    /// The log ends with the mark of a clean stop.
    pub clean: bool,
}

/// Replays all segments. About `memory_bytes` of entries stay in memory, divided equally between the replicas.
/// `boot_id` identifies the kernel's current boot.
pub fn replay(disk: &dyn Disk, directory: &Path, memory_bytes: u64, boot_id: &[u8]) -> Result<Replayed, LogError> {
    let listed = disk.list(directory).map_err(|error| LogError::io("list", directory, error))?;
    let mut paths: Vec<(u64, PathBuf)> =
        listed.into_iter().filter_map(|path| Some((first_lsn(&path)?, path))).collect();
    paths.sort();
    let noted_lsn = durable_lsn::read(disk, directory)?;
    if paths.is_empty() && noted_lsn > 0 {
        return Err(LogError::Corrupt { path: directory.to_owned(), offset: 0, lsn: noted_lsn });
    }
    let mut replay = Replay { memory_bytes, ..Replay::default() };
    for (number, (first_lsn, path)) in paths.iter().enumerate() {
        let file = disk.open(path).map_err(|error| LogError::io("open", path, error))?;
        let segment = Arc::new(SegmentFile { file, path: path.clone() });
        let mut window = Window::open(&segment)?;
        let sound = replay.segment(&segment, *first_lsn, &mut window)?;
        if number + 1 == paths.len() {
            // § Rewrite the bytes that are not known to be durable, before the sync below. If an earlier sync of them
            // failed, the kernel has marked them clean and no later sync would write them. This applies after a clean
            // stop too, because the failed sync may have been that of the stop record.
            window.write_again(sound.durable..sound.bytes)?;
        }
        let end = replay.intact_end(&sound);
        let begun = end.is_begun();
        match paths.get(number + 1) {
            None if replay.replayed.end.lsn < noted_lsn => return Err(replay.corrupt(path, &sound)),
            // An older segment is complete if its batches reach the next segment's first LSN. The rest is unused space.
            Some((next_lsn, _)) if begun && replay.replayed.end.lsn + 1 == *next_lsn => replay.keep(path, sound),
            Some(_) => return Err(replay.corrupt(path, &sound)),
            // Older segments are deleted only after a newer one is durable. They are gone, so this one was durable.
            None if !begun && number == 0 && *first_lsn > 1 => return Err(replay.corrupt(path, &sound)),
            None if replay.was_durable(&mut window, &sound)? => return Err(replay.corrupt(path, &sound)),
            None => match end.torn_range(disk, &mut window)? {
                torn if torn.is_empty() && begun => replay.keep(path, sound),
                torn => {
                    let bytes = torn.len() as u64;
                    if bytes > 0 && !end.is_tail_unacknowledged(disk, directory, boot_id)? {
                        doubt::record(disk, directory, &mut window, torn)?;
                    }
                    replay.cut(disk, directory, path, sound, bytes)?;
                }
            },
        }
    }
    replay.finish(disk, directory)
}

/// The intact prefix of a segment.
struct Sound {
    /// `None` if the segment's own header is damaged.
    salt: Option<Salt>,
    bytes: usize,
    /// The segment was durable up to this offset when its last intact batch was written.
    durable: usize,
    highest: Highest,
}

/// A large entry of which only the beginning has been read. Its bytes stay on disk until it is applied.
struct Partial {
    log_id: LogId,
    length: usize,
    pieces: Vec<Piece>,
}

#[derive(Default)]
struct Replay {
    memory_bytes: u64,
    replayed: Replayed,
    partial: SortedMap<LogKey, Partial>,
    owed: SortedMap<LogKey, Owed>,
}

/// Entries that lay at least partly in deleted segments. A later record must purge or truncate them.
struct Owed {
    /// The index of the last such entry. The entries count as purged until that record is read.
    index: u64,
    /// The last entry that a purge record has really purged.
    purged: Option<LogId>,
}

/// An intact record contradicts the records before it.
struct Contradiction;

impl Replay {
    fn segment(
        &mut self,
        segment: &Arc<SegmentFile>,
        first_lsn: u64,
        window: &mut Window<'_>,
    ) -> Result<Sound, LogError> {
        let path = &segment.path;
        let mut sound = Sound { salt: None, bytes: 0, durable: 0, highest: SortedMap::new() };
        let mut ends = VecDeque::new();
        let salt = match read_segment_header(window.read(0, SEGMENT_HEADER_BYTES)?) {
            SegmentHeader::Sound(salt) => salt,
            SegmentHeader::Damaged => return Ok(sound),
            SegmentHeader::Version(version) => return Err(LogError::Version { path: path.to_owned(), version }),
            SegmentHeader::Foreign => return Err(LogError::Foreign { path: path.to_owned() }),
        };
        sound.salt = Some(salt);
        sound.bytes = SEGMENT_HEADER_BYTES;
        let oldest = self.replayed.end.lsn == 0;
        if oldest {
            // Earlier batches were deleted or never existed, so start counting from this segment.
            self.replayed.end.lsn = first_lsn.saturating_sub(1);
        }
        while let Some(batch) = unseal(window.batch(sound.bytes)?, salt) {
            let begins = sound.bytes == SEGMENT_HEADER_BYTES;
            let continues = batch.header.lsn == self.replayed.end.lsn + 1
                && (batch.header.previous_crc == self.replayed.end.crc || (oldest && begins));
            if !continues {
                break;
            }
            let mut body = batch.body;
            while !body.is_empty() {
                let undecodable = LogError::Undecodable { path: path.to_owned(), offset: sound.bytes as u64 };
                let Ok((key, record)) = take_record(&mut body) else { return Err(undecodable) };
                let end = sound.bytes + BATCH_HEADER_BYTES + batch.body.len() - body.len();
                let taken = match record {
                    Record::Last(last) if oldest && begins => {
                        self.owe(key, last);
                        Ok(())
                    }
                    record => {
                        let piece = |bytes: &[u8]| Piece::new(segment, bytes, end as u64);
                        self.record(key, record, piece, &mut sound.highest)
                    }
                };
                if taken.is_err() {
                    return Err(undecodable);
                }
            }
            self.replayed.end.lsn = batch.header.lsn;
            self.replayed.end.crc = batch.crc;
            sound.bytes += BATCH_HEADER_BYTES + batch.body.len();
            ends.push_back((batch.header.lsn, sound.bytes));
            while let Some((_, end)) = ends.pop_front_if(|(lsn, _)| *lsn <= batch.header.durable_lsn) {
                sound.durable = end;
            }
        }
        Ok(sound)
    }

    /// Notes that the entries up to `log_id` are missing and that a later record must purge them. Until that record is
    /// read, replay treats them as purged.
    fn owe(&mut self, key: LogKey, log_id: LogId) {
        let tail = self.replayed.tails.entry(key).or_default();
        if tail.purged.is_none_or(|purged| purged.index < log_id.index) {
            let purged = tail.purged;
            tail.purge(log_id);
            self.owed.entry(key).or_insert(Owed { index: 0, purged }).index = log_id.index;
        }
    }

    /// Replays a truncation: a leader of a later term replaced the entries from index `from` on.
    fn truncate(&mut self, key: LogKey, from: u64, last: Option<LogId>) {
        let tail = self.replayed.tails.entry(key).or_default();
        tail.truncate_from(from);
        self.replayed.end.segments.iter_mut().for_each(|segment| segment.drop_from(key, from));
        // § Truncated entries no longer need a purge record, and their replacements must not count as purged.
        if let Some(owed) = self.owed.get_mut(&key).filter(|owed| owed.index >= from) {
            if let Some(last) = last.filter(|last| owed.purged.is_none_or(|purged| purged.index < last.index)) {
                owed.index = last.index;
                tail.purged = Some(last);
            } else {
                tail.purged = owed.purged;
                self.owed.remove(&key);
            }
        }
    }

    fn entry(
        &mut self,
        key: LogKey,
        entry: Entry,
        place: Option<Place>,
        highest: &mut Highest,
    ) -> Result<(), Contradiction> {
        self.replayed.clean = false;
        let log_id = entry.log_id;
        let highest = highest.entry(key).or_default();
        *highest = (*highest).max(log_id.index);
        let share_bytes = self.memory_bytes / self.replayed.tails.len().max(1) as u64;
        let tail = self.replayed.tails.entry(key).or_default();
        tail.replay(entry).map_err(|_| Contradiction)?;
        tail.written(log_id, place);
        tail.move_to_disk(Allowance::of(share_bytes), usize::MAX);
        Ok(())
    }

    /// Replays one record. `piece` returns the disk location of bytes that end where the record ends.
    fn record(
        &mut self,
        key: LogKey,
        record: Record,
        piece: impl Fn(&[u8]) -> Piece,
        highest: &mut Highest,
    ) -> Result<(), Contradiction> {
        self.replayed.clean = matches!(record, Record::Stop);
        let tails = &mut self.replayed.tails;
        let mut holds = |log_id: LogId| {
            let highest = highest.entry(key).or_default();
            *highest = (*highest).max(log_id.index);
        };
        match record {
            Record::Vote(vote) => tails.entry(key).or_default().vote = Some(vote),
            Record::Entry(entry) => {
                let bytes = payload(&entry);
                let place = (bytes.len() >= MOVED_BYTES_MIN).then(|| Place::Whole(piece(bytes)));
                self.entry(key, entry, place, highest)?;
            }
            Record::Part { log_id, offset, bytes } => {
                holds(log_id);
                self.part(key, log_id, offset, &bytes, piece(&bytes))?;
            }
            Record::Rest { entry, offset } => {
                holds(entry.log_id);
                let rest = payload(&entry);
                self.part(key, entry.log_id, offset, rest, piece(rest))?;
                match self.partial.remove(&key) {
                    Some(Partial { log_id, length, pieces }) => {
                        let tail = self.replayed.tails.entry(key).or_default();
                        tail.replay_parts(log_id, length, Place::Parts(pieces.into())).map_err(|_| Contradiction)?;
                    }
                    None => self.owe(key, entry.log_id),
                }
            }
            Record::Truncate { from, last } => {
                drop_from(highest, key, from);
                self.truncate(key, from, last);
            }
            Record::Purge(log_id) => {
                tails.entry(key).or_default().purge(log_id);
                match self.owed.get_mut(&key) {
                    Some(owed) if owed.index > log_id.index => owed.purged = owed.purged.max(Some(log_id)),
                    Some(_) | None => drop(self.owed.remove(&key)),
                }
            }
            Record::Snapshot(log_id) => tails.entry(key).or_default().snapshot = Some(log_id),
            Record::Last(last) => {
                if !self.owed.contains_key(&key) && tails.entry(key).or_default().last() != Some(last) {
                    return Err(Contradiction);
                }
            }
            Record::Remove => {
                tails.remove(&key);
                self.partial.remove(&key);
                self.owed.remove(&key);
            }
            Record::Start(mark) => self.replayed.start = Some(mark),
            Record::Stop => (),
        }
        Ok(())
    }

    /// Adds a part to the replica's partial entry. Offset 0 starts over, because a crash may have left an unfinished
    /// entry. A part is skipped if its entry began in a deleted segment.
    fn part(
        &mut self,
        key: LogKey,
        log_id: LogId,
        offset: u64,
        bytes: &[u8],
        piece: Piece,
    ) -> Result<(), Contradiction> {
        if offset == 0 {
            self.partial.insert(key, Partial { log_id, length: 0, pieces: Vec::new() });
        }
        let Some(partial) = self.partial.get_mut(&key) else { return Ok(()) };
        if partial.log_id != log_id || partial.length as u64 != offset {
            return Err(Contradiction);
        }
        partial.length += bytes.len();
        partial.pieces.push(piece);
        Ok(())
    }

    fn keep(&mut self, path: &Path, sound: Sound) {
        let Sound { bytes, highest, .. } = sound;
        self.replayed.end.segments.push_back(OldSegment {
            path: path.to_owned(),
            bytes: bytes as u64,
            highest: Arc::new(highest),
            needed: None,
        });
    }

    fn corrupt(&self, path: &Path, sound: &Sound) -> LogError {
        LogError::Corrupt { path: path.to_owned(), offset: sound.bytes as u64, lsn: self.replayed.end.lsn + 1 }
    }

    /// Whether the first damaged batch is known to have been durable.
    fn was_durable(&self, window: &mut Window<'_>, sound: &Sound) -> Result<bool, LogError> {
        // Without the salt no batch can be verified, but a segment is synced before its second batch is written.
        let from = sound.salt.map_or(SEGMENT_HEADER_BYTES + 1, |_| sound.bytes);
        Ok(find_batch(window, from, sound.salt, |header| header.durable_lsn > self.replayed.end.lsn)?.is_some())
    }

    fn intact_end(&self, sound: &Sound) -> IntactEnd {
        let Replayed { end, start, clean, .. } = &self.replayed;
        IntactEnd { offset: sound.bytes, lsn: end.lsn, crc: end.crc, start: start.clone(), is_clean: *clean }
    }

    /// Cuts the torn tail off the last segment.
    fn cut(
        &mut self,
        disk: &dyn Disk,
        directory: &Path,
        path: &Path,
        sound: Sound,
        bytes: u64,
    ) -> Result<(), LogError> {
        let failed = |error| LogError::io("cut the torn end off", path, error);
        let offset = sound.bytes as u64;
        self.replayed.dropped = Some(DroppedTail { path: path.to_owned(), offset, bytes });
        if sound.bytes <= SEGMENT_HEADER_BYTES {
            // The segment has no intact batch. Remove it, so that the log ends with the previous segment.
            disk.remove(path).map_err(failed)?;
            return disk.sync_directory(directory).map_err(failed);
        }
        let cut = disk.open(path).and_then(|file| file.cut(offset));
        cut.inspect_err(|_| self.suspect_loss(disk, directory)).map_err(failed)?;
        self.replayed.clean = false;
        self.keep(path, sound);
        Ok(())
    }

    /// § Called when a sync fails during recovery. The data just read may have been only in the page cache, and may be
    /// missing at the next start. Whether that data may have been acknowledged depends on the fsync mode of the run
    /// that wrote it, not on the current mode.
    fn suspect_loss(&self, disk: &dyn Disk, directory: &Path) {
        if self.replayed.start.as_ref().is_some_and(|last| !last.synced) {
            failed_sync::mark(disk, directory);
        }
    }

    /// § Syncs the segments that were read. After a process crash their data may be only in the page cache, and the
    /// next segment will declare it durable. Also frees the space reserved past each segment's end: on a full disk,
    /// that is the only space available for the next segment and its votes.
    fn finish(mut self, disk: &dyn Disk, directory: &Path) -> Result<Replayed, LogError> {
        if let Some((key, &Owed { index, .. })) = self.owed.iter().next() {
            let oldest = self.replayed.end.segments.front().map_or(directory, |segment| &segment.path);
            return Err(LogError::Missing { path: oldest.to_owned(), group: key.0.0, index });
        }
        let mut segments = std::mem::take(&mut self.replayed.end.segments);
        for segment in &mut segments {
            let synced = disk.open(&segment.path).and_then(|file| file.cut(segment.bytes).map(|()| file));
            let synced = synced.inspect_err(|_| self.suspect_loss(disk, directory));
            let file = synced.map_err(|error| match LogError::io("sync", &segment.path, error) {
                LogError::Io { path, source, .. } => LogError::Unsynced { path, source },
                error => error,
            })?;
            segment.needed = NeededFile::new(&segment.path, &file, segment.bytes);
        }
        self.replayed.end.segments = segments;
        disk.sync_directory(directory).map_err(|error| LogError::io("sync", directory, error))?;
        Ok(self.replayed)
    }
}
