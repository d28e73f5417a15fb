//! Reads the intact parts of a log's segments, without changing them. The node may be running.
//!
//! Unlike recovery at start (`recover.rs`), this continues past damage and reports the gap. `offline/chains.rs`
//! decides which of the later entries can still be used.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BytesMut;
use kvorum_runtime::collections::SortedMap;
use openraft::EntryPayload;

use crate::log::disk::{DiskFile, RealDisk};
use crate::log::error::LogError;
use crate::log::format::{
    BATCH_HEADER_BYTES, LogKey, Record, SEGMENT_HEADER_BYTES, Salt, SealedBatch, SegmentHeader, payload,
    read_segment_header, take_record, unchecked_salt, unseal,
};
use crate::log::node_log::{boot_id, is_locked};
use crate::log::place::SegmentFile;
use crate::log::search::find_batch;
use crate::log::torn_end::IntactEnd;
use crate::log::window::{READ_BYTES, Window};
use crate::log::{doubt, floors};
use crate::types::{Batch, Entry, LogId};

pub struct StoredSegment {
    file: SegmentFile,
    first_lsn: u64,
    /// The file's length when it was opened, so that reading a running node's log comes to an end.
    bytes: usize,
    salt: Salt,
}

pub enum Salvaged<'a> {
    /// A whole entry, which begins in the segment with this position in the list.
    Entry { key: LogKey, entry: Entry, segment: usize },
    /// Any record other than an entry or a part of an entry.
    Record(LogKey, Record),
    /// Batches are damaged or missing from here on.
    Gap { path: &'a Path, offset: u64 },
}

/// Large entries whose last part is still to come: each one's id, first segment and bytes.
#[derive(Default)]
struct Partials(SortedMap<LogKey, (LogId, usize, BytesMut)>);

