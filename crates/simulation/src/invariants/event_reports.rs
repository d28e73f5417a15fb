//! Records the keyspace events that a node's replicas report, before the node filters or joins them.

use std::fmt;
use std::sync::Arc;

use kvorum_group::{EventRange, Observation, Observer, numbered_event};
use kvorum_server::Shared;
use parking_lot::Mutex;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyEvent {
    pub name: String,
    pub key: String,
}

/// The reports that the invariant has not looked at yet. They outlast the node's process.
pub type EventReports = Arc<Mutex<Vec<(EventRange, Vec<KeyEvent>)>>>;

/// Stands between a node's replicas and their observer, and passes everything on.
pub struct RecordingObserver {
    pub shared: Arc<Shared>,
    pub reports: EventReports,
}

impl fmt::Display for KeyEvent {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "`{} {}`", self.name, self.key)
    }
}

impl Observer for RecordingObserver {
    fn is_interested(&self) -> bool {
        self.shared.is_interested()
    }

    fn observe(&self, observations: Vec<Observation>) {
        self.shared.observe(observations);
    }

    fn wants_ranges(&self) -> bool {
        self.shared.wants_ranges()
    }

    fn observe_range(&self, range: EventRange, observations: &[Observation]) {
        let event_of = |observation: &Observation| {
            let Observation::Changed { change, .. } = observation else { return None };
            let (event, _, key) = numbered_event(change)?;
            let name = event.notification().map_or("replaced", |(_, name)| name);
            Some(KeyEvent { name: name.to_owned(), key: String::from_utf8_lossy(key).into_owned() })
        };
        self.reports.lock().push((range, observations.iter().filter_map(event_of).collect()));
        self.shared.observe_range(range, observations);
    }

    fn observe_beside_ranges(&self, observations: Vec<Observation>) {
        self.shared.observe_beside_ranges(observations);
    }

    fn observe_lost_entries(&self) {
        self.shared.observe_lost_entries();
    }
}
