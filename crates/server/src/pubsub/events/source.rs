//! The ranges that a server has yet to send to one origin. Hot path.
//!
//! A range without wanted events is not sent at once. It joins the group's next range, or goes with the next echo.

use kvorum_group::{EventPlace, EventRange, Observation};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::GroupId;

use crate::pubsub::events::ranges::{KeyEvent, Range};

/// For each group, the places that its replica has reported since the last range was sent. § Lock this until the
/// ranges are queued, so that an echo follows all ranges that were filtered before its update.
#[derive(Debug, Default)]
pub struct UnsentRanges(SortedMap<GroupId, (EventPlace, EventPlace)>);

impl UnsentRanges {
    /// Takes a replica's report, and passes on the ranges that are to be sent now.
    pub fn add(
        &mut self,
        reported: EventRange,
        observations: &[Observation],
        is_wanted: impl FnMut(&KeyEvent<'_>) -> bool,
        mut send: impl FnMut(Range<'_>),
    ) {
        let from = match self.0.remove(&reported.group) {
            Some((from, to)) if to == reported.from => from,
            // § The replica's range has broken, so the places in between are not claimed.
            Some((from, to)) => {
                send(Range::without_events(reported.group, from, to));
                reported.from
            }
            None => reported.from,
        };
        Range::encode((from, reported), observations, is_wanted, |range| {
            if range.events.is_empty() && !range.is_last {
                self.0.insert(range.group, (range.from, range.to));
            } else {
                send(range);
            }
        });
    }

    /// Passes on the ranges for an echo: all unsent ranges, and an empty range at the next place of each of `replicas`.
    /// So the origin learns where a replica starts, and finds a hole without further events.
    pub fn take(&mut self, replicas: impl Iterator<Item = (GroupId, EventPlace)>, mut send: impl FnMut(Range<'_>)) {
        let unsent = std::mem::take(&mut self.0);
        for (group, (from, to)) in &unsent {
            send(Range::without_events(*group, *from, *to));
        }
        for (group, next) in replicas {
            send(Range::without_events(group, next, next));
        }
    }
}
