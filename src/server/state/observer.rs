//! What the node does with its leaders' reports: keyspace notifications, and invalidations for tracking clients.

use std::sync::{Arc, Weak};

use crate::keyspace::{Change, EventClass};
use crate::raft::{Observation, Observer};
use crate::server::state::shared::Shared;

impl Shared {
    /// To be called once, before clients connect.
    pub fn observe_groups(self: &Arc<Self>) {
        let observer: Weak<Self> = Arc::downgrade(self);
        self.replication.set_observer(observer);
    }

    fn publish_notifications(&self, observations: &[Observation]) {
        let events = self.parameters.keyspace_events();
        if !events.is_on() {
            return;
        }
        for observation in observations {
            let Observation::Changed { change, .. } = observation else { continue };
            let Change::Key { event, database, key } = change else {
                self.pubsub.metrics.messages_dropped.increment(u64::from(*change == Change::Overflowed));
                continue;
            };
            let Some((_, name)) = event.notification().filter(|(class, _)| events.has(letter_of(*class))) else {
                continue;
            };
            if events.has('K') {
                let channel = [format!("__keyspace@{database}__:").as_bytes(), key].concat();
                self.pubsub.publish_here(&channel, name.as_bytes());
            }
            if events.has('E') {
                self.pubsub.publish_here(format!("__keyevent@{database}__:{name}").as_bytes(), key);
            }
        }
    }
}

impl Observer for Shared {
    fn is_interested(&self) -> bool {
        self.tracker.is_in_use() || self.parameters.keyspace_events().is_on() && self.pubsub.figures().clients > 0
    }

    fn observe(&self, observations: Vec<Observation>) {
        self.publish_notifications(&observations);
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
    }
}
