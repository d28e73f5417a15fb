//! The times at which awaited keys must be looked at although no op has touched them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_runtime::clock::Timestamp;

/// At most one time per key, by the group's clock.
#[derive(Debug, Default)]
pub struct Alarms {
    by_key: BTreeMap<Bytes, Timestamp>,
    by_time: BTreeSet<(Timestamp, Bytes)>,
}

impl Alarms {
    /// Replaces or removes the key's alarm.
    pub fn set(&mut self, key: &Bytes, time: Option<Timestamp>) {
        if let Some((key, old)) = self.by_key.remove_entry(key) {
            self.by_time.remove(&(old, key));
        }
        if let Some(time) = time {
            self.by_key.insert(key.clone(), time);
            self.by_time.insert((time, key.clone()));
        }
    }

    pub fn earliest(&self) -> Option<Timestamp> {
        self.by_time.first().map(|(time, _)| *time)
    }

    /// Removes an alarm that is due, and returns its key.
    pub fn pop_due(&mut self, now: Timestamp) -> Option<Bytes> {
        let (_, key) = self.by_time.first().filter(|(time, _)| *time <= now)?.clone();
        self.set(&key, None);
        Some(key)
    }
}
