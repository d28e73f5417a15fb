//! The feeds that this node serves: who listens on the other nodes, and the reports for those nodes. Hot path.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::{Audience, ChannelKind, SubscriptionKind};
use kvorum_control::plane::ControlPlane;
use kvorum_group::{EventRange, Observation};
use kvorum_keyspace::Change;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::metrics::PubsubMetrics;
use kvorum_topology::NodeId;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::clients::{Client, ClientFilter, node_of_client};
use crate::pubsub::events::{EventFilter, KeyEvent, Range, UnsentRanges};
use crate::pubsub::feeds::counts::Counts;
use crate::pubsub::feeds::records::{FeedHeader, FeedItem, FeedRecord, Interests, RECORD_BYTES, RecordKind};
use crate::pubsub::feeds::relay::Relay;
use crate::pubsub::messaging::Messaging;
use crate::pubsub::tracker::{author_of, invalidation};

/// A feed without an update for so long is dropped although its link is up: its origin is in cluster mode now.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// About what a range takes in a record, beside its events.
const RANGE_HEAD_BYTES: usize = 48;

#[derive(Debug)]
pub struct RemoteListeners {
    control: Arc<ControlPlane>,
    /// By origin.
    feeds: RwLock<SortedMap<NodeId, Feed>>,
    /// Whether some origin has such clients. Written under the lock of `feeds`, and read without.
    has_subscribers: AtomicBool,
    has_trackers: AtomicBool,
    has_monitors: AtomicBool,
    has_partial_counts: AtomicBool,
    wants_ranges: AtomicBool,
    messages_dropped: metrics::Counter,
}

/// How far a node had reported to an origin at some moment. The default means that there is nothing to wait for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedMark {
    pub feed: u64,
    pub number: u64,
}

#[derive(Debug)]
struct Feed {
    origin: NodeId,
    id: u64,
    update_count: u64,
    /// § Locked while a report is queued, so that reports leave in the order of their numbers.
    report_count: Mutex<u64>,
    /// The number of the last report that had something for clients.
    mark: AtomicU64,
    updated_at: Instant,
    /// The targets have been told that updates are overdue.
    is_silent: bool,
    interests: Interests,
    counts: Counts,
    wanted_events: Option<EventFilter>,
    unsent: Mutex<UnsentRanges>,
    /// This node's clients to which the origin's clients redirect their invalidations.
    targets: BTreeMap<u64, Weak<Client>>,
}

impl RemoteListeners {
    pub fn new(control: Arc<ControlPlane>) -> Self {
        Self {
            control,
            feeds: RwLock::default(),
            has_subscribers: AtomicBool::new(false),
            has_trackers: AtomicBool::new(false),
            has_monitors: AtomicBool::new(false),
            has_partial_counts: AtomicBool::new(false),
            wants_ranges: AtomicBool::new(false),
            messages_dropped: PubsubMetrics::default().messages_dropped,
        }
    }

    #[inline]
    pub fn has_subscribers(&self) -> bool {
        self.has_subscribers.load(Ordering::Acquire)
    }

    #[inline]
    pub fn has_trackers(&self) -> bool {
        self.has_trackers.load(Ordering::Acquire)
    }

