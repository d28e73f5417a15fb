//! The methods that earlier releases offered on [`Shared`]. Each only calls the service that does the work.
//!
//! § Other programs rely on these signatures, which `.ci/public-api` checks.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_command::WireError;
use kvorum_config::tls::Tls;
use kvorum_group::{EventRange, Observation, Observer};
use kvorum_topology::NodeId;

use crate::clients::{Client, node_of_client};
use crate::pubsub::FeedMark;
use crate::shared::parts::Shared;
use crate::stats::LatencyEvent;

impl Shared {
    pub fn tls(&self) -> &Tls {
        self.local.tls()
    }

    /// Whether a command may have keys of several key slots.
    pub fn has_single_group(&self) -> bool {
        self.local.has_single_group()
    }

    /// Whether a command without keys that adds `bytes` gets OOM.
    pub fn lacks_memory(&self, bytes: u64) -> bool {
        self.local.lacks_memory(bytes)
    }

    /// The node that the client with this id connected to.
    pub fn node_of_client(&self, id: u64) -> Option<NodeId> {
        node_of_client(id, &self.local)
    }

    /// The error for a request that needs a single group.
    pub fn advise(&self, error: WireError) -> WireError {
        self.local.advise(error)
    }

    /// The bytes from the other nodes, and to them.
    pub fn peer_bytes(&self) -> (u64, u64) {
        self.local.peer_bytes()
    }

    /// Adds a sample for LATENCY, if it took as long as `latency-monitor-threshold` asks for.
    pub fn note_latency(&self, event: LatencyEvent, ms: u64) {
        self.latency.note(event, ms, &self.parameters);
    }

    /// Whether the default user needs AUTH or is off.
    pub fn has_password(&self) -> bool {
        self.access().has_password()
    }

    /// Whether a client from there is served without a password.
    pub fn is_open_to(&self, client: IpAddr) -> bool {
        self.access().is_open_to(client)
    }

    /// Puts the newest stored users into force.
    pub fn update_users(&self) {
        self.access().update_users();
    }

    /// A feed whose echoes are later than this counts as interrupted.
    pub fn feed_lag_max(&self) -> Duration {
        self.messaging().feed_lag_max()
    }

    /// In plain mode, waits until the responsive peers know this node's subscriptions, trackers and monitors.
    pub async fn tell_peers(&self) {
        self.relay.tell_peers(&self.local).await;
    }

    /// In plain mode, the other node that has a client with this id.
    pub async fn find_target(&self, id: u64) -> Option<NodeId> {
        self.relay.find_target(id, &self.local).await
    }

    /// Waits until the pushes that a forwarded request has caused are in the mailboxes.
    pub async fn catch_up(&self, leader: NodeId, mark: FeedMark, client: &Client) {
        self.relay.catch_up(leader, mark, client, &self.tracker).await;
    }

    /// Has the node's groups report their changes to its clients. To be called once, before clients connect.
    pub fn observe_groups(self: &Arc<Self>) {
        let observer = Arc::downgrade(self);
        self.local.control.replicas.set_observer(observer);
    }
}

impl Observer for Shared {
    fn is_interested(&self) -> bool {
        self.messaging().has_listeners()
    }

    fn observe(&self, observations: Vec<Observation>) {
        self.messaging().observe(observations);
    }

    fn wants_ranges(&self) -> bool {
        self.key_events.is_wanted() || self.remote_listeners.wants_ranges()
    }

    fn observe_range(&self, range: EventRange, observations: &[Observation]) {
        self.messaging().observe_range(range, observations);
    }

    fn observe_beside_ranges(&self, observations: Vec<Observation>) {
        self.messaging().observe_beside_ranges(observations);
    }

    fn observe_lost_entries(&self) {
        self.messaging().observe_lost_events("a replica has lost entries that it had proposed");
    }
}
