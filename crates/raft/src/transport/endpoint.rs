//! The transport of one node: its peers, its replicas, and what the node layer sends.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_config::ConfigTable;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_runtime::hash_secret::HashSecret;
use kvorum_runtime::ledger::Ledger;
use kvorum_runtime::metrics::PubsubMetrics;
use kvorum_topology::{ClusterId, GroupId, KeyState, NodeId, ReplicaId};
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, Raft};
use parking_lot::{Mutex, RwLock};
use siphasher::sip::SipHasher13;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};

use super::ask_kinds::Ask;
use super::channels::Channel;
use super::dial::dial_loop;
use super::errors::{CallError, LinkError};
use super::frame::{FRAGMENT_BYTES_MAX, Header, Kind};
use super::handshake::{Hello, NamedStarts, PROTOCOL_VERSION, protocol_of};
use super::inbound::Receiver;
use super::link::Link;
use super::messages::{MessageInbox, Record, Records};
use super::network::GroupNetwork;
use super::peer::{self, Dialler, Peer};
use super::registry::{RaftPort, Registry, ReplicaPlace};
use super::side_links;
use super::tasks::Tasks;
use super::throttle::Throttle;
use super::whereabouts::Source;
use super::wire::Wire;
use crate::batch::level_of;
use crate::lease::{Acks, Progress};
use crate::level::known_level;
use crate::log::{Disk, Room, Starts};
use crate::snapshot::SnapshotFile;
use crate::types::{Entry, TypeConfig};

/// The largest body of an `ask`, of its answer, or of a hint. Each must fit in one frame.
pub const ASK_BYTES_MAX: usize = FRAGMENT_BYTES_MAX - 64;
/// Limit on the accepted connections that have not finished their handshake.
const HANDSHAKES_MAX: usize = 64;
/// Channels that peers have opened and that the server layer has not taken yet.
const OPENED_CHANNELS_MAX: usize = 1 << 16;
const SHUTDOWN_WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub struct TransportConfig {
    pub listen: Vec<SocketAddr>,
    pub node: NodeId,
    pub cluster: ClusterId,
    pub key: KeyState,
    /// The cluster's hash secret.
    pub hash_secret: HashSecret,
    /// The feature level that this node writes with.
    pub level: Arc<AtomicU16>,
    /// Fingerprint of the settings that all nodes must share, such as the group count.
    pub settings_fingerprint: u32,
    /// This node's maximum election timeout.
    pub election_timeout: Duration,
    /// The live configuration, from which each handshake reads the current password.
    pub parameters: Arc<ConfigTable>,
    /// The disk space of this node's log.
    pub room: Arc<Room>,
    /// The starts that handshakes name and compare.
    pub starts: Starts,
    /// A connection that receives nothing for this long, despite pings, is dropped and dialled again.
    pub silent_max: Duration,
    /// The disk that holds the snapshots.
    pub disk: Arc<dyn Disk>,
    /// The runtimes for side links, by worker number. If there are none, the current runtime is used.
    pub workers: Vec<Handle>,
    /// Limit on the side links to and from all peers, each of which takes a file descriptor.
    pub side_links_max: usize,
}

/// A peer as CLUSTER LINKS shows it.
#[derive(Debug, Clone)]
pub struct PeerState {
    pub node: NodeId,
    /// Host and peer port, if `set_peer` named them.
    pub address: Option<(String, u16)>,
    /// How long the connection has lasted; `None` without one.
    pub connected_for: Option<Duration>,
    /// How long there has been no connection; `None` while there is one.
    pub lost_for: Option<Duration>,
    /// Time since the current connection last received anything.
    pub silent_for: Option<Duration>,
    /// Whether this node made the current or the last connection.
    pub dialled_here: bool,
    pub connects: u64,
    pub bytes_sent: u64,
    pub bytes_received: u64,
    pub frames_sent: u64,
    pub frames_received: u64,
    pub queue_bytes: usize,
    pub queue_frames: usize,
    /// Requests sent and not yet answered.
    pub requests_pending: usize,
}

/// Cheap to clone; all clones are the same transport.
#[derive(Clone)]
pub struct Transport {
    shared: Arc<Shared>,
    local_addresses: Arc<[SocketAddr]>,
}

