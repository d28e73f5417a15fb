//! The feeds that a node in plain mode keeps open at its peers. `server/pubsub/feeds/` says what a feed is.
//!
//! § Tracking clients drop all keys whenever a change may go unreported: when a group gets another leader, and when the
//! feed from a leader's node ends, lags or starts again.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_command::SubscriptionKind;
use kvorum_group::Observation;
use kvorum_keyspace::{Change, Event};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, LeaderHint, NodeId};
use tokio::time::Instant;

use crate::pubsub::feeds::listeners::FeedMark;
use crate::pubsub::feeds::records::{FeedHeader, FeedItem, FeedRecord, Interests, Probe, RECORD_BYTES, RecordKind};
use crate::pubsub::feeds::relay::{FeedProgress, Relay};
use crate::pubsub::messages::Burst;
use crate::pubsub::messaging::Messaging;
use crate::pubsub::subscriptions::CountCursor;

/// How often an idle feed between two proxies gets an update. There is one for each pair, and servers carry them all.
const RELAYED_INTERVAL_US: u64 = 450_000;
/// While echoes are late, the interval grows up to this, so that overloaded servers can catch up. The peer keeps a
/// silent feed for longer.
const RELAYED_INTERVAL_US_MAX: u64 = 4_000_000;

pub struct Feeds<'a> {
    messaging: &'a Messaging<'a>,
    /// The peers that have a link.
    peers: SortedMap<NodeId, Peer>,
    last_id: u64,
    /// The last ticket whose changes have all been sent.
    ticket: u64,
    leaders: SortedMap<GroupId, LeaderHint>,
    /// Probes count their time from here.
    started: Instant,
}

struct Peer {
    /// When the last update that it has echoed was sent, or else when its link was noticed.
    echoed_us: u64,
    feed: Option<Feed>,
}

struct Feed {
    id: u64,
    update_count: u64,
    report_count: u64,
    echo: Probe,
    /// The highest ticket that was echoed. `echo` has none while the counts are sent again.
    ticket: u64,
    /// A new feed gets all subscription counts, a page at a time. This is where the next page starts.
    cursor: Option<CountCursor>,
    page_sent_us: u64,
    /// The peer has asked for all counts again. § The feed stays open meanwhile, so that no notification is lost.
    owes_recount: bool,
    /// The probe of the last update.
    sent: Probe,
}

impl<'a> Feeds<'a> {
    pub fn new(messaging: &'a Messaging<'a>) -> Self {
        // Random, so that a peer cannot take a feed of this process for a feed from before a restart.
        let last_id = NodeId::random().0.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        Self {
            messaging,
            peers: SortedMap::new(),
            last_id,
            ticket: 0,
            leaders: SortedMap::new(),
            started: Instant::now(),
        }
    }

    /// Sends each reachable peer an update, on a new feed if it has none.
    pub fn send_updates(&mut self, reachable: &BTreeSet<NodeId>) {
        let messaging = self.messaging;
        let now_us = self.now_us();
        messaging.follow_wanted_events();
        // § The ticket first: whatever was changed before it was drawn is then in this update.
        let ticket = messaging.relay.last_ticket();
        let wanted_events = messaging.key_events.filter().map(FeedItem::WantedEvents);
        self.follow_leaders();
        self.follow_links(reachable, now_us);
        let tracking = messaging.relay.has_starting_trackers() || messaging.tracker.is_in_use();
        let interests = Interests { tracking, monitors: messaging.monitors.has_clients() };
        let mut outbox = messaging.relay.take_outbox();
        if messaging.subscriptions.take_changed_counts(counts_into(&mut outbox.for_all)) {
            self.ticket = ticket;
        } else {
            messaging.relay.wake.notify_one();
        }
        for (node, peer) in &mut self.peers {
            let feed = peer.feed.as_mut().expect("follow_links has opened it");
            let Some(mut items) = outbox.redirected.remove(node).unwrap_or(Some(Vec::new())) else {
                peer.feed = None;
                continue;
            };
            if std::mem::take(&mut feed.owes_recount) {
                FeedItem::Recount.append_to(&mut items);
                feed.cursor = Some(CountCursor::default());
            }
            if let Some(cursor) = feed.cursor.take_if(|_| feed.echo.sent_us >= feed.page_sent_us) {
                feed.cursor = messaging.subscriptions.list_counts(&cursor, counts_into(&mut items));
                feed.page_sent_us = now_us;
            }
            let ticket = if feed.cursor.is_some() { 0 } else { self.ticket };
            let probe = Probe { ticket, sent_us: now_us, interests };
            if messaging.local.control.peers.is_relayed(*node)
                && items.is_empty()
                && outbox.for_all.is_empty()
                && feed.can_skip(probe, peer.echoed_us)
            {
                continue;
            }
            feed.sent = probe;
            if let Some(item) = &wanted_events
                && !node.is_proxy()
            {
                item.append_to(&mut items);
            }
            FeedItem::Probe(probe).append_to(&mut items);
            feed.update_count += 1;
            let header = FeedHeader { kind: RecordKind::Update, feed: feed.id, number: feed.update_count };
            if !header.send(*node, &[&outbox.for_all, &items], &messaging.local.control) {
                peer.feed = None;
            }
        }
        // These nodes have no link.
        outbox.redirected.keys().for_each(|node| messaging.tracker.break_redirects(*node, None));
        self.publish_progress();
    }

