//! The places of a group's keyspace events, and which of them a replica may claim to have seen.
//!
//! § Every replica records the same events in the same order, so an event's place is its entry and its number among
//! that entry's events, counted before any filter. Op numbers would not do, because replicas form different runs of
//! ops. `keymiss` has no place, since only the replica that keeps the reply records it.
//!
//! § A replica claims only places that it has applied itself with the journal on, and a claim begins only at an entry's
//! start. `server/pubsub/events/` joins the replicas' claims.

use kvorum_keyspace::{Change, Event};
use kvorum_raft::LogId;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::GroupId;
use serde::{Deserialize, Serialize};

/// The place of an event in its group's order. The default lies ahead of the group's first entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EventPlace {
    /// § It comes first, because a group that has lost its newest entries uses their indexes again in a later term.
    pub term: u64,
    pub index: u64,
    pub number: u32,
}

/// The places from `from` up to `to`, without `to`. A replica reports them together with all their events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventRange {
    pub group: GroupId,
    pub from: EventPlace,
    /// The place of the first event, if there is one. The others follow by number.
    pub first: EventPlace,
    pub to: EventPlace,
    /// This process has proposed the events' entry.
    pub is_own: bool,
    /// The replica stops, and holds no slots.
    pub is_last: bool,
}

/// How far a replica has numbered its events.
#[derive(Debug, Default)]
pub(super) struct Numbering {
    /// The last entry that was begun, or that a snapshot covers.
    last: Option<LogId>,
    /// Where the next range begins. `None` unless the last entry is numbered.
    end: Option<EventPlace>,
    /// The newest entry that a bucket of an installed snapshot reflects. Apply skips some ops up to there.
    restored_index: Option<u64>,
}

impl EventPlace {
    /// The place behind all events of this entry.
    pub(super) fn behind(entry: LogId) -> Self {
        Self { index: entry.index + 1, ..Self::first_of(entry) }
    }

    fn first_of(entry: LogId) -> Self {
        Self { term: entry.leader_id.term, index: entry.index, number: 0 }
    }
}

impl Numbering {
    /// Begins an entry, or a further part of a direct entry. If it is numbered, returns where its range begins, and the
    /// place of its first event.
    pub fn begin(&mut self, entry: LogId, is_wanted: bool) -> Option<(EventPlace, EventPlace)> {
        let last = self.last.replace(entry);
        let end = self.end.take();
        let is_restored = self.restored_index >= Some(entry.index) && !planted::is(Bug::RangeSpansSnapshot);
        if !is_wanted || is_restored {
            return None;
        }
        let first = EventPlace::first_of(entry);
        let places = match last {
            Some(last) if last == entry => end.map(|end| (end, end.max(first)))?,
            Some(last) if last.index + 1 == entry.index => (end.unwrap_or(EventPlace::behind(last)), first),
            None if entry.index == 0 => (EventPlace::default(), first),
            Some(_) | None => (first, first),
        };
        self.end = Some(places.0);
        Some(places)
    }

    /// The places up to `end` are reported. `None` if the rest of the entry will not be.
    pub fn advance(&mut self, end: Option<EventPlace>) {
        self.end = end;
    }

    /// The replica has installed a snapshot that ends with `last`. Its buckets reflect entries up to `newest_index`.
    pub fn note_snapshot(&mut self, last: Option<LogId>, newest_index: u64) {
        self.last = last;
        self.restored_index = Some(newest_index);
        if !planted::is(Bug::RangeSpansSnapshot) {
            self.end = None;
        }
    }

    /// Whether `entry` has been begun without numbers.
    pub fn has_skipped(&self, entry: LogId) -> bool {
        self.last == Some(entry) && self.end.is_none()
    }

    /// The place from which this replica would report next.
    pub fn next_place(&self) -> EventPlace {
        self.end.or(self.last.map(EventPlace::behind)).unwrap_or_default()
    }
}

/// The event, the database and the key of a change that has a place.
pub fn numbered_event(change: &Change) -> Option<(Event, u8, &[u8])> {
    match change {
        Change::Key { event: Event::KeyMiss | Event::Silent, .. } => None,
        Change::Key { event, database, key } => Some((*event, *database, key)),
        Change::Flushed(_) | Change::Swapped(_) | Change::Overflowed => None,
    }
}

#[cfg(test)]
mod tests {
    use kvorum_raft::LeaderId;

    use super::*;

    fn entry(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 1 }, index)
    }

    fn place(term: u64, index: u64, number: u32) -> EventPlace {
        EventPlace { term, index, number }
    }

    #[test]
    fn ranges_join_across_entries_terms_and_the_parts_of_a_direct_entry() {
        let mut numbering = Numbering::default();
        assert_eq!(numbering.begin(entry(1, 0), true), Some((place(0, 0, 0), place(1, 0, 0))));
        numbering.advance(Some(place(1, 1, 0)));
        assert_eq!(numbering.begin(entry(2, 1), true), Some((place(1, 1, 0), place(2, 1, 0))));
        numbering.advance(Some(place(2, 1, 3)));
        assert_eq!(numbering.next_place(), place(2, 1, 3));
        assert_eq!(numbering.begin(entry(2, 1), true), Some((place(2, 1, 3), place(2, 1, 3))));
        numbering.advance(Some(place(2, 1, 5)));
        assert_eq!(numbering.begin(entry(2, 2), true), Some((place(2, 1, 5), place(2, 2, 0))));
    }

    #[test]
    fn a_range_begins_only_at_the_start_of_an_entry() {
        let mut numbering = Numbering::default();
        assert_eq!(numbering.begin(entry(1, 7), false), None);
        assert!(numbering.has_skipped(entry(1, 7)));
        assert_eq!(numbering.begin(entry(1, 7), true), None);
        assert_eq!(numbering.next_place(), place(1, 8, 0));
        assert_eq!(numbering.begin(entry(1, 8), true), Some((place(1, 8, 0), place(1, 8, 0))));
        // The journal overflows.
        numbering.advance(None);
        assert_eq!(numbering.begin(entry(1, 8), true), None);
        assert_eq!(numbering.begin(entry(1, 9), true), Some((place(1, 9, 0), place(1, 9, 0))));
    }

    #[test]
    fn after_a_snapshot_a_range_begins_only_beyond_its_newest_bucket() {
        let mut numbering = Numbering::default();
        numbering.begin(entry(1, 3), true);
        numbering.advance(Some(place(1, 4, 0)));
        numbering.note_snapshot(Some(entry(1, 10)), 12);
        assert_eq!(numbering.begin(entry(1, 11), true), None);
        assert_eq!(numbering.begin(entry(1, 12), true), None);
        assert_eq!(numbering.begin(entry(1, 13), true), Some((place(1, 13, 0), place(1, 13, 0))));
    }
}