pub struct Shared {
    /// The fields that are the same in every handshake. `hello()` fills in the rest.
    pub(super) hello: Hello,
    pub(super) key: Mutex<KeyState>,
    level: Arc<AtomicU16>,
    ledger: OnceLock<Arc<Ledger>>,
    /// Stands in until `ledger` is set.
    unlimited: Arc<Ledger>,
    hash_secret: HashSecret,
    parameters: Arc<ConfigTable>,
    pub(super) disk_state: Arc<Room>,
    pub(super) starts: Starts,
    pub(super) silent_max: Duration,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) receiver: Arc<dyn Receiver>,
    pub(super) registry: Registry,
    pub(super) wire: Arc<dyn Wire>,
    pub(super) tasks: Tasks,
    pub(super) runtime: Handle,
    pub(super) workers: Vec<Handle>,
    pub(super) side_link_places: Semaphore,
    pub(super) handshakes: Arc<Semaphore>,
    /// Each snapshot file that is arriving holds a clone.
    pub(super) arriving_files: Arc<()>,
    pub(super) hint: Mutex<Option<Bytes>>,
    pub(super) refusals: Mutex<Throttle>,
    pub(super) has_refused_node: AtomicBool,
    pub(super) messages: MessageInbox,
    pub(super) messages_dropped: metrics::Counter,
    pub(super) opened_channels: (mpsc::Sender<Channel>, tokio::sync::Mutex<mpsc::Receiver<Channel>>),
    stop: watch::Sender<bool>,
    peers: RwLock<SortedMap<NodeId, Arc<Peer>>>,
}

impl Transport {
    /// Binds the listeners; connections run on the current runtime.
    pub fn start(wire: Arc<dyn Wire>, config: TransportConfig, receiver: Arc<dyn Receiver>) -> io::Result<Self> {
        Self::start_within(None, wire, config, receiver)
    }

    /// § A node that listens needs its ledger from the first connection on. A leader may send a large entry at once.
    pub fn start_within(
        ledger: Option<Arc<Ledger>>,
        wire: Arc<dyn Wire>,
        config: TransportConfig,
        receiver: Arc<dyn Receiver>,
    ) -> io::Result<Self> {
        let listeners = config.listen.iter().map(|address| wire.listen(*address)).collect::<io::Result<Vec<_>>>()?;
        let local_addresses = listeners.iter().map(|listener| listener.local_address()).collect::<io::Result<_>>()?;
        let hello = Hello {
            version: protocol_of(known_level()),
            oldest: 0,
            cluster: config.cluster,
            node: config.node,
            settings_fingerprint: config.settings_fingerprint,
            election_timeout: u32::try_from(config.election_timeout.as_millis()).unwrap_or(u32::MAX),
            starts: NamedStarts::default(),
            password_digest: 0,
        };
        let (opened_channels, accepted_channels) = mpsc::channel(OPENED_CHANNELS_MAX);
        let shared = Arc::new(Shared {
            hello,
            key: Mutex::new(config.key),
            level: config.level,
            ledger: ledger.map_or_else(OnceLock::new, OnceLock::from),
            unlimited: Arc::default(),
            hash_secret: config.hash_secret,
            parameters: config.parameters,
            disk_state: config.room,
            starts: config.starts,
            silent_max: config.silent_max,
            disk: config.disk,
            receiver,
            registry: Registry::default(),
            wire,
            tasks: Tasks::default(),
            runtime: Handle::current(),
            workers: if config.workers.is_empty() { vec![Handle::current()] } else { config.workers },
            side_link_places: Semaphore::new(config.side_links_max),
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            arriving_files: Arc::default(),
            hint: Mutex::default(),
            refusals: Mutex::default(),
            has_refused_node: AtomicBool::new(false),
            messages: MessageInbox::default(),
            messages_dropped: PubsubMetrics::default().messages_dropped,
            opened_channels: (opened_channels, accepted_channels.into()),
            stop: watch::Sender::new(false),
            peers: RwLock::default(),
        });
        for listener in listeners {
            shared.tasks.spawn_on(&shared.runtime, peer::accept_loop(Arc::clone(&shared), listener));
        }
        Ok(Self { shared, local_addresses })
    }

