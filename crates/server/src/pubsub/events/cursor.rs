//! Puts the ranges that a group's replicas report into one order without copies. It reads no clock. Hot path.
//!
//! § A range is used only if it begins at or before the cursor. Its events from the cursor on are delivered, and the
//! cursor advances with each. A later range waits until another replica fills the *hole* ahead of it.
//!
//! The events that only followers have reported wait for a tick or two. The proposer's report nearly always comes
//! meanwhile, and only that report is in order with the messages that a transaction or script publishes.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use kvorum_group::EventPlace;

use crate::pubsub::events::ranges::{KeyEvent, Range};

/// A hole that has lasted so many ticks is a gap. Ticks stand still while this process is paused.
pub(super) const HOLE_TICKS_MAX: u32 = 50;
/// What a waiting range takes beside its events.
const RANGE_BYTES: usize = 192;

#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// All events ahead of this place are delivered or given up.
    place: EventPlace,
    /// The events ahead of this place wait for no proposer's report.
    due: EventPlace,
    /// The end of the latest range, now and at the last tick.
    seen: EventPlace,
    seen_at_tick: EventPlace,
    /// By the place at which they begin, and then in the order of their arrival.
    ranges: BTreeMap<(EventPlace, u64), Waiting>,
    range_count: u64,
    bytes: usize,
    /// Where the hole at the cursor ends, and how many ticks it has lasted.
    hole: Option<(EventPlace, u32)>,
    /// Where a dissolved group's events end.
    last: Option<EventPlace>,
}

#[derive(Debug)]
struct Waiting {
    to: EventPlace,
    /// Those that have not been looked at yet.
    events: Bytes,
    bytes: usize,
}

impl Cursor {
    /// The memory of the waiting ranges.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a dissolved group's events have all been delivered.
    pub fn has_ended(&self) -> bool {
        self.last.is_some_and(|last| last <= self.place) && self.ranges.is_empty()
    }

    /// Gives up the events ahead of `place`.
    pub fn skip_to(&mut self, place: EventPlace) {
        self.place = self.place.max(place);
    }

    pub fn add(&mut self, range: Range<'_>) {
        self.last = self.last.max(range.is_last.then_some(range.to));
        self.seen = self.seen.max(range.to);
        if range.is_proposers {
            self.due = self.due.max(range.to);
        }
        // A follower that lags filters by newer subscriptions and letters. Its events of earlier writes are dropped,
        // because the leader's echo has covered their places by then.
        if range.events.is_empty() && range.from <= self.place {
            self.skip_to(range.to);
        }
        if range.to > self.place {
            let events = Bytes::copy_from_slice(range.events);
            let bytes = RANGE_BYTES + range.events.len();
            self.range_count += 1;
            self.bytes += bytes;
            self.ranges.insert((range.from, self.range_count), Waiting { to: range.to, events, bytes });
        }
    }

    /// Delivers the events that are due, for as long as `deliver` returns true. False if `deliver` has stopped it.
    pub fn deliver(&mut self, mut deliver: impl FnMut(KeyEvent<'_>) -> bool) -> bool {
        while let Some(mut first) = self.ranges.first_entry().filter(|first| first.key().0 <= self.place) {
            let range = first.get_mut();
            let end = range.to.min(self.due);
            while self.place < end
                && let Some((event, rest)) = KeyEvent::split_first(&range.events).filter(|(event, _)| event.place < end)
            {
                let place = event.place;
                let event_bytes = range.events.len() - rest.len();
                let goes_on = place < self.place || deliver(event);
                self.place = self.place.max(EventPlace { number: place.number + 1, ..place });
                range.events.advance(event_bytes);
                if !goes_on {
                    return false;
                }
            }
            self.place = self.place.max(end);
            if range.to > self.place {
                break;
            }
            self.bytes -= first.remove().bytes;
        }
        true
    }

    /// Ends the wait for the proposer's reports. False if nothing waited for them.
    pub fn hurry(&mut self) -> bool {
        std::mem::replace(&mut self.due, self.seen) < self.seen
    }

    /// Returns true if a hole has lasted too long.
    pub fn tick(&mut self) -> bool {
        self.due = self.due.max(std::mem::replace(&mut self.seen_at_tick, self.seen));
        let ticks_of = |end| self.hole.filter(|(known, _)| *known == end).map_or(0, |(_, ticks)| ticks + 1);
        self.hole = self.hole_end().map(|end| (end, ticks_of(end)));
        self.hole.is_some_and(|(_, ticks)| ticks >= HOLE_TICKS_MAX)
    }

    /// Where the hole at the cursor ends, if there is one.
    pub fn hole_end(&self) -> Option<EventPlace> {
        self.ranges.first_key_value().map(|((from, _), _)| *from).filter(|from| *from > self.place)
    }
}
