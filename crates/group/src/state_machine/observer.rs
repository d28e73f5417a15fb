//! How a replica tells its node what happens to keys, for keyspace notifications and client tracking. Hot path.
//!
//! § Every replica reports keyspace events in ranges (`numbering.rs`), while some node has subscribers for them. All
//! else is reported only for entries that this process has proposed, and so neither on a follower nor during replay.
//! Whenever a replica may stop seeing a change of a key that it has served, it reports an interruption instead.
//!
//! No entry's bound includes the memory of reports, so the meter sets it aside. `OBSERVATIONS_MAX` limits a report.
//! What the observer keeps has its limits in the server: the clients' budget for mailboxes, the tracking table's size,
//! and the queue of messages to each peer.

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use kvorum_keyspace::{Bucket, Change, Event, Keyspace, Listening, Lookup, Time};
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_raft::LogId;
use kvorum_runtime::feature::Formerly;
use kvorum_runtime::ledger::{Ledger, Part, Reservation};
use kvorum_runtime::meter;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::GroupId;
use parking_lot::Mutex;

use crate::proposal::TrackingNotice;
use crate::state_machine::group_state::GroupState;
use crate::state_machine::numbering::{EventPlace, EventRange, Numbering, numbered_event};

/// A report is sent early once it has this many observations, or changes of keys with this many bytes.
const OBSERVATIONS_MAX: usize = 4096;
const KEY_BYTES_MAX: usize = 256 << 10;

/// Implemented by the server, which this layer cannot name. Its methods are called from apply and must not wait.
pub trait Observer: Send + Sync {
    /// Called once per entry. § Code that makes this true and then reads keys must call `Group::observe_at_once` first.
    fn is_interested(&self) -> bool;

    fn observe(&self, observations: Vec<Observation>);

    /// Whether some client, on any node, has turned tracking on.
    fn has_trackers(&self) -> bool {
        false
    }

    /// Called once per entry: whether some node has subscribers that want ranges of events.
    fn wants_ranges(&self) -> bool {
        false
    }

    /// `observations` has all events of the range, among other things.
    fn observe_range(&self, _range: EventRange, _observations: &[Observation]) {}

    /// Like [`Self::observe`], for events that reach the nodes in plain mode only through ranges.
    fn observe_beside_ranges(&self, observations: Vec<Observation>) {
        self.observe(observations);
    }

    /// Entries that this process has proposed may be committed, and will not be observed here.
    fn observe_lost_entries(&self) {}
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
    group: GroupId,
    /// For the journal of an entry that another process has proposed.
    ledger: Option<Arc<Ledger>>,
    recording: Mutex<Recording>,
}

#[derive(Debug, Default)]
struct Recording {
    /// Keeps the journal on while the observer needs it.
    listening: Option<Listening>,
    /// The journal is on for more than ranges.
    is_observed: bool,
    numbering: Numbering,
}

/// The entry that a report is about, or the part of a direct entry.
#[derive(Debug, Clone, Copy)]
pub struct ReportedEntry {
    pub log_id: LogId,
    /// The level in its header, or 0 if it has no ops.
    pub level: u16,
    /// This process has proposed it.
    pub is_own: bool,
}

/// What an entry's ops have done since the last send. Dropping it sends the rest.
#[derive(Debug, Default)]
pub struct Report<'a> {
    /// `None` if the entry is not reported.
    reporter: Option<&'a Reporter>,
    is_own: bool,
    /// § The entry's level decides whether its events travel in ranges, so that no event takes both ways.
    is_ranged: bool,
    /// § The level also decides this, so that all replicas agree on whether [`Event::Replaced`] has a place.
    has_replacements: bool,
    /// The range of `observations`, if the entry is numbered.
    range: Option<EventRange>,
    observations: Vec<Observation>,
    /// The size of the changed keys in `observations`.
    key_bytes: usize,
    /// The number of an op, and the client that sent it.
    author: Option<(u32, u64)>,
}

