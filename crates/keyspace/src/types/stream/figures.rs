//! What a stream remembers of entries that are gone, and what follows from that for a group's progress.
//!
//! XSETID and XGROUP let a client set the counters to any value, so arithmetic on them wraps.

use crate::types::stream::groups::ConsumerGroup;
use crate::types::stream::id::StreamId;
use crate::types::stream::layout::{Packer, Part, Stream, Unpacker};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Figures {
    /// A new entry's id must be larger. No entry's id is.
    pub last_id: StreamId,
    /// The largest id that XDEL has removed, or zero. Trimming does not count.
    pub max_deleted_id: StreamId,
    pub entries_added: i64,
}

/// A stream's figures, with the number of its entries and the first one's id (zero if there is none).
#[derive(Debug, Clone, Copy)]
pub struct Extent {
    pub figures: Figures,
    pub first_id: StreamId,
    len: i64,
}

impl Stream {
    /// False for the blank stream that stands in for a missing key. [`Self::set_figures`] makes a stream exist.
    pub fn exists(&self) -> bool {
        !self.part(Part::Figures).is_empty()
    }

    pub fn figures(&self) -> Figures {
        self.part(Part::Figures).first().map(Unpacker).map_or_else(Figures::default, |mut rest| Figures {
            last_id: rest.id(),
            max_deleted_id: rest.id(),
            entries_added: rest.signed(),
        })
    }

    pub fn set_figures(&mut self, figures: Figures) {
        let mut element = Packer::default();
        element.id(figures.last_id).id(figures.max_deleted_id).signed(figures.entries_added);
        self.put(Part::Figures, if self.exists() { Ok(0) } else { Err(0) }, element.as_bytes());
    }

    pub fn extent(&self) -> Extent {
        Extent { figures: self.figures(), first_id: self.id_at(0).unwrap_or_default(), len: self.len() as i64 }
    }
}

impl Extent {
    /// Moves the group on to the entry `id`, which is the next one behind its last delivered id.
    pub fn advance(&self, group: &mut ConsumerGroup, id: StreamId) {
        let misses_nothing = group.last_id >= self.first_id && !self.has_gap_from(group.last_id);
        group.entries_read = match group.entries_read {
            Some(read) if misses_nothing => Some(read.wrapping_add(1)),
            unchanged if self.figures.entries_added == 0 => unchanged,
            Some(_) | None => self.added_up_to(id),
        };
        group.last_id = id;
    }

    /// How many entries the group has yet to read, if the counters can tell.
    pub fn lag(&self, group: &ConsumerGroup) -> Option<i64> {
        if self.figures.entries_added == 0 || self.len == 0 {
            return Some(0);
        }
        if group.last_id.max(self.figures.max_deleted_id) < self.first_id {
            return Some(self.len);
        }
        let counted = group.entries_read.filter(|_| !self.has_gap_from(group.last_id));
        Some(self.figures.entries_added.wrapping_sub(counted.or_else(|| self.added_up_to(group.last_id))?))
    }

    /// How many entries were ever added up to and including `id`. That is known only at the stream's two ends.
    pub fn added_up_to(&self, id: StreamId) -> Option<i64> {
        let Figures { last_id, max_deleted_id, entries_added } = self.figures;
        if entries_added == 0 || (self.len == 0 && id <= last_id) {
            return Some(entries_added);
        }
        if id > last_id || (id != StreamId::ZERO && id < max_deleted_id) {
            return None;
        }
        if id == last_id {
            return Some(entries_added);
        }
        let trimmed = entries_added.wrapping_sub(self.len);
        (id <= self.first_id && max_deleted_id < self.first_id)
            .then(|| trimmed.wrapping_add(i64::from(id == self.first_id)))
    }

    /// Whether an entry at or above `id` may have been deleted.
    fn has_gap_from(&self, id: StreamId) -> bool {
        self.figures.max_deleted_id != StreamId::ZERO && id <= self.figures.max_deleted_id
    }
}
