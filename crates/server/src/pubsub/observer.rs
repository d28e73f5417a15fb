//! What the node does with its leaders' reports: keyspace notifications, and invalidations for tracking clients.
//! Peers in plain mode get both for their own clients.

use bytes::Bytes;
use kvorum_group::Observation;
use kvorum_keyspace::{Change, EventClass};

use crate::pubsub::messaging::Messaging;

impl Messaging<'_> {
    /// The channel and the message of each notification.
    fn notifications_of(&self, observations: &[Observation]) -> Vec<(Bytes, Bytes)> {
        let (events, mut notifications) = (self.local.parameters.keyspace_events(), Vec::new());
        if !events.is_on() {
            return notifications;
        }
        for observation in observations {
            let Observation::Changed { change, .. } = observation else { continue };
            let Change::Key { event, database, key } = change else {
                self.subscriptions.metrics.messages_dropped.increment(u64::from(*change == Change::Overflowed));
                continue;
            };
            let Some((_, name)) = event.notification().filter(|(class, _)| events.has(letter_of(*class))) else {
                continue;
            };
            if events.has('K') {
                let channel = [format!("__keyspace@{database}__:").as_bytes(), key].concat();
                notifications.push((channel.into(), name.into()));
            }
            if events.has('E') {
                notifications.push((format!("__keyevent@{database}__:{name}").into(), key.clone()));
            }
        }
        notifications
    }

    /// Whether some client, on this node or on a peer, would hear of a change.
    pub(crate) fn has_listeners(&self) -> bool {
        let has_subscribers = || self.remote_listeners.has_subscribers() || self.subscriptions.figures().clients > 0;
        let has_trackers = self.tracker.is_in_use() || self.remote_listeners.has_trackers();
        has_trackers || self.local.parameters.keyspace_events().is_on() && has_subscribers()
    }

    pub(crate) fn observe(&self, observations: Vec<Observation>) {
        let notifications = self.notifications_of(&observations);
        notifications.iter().for_each(|(channel, message)| self.subscriptions.publish_here(channel, message));
        self.remote_listeners.report(&observations, &notifications, self);
        if self.tracker.is_in_use() {
            self.tracker.observe(observations);
        }
    }
}

/// The class's letter in `notify-keyspace-events`.
fn letter_of(class: EventClass) -> char {
    match class {
        EventClass::Generic => 'g',
        EventClass::String => '$',
        EventClass::List => 'l',
        EventClass::Set => 's',
        EventClass::Hash => 'h',
        EventClass::SortedSet => 'z',
        EventClass::Stream => 't',
        EventClass::Expired => 'x',
        EventClass::Evicted => 'e',
        EventClass::New => 'n',
        EventClass::KeyMiss => 'm',
        EventClass::Module => 'd',
    }
}