    #[inline]
    pub fn has_monitors(&self) -> bool {
        self.has_monitors.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn wants_ranges(&self) -> bool {
        self.wants_ranges.load(Ordering::Acquire)
    }

    /// Whether this node lacks some origin's subscriptions, for want of memory.
    #[inline]
    pub fn has_partial_counts(&self) -> bool {
        self.has_partial_counts.load(Ordering::Acquire)
    }

    pub fn partial_origins(&self) -> Vec<NodeId> {
        self.feeds.read().values().filter(|feed| feed.counts.is_partial()).map(|feed| feed.origin).collect()
    }

    /// A channel's audience on all origins as far as it is known here, and the shares of the [`Self::partial_origins`].
    pub fn count(&self, audience: Audience, kind: ChannelKind, channel: &[u8]) -> (usize, Vec<(NodeId, usize)>) {
        let mut sum = 0;
        let mut partial = Vec::new();
        if self.has_subscribers() {
            for feed in self.feeds.read().values() {
                let count = feed.counts.count(audience, kind, channel);
                sum += count;
                partial.extend(feed.counts.is_partial().then_some((feed.origin, count)));
            }
        }
        (sum, partial)
    }

    /// The peers that have a feed here, and so are in plain mode.
    pub fn origins(&self) -> Vec<NodeId> {
        self.feeds.read().keys().copied().collect()
    }

    /// The origins that are known to have no subscriber for a channel.
    ///
    /// § An origin confirms a subscription without this node's echo after [`Relay::WAIT_MAX`], so an origin that has
    /// been silent for nearly that long may have any subscriber. Between two proxies an idle feed is always silent.
    pub(crate) fn origins_without(&self, kind: ChannelKind, channel: &[u8]) -> Vec<NodeId> {
        let feeds = self.feeds.read();
        let is_known = |feed: &&Feed| {
            feed.updated_at.elapsed() + 2 * Relay::INTERVAL < Relay::WAIT_MAX
                || self.control.peers.is_relayed(feed.origin)
        };
        feeds
            .values()
            .filter(|feed| !feed.counts.may_receive(kind, channel))
            .filter(is_known)
            .map(|feed| feed.origin)
            .collect()
    }

    /// The sum of a figure over the subscriptions of all origins.
    pub fn sum(&self, figure: impl Fn(&Counts) -> usize) -> usize {
        if self.has_subscribers() { self.feeds.read().values().map(|feed| figure(&feed.counts)).sum() } else { 0 }
    }

    /// Visits the subscriptions of each origin, until an error.
    pub fn visit<E>(&self, mut visit: impl FnMut(&Counts) -> Result<(), E>) -> Result<(), E> {
        self.feeds.read().values().try_for_each(|feed| visit(&feed.counts))
    }

    /// For the response to a forwarded request, once the request has run. See
    /// [`Relay::catch_up`](super::Relay::catch_up).
    pub fn mark(&self, origin: NodeId) -> FeedMark {
        if !self.has_subscribers() && !self.has_trackers() && !self.has_monitors() {
            return FeedMark::default();
        }
        let mark_of = |feed: &Feed| FeedMark { feed: feed.id, number: feed.mark.load(Ordering::Acquire) };
        self.feeds.read().get(&origin).map(mark_of).unwrap_or_default()
    }

    /// Sends each origin what its clients need. A notification is a channel and a message.
    pub fn report(&self, observations: &[Observation], notifications: &[(Bytes, Bytes)], messaging: &Messaging<'_>) {
        if !self.has_trackers() && (notifications.is_empty() || !self.has_subscribers()) {
            return;
        }
        for feed in self.feeds.read().values() {
            let mut items = Vec::new();
            let mut add = |item: FeedItem<'_>| {
                item.append_to(&mut items);
                if items.len() >= RECORD_BYTES {
                    self.send_for_clients(feed, &std::mem::take(&mut items));
                }
            };
            for (channel, message) in
                notifications.iter().filter(|(channel, _)| feed.counts.may_receive(ChannelKind::Plain, channel))
            {
                add(FeedItem::Notification { channel, message });
            }
            if feed.interests.tracking {
                observations.iter().for_each(|observation| feed.translate(observation, messaging, &mut add));
            }
            if !items.is_empty() {
                self.send_for_clients(feed, &items);
            }
        }
    }

