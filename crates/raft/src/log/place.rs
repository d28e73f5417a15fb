//! Where an entry's payload lies in the log's files, and how to read it back once it has left memory.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;

use crate::log::disk::DiskFile;
use crate::types::{Batch, Entry, LogId};

/// An open segment. A deleted segment stays readable while a handle to it exists. Such handles are short-lived, because
/// the segment's entries have been purged by then.
pub struct SegmentFile {
    pub file: Arc<dyn DiskFile>,
    pub path: PathBuf,
}

/// Where the bytes of one batch of ops lie: in one piece, or in several if the batch was written in parts.
#[derive(Clone)]
pub enum Place {
    Whole(Piece),
    Parts(Arc<[Piece]>),
}

#[derive(Clone)]
pub struct Piece {
    pub segment: Arc<SegmentFile>,
    pub offset: u64,
    pub length: u32,
    /// Checksum of this piece alone. The checksums in the segment cover whole batches.
    pub crc32: u32,
}

impl Place {
    fn pieces(&self) -> &[Piece] {
        match self {
            Self::Whole(piece) => std::slice::from_ref(piece),
            Self::Parts(pieces) => pieces,
        }
    }
}

impl Piece {
    /// Describes `bytes`, which end at offset `end` in the segment.
    pub fn new(segment: &Arc<SegmentFile>, bytes: &[u8], end: u64) -> Self {
        let length = u32::try_from(bytes.len()).expect("a batch is below 4 GiB");
        Self { segment: segment.clone(), offset: end - u64::from(length), length, crc32: crc32fast::hash(bytes) }
    }

    fn read(&self, into: &mut [u8], log_id: LogId) -> io::Result<()> {
        let Self { segment, offset, crc32, .. } = self;
        let read = segment.file.read_at(into, *offset)?;
        if read < into.len() || crc32fast::hash(into) != *crc32 {
            let text = format!("{}: damage in entry {log_id} at offset {offset}", segment.path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(())
    }
}

/// A log entry that is either in memory or still to be read from disk.
#[derive(Clone)]
pub enum Found {
    Here(Entry),
    Away { log_id: LogId, length: usize, place: Place },
}

impl Found {
    pub fn log_id(&self) -> LogId {
        match self {
            Self::Here(entry) => entry.log_id,
            Self::Away { log_id, .. } => *log_id,
        }
    }

    pub fn is_here(&self) -> bool {
        matches!(self, Self::Here(_))
    }

    /// Returns the entry, blocking if it is on disk. § A payload that does not match its checksum is an error that
    /// stops the node. Otherwise a follower or the state machine would get a different entry from the one that was
    /// agreed.
    pub fn read(self) -> io::Result<Entry> {
        let buffer = self.buffer();
        self.read_into(buffer)
    }

    /// The memory that [`Self::read_into`] needs.
    pub fn buffer(&self) -> Vec<u8> {
        match self {
            Self::Here(_) => Vec::new(),
            Self::Away { length, .. } => Vec::with_capacity(*length),
        }
    }

    /// Like [`Self::read`], with memory that another thread may have allocated.
    pub fn read_into(self, mut bytes: Vec<u8>) -> io::Result<Entry> {
        let (log_id, length, place) = match self {
            Self::Here(entry) => return Ok(entry),
            Self::Away { log_id, length, place } => (log_id, length, place),
        };
        bytes.resize(length, 0);
        let mut rest = &mut bytes[..];
        for piece in place.pieces() {
            let (into, after) = rest.split_at_mut(piece.length as usize);
            piece.read(into, log_id)?;
            rest = after;
        }
        assert!(rest.is_empty(), "the pieces are the whole");
        Ok(Entry { log_id, payload: EntryPayload::Normal(Batch(Bytes::from(bytes))) })
    }
}
