//! The origin's side: one cursor for each group, for as long as some client here may receive keyspace events. Hot path.
//!
//! § Events are delivered under the cursors' lock, so that the reports of several threads stay in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_command::ChannelKind;
use kvorum_config::KeyspaceGaps;
use kvorum_group::{EventRange, Observation};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::{Ledger, Part, Reservation};
use kvorum_topology::GroupId;
use parking_lot::Mutex;

use crate::clients::Client;
use crate::pubsub::events::cursor::{Cursor, HOLE_TICKS_MAX};
use crate::pubsub::events::ranges::{EventFilter, KeyEvent, Range};
use crate::pubsub::messages::RELAY_BURST_DIVISOR;
use crate::pubsub::messaging::Messaging;
use crate::pubsub::subscriptions::MessageSize;

/// The most memory of the ranges that wait.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// That memory is reserved in steps of this size. Less than one step needs no reservation.
const RESERVED_BYTES_STEP: usize = 256 << 10;
/// The notification that the size of a burst is computed for.
const USUAL_SIZE: MessageSize = MessageSize { channel_bytes: 64, message_bytes: 64 };

#[derive(Debug)]
pub struct KeyEvents {
    ledger: Arc<Ledger>,
    /// Whether `order` is set. Written under its lock, and read without.
    is_wanted: AtomicBool,
    order: Mutex<Option<Order>>,
}

#[derive(Debug)]
struct Order {
    filter: EventFilter,
    /// The ticket that was drawn when this began.
    first_ticket: u64,
    /// The last ticket of a subscription or filter that is confirmed. `None` while the cursors are being set.
    confirmed_ticket: Option<u64>,
    cursors: SortedMap<GroupId, Cursor>,
    /// For how many ticks each group with a cursor has been missing from the topology.
    absent_ticks: SortedMap<GroupId, u32>,
    reservation: Reservation,
}

impl KeyEvents {
    pub fn new(ledger: Arc<Ledger>) -> Self {
        Self { ledger, is_wanted: AtomicBool::new(false), order: Mutex::new(None) }
    }

    #[inline]
    pub fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::Acquire)
    }

    /// The events that this node asks its sources for.
    pub fn filter(&self) -> Option<EventFilter> {
        self.order.lock().as_ref().map(|order| order.filter)
    }
}