    /// Sends each origin the events of a replica's range that its clients may receive.
    pub(crate) fn report_range(&self, reported: EventRange, observations: &[Observation]) {
        if !self.wants_ranges() {
            return;
        }
        let mut buffer = Vec::new();
        for feed in self.feeds.read().values() {
            let Some(filter) = feed.wanted_events else { continue };
            let is_wanted = |event: &KeyEvent<'_>| {
                if feed.counts.may_receive_any() || event.is_replacement() {
                    return filter.selects(event);
                }
                let mut has_receiver = false;
                event.notifications(filter, &mut buffer, |channel, _| {
                    has_receiver |= feed.counts.may_receive(ChannelKind::Plain, channel)
                });
                has_receiver
            };
            feed.unsent.lock().add(reported, observations, is_wanted, |range| {
                let mut items = Vec::with_capacity(range.events.len() + RANGE_HEAD_BYTES);
                FeedItem::Events(range).append_to(&mut items);
                self.send_for_clients(feed, &items);
            });
        }
    }

    /// Sends a line to the origins that have monitors.
    pub fn show(&self, line: &[u8]) {
        if self.has_monitors() {
            let mut items = Vec::with_capacity(line.len() + 8);
            FeedItem::MonitorLine(line).append_to(&mut items);
            let feeds = self.feeds.read();
            feeds.values().filter(|feed| feed.interests.monitors).for_each(|feed| self.send_for_clients(feed, &items));
        }
    }

    /// Puts an origin's update in force, and answers it.
    pub fn update(&self, FeedRecord { from, header, items }: FeedRecord<'_>, messaging: &Messaging<'_>) {
        let mut feeds = self.feeds.write();
        let ledger = self.control.replicas.ledger();
        let follows = |feed: &Feed| feed.id == header.feed && feed.update_count + 1 == header.number;
        if !feeds.get(&from).is_some_and(follows) {
            feeds.remove(&from).iter().for_each(|feed| feed.invalidate_targets(messaging));
            if header.number != 1 {
                self.sum_up(&feeds);
                FeedHeader { kind: RecordKind::Refusal, ..header }.send(from, &[], &self.control);
                return;
            }
        }
        let feed = feeds.entry(from).or_insert_with(|| Feed::new(from, header.feed));
        let was_tracking = feed.interests.tracking;
        let mut answers = Vec::new();
        feed.update_count = header.number;
        feed.updated_at = Instant::now();
        feed.is_silent = false;
        feed.wanted_events = None;
        if items.iter().any(|item| matches!(item, FeedItem::Count { count: 1.., .. })) {
            feed.counts.check_capacity(ledger);
        }
        items.into_iter().filter_map(|item| feed.apply(item, messaging)).for_each(|item| item.append_to(&mut answers));
        if feed.counts.take_renewal(ledger) {
            FeedItem::Recount.append_to(&mut answers);
        }
        let starts_tracking = feed.interests.tracking && !was_tracking;
        self.sum_up(&feeds);
        drop(feeds);
        // § The echo tells the origin that every later change is reported.
        if starts_tracking {
            self.control.replicas.groups().iter().for_each(|group| group.observe_at_once());
        }
        self.answer(&self.feeds.read()[&from], &answers);
    }

    /// Sends the answers to an update. § Its echo follows the ranges that were filtered by earlier updates.
    fn answer(&self, feed: &Feed, answers: &[u8]) {
        let mut unsent = feed.unsent.lock();
        let mut items = Vec::new();
        if feed.wanted_events.is_some() {
            let groups = self.control.replicas.groups();
            let replicas = groups.iter().map(|group| (group.id(), group.next_event_place()));
            unsent.take(replicas, |range: Range<'_>| FeedItem::Events(range).append_to(&mut items));
        } else {
            *unsent = UnsentRanges::default();
        }
        items.extend_from_slice(answers);
        self.send(feed, &items);
    }

    /// Drops the feeds of origins that have gone, and tells the others of targets that have.
    ///
    /// § A target drops all keys when its origin falls silent, because invalidations for it may be held up there.
    pub fn sweep(&self, reachable: &BTreeSet<NodeId>, messaging: &Messaging<'_>) {
        if self.feeds.read().is_empty() {
            return;
        }
        let mut feeds = self.feeds.write();
        feeds.retain(|origin, feed| {
            let silence = feed.updated_at.elapsed();
            let is_kept = reachable.contains(origin) && silence < ABANDONED_AFTER.max(messaging.feed_lag_max());
            if (!is_kept || silence > messaging.feed_lag_max()) && !std::mem::replace(&mut feed.is_silent, true) {
                feed.invalidate_targets(messaging);
            }
            let mut items = Vec::new();
            let gone = feed.targets.extract_if(.., |_, client| client.strong_count() == 0);
            gone.for_each(|(id, _)| FeedItem::Gone(id).append_to(&mut items));
            if !items.is_empty() {
                self.send(feed, &items);
            }
            is_kept
        });
        self.sum_up(&feeds);
    }

    fn send_for_clients(&self, feed: &Feed, items: &[u8]) {
        feed.mark.fetch_max(self.send(feed, items), Ordering::AcqRel);
    }

    /// Returns the report's number. § A report that is dropped keeps its number, so the origin finds the gap.
    fn send(&self, feed: &Feed, items: &[u8]) -> u64 {
        let mut count = feed.report_count.lock();
        *count += 1;
        let header = FeedHeader { kind: RecordKind::Report, feed: feed.id, number: *count };
        if !header.send(feed.origin, &[items], &self.control) {
            self.messages_dropped.increment(1);
        }
        *count
    }

    fn sum_up(&self, feeds: &SortedMap<NodeId, Feed>) {
        self.has_subscribers.store(feeds.values().any(|feed| !feed.counts.is_empty()), Ordering::Release);
        self.has_partial_counts.store(feeds.values().any(|feed| feed.counts.is_partial()), Ordering::Release);
        self.wants_ranges.store(feeds.values().any(|feed| feed.wanted_events.is_some()), Ordering::Release);
        self.has_trackers.store(feeds.values().any(|feed| feed.interests.tracking), Ordering::Release);
        self.has_monitors.store(feeds.values().any(|feed| feed.interests.monitors), Ordering::Release);
    }
}

