//! The task that takes in what the peers send beside Raft, published messages and feeds, and keeps this node's feeds.

use std::sync::Arc;

use kvorum_raft::Records;
use kvorum_runtime::clock::until_tick;
use tokio::time::{Instant, MissedTickBehavior};

use crate::pubsub::feeds::Feeds;
use crate::pubsub::messages::{Burst, decode, split_id};
use crate::state::{FeedRecord, RecordKind, Relay, Shared};

/// After so many bytes of records, the peer links, which share the thread, go next.
const BURST_BYTES: usize = 16 << 10;

/// Runs until aborted.
pub async fn relay_messages(shared: Arc<Shared>) {
    let (mut feeds, mut burst) = (Feeds::new(shared.clone()), Burst::default());
    let mut changes = shared.replication.routes.changes();
    let mut tick = tokio::time::interval_at(Instant::now() + until_tick(Relay::INTERVAL), Relay::INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        tokio::task::consume_budget().await;
        // Not biased: neither a stream of messages nor a stream of subscriptions may starve the other.
        let is_sweep_due = tokio::select! {
            records = shared.replication.peers.published() => {
                receive(&records, &mut feeds, &mut burst, &shared).await;
                continue;
            }
            () = shared.relay.wake.notified() => false,
            Ok(()) = changes.changed() => true,
            _ = tick.tick() => true,
        };
        let reachable = shared.replication.peers.reachable_with_proxies();
        if is_sweep_due {
            shared.remote_listeners.sweep(&reachable, &shared);
        }
        if !shared.config.cluster_enabled {
            feeds.send_updates(&reachable);
        }
    }
}

async fn receive(records: &Records, feeds: &mut Feeds, burst: &mut Burst, shared: &Shared) {
    for (id, body) in records.bodies().filter_map(|body| shared.replication.peers.open_record(body)).map(split_id) {
        if let Some((kind, channel, message)) = decode(body) {
            if shared.seen_messages.admit(id) {
                shared.pubsub.deliver_or_drop(kind, channel, message);
            }
            burst.count(channel, shared).await;
        } else if let Some(record) = FeedRecord::decode(body) {
            match record.header.kind {
                RecordKind::Update => shared.remote_listeners.update(record, shared),
                RecordKind::Report | RecordKind::Refusal => feeds.receive(record, burst).await,
            }
        } else {
            shared.pubsub.metrics.messages_dropped.increment(1);
        }
    }
    if records.bodies().map(<[u8]>::len).sum::<usize>() >= BURST_BYTES {
        tokio::task::yield_now().await;
    }
}