    /// The addresses that the transport listens on, with any port 0 resolved to the real port.
    pub fn local_addresses(&self) -> &[SocketAddr] {
        &self.local_addresses
    }

    /// Has queues and snapshots take their memory from the node's ledger.
    pub fn use_ledger(&self, ledger: &Arc<Ledger>) {
        self.shared.ledger.get_or_init(|| ledger.clone());
    }

    pub fn key_state(&self) -> KeyState {
        *self.shared.key.lock()
    }

    /// Whether a node has dialled this one and failed the handshake, as a member of another cluster does.
    pub fn has_refused_node(&self) -> bool {
        self.shared.has_refused_node.load(Ordering::Relaxed)
    }

    /// Sets the key state for new connections. § The node file must already hold it, since peers assume it is stored.
    pub fn set_key_state(&self, key: KeyState) {
        *self.shared.key.lock() = key;
    }

    /// Adds a peer or updates its address. A new address is used for the next connection. The current connection is
    /// kept, because its handshake proved that it reaches the right node. This node's own id is ignored.
    pub fn set_peer(&self, node: NodeId, host: &str, peer_port: u16) {
        if node == self.shared.hello.node {
            return;
        }
        let Some(peer) = self.shared.peer_or_new(node) else { return };
        let mut is_new = false;
        peer.whereabouts.send_modify(|known| {
            is_new = known.registered.is_none();
            known.register((host.to_owned(), peer_port));
        });
        if is_new {
            self.shared.tasks.spawn_on(&self.shared.runtime, dial_loop(Arc::clone(&self.shared), peer));
        }
    }

    /// Records an address that a disconnected peer claims for itself. It is dialled beside the address from `set_peer`,
    /// until that address changes.
    pub fn hear_address(&self, node: NodeId, host: &str, peer_port: u16) {
        if let Some(peer) = self.shared.unlinked_peer(node) {
            peer.whereabouts.send_modify(|known| known.claimed = Some((host.to_owned(), peer_port)));
        }
    }

    /// Records where another server is connected to peers. Those that have no connection here are dialled there too.
    pub fn hear_ips(&self, ips: &BTreeMap<NodeId, IpAddr>) {
        for (node, ip) in ips {
            if let Some(peer) = self.shared.unlinked_peer(*node) {
                peer.whereabouts.send_modify(|known| known.reported = Some(*ip));
            }
        }
    }

    /// Restores the `proved_ips` of an earlier process.
    pub fn recall_ips(&self, ips: &BTreeMap<NodeId, IpAddr>) {
        for (node, ip) in ips {
            if let Some(peer) = self.shared.unlinked_peer(*node) {
                peer.whereabouts.send_modify(|known| known.proved = known.proved.or(Some(*ip)));
            }
        }
    }

    /// For each peer that is registered by name, the address at which it last proved its identity to this node.
    pub fn proved_ips(&self) -> BTreeMap<NodeId, IpAddr> {
        let proved = |peer: &Arc<Peer>| Some((peer.node, peer.whereabouts.borrow().target(Source::Proved)?.ip?));
        self.shared.peers.read().values().filter_map(proved).collect_tree()
    }

    /// Drops the peer and its connection.
    pub fn remove_peer(&self, node: NodeId) {
        let removed = self.shared.peers.write().remove(&node);
        if let Some(peer) = removed {
            peer.end(LinkError::Removed);
        }
    }

    /// The other servers, by node id. § Proxies are left out, because callers count these peers towards majorities.
    pub fn peers(&self) -> Vec<PeerState> {
        self.states(|node| !node.is_proxy())
    }

    /// The proxies that have dialled this node.
    pub fn proxies(&self) -> Vec<PeerState> {
        self.states(NodeId::is_proxy)
    }

    fn states(&self, is_wanted: impl Fn(NodeId) -> bool) -> Vec<PeerState> {
        let peers: Vec<Arc<Peer>> =
            self.shared.peers.read().values().filter(|peer| is_wanted(peer.node)).cloned().collect();
        peers.iter().map(|peer| self.state(peer)).collect()
    }

