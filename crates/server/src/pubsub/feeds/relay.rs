//! What a node's connections share with the task that keeps its feeds: requests for updates, and how far each peer is.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_runtime::collections::SortedMap;
use kvorum_topology::NodeId;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::clients::Client;
use crate::local_node::LocalNode;
use crate::pubsub::feeds::listeners::FeedMark;
use crate::pubsub::feeds::records::FeedItem;
use crate::pubsub::tracker::Tracker;

/// Redirected invalidations that may wait for one peer. Beyond this, the targets there drop all keys.
const REDIRECTED_BYTES_MAX: usize = 16 << 20;
/// How long a subscription to keyspace events waits for the echoes, while this node works off earlier reports.
const GROUP_WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct Relay {
    /// There is something to tell the peers.
    pub wake: Notify,
    /// The last ticket that was drawn, and the last one that all responsive peers have echoed.
    drawn: AtomicU64,
    pub echoed: watch::Sender<u64>,
    /// The last ticket that a replica of every group has echoed, of the groups that have one on a reachable peer.
    pub(crate) echoed_for_groups: watch::Sender<u64>,
    /// By peer, while the feed is open and keeps up.
    pub progress: watch::Sender<SortedMap<NodeId, FeedProgress>>,
    /// The other nodes' clients that have been found as targets of REDIRECT, and their nodes.
    pub targets: Mutex<BTreeMap<u64, NodeId>>,
    /// Connections that are about to turn tracking on.
    starting_count: AtomicUsize,
    outbox: Mutex<Outbox>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeedProgress {
    /// The last report that has been delivered.
    pub mark: FeedMark,
    /// The peer reports what tracking needs.
    pub is_tracked: bool,
}

/// Encoded items for the next updates.
#[derive(Debug, Default)]
pub struct Outbox {
    pub for_all: Vec<u8>,
    /// `None` if there were too many.
    pub redirected: SortedMap<NodeId, Option<Vec<u8>>>,
}

/// While this lives, the peers are told that this node has tracking clients.
#[derive(Debug)]
pub struct StartingTracker<'a>(&'a Relay);

impl Relay {
    /// How often a peer gets an update when there is nothing to tell.
    pub const INTERVAL: Duration = Duration::from_millis(100);
    /// The longest that a command waits for the peers. A peer that has been silent for so long is not waited for.
    pub const WAIT_MAX: Duration = Duration::from_secs(1);

    pub fn last_ticket(&self) -> u64 {
        self.drawn.load(Ordering::Acquire)
    }

    pub fn start_tracker(&self) -> StartingTracker<'_> {
        self.starting_count.fetch_add(1, Ordering::AcqRel);
        StartingTracker(self)
    }

    pub fn has_starting_trackers(&self) -> bool {
        self.starting_count.load(Ordering::Acquire) > 0
    }

    /// Queues an invalidation for a client of another node.
    pub fn redirect(&self, node: NodeId, target: u64, keys: Option<&[&[u8]]>) {
        let mut outbox = self.outbox.lock();
        let waiting = outbox.redirected.entry(node).or_insert_with(|| Some(Vec::new()));
        if let Some(items) = waiting {
            FeedItem::Invalidate { target, keys: keys.map(<[_]>::to_vec) }.append_to(items);
        }
        waiting.take_if(|items| items.len() > REDIRECTED_BYTES_MAX);
        self.wake.notify_one();
    }

    pub fn take_outbox(&self) -> Outbox {
        std::mem::take(&mut self.outbox.lock())
    }

    /// In plain mode, waits until the responsive peers know this node's subscriptions, trackers and monitors.
    pub async fn tell_peers(&self, local: &LocalNode) {
        if has_feeds(local) {
            self.await_echo(self.draw_ticket(), local).await;
        }
    }

    /// The next updates carry the ticket, with all that has changed before this call.
    pub(crate) fn draw_ticket(&self) -> u64 {
        let ticket = self.drawn.fetch_add(1, Ordering::AcqRel) + 1;
        self.wake.notify_one();
        ticket
    }

    /// In plain mode, waits until the responsive peers have echoed `ticket`.
    pub(crate) async fn await_echo(&self, ticket: u64, local: &LocalNode) {
        if has_feeds(local) {
            let mut echoed = self.echoed.subscribe();
            let _ = tokio::time::timeout(Relay::WAIT_MAX, echoed.wait_for(|echoed| *echoed >= ticket)).await;
        }
    }

    /// Waits until a replica of every group has echoed `ticket`, even one that lags. False if that takes too long.
    pub(crate) async fn await_every_group(&self, ticket: u64, local: &LocalNode) -> bool {
        let mut echoed = self.echoed_for_groups.subscribe();
        !has_feeds(local) || tokio::time::timeout(GROUP_WAIT_MAX, echoed.wait_for(|at| *at >= ticket)).await.is_ok()
    }

    /// In plain mode, the other node that has a client with this id. Invalidations can then be redirected to the
    /// client.
    pub async fn find_target(&self, id: u64, local: &LocalNode) -> Option<NodeId> {
        if local.config.cluster_enabled {
            return None;
        }
        FeedItem::Find(id).append_to(&mut self.outbox.lock().for_all);
        self.tell_peers(local).await;
        self.targets.lock().get(&id).copied()
    }

    /// Call this with the leader's mark before the response to a forwarded request is used. Waits until the request's
    /// invalidations, notifications and MONITOR lines are in the mailboxes, as they would be at the leader.
    ///
    /// § If the leader does not report to this node's tracker, the client drops all keys after its replies.
    pub async fn catch_up(&self, leader: NodeId, mark: FeedMark, client: &Client, tracker: &Tracker) {
        let is_behind = |all: &SortedMap<NodeId, FeedProgress>| {
            all.get(&leader).is_some_and(|known| known.mark.feed == mark.feed && known.mark.number < mark.number)
        };
        let progress = &self.progress;
        if mark.number > 0 && is_behind(&progress.borrow()) {
            let mut changes = progress.subscribe();
            let _ = tokio::time::timeout(Relay::WAIT_MAX, changes.wait_for(|all| !is_behind(all))).await;
        }
        let is_tracked = || progress.borrow().get(&leader).is_some_and(|known| known.is_tracked);
        if client.switches.tracking.load(Ordering::Relaxed) && !is_tracked() {
            tracker.invalidate_for(client, None);
        }
    }
}

impl Drop for StartingTracker<'_> {
    fn drop(&mut self) {
        self.0.starting_count.fetch_sub(1, Ordering::AcqRel);
    }
}

fn has_feeds(local: &LocalNode) -> bool {
    !local.config.cluster_enabled && !local.control.replicas.topology().is_one_process()
}