    /// Delivers a peer's report to this node's clients. A refusal or a gap ends the feed.
    pub async fn receive(&mut self, FeedRecord { from, header, items }: FeedRecord<'_>, burst: &mut Burst) {
        let messaging = self.messaging;
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let Some(feed) = peer.feed.as_mut().filter(|feed| feed.id == header.feed) else { return };
        if header.kind == RecordKind::Refusal || header.number != feed.report_count + 1 {
            tracing::info!(peer = %from, "records of a feed were lost: opening a new feed");
            peer.feed = None;
            return self.send_updates(&messaging.local.control.peers.reachable_with_proxies());
        }
        let mut observations = Vec::new();
        let ticket_before = feed.echo.ticket;
        for item in items {
            match item {
                FeedItem::Probe(echo) => {
                    feed.echo = echo;
                    peer.echoed_us = echo.sent_us;
                    feed.ticket = feed.ticket.max(echo.ticket);
                }
                FeedItem::Events(range) => messaging.take_range(range, feed.ticket),
                FeedItem::Found(id) => drop(messaging.relay.targets.lock().insert(id, from)),
                FeedItem::Gone(id) => {
                    messaging.relay.targets.lock().remove(&id);
                    messaging.tracker.break_redirects(from, Some(id));
                }
                FeedItem::Read { client, key } => {
                    observations.push(Observation::Read { client, keys: vec![Bytes::copy_from_slice(key)] });
                }
                // The tracker knows keys by name only, whatever has happened to them.
                FeedItem::Changed { author, key } => {
                    let change = Change::Key { event: Event::Silent, database: 0, key: Bytes::copy_from_slice(key) };
                    observations.push(Observation::Changed { change, author });
                }
                FeedItem::Interrupted => observations.push(Observation::Interrupted),
                FeedItem::Notification { channel, message } => {
                    messaging.publish_notification(channel, message);
                    burst.count(channel, message, messaging).await;
                }
                FeedItem::MonitorLine(line) => messaging.monitors.show_here(line),
                FeedItem::Recount => feed.owes_recount = true,
                FeedItem::Count { .. }
                | FeedItem::Find(_)
                | FeedItem::Invalidate { .. }
                | FeedItem::WantedEvents(_) => (),
            }
        }
        messaging.deliver_events().await;
        if !observations.is_empty() {
            messaging.tracker.observe(observations);
        }
        feed.report_count = header.number;
        if feed.cursor.is_some() && feed.echo.sent_us >= feed.page_sent_us {
            messaging.relay.wake.notify_one();
        }
        // A proxy leads nothing, so only its tickets are waited for.
        if !from.is_proxy() || feed.echo.ticket != ticket_before {
            self.publish_progress();
        }
    }

    /// § A leader that is paused reports nothing, not even that its lease has ended.
    fn follow_leaders(&mut self) {
        let hints = self.messaging.local.control.routes.hints();
        let topology = self.messaging.local.control.replicas.topology();
        let leaders = topology.groups().keys().filter_map(|group| Some((*group, hints.leader(*group)?))).collect();
        if self.leaders != leaders {
            self.leaders = leaders;
            self.messaging.tracker.observe(vec![Observation::Interrupted]);
        }
    }