    /// The maximum election timeouts of this node and of the connected servers, in milliseconds.
    pub fn election_timeouts(&self) -> BTreeSet<u32> {
        let peers = self.shared.peers.read();
        let connected = peers.values().filter(|peer| !peer.node.is_proxy() && peer.link.load().is_some());
        connected
            .filter_map(|peer| *peer.election_timeout.lock())
            .chain([self.shared.hello.election_timeout])
            .collect_tree()
    }

    /// Tells the present link to `node` from earlier and later ones. `None` if there is none.
    pub fn link_number(&self, node: NodeId) -> Option<u64> {
        let peers = self.shared.peers.read();
        let peer = peers.get(&node).filter(|peer| peer.link.load().is_some())?;
        Some(peer.stats.connects.load(Ordering::Relaxed))
    }

    fn state(&self, peer: &Peer) -> PeerState {
        let link = peer.link.load_full();
        let (queue_bytes, queue_frames, requests_pending) = link.as_ref().map(|link| link.load()).unwrap_or_default();
        PeerState {
            node: peer.node,
            address: peer.whereabouts.borrow().registered.clone(),
            connected_for: link.as_ref().map(|link| link.connected_for()),
            lost_for: link.is_none().then(|| peer.lost_at.lock().elapsed()),
            silent_for: link.as_ref().map(|link| link.silent_for()),
            dialled_here: peer
                .dialler
                .lock()
                .map_or(self.shared.hello.node < peer.node, |who| who == Dialler::ThisNode),
            connects: peer.stats.connects.load(Ordering::Relaxed),
            bytes_sent: peer.stats.bytes_sent.load(Ordering::Relaxed),
            bytes_received: peer.stats.bytes_received.load(Ordering::Relaxed),
            frames_sent: peer.stats.frames_sent.load(Ordering::Relaxed),
            frames_received: peer.stats.frames_received.load(Ordering::Relaxed),
            queue_bytes,
            queue_frames,
            requests_pending,
        }
    }

    pub fn is_connected(&self, node: NodeId) -> bool {
        self.shared.link(node).is_some()
    }

    /// Whether there is a connection to `node` whose protocol can carry data of this feature level.
    pub fn carries(&self, node: NodeId, level: u16) -> bool {
        self.shared.link(node).is_some_and(|link| link.carries(level))
    }

    /// The digest of this node's current `requirepass`, as the handshake sends it.
    pub fn password_digest(&self) -> u64 {
        self.shared.hello().password_digest
    }

    /// Whether any peer had another `requirepass` than this node at its last handshake.
    pub fn has_met_other_password(&self) -> bool {
        self.shared.peers.read().values().any(|peer| peer.has_other_password.load(Ordering::Relaxed))
    }

    /// Whether anything is received from `node` within `wait`, which shows that it is running and reachable.
    pub async fn answers_within(&self, node: NodeId, wait: Duration) -> bool {
        let Some(link) = self.shared.link(node) else { return false };
        link.answers_within(wait).await
    }

    /// Creates openraft's network for one group. Appends of entries before index `floor` fail (see `network.rs`).
    pub fn network(&self, group: GroupId, acks: Arc<Acks>, floor: watch::Receiver<u64>) -> GroupNetwork {
        GroupNetwork { shared: Arc::clone(&self.shared), group, acks, floor, progress: None }
    }

    /// Registers a replica, so that frames addressed to exactly this id reach it. Call this on the replica's runtime,
    /// and only once the replica may vote (§ see `lease/restart_vote_delay.rs`). Received snapshots are
    /// written to the directory in `snapshots`, which must exist and be on the same file system as their final
    /// location.
    pub fn register<SM>(&self, group: GroupId, replica: ReplicaId, raft: Raft<TypeConfig, SM>, snapshots: ReplicaPlace)
    where
        SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFile>,
    {
        self.register_port(group, replica, Arc::new(raft), snapshots);
    }

    /// Like `register`, for any `RaftPort`.
    pub fn register_port(&self, group: GroupId, replica: ReplicaId, port: Arc<dyn RaftPort>, snapshots: ReplicaPlace) {
        self.shared.registry.register(group, replica, port, snapshots);
    }