impl Feed {
    fn new(origin: NodeId, id: u64) -> Self {
        Self {
            origin,
            id,
            update_count: 0,
            report_count: Mutex::new(0),
            mark: AtomicU64::new(0),
            updated_at: Instant::now(),
            is_silent: false,
            interests: Interests::default(),
            counts: Counts::default(),
            wanted_events: None,
            unsent: Mutex::default(),
            targets: BTreeMap::new(),
        }
    }

    /// Applies one item of an update, and returns the answer to it.
    fn apply(&mut self, item: FeedItem<'_>, messaging: &Messaging<'_>) -> Option<FeedItem<'static>> {
        match item {
            FeedItem::Probe(probe) => {
                self.interests = probe.interests;
                self.counts.end_update(probe.ticket);
                Some(FeedItem::Probe(probe))
            }
            FeedItem::Count { kind, name, count } => {
                self.counts.set(*SubscriptionKind::ALL.get(usize::from(kind))?, name, count);
                None
            }
            FeedItem::Recount => {
                self.counts.begin_renewal();
                None
            }
            FeedItem::WantedEvents(filter) => {
                self.wanted_events = Some(filter);
                None
            }
            // Only in plain mode are the ids of clients unique in the cluster.
            FeedItem::Find(_) if messaging.local.config.cluster_enabled => None,
            FeedItem::Find(id) => self.target(id, messaging).map(|_| FeedItem::Found(id)),
            FeedItem::Invalidate { target, keys } => {
                let Some(client) = self.target(target, messaging) else { return Some(FeedItem::Gone(target)) };
                client.push(&mut invalidation(&messaging.local.parameters, keys.as_deref()).push);
                None
            }
            FeedItem::Found(_)
            | FeedItem::Gone(_)
            | FeedItem::Read { .. }
            | FeedItem::Changed { .. }
            | FeedItem::Interrupted
            | FeedItem::Notification { .. }
            | FeedItem::Events(_)
            | FeedItem::MonitorLine(_) => None,
        }
    }

    /// Passes on what the origin's tracker needs of an observation.
    fn translate(&self, observation: &Observation, messaging: &Messaging<'_>, add: &mut impl FnMut(FeedItem<'_>)) {
        match observation {
            // § A client's node may be missing from this node's topology if it is new. Sending its reads is harmless,
            // because an origin ignores the reads of other nodes' clients.
            Observation::Read { client, keys }
                if node_of_client(*client, messaging.local).is_none_or(|node| node == self.origin) =>
            {
                keys.iter().for_each(|key| add(FeedItem::Read { client: *client, key }));
            }
            Observation::Changed { change: Change::Key { event, key, .. }, author } if event.is_modification() => {
                add(FeedItem::Changed { author: author_of(*event, *author), key });
            }
            Observation::Read { .. } | Observation::Changed { change: Change::Key { .. }, .. } => (),
            Observation::Changed { change: Change::Flushed(_) | Change::Swapped(_) | Change::Overflowed, .. }
            | Observation::Interrupted => add(FeedItem::Interrupted),
        }
    }

    /// This node's client with this id, which is a target from now on.
    fn target(&mut self, id: u64, messaging: &Messaging<'_>) -> Option<Arc<Client>> {
        if let Some(known) = self.targets.get(&id) {
            return known.upgrade();
        }
        let client =
            messaging.clients.select(&ClientFilter { ids: Some([id].into()), ..ClientFilter::default() }).pop()?;
        self.targets.insert(id, Arc::downgrade(&client));
        Some(client)
    }

    fn invalidate_targets(&self, messaging: &Messaging<'_>) {
        let mut push = invalidation(&messaging.local.parameters, None).push;
        self.targets.values().filter_map(Weak::upgrade).for_each(|client| client.push(&mut push));
    }
}