/// Visits the contents of these segments in order. The log is known to have reached `durable_lsn`.
pub fn salvage<B>(
    segments: &[StoredSegment],
    durable_lsn: u64,
    mut visit: impl FnMut(Salvaged<'_>) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let Some(first) = segments.first() else { return ControlFlow::Continue(()) };
    let mut next_lsn = first.first_lsn;
    let mut path = &first.file.path;
    let mut offset = 0;
    let mut partials = Partials::default();
    for (number, segment) in segments.iter().enumerate() {
        if segment.first_lsn == next_lsn {
            path = &segment.file.path;
            offset = 0;
        }
        segment.read_batches(|SealedBatch { header, mut body, .. }, end| {
            if header.lsn < next_lsn {
                return ControlFlow::Continue(());
            } else if header.lsn > next_lsn {
                visit(Salvaged::Gap { path, offset })?;
            }
            while !body.is_empty() {
                let Ok((key, record)) = take_record(&mut body) else { return visit(Salvaged::Gap { path, offset }) };
                partials.join(key, record, number).into_iter().try_for_each(&mut visit)?;
            }
            next_lsn = header.lsn.saturating_add(1);
            path = &segment.file.path;
            offset = end;
            ControlFlow::Continue(())
        })?;
    }
    if next_lsn <= durable_lsn { visit(Salvaged::Gap { path, offset }) } else { ControlFlow::Continue(()) }
}

/// Whether the log in `directory` may lack entries that it had acknowledged: a start has found its end unreadable and
/// has not made up for that yet, or the next start would find so.
pub fn may_lack_acknowledged(directory: &Path, segments: &[StoredSegment]) -> bool {
    if [doubt::MARKER_FILE, floors::FILE].iter().any(|name| directory.join(name).exists()) {
        return true;
    }
    let is_end_in_doubt = |newest: &StoredSegment| newest.is_end_in_doubt(directory).unwrap_or(true);
    // The end of a running node's log is a write in progress.
    segments.last().is_some_and(is_end_in_doubt) && !is_locked(directory)
}

impl StoredSegment {
    pub fn new(file: File, path: PathBuf, first_lsn: u64) -> io::Result<Self> {
        let bytes = file.length()? as usize;
        let file = SegmentFile { file: Arc::new(file), path };
        let mut window = Window::tolerant(&file, bytes.min(SEGMENT_HEADER_BYTES));
        let header = window.read(0, SEGMENT_HEADER_BYTES).unwrap_or_default();
        if let SegmentHeader::Version(version) = read_segment_header(header) {
            return Err(LogError::Version { path: file.path, version }.to_io());
        }
        // The salt may have survived damage to the header. If not, no batch matches its checksum.
        let salt = header.first_chunk().map_or(Salt(0), unchecked_salt);
        Ok(Self { file, first_lsn, bytes, salt })
    }

    fn is_end_in_doubt(&self, directory: &Path) -> Result<bool, LogError> {
        let mut end = IntactEnd { offset: SEGMENT_HEADER_BYTES, ..IntactEnd::default() };
        let _ = self.read_batches(|SealedBatch { header, crc, mut body }, offset| {
            while let Ok((_, record)) = take_record(&mut body) {
                end.is_clean = matches!(record, Record::Stop);
                if let Record::Start(mark) = record {
                    end.start = Some(mark);
                }
            }
            end.offset = offset as usize;
            end.lsn = header.lsn;
            end.crc = crc;
            ControlFlow::<()>::Continue(())
        });
        let torn = end.torn_range(&RealDisk, &mut Window::tolerant(&self.file, self.bytes))?;
        Ok(!torn.is_empty() && !end.is_tail_unacknowledged(&RealDisk, directory, &boot_id())?)
    }

    /// Visits each intact batch, with the offset of its end.
    fn read_batches<B>(&self, mut visit: impl FnMut(SealedBatch<'_>, u64) -> ControlFlow<B>) -> ControlFlow<B> {
        let mut window = Window::tolerant(&self.file, self.bytes);
        let mut at = SEGMENT_HEADER_BYTES;
        loop {
            while let Some(batch) = unseal(window.batch(at).unwrap_or_default(), self.salt) {
                at += BATCH_HEADER_BYTES + batch.body.len();
                visit(batch, at as u64)?;
            }
            let found = find_batch(&mut window, at + 1, Some(self.salt), |header| header.lsn >= self.first_lsn);
            let Ok(Some(later)) = found else { return ControlFlow::Continue(()) };
            // § A running node may have overtaken the search. What looked like a gap is written by now.
            window = window.anew(READ_BYTES);
            if unseal(window.batch(at).unwrap_or_default(), self.salt).is_none() {
                at = later;
            }
        }
    }
}

impl Partials {
    /// § An entry is returned whole or not at all.
    fn join(&mut self, key: LogKey, record: Record, segment: usize) -> Option<Salvaged<'static>> {
        match record {
            Record::Entry(entry) => Some(Salvaged::Entry { key, entry, segment }),
            Record::Part { log_id, offset, bytes } => {
                if offset == 0 {
                    self.0.insert(key, (log_id, segment, BytesMut::new()));
                }
                self.extend(key, log_id, offset, &bytes).and(None)
            }
            Record::Rest { entry, offset } => {
                self.extend(key, entry.log_id, offset, payload(&entry))?;
                let (log_id, segment, bytes) = self.0.remove(&key)?;
                let entry = Entry { log_id, payload: EntryPayload::Normal(Batch(bytes.freeze())) };
                Some(Salvaged::Entry { key, entry, segment })
            }
            other => Some(Salvaged::Record(key, other)),
        }
    }

    fn extend(&mut self, key: LogKey, log_id: LogId, offset: u64, part: &[u8]) -> Option<()> {
        let (id, _, bytes) = self.0.get_mut(&key)?;
        (*id == log_id && bytes.len() as u64 == offset).then(|| bytes.extend_from_slice(part))
    }
}