    /// Lets a registered replica refuse entries while `progress` says that it cannot take them.
    pub fn attach_progress(&self, group: GroupId, replica: ReplicaId, progress: Arc<Progress>) {
        if let Some(registered) = self.shared.registry.find(group, replica) {
            registered.progress.get_or_init(|| progress);
        }
    }

    pub fn deregister(&self, group: GroupId, replica: ReplicaId) {
        self.shared.registry.deregister(group, replica);
    }

    /// Sends `hint` to all peers, including those that connect later. It replaces any earlier hint that is not yet
    /// written. Returns false if it is larger than `ASK_BYTES_MAX`.
    pub fn broadcast_hint(&self, hint: Bytes) -> bool {
        if hint.len() > ASK_BYTES_MAX {
            return false;
        }
        *self.shared.hint.lock() = Some(hint.clone());
        let peers: Vec<Arc<Peer>> = self.shared.peers.read().values().cloned().collect();
        for link in peers.iter().filter_map(|peer| peer.link.load_full()) {
            link.send_hint(hint.clone());
        }
        true
    }

    /// Sends a published message, the concatenation of `parts`, to the peers that `is_for` chooses. A peer without a
    /// connection or with a full queue misses it.
    pub fn publish(&self, parts: &[&[u8]], is_for: impl Fn(NodeId) -> bool) {
        self.publish_record(|| Record::new(parts), is_for);
    }

    /// Like [`Self::publish`]. `record` is called only if a peer takes it.
    pub fn publish_record(&self, record: impl FnOnce() -> Record, is_for: impl Fn(NodeId) -> bool) {
        let record = LazyCell::new(record);
        for peer in self.shared.peers.read().values().filter(|peer| is_for(peer.node)) {
            let is_lost = match peer.link.load().as_ref() {
                Some(link) => !link.send_message([record.0.clone()], self.shared.ledger()),
                // A proxy without a link has most likely ended, and its subscribers with it.
                None => !peer.node.is_proxy(),
            };
            if is_lost {
                self.shared.messages_dropped.increment(1);
            }
        }
    }

    /// Sends a record to one peer in the stream of published messages. False if it is dropped.
    pub fn send_record(&self, node: NodeId, parts: &[&[u8]]) -> bool {
        self.shared.link(node).is_some_and(|link| link.send_message([Record::new(parts).0], self.shared.ledger()))
    }

    /// Like [`Self::send_record`], for a body that is `envelope` and then the body of `record`, which is not copied.
    pub fn send_wrapped(&self, node: NodeId, envelope: &[u8], record: &Record) -> bool {
        let Some(pieces) = record.wrapped_in(envelope) else { return false };
        self.shared.link(node).is_some_and(|link| link.send_message(pieces, self.shared.ledger()))
    }

    /// Waits for the next messages that peers have published. Only one task may call this. Cancel-safe.
    pub async fn published(&self) -> Records {
        self.shared.messages.next().await
    }

    /// `None` without a connection to `node`, or if that node is stopping.
    pub fn open_channel(&self, node: NodeId) -> Option<Channel> {
        let main = self.shared.link(node)?;
        side_links::of_this_worker(&self.shared, node, &main).and_then(Channel::open).or_else(|| Channel::open(main))
    }

    /// Whether this worker should replace its idle channel to `node`, because it has a link of its own by now.
    pub fn has_better_link(&self, node: NodeId, channel: &Channel) -> bool {
        channel.movable_from().is_some_and(|main| side_links::of_this_worker(&self.shared, node, main).is_some())
    }

    /// Waits for the next channel that a peer opens. Only one task may call this. Cancel-safe.
    pub async fn accept_channel(&self) -> Channel {
        self.shared.opened_channels.1.lock().await.recv().await.expect("the sender is in `self`")
    }

    /// Returns when every connected peer has confirmed `Link::retire_channels`, or has gone.
    pub async fn retire_channels(&self) {
        let links: Vec<_> = self.shared.peers.read().values().filter_map(|peer| peer.link.load_full()).collect();
        let all = links.iter().flat_map(|main| main.sides.seal().into_iter().chain([Arc::clone(main)]));
        futures_util::future::join_all(all.map(|link| link.retire_channels())).await;
    }