impl Messaging<'_> {
    /// Waits until the sources report what this node's subscriptions and `notify-keyspace-events` now ask for. False if
    /// some group's replicas have not confirmed that in time.
    pub(crate) async fn confirm_events(&self) -> bool {
        self.follow_wanted_events();
        let ticket = self.relay.draw_ticket();
        self.relay.await_echo(ticket, self.local).await;
        let is_covered = !self.key_events.is_wanted() || self.relay.await_every_group(ticket, self.local).await;
        if let Some(order) = self.key_events.order.lock().as_mut().filter(|order| ticket >= order.first_ticket) {
            // § Ranges with older tickets are ignored only once each group has a source with this one. Until then the
            // earlier subscribers need them, however long this node lags.
            let covered_ticket = if is_covered { ticket } else { order.first_ticket };
            order.confirmed_ticket = order.confirmed_ticket.max(Some(covered_ticket));
        }
        is_covered
    }

    /// The same for a new subscription of `client`, which alone has a gap if it is not confirmed.
    pub(crate) async fn confirm_subscription(&self, client: &Client) {
        if !self.confirm_events().await {
            self.count_gap("a subscription was not confirmed in time", || {
                self.subscriptions.close(client);
                1
            });
        }
    }

    /// Starts or ends the order of events, or changes its filter, if the subscriptions or the setting have changed.
    pub(crate) fn follow_wanted_events(&self) {
        let KeyEvents { ledger, is_wanted, order } = self.key_events;
        let mut order = order.lock();
        let events = self.local.parameters.keyspace_events();
        if self.local.config.cluster_enabled || !events.is_on() || !self.subscriptions.has_event_subscribers() {
            is_wanted.store(false, Ordering::Release);
            *order = None;
            return;
        }
        let filter = EventFilter::new(events);
        if let Some(order) = order.as_mut() {
            order.filter = filter;
            return;
        }
        // § In this order, so that this node's replicas number all entries from their next places on.
        is_wanted.store(true, Ordering::Release);
        let mut cursors = SortedMap::<_, Cursor>::new();
        for group in self.local.control.replicas.groups() {
            cursors.entry(group.id()).or_default().skip_to(group.next_event_place());
        }
        *order = Some(Order {
            filter,
            first_ticket: self.relay.draw_ticket(),
            confirmed_ticket: None,
            cursors,
            absent_ticks: SortedMap::new(),
            reservation: Reservation::new(ledger, Part::Clients),
        });
    }

    /// Takes the report of a replica on this node, and delivers its events if they are next.
    pub(crate) fn take_own_range(&self, reported: EventRange, observations: &[Observation]) {
        if !self.key_events.is_wanted() {
            return;
        }
        let mut order = self.key_events.order.lock();
        let Some(order) = order.as_mut() else { return };
        let filter = order.filter;
        Range::encode(
            (reported.from, reported),
            observations,
            |event| filter.selects(event),
            |range| {
                order.add(range, self);
            },
        );
        // Apply delivers no more than its own events, and leaves the rest to the relay task.
        let must_wait = self.clients.budget.holds_pushes() && order.has_memory();
        let is_delivered = !must_wait && order.deliver(reported.group, &mut (observations.len() + 1), self);
        if !is_delivered || !order.has_memory() {
            self.relay.wake.notify_one();
        }
    }

    /// Takes a peer's range. `ticket` is the last one that its feed has echoed.
    pub(crate) fn take_range(&self, range: Range<'_>, ticket: u64) {
        // § A feed that has not echoed the last confirmed ticket filters by older subscriptions or letters.
        if let Some(order) =
            self.key_events.order.lock().as_mut().filter(|order| order.confirmed_ticket <= Some(ticket))
        {
            order.add(range, self);
        }
    }

    /// Delivers all events that are next, in bursts.
    pub(crate) async fn deliver_events(&self) {
        while self.key_events.is_wanted() {
            self.clients.budget.wait_to_push().await;
            let burst =
                self.subscriptions.burst_max(USUAL_SIZE, self.clients.budget.burst_bytes_max()) / RELAY_BURST_DIVISOR;
            if self.key_events.order.lock().as_mut().is_none_or(|order| order.deliver_all(burst.max(1), self)) {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// To be called every [`Relay::INTERVAL`](crate::pubsub::Relay::INTERVAL).
    pub(crate) fn tick_events(&self) {
        if let Some(order) = self.key_events.order.lock().as_mut() {
            order.tick(self);
        }
    }

    /// § Call this before any event beyond the gap is delivered.
    pub(crate) fn note_gap(&self, reason: &str) {
        if self.subscriptions.has_event_subscribers() {
            self.count_gap(reason, || self.subscriptions.close_event_subscribers());
        }
    }

    /// A group that has lost its quorum has been replaced by an empty one.
    pub(crate) fn note_reset(&self) {
        if self.local.parameters.keyspace_events().is_on() {
            self.note_gap("a group has been reset");
        }
        // The old group's cursor would close the next subscribers too.
        let topology = self.local.control.replicas.topology();
        if let Some(order) = self.key_events.order.lock().as_mut() {
            order.cursors.retain(|group, _| topology.group(*group).is_some());
        }
    }

    /// To be called for each event, before its notifications are published.
    pub(crate) fn check_replacement(&self, event: &KeyEvent<'_>) {
        if event.is_replacement() {
            self.note_gap("a copy from the source replaces keys");
        }
    }

    /// Publishes a notification to this node's subscribers.
    pub(crate) fn publish_notification(&self, channel: &[u8], message: &[u8]) {
        let ledger = self.local.control.replicas.ledger();
        if self.subscriptions.deliver(ChannelKind::Plain, channel, message, ledger).is_err() {
            self.subscriptions.metrics.messages_dropped.increment(1);
            self.note_gap("the patterns took too long to match a channel");
        }
    }

    /// `close` closes the subscribers concerned, and returns their number.
    fn count_gap(&self, reason: &str, close: impl FnOnce() -> usize) {
        self.subscriptions.metrics.keyspace_gaps.increment(1);
        let closed_count = match self.local.parameters.tunables().keyspace_gaps {
            KeyspaceGaps::Count => 0,
            KeyspaceGaps::Close => close(),
        };
        tracing::warn!(reason, closed_count, "subscribers may have missed keyspace notifications");
    }
}

impl Order {
    /// Whether a hole matters. It does not while the cursors are being set.
    fn is_promised(&self) -> bool {
        self.confirmed_ticket.is_some()
    }

    fn add(&mut self, range: Range<'_>, messaging: &Messaging<'_>) {
        if !self.cursors.contains_key(&range.group) {
            let topology = messaging.local.control.replicas.topology();
            if range.group < topology.next_group() && topology.group(range.group).is_none() {
                return;
            }
        }
        let is_promised = self.is_promised();
        // § A group that is created later starts at zero. The others start at the highest place that a replica echoes.
        let cursor = self.cursors.entry(range.group).or_default();
        if !is_promised {
            cursor.skip_to(range.from);
        }
        cursor.add(range);
    }

    /// Delivers a group's next events, and subtracts their number from `budget`. False if that is used up.
    fn deliver(&mut self, group: GroupId, budget: &mut usize, messaging: &Messaging<'_>) -> bool {
        let filter = self.filter;
        let mut buffer = Vec::new();
        self.cursors.get_mut(&group).is_none_or(|cursor| {
            cursor.deliver(|event| {
                messaging.check_replacement(&event);
                let publish = |channel: &[u8], message: &[u8]| messaging.publish_notification(channel, message);
                event.notifications(filter, &mut buffer, publish);
                *budget -= 1;
                *budget > 0
            })
        })
    }

    /// Delivers up to `budget` events, and frees memory if the waiting ranges take too much. False if more is to do.
    fn deliver_all(&mut self, mut budget: usize, messaging: &Messaging<'_>) -> bool {
        let waiting = self.cursors.iter().filter(|(_, cursor)| cursor.bytes() > 0);
        for group in waiting.map(|(group, _)| *group).collect::<Vec<_>>() {
            if !self.deliver(group, &mut budget, messaging) {
                return false;
            }
        }
        if self.has_memory() {
            return true;
        }
        let mut has_hurried = false;
        for cursor in self.cursors.values_mut() {
            has_hurried |= cursor.hurry();
        }
        if !has_hurried
            && let Some(cursor) = self.cursors.values_mut().max_by_key(|cursor| cursor.bytes())
            && let Some(end) = cursor.hole_end()
        {
            messaging.note_gap("there is no memory for the later events, while earlier ones are missing");
            cursor.skip_to(end);
        }
        false
    }

    /// Reserves the memory of the waiting ranges. False if they take too much.
    fn has_memory(&mut self) -> bool {
        let bytes: usize = self.cursors.values().map(Cursor::bytes).sum();
        let reserved_bytes = (bytes - bytes % RESERVED_BYTES_STEP) as u64;
        let fits = bytes <= WAITING_BYTES_MAX && self.reservation.try_resize(reserved_bytes);
        self.reservation.settle();
        fits
    }

    fn tick(&mut self, messaging: &Messaging<'_>) {
        let topology = messaging.local.control.replicas.topology();
        let is_promised = self.is_promised();
        // A group that is lost before any of its replicas has reported must be noticed too.
        for group in topology.groups().keys() {
            if !self.cursors.contains_key(group) && topology.slots_of(*group).next().is_some() {
                self.cursors.insert(*group, Cursor::default());
            }
        }
        // An own replica has no echo that would show a hole behind its last range.
        for group in messaging.local.control.replicas.groups() {
            let next = group.next_event_place();
            if let Some(cursor) = self.cursors.get_mut(&group.id()) {
                cursor.add(Range::without_events(group.id(), next, next));
            }
        }
        let mut reason = None;
        self.absent_ticks.retain(|group, _| topology.group(*group).is_none() && self.cursors.contains_key(group));
        self.cursors.retain(|group, cursor| {
            if cursor.tick()
                && let Some(end) = cursor.hole_end()
            {
                reason = Some("no replica has reported some of a group's entries");
                cursor.skip_to(end);
            }
            if topology.group(*group).is_some() {
                return true;
            }
            let ticks = self.absent_ticks.entry(*group).or_default();
            *ticks += 1;
            // § The cursor of a dissolved group ends only at the group's last range.
            if *ticks > HOLE_TICKS_MAX && !cursor.has_ended() {
                reason = Some("a group has ended without reporting its last entries");
            }
            *ticks <= HOLE_TICKS_MAX
        });
        if let Some(reason) = reason.filter(|_| is_promised) {
            messaging.note_gap(reason);
        }
    }
}
