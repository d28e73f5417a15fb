//! How a tail holds one entry: with its payload, or as a place in the log's files. Hot path.
//!
//! A log of small entries holds hundreds of thousands of them, so the usual place takes only 24 bytes. It is stored
//! relative to a base that neighbouring entries share.

use std::sync::Arc;

use openraft::EntryPayload;

use crate::log::format::payload;
use crate::log::place::{Found, Piece, Place, SegmentFile};
use crate::types::{Batch, Entry, LogId, StoredMembership};

#[derive(Clone)]
pub enum Held {
    Here(Box<(Entry, Progress)>),
    /// The payload is only on disk, in one piece.
    Near {
        base: Arc<Base>,
        /// `number` and `offset` are the entry's index and file offset, relative to those of the base.
        number: u16,
        offset: u32,
        length: u32,
        crc32: u32,
    },
    /// The payload is only on disk, in several parts.
    Far(Box<(LogId, usize, Place)>),
}

#[derive(Clone)]
pub enum Progress {
    /// The writer has not yet reported the entry as written.
    Queued,
    Written(Place),
    /// Written, but kept in memory because the payload is too small to be worth reading back.
    Stays,
}

/// The first of a run of entries that have one leader and lie in one segment.
pub struct Base {
    log_id: LogId,
    segment: Arc<SegmentFile>,
    offset: u64,
}

impl Held {
    pub fn queued(entry: Entry) -> Self {
        Self::Here(Box::new((entry, Progress::Queued)))
    }

    /// An entry whose payload is only on disk. It shares the base of the entry `before` if possible.
    fn away(log_id: LogId, length: usize, place: Place, before: Option<&Self>) -> Self {
        let Place::Whole(piece) = place else { return Self::Far(Box::new((log_id, length, place))) };
        let near = |base: &Arc<Base>| {
            let fits = base.log_id.leader_id == log_id.leader_id && Arc::ptr_eq(&base.segment, &piece.segment);
            let number = u16::try_from(log_id.index.checked_sub(base.log_id.index)?).ok()?;
            let offset = u32::try_from(piece.offset.checked_sub(base.offset)?).ok()?;
            fits.then(|| Self::Near { base: base.clone(), number, offset, length: piece.length, crc32: piece.crc32 })
        };
        let shared = if let Some(Self::Near { base, .. }) = before { near(base) } else { None };
        shared
            .or_else(|| near(&Arc::new(Base { log_id, segment: piece.segment.clone(), offset: piece.offset })))
            .expect("an entry is near its own base")
    }

    pub fn log_id(&self) -> LogId {
        match self {
            Self::Here(here) => here.0.log_id,
            Self::Near { base, number, .. } => {
                LogId::new(base.log_id.leader_id, base.log_id.index + u64::from(*number))
            }
            Self::Far(far) => far.0,
        }
    }

    /// Payload bytes that can be dropped from memory. A payload that must stay counts as 0, so that it does not push
    /// others out.
    pub fn memory_bytes(&self) -> u64 {
        match self {
            Self::Here(here) if !matches!(here.1, Progress::Stays) => payload(&here.0).len() as u64,
            Self::Here(_) | Self::Near { .. } | Self::Far(_) => 0,
        }
    }

    /// The payload, if it is in memory.
    pub fn batch_mut(&mut self) -> Option<&mut Batch> {
        let Self::Here(here) = self else { return None };
        if let EntryPayload::Normal(batch) = &mut here.0.payload { Some(batch) } else { None }
    }

    /// The entry's membership, if it is one. Such an entry never leaves memory.
    pub fn membership(&self) -> Option<StoredMembership> {
        let Self::Here(here) = self else { return None };
        let EntryPayload::Membership(membership) = &here.0.payload else { return None };
        Some(StoredMembership::new(Some(here.0.log_id), membership.clone()))
    }

    pub fn is_queued(&self) -> bool {
        matches!(self, Self::Here(here) if matches!(here.1, Progress::Queued))
    }

    /// Whether the entry is in memory and is so large that it was written in parts.
    pub fn is_in_parts(&self) -> bool {
        matches!(self, Self::Here(here) if matches!(here.1, Progress::Written(Place::Parts(_))))
    }

    pub fn found(&self) -> Found {
        match self {
            Self::Here(here) => Found::Here(here.0.clone()),
            &Self::Near { ref base, offset, length, crc32, .. } => {
                let piece =
                    Piece { segment: base.segment.clone(), offset: base.offset + u64::from(offset), length, crc32 };
                Found::Away { log_id: self.log_id(), length: length as usize, place: Place::Whole(piece) }
            }
            Self::Far(far) => Found::Away { log_id: far.0, length: far.1, place: far.2.clone() },
        }
    }

    /// Records where the entry was written. With no place, the entry stays in memory. § If an entry is written again,
    /// the new place replaces the old one, because the old segment may be deleted.
    pub fn written(&mut self, place: Option<Place>) {
        match (&mut *self, place) {
            (Self::Here(here), place) => match (&here.1, place) {
                (Progress::Queued | Progress::Written(_), Some(place)) => here.1 = Progress::Written(place),
                (Progress::Queued, None) => here.1 = Progress::Stays,
                (Progress::Written(_), None) | (Progress::Stays, _) => (),
            },
            (Self::Near { length, .. }, Some(place)) => {
                let length = *length as usize;
                *self = Self::away(self.log_id(), length, place, None);
            }
            (Self::Far(far), Some(place)) => far.2 = place,
            (Self::Near { .. } | Self::Far(_), None) => (),
        }
    }

    /// Returns the on-disk form of the entry. `None` if the payload has already left memory or cannot be read back.
    pub fn moved(&self, before: Option<&Self>) -> Option<Self> {
        let Self::Here(here) = self else { return None };
        let (entry, Progress::Written(place)) = &**here else { return None };
        Some(Self::away(entry.log_id, payload(entry).len(), place.clone(), before))
    }
}