    /// Sends a request that the other node's `Receiver::ask` answers. A peer whose release does not know the kind
    /// counts as not connected.
    pub async fn ask(&self, node: NodeId, kind: u8, body: &[u8], wait_max: Duration) -> Result<Bytes, CallError> {
        if body.len() > ASK_BYTES_MAX {
            return Err(CallError::TooLarge);
        }
        let mut question = BytesMut::with_capacity(1 + body.len());
        question.put_u8(kind);
        question.put_slice(body);
        let link =
            self.shared.link(node).filter(|link| link.carries(Ask::level_of(kind))).ok_or(CallError::NotConnected)?;
        let reply = link.request(Header::of_node(Kind::Ask, 0), question.freeze().into())?;
        tokio::time::timeout(wait_max, reply).await.unwrap_or(Err(CallError::TimedOut))
    }

    /// Closes the listeners and all connections, and joins every task.
    pub async fn shutdown(&self) {
        self.shared.stop.send_replace(true);
        let peers = std::mem::take(&mut *self.shared.peers.write());
        for peer in peers.values() {
            peer.end(LinkError::Stopping);
        }
        self.shared.tasks.join(SHUTDOWN_WAIT_MAX).await;
    }
}

impl Shared {
    pub(super) fn ledger(&self) -> &Arc<Ledger> {
        self.ledger.get().unwrap_or(&self.unlimited)
    }

    pub(super) async fn stopping(&self) {
        // The sender is in `self`, so waiting cannot fail.
        self.stop.subscribe().wait_for(|stop| *stop).await.ok();
    }

    /// Builds this node's hello. § The password is hashed under the cluster's secret, so the hello does not reveal it.
    pub(super) fn hello(&self) -> Hello {
        let password = self.parameters.tunables().requirepass.clone().unwrap_or_default();
        let password = password.0.as_bytes();
        let [a, b, c, d] = self.hash_secret.0;
        Hello {
            oldest: protocol_of(self.level.load(Ordering::Relaxed)),
            password_digest: SipHasher13::new_with_keys(a ^ c, b ^ d).hash(password),
            ..self.hello.clone()
        }
    }

    /// The connection for a request without entries.
    pub(super) fn link(&self, node: NodeId) -> Option<Arc<Link>> {
        self.link_for(node, &[])
    }

    /// § Every request gets its connection from here. If the connection's protocol is too old for this node's feature
    /// level, or for the entries to be sent, the connection is closed instead. The peer would treat such data as
    /// damage, or stop when it met it.
    pub(super) fn link_for(&self, node: NodeId, entries: &[Entry]) -> Option<Arc<Link>> {
        let link = self.peers.read().get(&node)?.link.load_full()?;
        if link.protocol < PROTOCOL_VERSION {
            let levels = entries.iter().filter_map(|entry| match &entry.payload {
                EntryPayload::Normal(batch) => level_of(batch),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            });
            if !link.carries(levels.fold(self.level.load(Ordering::Relaxed), u16::max)) {
                link.close(LinkError::Outdated);
                return None;
            }
        }
        Some(link)
    }

    /// `None` if the node is stopping.
    pub(super) fn peer_or_new(&self, node: NodeId) -> Option<Arc<Peer>> {
        let mut peers = self.peers.write();
        if *self.stop.borrow() {
            return None;
        }
        Some(Arc::clone(peers.entry(node).or_insert_with(|| Arc::new(Peer::new(node, self.workers.len())))))
    }

    pub(super) fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.peers.read().get(&node).cloned()
    }

    fn unlinked_peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.peers.read().get(&node).filter(|peer| peer.link.load().is_none()).cloned()
    }

    /// The reason to refuse a node that has dialled this one, if there is any.
    pub(super) fn objection(&self, node: NodeId) -> Option<String> {
        let known = self.peers.read().contains_key(&node) || self.receiver.knows(node);
        (!known).then(|| format!("node {node} is not known to node {}", self.hello.node))
    }

    /// A peer's host and peer port, as the topology has them.
    pub(super) fn registered(&self, node: NodeId) -> Option<(String, u16)> {
        self.peers.read().get(&node)?.whereabouts.borrow().registered.clone()
    }
}