impl Reporter {
    pub fn new(observer: ObserverCell, group: GroupId, ledger: Option<Arc<Ledger>>) -> Self {
        Self { observer, group, ledger, recording: Mutex::default() }
    }

    /// To be called before the first op of each entry, and of each part of a direct entry.
    pub fn begin_entry(&self, keyspace: &Keyspace, entry: ReportedEntry) -> Report<'_> {
        let ReportedEntry { log_id, level, is_own } = entry;
        // § Ask the observer under the lock, so that a stale answer cannot undo `listen` or belie `next_place`.
        let mut recording = self.recording.lock();
        let observer = self.observer();
        let is_wanted = observer.as_ref().is_some_and(|observer| observer.wants_ranges());
        let is_left_out = !is_own && level > 0 && planted::is(Bug::OnlyProposerReports);
        let places = recording.numbering.begin(log_id, is_wanted && !is_left_out);
        let is_ranged = !Formerly::NoEventRanges.holds_at(level);
        recording.is_observed = is_own && observer.is_some_and(|observer| observer.is_interested());
        let has_events = places.is_some() && is_ranged;
        if recording.is_observed || has_events {
            recording.listening.get_or_insert_with(|| keyspace.listen());
        } else {
            recording.listening = None;
        }
        if has_events && !is_own {
            // § Without memory the journal overflows, which breaks the range. Apply never waits for a subscriber.
            keyspace.reserve_changes_in(self.ledger.as_ref().map(|ledger| Reservation::new(ledger, Part::Clients)));
        }
        let group = self.group;
        let range = places.map(|(from, first)| EventRange { group, from, first, to: first, is_own, is_last: false });
        let reporter = (is_own || range.is_some()).then_some(self);
        let has_replacements = !Formerly::NoReplacementEvents.holds_at(level);
        Report {
            reporter,
            is_own,
            is_ranged,
            has_replacements,
            range,
            observations: Vec::new(),
            key_bytes: 0,
            author: None,
        }
    }

    pub fn has_trackers(&self) -> bool {
        self.observer().is_some_and(|observer| observer.has_trackers())
    }

    /// Turns the journal on, also for the rest of an entry that is being applied.
    pub fn listen(&self, keyspace: &Keyspace) {
        let mut recording = self.recording.lock();
        recording.listening.get_or_insert_with(|| keyspace.listen());
        recording.is_observed = true;
    }

    /// § If the observer wants ranges before this call, the next range begins at this place, unless it breaks.
    pub fn next_place(&self) -> EventPlace {
        self.recording.lock().numbering.next_place()
    }

    /// Whether a further part of the direct entry `log_id` would have events that are wanted, but have no place.
    pub(super) fn needs_new_entry(&self, log_id: LogId) -> bool {
        self.observer().is_some_and(|observer| observer.wants_ranges())
            && self.recording.lock().numbering.has_skipped(log_id)
    }

    /// See [`Numbering::note_snapshot`].
    pub(super) fn note_snapshot(&self, last: Option<LogId>, newest_index: u64) {
        self.recording.lock().numbering.note_snapshot(last, newest_index);
    }

    /// The replica has stopped, and holds no slots.
    fn report_last_range(&self) {
        if let Some(observer) = self.observer().filter(|observer| observer.wants_ranges()) {
            let group = self.group;
            let end = self.next_place();
            let range = EventRange { group, from: end, first: end, to: end, is_own: false, is_last: true };
            observer.observe_range(range, &[]);
        }
    }

    /// See [`Observer::observe_lost_entries`].
    fn report_lost_entries(&self) {
        if let Some(observer) = self.observer() {
            observer.observe_lost_entries();
        }
    }

    /// Reports a notice of a read that does not go through the log.
    pub fn report_notice(&self, notice: TrackingNotice, keyspace: &Keyspace, time: Time) {
        let mut report = Report::default();
        report.reporter = Some(self);
        report.is_own = true;
        report.add_notice(notice, 0, keyspace, time);
    }

    pub fn report_interruption(&self) {
        self.send(vec![Observation::Interrupted]);
    }

    /// Reports an interruption if the entry that is being applied is reported.
    pub fn report_lost_slot(&self) {
        if self.recording.lock().is_observed {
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

impl GroupState {
    /// Call this before the replica gives up the entries that it has proposed and not applied.
    pub(crate) fn report_if_pending(&self) {
        if !self.pending.is_empty() {
            self.reporter.report_lost_entries();
        }
    }

    /// Call this when the replica has stopped.
    pub(crate) fn report_stop(&self) {
        if self.read_slots(|slots| Slot::all().all(|slot| slots.held(slot).is_none())) {
            self.reporter.report_last_range();
        }
    }
}

impl Report<'_> {
    /// Adds the changes of the op with this number.
    pub fn add_changes(&mut self, changes: Vec<Change>, op: u32) {
        let Some(reporter) = self.reporter else { return };
        let author = self.author.filter(|(number, _)| *number == op).map(|(_, client)| client);
        for change in changes {
            if matches!(change, Change::Key { event: Event::KeyMiss, .. }) {
                self.send_misses(vec![Observation::Changed { change, author }]);
                continue;
            }
            if !self.has_replacements && matches!(change, Change::Key { event: Event::Replaced, .. }) {
                continue;
            }
            if change == Change::Overflowed && self.range.is_some() {
                self.send();
                self.range = None;
                reporter.recording.lock().numbering.advance(None);
            }
            if let Some(range) = self.range.as_mut().filter(|_| self.is_ranged) {
                range.to.number += u32::from(numbered_event(&change).is_some());
            }
            if let Change::Key { key, .. } = &change {
                self.key_bytes += key.len();
            }
            self.observations.push(Observation::Changed { change, author });
            if self.observations.len() >= OBSERVATIONS_MAX || self.key_bytes >= KEY_BYTES_MAX {
                self.send();
            }
        }
    }

    /// Sends the rest. `log_id` is given if that entry has no further parts.
    #[inline]
    pub fn finish(&mut self, keyspace: &Keyspace, log_id: Option<LogId>) {
        if self.reporter.is_some() && !self.is_own {
            keyspace.reserve_changes_in(None);
        }
        if let Some(range) = &mut self.range {
            range.to = log_id.map_or(range.to, EventPlace::behind);
            self.send_observations();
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
                self.send_misses(misses.map(|change| Observation::Changed { change, author: None }).collect());
            }
        }
    }

    /// § Called before a chunk is answered. A write's invalidations are then in the mailboxes when it is acknowledged,
    /// and a read is registered before its client has the value.
    #[inline]
    pub fn send(&mut self) {
        self.author = None;
        if !self.observations.is_empty() {
            self.send_observations();
        }
    }

    /// A `keymiss` has no place, so it is sent apart, behind the events that came before it.
    fn send_misses(&mut self, misses: Vec<Observation>) {
        if let Some(reporter) = self.reporter.filter(|_| self.is_own && !misses.is_empty()) {
            self.send();
            reporter.send(misses);
        }
    }

    fn send_observations(&mut self) {
        let observations = std::mem::take(&mut self.observations);
        self.key_bytes = 0;
        let Some((reporter, observer)) = self.reporter.and_then(|own| Some((own, own.observer()?))) else { return };
        meter::set_aside(|| {
            if let Some(range) = &mut self.range {
                observer.observe_range(*range, if self.is_ranged { &observations } else { &[] });
                reporter.recording.lock().numbering.advance(Some(range.to));
                range.from = range.to;
                range.first = range.to;
            }
            match (self.is_own && !observations.is_empty(), self.is_ranged) {
                (true, true) => observer.observe_beside_ranges(observations),
                (true, false) => observer.observe(observations),
                (false, _) => drop(observations),
            }
        });
    }
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        self.send();
    }
}
