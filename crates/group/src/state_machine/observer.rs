//! How a leader tells its node what happens to keys, for keyspace notifications and client tracking. Hot path.
//!
//! § Only entries that this process has proposed are reported, so nothing is reported on a follower or during replay.
//! Whenever a replica may stop seeing a change of a key that it has served, it reports an interruption instead.
//!
//! No entry's bound includes the memory of reports, so the meter sets it aside. `OBSERVATIONS_MAX` limits a report.
//! What the observer keeps has its limits in the server: the clients' budget for mailboxes, the tracking table's size,
//! and the queue of messages to each peer.

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use kvorum_keyspace::{Bucket, Change, Event, Keyspace, Listening, Lookup, Time};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::meter;
use parking_lot::Mutex;

use crate::proposal::TrackingNotice;

/// A report is sent early once it has this many observations.
const OBSERVATIONS_MAX: usize = 4096;

/// Implemented by the server, which this layer cannot name. Its methods are called from apply and must not wait.
pub trait Observer: Send + Sync {
    /// Called once per entry. § Code that makes this true and then reads keys must call `Group::observe_at_once` first.
    fn is_interested(&self) -> bool;

    fn observe(&self, observations: Vec<Observation>);
}

#[derive(Debug)]
pub enum Observation {
    /// `author` is the client that a [`TrackingNotice::Author`] has named.
    Changed { change: Change, author: Option<u64> },
    /// § Every change that the read does not see is observed after this.
    Read { client: u64, keys: Vec<Bytes> },
    /// Keys of the group may change from now on without a report from this replica.
    Interrupted,
}

/// The node's observer, shared by all its groups. It is set once the server exists.
pub type ObserverCell = Arc<OnceLock<Weak<dyn Observer>>>;

/// One group's link to the observer.
#[derive(Debug, Default)]
pub struct Reporter {
    observer: ObserverCell,
    /// Keeps the journal on while this replica leads and the observer is interested.
    listening: Mutex<Option<Listening>>,
}

/// What an entry's ops have done since the last send. Dropping it sends the rest.
#[derive(Debug, Default)]
pub struct Report<'a> {
    /// `None` if the entry is not reported.
    reporter: Option<&'a Reporter>,
    observations: Vec<Observation>,
    /// The number of an op, and the client that sent it.
    author: Option<(u32, u64)>,
}

impl Reporter {
    pub fn new(observer: ObserverCell) -> Self {
        Self { observer, listening: Mutex::default() }
    }

    /// To be called before each entry's first op. `is_own`: this process has proposed the entry.
    pub fn begin_entry(&self, keyspace: &Keyspace, is_own: bool) -> Report<'_> {
        // § Ask the observer under the lock, so that a stale answer cannot undo `listen`.
        let mut listening = self.listening.lock();
        if is_own && self.observer().is_some_and(|observer| observer.is_interested()) {
            listening.get_or_insert_with(|| keyspace.listen());
        } else {
            *listening = None;
        }
        Report { reporter: is_own.then_some(self), observations: Vec::new(), author: None }
    }

    /// Turns the journal on, also for the rest of an entry that is being applied.
    pub fn listen(&self, keyspace: &Keyspace) {
        self.listening.lock().get_or_insert_with(|| keyspace.listen());
    }

    /// Reports a notice of a read that does not go through the log.
    pub fn report_notice(&self, notice: TrackingNotice, keyspace: &Keyspace, time: Time) {
        Report { reporter: Some(self), observations: Vec::new(), author: None }.add_notice(notice, 0, keyspace, time);
    }

    pub fn report_interruption(&self) {
        self.send(vec![Observation::Interrupted]);
    }

    /// Reports an interruption if the entry that is being applied is reported.
    pub fn report_lost_slot(&self) {
        if self.listening.lock().is_some() {
            self.report_interruption();
        }
    }

    fn send(&self, observations: Vec<Observation>) {
        if let Some(observer) = self.observer() {
            meter::set_aside(|| observer.observe(observations));
        }
    }

    fn observer(&self) -> Option<Arc<dyn Observer>> {
        self.observer.get()?.upgrade()
    }
}

impl Report<'_> {
    /// Adds the changes of the op with this number.
    pub fn add_changes(&mut self, changes: Vec<Change>, op: u32) {
        if self.reporter.is_some() {
            let author = self.author.filter(|(number, _)| *number == op).map(|(_, client)| client);
            self.observations.extend(changes.into_iter().map(|change| Observation::Changed { change, author }));
        }
        if self.observations.len() >= OBSERVATIONS_MAX {
            self.send();
        }
    }

    /// Adds a notice that stands ahead of the op with this number.
    pub fn add_notice(&mut self, notice: TrackingNotice, next_op: u32, keyspace: &Keyspace, time: Time) {
        meter::set_aside(|| self.take_notice(notice, next_op, keyspace, time));
    }

    fn take_notice(&mut self, notice: TrackingNotice, next_op: u32, keyspace: &Keyspace, time: Time) {
        match notice {
            TrackingNotice::Author(client) => self.author = Some((next_op, client)),
            TrackingNotice::Read { client, keys } => self.observations.push(Observation::Read { client, keys }),
            TrackingNotice::Action(action) => {
                self.send();
                (action.0)();
            }
            TrackingNotice::Overflowed => self.observations.push(Observation::Interrupted),
            TrackingNotice::Lookup { database, keys } => {
                let is_missing = |key: &Bytes| {
                    let is_hit = |bucket: &Bucket| matches!(bucket.peek(key, time), Lookup::Hit(_));
                    keyspace.read_owned(KeySlot::of_key(key), database, is_hit) == Some(false)
                };
                let misses =
                    keys.into_iter().filter(is_missing).map(|key| Change::Key { event: Event::KeyMiss, database, key });
                self.observations.extend(misses.map(|change| Observation::Changed { change, author: None }));
            }
        }
    }

    /// § Called before a chunk is answered. A write's invalidations are then in the mailboxes when it is acknowledged,
    /// and a read is registered before its client has the value.
    #[inline]
    pub fn send(&mut self) {
        self.author = None;
        if let Some(reporter) = self.reporter.filter(|_| !self.observations.is_empty()) {
            reporter.send(std::mem::take(&mut self.observations));
        }
    }
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        self.send();
    }
}
