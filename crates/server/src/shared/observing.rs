//! Hands what the node's groups observe to its clients.

use std::sync::Arc;

use kvorum_group::{EventRange, Observation, Observer};

use crate::shared::parts::Shared;

impl Shared {
    /// Has the node's groups report their changes to its clients. To be called once, before clients connect.
    pub fn observe_groups(self: &Arc<Self>) {
        let observer = Arc::downgrade(self);
        self.local.control.replicas.set_observer(observer);
    }
}

impl Observer for Shared {
    fn is_interested(&self) -> bool {
        self.messaging().has_listeners()
    }

    fn has_trackers(&self) -> bool {
        self.messaging().has_trackers()
    }

    fn observe(&self, observations: Vec<Observation>) {
        self.messaging().observe(observations);
    }

    fn wants_ranges(&self) -> bool {
        self.key_events.is_wanted() || self.remote_listeners.wants_ranges()
    }

    fn observe_range(&self, range: EventRange, observations: &[Observation]) {
        self.messaging().observe_range(range, observations);
    }

    fn observe_beside_ranges(&self, observations: Vec<Observation>) {
        self.messaging().observe_beside_ranges(observations);
    }

    fn observe_lost_entries(&self) {
        self.messaging().observe_lost_events("a replica has lost entries that it had proposed");
    }
}
