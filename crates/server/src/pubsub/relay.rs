//! The task that takes in what the peers send beside Raft, published messages and feeds, and keeps this node's feeds.

use kvorum_raft::Records;
use kvorum_runtime::clock::until_tick;
use tokio::time::{Instant, MissedTickBehavior};

use crate::pubsub::feeds::{FeedRecord, Feeds, RecordKind, Relay};
use crate::pubsub::messages::{Burst, decode, deliver_once, split_id};
use crate::pubsub::messaging::Messaging;
use crate::pubsub::numbers::{Receipt, ReceivedNumbers, Stamp, Tally, Waiver};

/// After so many bytes of records, the peer links, which share the thread, go next.
const BURST_BYTES: usize = 16 << 10;

/// Runs until aborted.
pub async fn relay_messages(messaging: &Messaging<'_>) {
    tokio::join!(keep_feeds(messaging), confirm_letter_changes(messaging), messaging.watch_contact());
}

/// Has each change of `notify-keyspace-events` confirmed by the sources of this node's subscribers.
async fn confirm_letter_changes(messaging: &Messaging<'_>) {
    let settings = &messaging.local.control.settings;
    let mut changes = settings.letter_changes.subscribe();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        let count = *changes.borrow_and_update();
        if messaging.subscriptions.has_event_subscribers() {
            messaging.confirm_events().await;
        }
        settings.confirmed_letter_changes.send_replace(count);
    }
}

async fn keep_feeds(messaging: &Messaging<'_>) {
    let mut feeds = Feeds::new(messaging);
    let mut burst = Burst::default();
    let mut numbers = ReceivedNumbers::default();
    let count_resets = || messaging.local.control.replicas.topology().lineage().reset_count;
    let mut reset_count = count_resets();
    let mut changes = messaging.local.control.routes.changes();
    let mut tick = tokio::time::interval_at(Instant::now() + until_tick(Relay::INTERVAL), Relay::INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        tokio::task::consume_budget().await;
        // Not biased: neither a stream of messages nor a stream of subscriptions may starve the other.
        let is_sweep_due = tokio::select! {
            records = messaging.local.control.peers.published() => {
                receive(&records, &mut feeds, &mut numbers, &mut burst, messaging).await;
                continue;
            }
            () = messaging.relay.wake.notified() => false,
            Ok(()) = changes.changed() => true,
            _ = tick.tick() => {
                messaging.tick_events();
                true
            }
        };
        let count = count_resets();
        if std::mem::replace(&mut reset_count, count) != count {
            messaging.note_reset();
        }
        let reachable = messaging.local.control.peers.reachable_with_proxies();
        if is_sweep_due {
            messaging.remote_listeners.sweep(&reachable, messaging);
            numbers.pass_on_waivers(&reachable, messaging);
        }
        if !messaging.local.config.cluster_enabled {
            feeds.send_updates(&reachable);
            messaging.deliver_events().await;
        }
    }
}

async fn receive(
    records: &Records,
    feeds: &mut Feeds<'_>,
    numbers: &mut ReceivedNumbers,
    burst: &mut Burst,
    messaging: &Messaging<'_>,
) {
    for body in records.bodies().filter_map(|body| messaging.local.control.peers.open_record(records, body)) {
        let (stamp, body) = Stamp::split_off(body);
        let (id, body) = split_id(body);
        if let Some((stamp, (kind, channel, message))) = stamp.zip(decode(body)) {
            numbers.take_message(stamp, messaging);
            deliver_once(id, messaging, kind, channel, message);
            burst.count(channel, message, messaging).await;
        } else if let Some(tally) = Tally::decode(body) {
            numbers.take_tally(tally, messaging);
        } else if let Some(receipt) = Receipt::decode(body) {
            numbers.take_receipt(receipt, messaging);
        } else if let Some(waiver) = Waiver::decode(body) {
            numbers.take_waiver(waiver, messaging);
        } else if let Some(receipt) = Receipt::decode_for_waiver(body) {
            messaging.take_waivers_receipt(receipt);
        } else if let Some(record) = FeedRecord::decode(body) {
            match record.header.kind {
                RecordKind::Update => messaging.remote_listeners.update(record, messaging),
                RecordKind::Report | RecordKind::Refusal => feeds.receive(record, burst).await,
            }
        } else {
            messaging.subscriptions.metrics.messages_dropped.increment(1);
        }
    }
    if records.bodies().map(<[u8]>::len).sum::<usize>() >= BURST_BYTES {
        tokio::task::yield_now().await;
    }
}
