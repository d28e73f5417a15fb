//! Checks that all replicas report the same keyspace events for an entry, and that each subscriber hears a prefix of
//! each group's events, once and in order. The prefix begins behind the last entry that had been applied when the
//! subscription was confirmed. Events of earlier entries may be left out, but they too must come once and in order.
//!
//! The events of an entry come from the replicas that have applied it. The start of a range is not believed, so a
//! subscriber that passes an entry which no replica has reported breaks the invariant too.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_group::EventRange;
use kvorum_topology::GroupId;

use crate::invariants::Seen;
use crate::invariants::event_reports::{EventReports, KeyEvent};

/// An entry's index, and the number of an event in that entry.
type Place = (u64, usize);
/// For each group, the place behind the last event that a subscriber has heard.
type Cursors = BTreeMap<GroupId, Place>;

#[derive(Default)]
pub struct HeardEvents {
    groups: BTreeMap<GroupId, GroupEvents>,
    /// The events that a further replica has reported, and that were equal.
    pub compared_count: u64,
    /// The entries with events that were applied on the direct path.
    pub direct_entry_count: u64,
}

/// What one subscriber has heard.
pub struct Hearing {
    /// For each group, the first entry whose events are promised. A group that is created later is promised wholly.
    first_indexes: BTreeMap<GroupId, u64>,
    /// A notification names no group, and two groups have equal events if a slot moves amid a pipeline. So this holds
    /// every way in which the groups' events can explain what was heard.
    explanations: BTreeSet<Cursors>,
    heard: BTreeSet<KeyEvent>,
}

#[derive(Default)]
struct GroupEvents {
    /// By index.
    entries: BTreeMap<u64, EntryEvents>,
    /// The index behind the last entry that some replica has applied.
    end_index: u64,
}

#[derive(Default)]
struct EntryEvents {
    events: Vec<KeyEvent>,
    /// Some replica has reported the entry's end.
    is_whole: bool,
}

/// What a subscriber must hear next of a group.
enum Next<'a> {
    Event(Place, &'a KeyEvent),
    /// No replica has reported the entry with this index.
    Unreported(u64),
    Nothing,
}

impl HeardEvents {
    /// Takes a node's reports, and compares them with those of the other replicas.
    pub fn look(&mut self, node: usize, reports: &EventReports) -> Result<(), String> {
        for (range, events) in std::mem::take(&mut *reports.lock()) {
            let EventRange { group, from, first, to, is_last, .. } = range;
            if is_last {
                continue;
            }
            // Only the range of a direct entry ends without passing on to the next index.
            self.direct_entry_count += u64::from(from.index < first.index && from.number > 0);
            let known = self.groups.entry(group).or_default();
            known.end_index = known.end_index.max(first.index + 1);
            let entry = known.entries.entry(first.index).or_default();
            let start = first.number as usize;
            let is_end = to.index > first.index;
            let known_events = entry.events.get(start..).unwrap_or_default();
            let common_count = known_events.len().min(events.len());
            if start > entry.events.len()
                || known_events[..common_count] != events[..common_count]
                || (entry.is_whole && events.len() > common_count)
                || (is_end && known_events.len() > common_count)
            {
                return Err(format!(
                    "group {group}: replicas report different events: node {node} has {events:?} from {first:?} on, \
                     and another has {known_events:?}"
                ));
            }
            self.compared_count += common_count as u64;
            entry.events.extend(events.into_iter().skip(common_count));
            entry.is_whole |= is_end;
        }
        Ok(())
    }

    pub fn note_applied(&mut self, seen: &Seen) {
        for group in &seen.groups {
            let known = self.groups.entry(group.id()).or_default();
            known.end_index = known.end_index.max(group.applied_index() + 1);
        }
    }

    /// Call this when a subscription is confirmed.
    pub fn begin_hearing(&self) -> Hearing {
        Hearing {
            first_indexes: self.groups.iter().map(|(group, known)| (*group, known.end_index)).collect(),
            explanations: [Cursors::new()].into(),
            heard: BTreeSet::new(),
        }
    }

    /// Checks that `event` is the next one of some group.
    pub fn hear(&self, hearing: &mut Hearing, event: KeyEvent) -> Result<(), String> {
        let mut explanations = BTreeSet::new();
        for cursors in &hearing.explanations {
            for (group, known) in &self.groups {
                let cursor = cursors.get(group).copied().unwrap_or_default();
                let promised = hearing.promised(*group);
                let next = match known.next(cursor.max(promised)) {
                    Next::Event(place, next) => (*next == event).then_some(place),
                    Next::Unreported(_) | Next::Nothing => None,
                };
                for (index, number) in known.find(&event, cursor, promised.0).into_iter().chain(next) {
                    let mut advanced = cursors.clone();
                    advanced.insert(*group, (index, number + 1));
                    explanations.insert(advanced);
                }
            }
        }
        if explanations.is_empty() {
            let cursors = hearing.explanations.first().expect("all earlier events were explained");
            return Err(format!("has heard {event} out of turn, ahead of {:?}", self.unheard(hearing, cursors)));
        }
        hearing.explanations = explanations;
        hearing.heard.insert(event);
        Ok(())
    }

    /// Checks that the subscriber has heard all events so far.
    pub fn check_whole(&self, hearing: &Hearing) -> Result<(), String> {
        let unheard = hearing.explanations.iter().map(|cursors| self.unheard(hearing, cursors)).min_by_key(Vec::len);
        match unheard.expect("all events were explained") {
            unheard if unheard.is_empty() => Ok(()),
            unheard => Err(format!("is open and has not heard {unheard:?}")),
        }
    }

    /// Describes what the subscriber must hear next of each group.
    fn unheard(&self, hearing: &Hearing, cursors: &Cursors) -> Vec<String> {
        let describe = |(group, known): (&GroupId, &GroupEvents)| {
            let cursor = cursors.get(group).copied().unwrap_or_default();
            match known.next(cursor.max(hearing.promised(*group))) {
                Next::Event(place, event) => Some(format!("{event} at {place:?} of group {group}")),
                Next::Unreported(index) => Some(format!("the unreported entry {index} of group {group}")),
                Next::Nothing => None,
            }
        };
        self.groups.iter().filter_map(describe).collect()
    }
}

impl Hearing {
    pub fn has_heard(&self, event: &KeyEvent) -> bool {
        self.heard.contains(event)
    }

    /// The place from which the subscriber must hear all events of the group.
    fn promised(&self, group: GroupId) -> Place {
        (self.first_indexes.get(&group).copied().unwrap_or(0), 0)
    }
}

impl GroupEvents {
    fn next(&self, from: Place) -> Next<'_> {
        for index in from.0..self.end_index {
            let Some(entry) = self.entries.get(&index) else { return Next::Unreported(index) };
            let number = if index == from.0 { from.1 } else { 0 };
            if let Some(event) = entry.events.get(number) {
                return Next::Event((index, number), event);
            }
        }
        Next::Nothing
    }

    /// The first place of `event` from `from` on, in the entries ahead of `end_index`.
    fn find(&self, event: &KeyEvent, from: Place, end_index: u64) -> Option<Place> {
        self.entries.range(from.0.min(end_index)..end_index).find_map(|(index, entry)| {
            let mut places = entry.events.iter().enumerate().map(|(number, known)| ((*index, number), known));
            places.find(|(place, known)| *place >= from && *known == event).map(|(place, _)| place)
        })
    }
}
