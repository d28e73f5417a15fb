//! What the node does with its replicas' reports: keyspace notifications, and invalidations for tracking clients.
//! Peers in plain mode get both for their own clients.
//!
//! Notifications reach nodes in plain mode through ranges (`events/`). Only the proposer publishes the others:
//! `keymiss`, those of entries below the floor level, and those for a server's own clients in cluster mode.

use bytes::Bytes;
use kvorum_group::{EventPlace, EventRange, Observation};
use kvorum_keyspace::Change;

use crate::pubsub::events::{EventFilter, KeyEvent};
use crate::pubsub::messaging::Messaging;

impl Messaging<'_> {
    /// Whether some client, on this node or on a peer, would hear of a change.
    pub(crate) fn has_listeners(&self) -> bool {
        let has_subscribers = || self.remote_listeners.has_subscribers() || self.subscriptions.has_event_subscribers();
        self.has_trackers() || self.local.parameters.keyspace_events().is_on() && has_subscribers()
    }

    pub(crate) fn has_trackers(&self) -> bool {
        self.tracker.is_in_use() || self.remote_listeners.has_trackers()
    }

    pub(crate) fn observe(&self, observations: Vec<Observation>) {
        let notifications = self.publish_notifications(&observations);
        self.pass_on(observations, &notifications);
    }

    pub(crate) fn observe_beside_ranges(&self, observations: Vec<Observation>) {
        // § A cluster client subscribes at every server, so only the proposer may publish to it.
        if self.local.config.cluster_enabled && self.subscriptions.has_event_subscribers() {
            self.publish_notifications(&observations);
        }
        self.pass_on(observations, &[]);
    }

    pub(crate) fn observe_range(&self, range: EventRange, observations: &[Observation]) {
        // A replica that leaves a living group may lag, so its stop ends nothing.
        if range.is_last && self.local.control.replicas.newest_topology().group(range.group).is_some() {
            return;
        }
        self.remote_listeners.report_range(range, observations);
        self.take_own_range(range, observations);
    }

    /// Events of this node's own entries are lost. In plain mode, the ranges show whether that leaves a gap.
    pub(crate) fn observe_lost_events(&self, reason: &str) {
        if self.local.config.cluster_enabled && self.local.parameters.keyspace_events().is_on() {
            self.note_gap(reason);
        }
    }

    /// Publishes the notifications to this node's subscribers. Returns the channel and the message of each.
    fn publish_notifications(&self, observations: &[Observation]) -> Vec<(Bytes, Bytes)> {
        let events = self.local.parameters.keyspace_events();
        let mut notifications = Vec::new();
        if !events.is_on() {
            return notifications;
        }
        let filter = EventFilter::new(events);
        let mut buffer = Vec::new();
        for observation in observations {
            let Observation::Changed { change: Change::Key { event, database, key }, .. } = observation else {
                continue;
            };
            let Some(event) = KeyEvent::new(EventPlace::default(), *event, *database, key) else { continue };
            self.check_replacement(&event);
            event.notifications(filter, &mut buffer, |channel, message| {
                self.publish_notification(channel, message);
                if self.remote_listeners.has_subscribers() {
                    notifications.push((Bytes::copy_from_slice(channel), Bytes::copy_from_slice(message)));
                }
            });
        }
        notifications
    }

    fn pass_on(&self, observations: Vec<Observation>, notifications: &[(Bytes, Bytes)]) {
        let is_overflow = |one: &Observation| matches!(one, Observation::Changed { change: Change::Overflowed, .. });
        if self.local.parameters.keyspace_events().is_on() && observations.iter().any(is_overflow) {
            self.subscriptions.metrics.messages_dropped.increment(1);
            self.observe_lost_events("one command had too many events");
        }
        self.remote_listeners.report(&observations, notifications, self);
        if self.tracker.is_in_use() {
            self.tracker.observe(observations);
        }
    }
}
