//! How far the groups of a standby have fetched a replica's log. `trimming` asks before it purges a log in memory.
//!
//! A full node keeps less log for a standby than its clients write between two polls. So the entries that a polling
//! standby lacks are kept beyond that share, like the memory of any other transfer. § They give way to writes that
//! have waited for them for a moment, because a slow standby must not set the pace of its source.

use std::time::Duration;

use kvorum_protocol::slot::{Slot, SlotSet};
use kvorum_runtime::collections::SortedMap;
use parking_lot::Mutex;
use tokio::time::Instant;

/// No entries are kept for a group of the standby that has not polled for this long.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The cursor of each of the standby's groups, by the group's first slot.
#[derive(Debug, Default)]
pub(super) struct StandbyCursors(Mutex<SortedMap<Option<Slot>, Cursor>>);

#[derive(Debug)]
struct Cursor {
    /// The last entry that the standby has.
    index: u64,
    polled_at: Instant,
    /// The oldest purge that still waits for this cursor: its last entry, and since when it waits.
    delayed_purge: Option<(u64, Instant)>,
}

impl StandbyCursors {
    /// The standby's group with `slots` has asked for the entries after `index`.
    pub fn note_poll(&self, slots: &SlotSet, index: u64, now: Instant) {
        let mut cursors = self.0.lock();
        let new = Cursor { index, polled_at: now, delayed_purge: None };
        let cursor = cursors.entry(slots.iter().next()).or_insert(new);
        cursor.delayed_purge.take_if(|(last, _)| *last <= index);
        cursor.index = index;
        cursor.polled_at = now;
    }

    /// Lowers the purge `index` to keep the entries that the standby lacks. `first` is the log's first entry.
    /// `abandons` says whether a purge that has waited for so long must go ahead.
    pub fn spare(&self, first: u64, index: u64, now: Instant, abandons: impl Fn(Duration) -> bool) -> u64 {
        let mut cursors = self.0.lock();
        cursors.retain(|_, cursor| now - cursor.polled_at < SILENCE_MAX && cursor.index + 1 >= first);
        let mut spared = index;
        for cursor in cursors.values_mut().filter(|cursor| cursor.index < index) {
            let (_, since) = *cursor.delayed_purge.get_or_insert((index, now));
            if !abandons(now - since) {
                spared = spared.min(cursor.index);
            }
        }
        spared
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purge_waits_for_a_polling_standby_but_not_for_a_slow_or_silent_one() {
        let cursors = StandbyCursors::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let purge = |first, index, ms| cursors.spare(first, index, at(ms), |waited| waited.as_millis() >= 750);
        assert_eq!(purge(1, 5, 0), 5);

        cursors.note_poll(&SlotSet::ALL, 10, at(0));
        assert_eq!(purge(6, 8, 0), 8);
        assert_eq!(purge(9, 20, 0), 10);
        // The standby has passed the purge that waited, so the next purge waits anew.
        cursors.note_poll(&SlotSet::ALL, 20, at(700));
        assert_eq!(purge(11, 40, 800), 20);
        // It advances, but too slowly.
        cursors.note_poll(&SlotSet::ALL, 30, at(1500));
        assert_eq!(purge(21, 50, 1500), 30);
        assert_eq!(purge(31, 50, 1550), 50);
        // Nothing is kept for a standby that needs a copy anyway.
        cursors.note_poll(&SlotSet::ALL, 30, at(1600));
        assert_eq!(purge(51, 60, 1600), 60);

        cursors.note_poll(&SlotSet::ALL, 60, at(2000));
        assert_eq!(purge(61, 70, 4000), 70);
    }
}