    fn follow_links(&mut self, reachable: &BTreeSet<NodeId>, now_us: u64) {
        let messaging = self.messaging;
        for &lost in self.peers.keys().filter(|node| !reachable.contains(node)) {
            messaging.relay.targets.lock().retain(|_, node| *node != lost);
            messaging.tracker.break_redirects(lost, None);
        }
        self.peers.retain(|node, _| reachable.contains(node));
        for node in reachable.iter().filter(|node| **node != messaging.local.control.replicas.node()) {
            self.peers.entry(*node).or_insert(Peer { echoed_us: now_us, feed: None }).feed.get_or_insert_with(|| {
                // § Redirected invalidations may have been lost with the last feed.
                messaging.tracker.invalidate_redirected_to(*node);
                self.last_id = self.last_id.wrapping_add(1);
                let echo = Probe::default();
                let cursor = Some(CountCursor::default());
                Feed {
                    id: self.last_id,
                    update_count: 0,
                    report_count: 0,
                    echo,
                    ticket: 0,
                    cursor,
                    page_sent_us: 0,
                    owes_recount: false,
                    sent: echo,
                }
            });
        }
    }

    /// Tells the connections that wait how far the peers are, and the tracker of leaders whose reports stop or resume.
    fn publish_progress(&self) {
        let relay = &self.messaging.relay;
        let now_us = self.now_us();
        let within = |lag_max: std::time::Duration| {
            let is_prompt = move |peer: &Peer| u128::from(now_us.saturating_sub(peer.echoed_us)) < lag_max.as_micros();
            self.peers
                .iter()
                .filter_map(move |(node, peer)| Some((*node, peer.feed.as_ref().filter(|_| is_prompt(peer))?)))
        };
        let progress: SortedMap<_, _> =
            within(self.messaging.feed_lag_max()).map(|(node, feed)| (node, feed.progress())).collect();
        let tracked_feed = |all: &SortedMap<NodeId, FeedProgress>, node| {
            all.get(&node).filter(|known| known.is_tracked).map(|known| known.mark.feed)
        };
        let has_changed = |leader: &LeaderHint| {
            tracked_feed(&relay.progress.borrow(), leader.node) != tracked_feed(&progress, leader.node)
        };
        let is_interrupted = self.leaders.values().any(has_changed);
        // § In this order. A read is then either followed by this invalidation, or finds the new progress.
        relay.progress.send_replace(progress);
        if is_interrupted {
            self.messaging.tracker.observe(vec![Observation::Interrupted]);
        }
        let ticket = within(Relay::WAIT_MAX).map(|(_, feed)| feed.echo.ticket).fold(self.ticket, u64::min);
        relay.echoed.send_if_modified(|echoed| std::mem::replace(echoed, ticket.max(*echoed)) < ticket);
        if *relay.echoed_for_groups.borrow() < self.ticket {
            let ticket = self.ticket_of_groups();
            relay.echoed_for_groups.send_if_modified(|echoed| std::mem::replace(echoed, ticket.max(*echoed)) < ticket);
        }
    }

    /// See [`Relay::echoed_for_groups`].
    fn ticket_of_groups(&self) -> u64 {
        let topology = self.messaging.local.control.replicas.topology();
        let ticket_of = |node| Some(self.peers.get(&node)?.feed.as_ref().map_or(0, |feed| feed.ticket));
        let tickets = topology.groups().values().filter_map(|group| group.homes().filter_map(ticket_of).max());
        tickets.fold(self.ticket, u64::min)
    }

    /// Never 0, which is the time in the echo of a new feed.
    fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64 + 1
    }
}

impl Feed {
    /// Whether the peer was lately sent all that `probe` says. § Not while this node has tracking clients: the
    /// targets of their redirections drop all keys when updates are late.
    fn can_skip(&self, probe: Probe, echoed_us: u64) -> bool {
        let interval_us =
            (probe.sent_us.saturating_sub(echoed_us) / 2).clamp(RELAYED_INTERVAL_US, RELAYED_INTERVAL_US_MAX);
        let is_open = self.update_count > 0 && self.cursor.is_none();
        let is_repeat = self.sent == Probe { sent_us: self.sent.sent_us, ..probe };
        is_open && is_repeat && !probe.interests.tracking && probe.sent_us - self.sent.sent_us < interval_us
    }

    fn progress(&self) -> FeedProgress {
        let mark = FeedMark { feed: self.id, number: self.report_count };
        FeedProgress { mark, is_tracked: self.echo.interests.tracking }
    }
}

/// Appends each count that it is given, and answers whether the record has space for another.
fn counts_into(items: &mut Vec<u8>) -> impl FnMut(SubscriptionKind, &[u8], usize) -> bool {
    let bytes_max = items.len() + RECORD_BYTES;
    move |kind, name, count| {
        FeedItem::Count { kind: kind as u8, name, count: u32::try_from(count).unwrap_or(u32::MAX) }.append_to(items);
        items.len() < bytes_max
    }
}
