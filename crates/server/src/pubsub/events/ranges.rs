//! A range of a group's keyspace events as it travels to an origin, and which events an origin wants. Hot path.
//!
//! The events of a range are [`KeyEvent`]s in postcard's encoding, one after the other. They stay encoded until they
//! are delivered, because most ranges are copies.

use std::io::Write;

use kvorum_command::SubscriptionKind;
use kvorum_config::KeyspaceEvents;
use kvorum_group::{EventPlace, EventRange, Observation, numbered_event};
use kvorum_keyspace::{Event, EventClass};
use kvorum_topology::GroupId;
use serde::{Deserialize, Serialize};

use crate::pubsub::feeds::{RECORD_BYTES, in_one_piece};

/// All channels of keyspace notifications begin with this.
const CHANNEL_PREFIX: &[u8] = b"__key";
/// The letters of `notify-keyspace-events` that a filter has bits for.
const LETTERS: [char; 14] = ['K', 'E', 'g', '$', 'l', 's', 'h', 'z', 't', 'x', 'e', 'n', 'm', 'd'];
/// The class of [`Event::Replaced`]. It is no letter, so no filter makes a notification of that event.
const REPLACEMENT: u8 = b'!';

/// The places from `from` up to `to`, without `to`, and all events there that the origin wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range<'a> {
    pub group: GroupId,
    pub from: EventPlace,
    pub to: EventPlace,
    /// The sender has proposed the entry of the events.
    pub is_proposers: bool,
    /// The group is dissolved, and has no events from `to` on.
    pub is_last: bool,
    #[serde(serialize_with = "in_one_piece")]
    pub events: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyEvent<'a> {
    pub place: EventPlace,
    pub database: u8,
    /// The letter of its class.
    pub class: u8,
    pub name: &'a str,
    #[serde(serialize_with = "in_one_piece")]
    pub key: &'a [u8],
}

/// The value of `notify-keyspace-events`, with one bit for each ASCII letter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventFilter(u128);

impl Range<'_> {
    pub fn without_events(group: GroupId, from: EventPlace, to: EventPlace) -> Self {
        Self { group, from, to, is_proposers: false, is_last: false, events: &[] }
    }

    /// Passes on what a replica has reported as one range, or as several if it is large. The first begins at `from`.
    /// They have the events that `is_wanted` selects.
    pub fn encode(
        (from, reported): (EventPlace, EventRange),
        observations: &[Observation],
        mut is_wanted: impl FnMut(&KeyEvent<'_>) -> bool,
        mut pass_on: impl FnMut(Range<'_>),
    ) {
        let EventRange { group, first, to, is_own: is_proposers, is_last, .. } = reported;
        let mut from = from;
        let mut events = Vec::new();
        let changes = observations.iter().filter_map(|observation| match observation {
            Observation::Changed { change, .. } => numbered_event(change),
            Observation::Read { .. } | Observation::Interrupted => None,
        });
        for ((event, database, key), number) in changes.zip(first.number..) {
            let place = EventPlace { number, ..first };
            let Some(event) = KeyEvent::new(place, event, database, key).filter(&mut is_wanted) else { continue };
            if !events.is_empty() && events.len() + key.len() > RECORD_BYTES {
                pass_on(Range { group, from, to: place, is_proposers, is_last: false, events: &events });
                from = place;
                events.clear();
            }
            postcard::to_extend(&event, &mut events).expect("an event has serializable fields only");
        }
        pass_on(Range { group, from, to, is_proposers, is_last, events: &events });
    }
}

impl<'a> KeyEvent<'a> {
    /// `None` if the event means nothing to subscribers.
    pub fn new(place: EventPlace, event: Event, database: u8, key: &'a [u8]) -> Option<Self> {
        if event == Event::Replaced {
            return Some(Self { place, database, class: REPLACEMENT, name: "", key });
        }
        let (class, name) = event.notification()?;
        Some(Self { place, database, class: letter_of(class), name, key })
    }

    /// Whether keys have changed without events at this place, so that subscribers have a gap.
    pub fn is_replacement(&self) -> bool {
        self.class == REPLACEMENT
    }

    /// Splits off the first event. `None` if there is none, or if it is damaged.
    pub fn split_first(events: &'a [u8]) -> Option<(Self, &'a [u8])> {
        postcard::take_from_bytes(events).ok()
    }

    /// Passes on the channel and the message of each notification that `filter` selects. `channel` is a buffer.
    pub fn notifications(&self, filter: EventFilter, channel: &mut Vec<u8>, mut pass_on: impl FnMut(&[u8], &[u8])) {
        let name = self.name.as_bytes();
        for (letter, kind, suffix, message) in [(b'K', "space", self.key, name), (b'E', "event", name, self.key)] {
            if filter.has(letter) && filter.has(self.class) {
                channel.clear();
                write!(channel, "__key{kind}@{}__:", self.database).expect("a vector takes all bytes");
                channel.extend_from_slice(suffix);
                pass_on(channel, message);
            }
        }
    }
}

impl EventFilter {
    pub fn new(events: KeyspaceEvents) -> Self {
        Self(LETTERS.into_iter().filter(|letter| events.has(*letter)).fold(0, |bits, letter| bits | 1 << letter as u8))
    }

    pub fn selects(self, event: &KeyEvent<'_>) -> bool {
        self.has(event.class) || event.is_replacement()
    }

    fn has(self, letter: u8) -> bool {
        self.0.checked_shr(letter.into()).is_some_and(|bits| bits & 1 == 1)
    }
}

/// Whether a subscription to this channel or pattern may receive keyspace notifications.
pub fn may_match_events(kind: SubscriptionKind, name: &[u8]) -> bool {
    match kind {
        SubscriptionKind::Channel => name.starts_with(CHANNEL_PREFIX),
        SubscriptionKind::Pattern => {
            let mut literals = name.split(|byte| b"*?[\\".contains(byte));
            let start = literals.next().unwrap_or_default();
            start.starts_with(CHANNEL_PREFIX) || (literals.next().is_some() && CHANNEL_PREFIX.starts_with(start))
        }
        SubscriptionKind::Shard => false,
    }
}

/// The class's letter in `notify-keyspace-events`.
fn letter_of(class: EventClass) -> u8 {
    match class {
        EventClass::Generic => b'g',
        EventClass::String => b'$',
        EventClass::List => b'l',
        EventClass::Set => b's',
        EventClass::Hash => b'h',
        EventClass::SortedSet => b'z',
        EventClass::Stream => b't',
        EventClass::Expired => b'x',
        EventClass::Evicted => b'e',
        EventClass::New => b'n',
        EventClass::KeyMiss => b'm',
        EventClass::Module => b'd',
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_may_match_events_unless_its_literal_start_rules_that_out() {
        for pattern in ["*", "_*", "?_key*", "[_]_keyspace*", "\\__key*", "__key*__:*", "__keyevent@0__:del"] {
            assert!(may_match_events(SubscriptionKind::Pattern, pattern.as_bytes()), "{pattern}");
        }
        for pattern in ["news.*", "__redis__:*", "__ke", ""] {
            assert!(!may_match_events(SubscriptionKind::Pattern, pattern.as_bytes()), "{pattern}");
        }
        assert!(may_match_events(SubscriptionKind::Channel, b"__keyspace@0__:a"));
        assert!(!may_match_events(SubscriptionKind::Channel, b"*"));
    }
}
