//! Records and questions between two proxies. Hot path.
//!
//! § Proxies accept no connections, so servers relay the traffic between them. Each record goes through two servers, so
//! that one failure loses no published message, and `arrivals.rs` drops the second copy.
//!
//! ```text
//! record      255 u8 | envelope, in postcard | the record that is carried
//! question    receiver's node id, 20 bytes | kind u8 | the question that is carried
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kvorum_raft::{Ask, CallError, Record, Records};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{ClientTag, NodeId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::plane::peers::arrivals::{Arrivals, Sequence};
use crate::plane::peers::handle::Peers;

/// No record of the server layer begins with this byte.
const RELAYED: u8 = 255;
const SERVERS_PER_PATH: usize = 2;
/// A silent sender is remembered for much longer than a late copy can be under way.
const ARRIVALS_KEPT: Duration = Duration::from_secs(60);
/// How long a server waits for the answer to a question that it has passed on.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// A proxy's view of the other proxies. Empty on a server.
#[derive(Debug, Default)]
pub(crate) struct Relays {
    /// § Locked while a record is queued, so that records leave in the order of their numbers.
    outgoing: Mutex<Outgoing>,
    incoming: Mutex<SortedMap<NodeId, Arrivals>>,
}

#[derive(Debug, Default)]
struct Outgoing {
    last_number: u64,
    paths: SortedMap<NodeId, Path>,
}

#[derive(Debug, Default)]
struct Path {
    tag: ClientTag,
    /// Servers that have a link to both proxies. Never empty.
    servers: Vec<NodeId>,
    last_number: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Envelope {
    sender: NodeId,
    number: u64,
    /// Each receiver, with the number of the last record that it was sent.
    receivers: Vec<(ClientTag, u64)>,
}

impl Peers {
    /// This node, and all servers and proxies that it can send records to.
    pub fn reachable_with_proxies(&self) -> BTreeSet<NodeId> {
        let linked = self.transport.proxies().into_iter().filter(|peer| peer.connected_for.is_some());
        self.reachable().into_iter().chain(linked.map(|peer| peer.node)).chain(self.relayed_proxies()).collect_tree()
    }

    pub(super) fn relayed_proxies(&self) -> Vec<NodeId> {
        self.relays.outgoing.lock().paths.keys().copied().collect()
    }

    /// Whether whatever this node sends to `node` has to go through a server.
    pub fn is_relayed(&self, node: NodeId) -> bool {
        self.replicas.is_proxy() && node.is_proxy()
    }

    /// To be called on a proxy when the topology or a server's links have changed.
    pub(in crate::plane) fn update_relays(&self) {
        let topology = self.replicas.topology();
        let connected = self.connected.lock();
        let mut servers: Vec<NodeId> = connected.keys().copied().collect();
        // Different proxies prefer different servers.
        let first = usize::from(topology.client_tag(self.replicas.node()).unwrap_or(0)) % servers.len().max(1);
        servers.rotate_left(first);
        let paths = &mut self.relays.outgoing.lock().paths;
        for (proxy, info) in topology.proxies().iter().filter(|(proxy, _)| **proxy != self.replicas.node()) {
            let reaches = |server: &NodeId| connected.get(server).is_some_and(|peers| peers.contains(proxy));
            let path = paths.entry(*proxy).or_insert_with(|| Path { tag: info.tag, ..Path::default() });
            // § Keep a server that works, so that one of the two always carries the stream without a gap.
            path.servers.retain(reaches);
            for server in &servers {
                if path.servers.len() < SERVERS_PER_PATH && !path.servers.contains(server) && reaches(server) {
                    path.servers.push(*server);
                }
            }
        }
        paths.retain(|proxy, path| !path.servers.is_empty() && topology.proxies().contains_key(proxy));
        self.relays.incoming.lock().retain(|_, arrivals| arrivals.delivered_at.elapsed() < ARRIVALS_KEPT);
    }

    /// Sends a record to the other proxies that `is_for` chooses. False if no copy was queued.
    pub(super) fn relay_record(&self, record: &Record, is_for: impl Fn(NodeId) -> bool) -> bool {
        let mut outgoing = self.relays.outgoing.lock();
        outgoing.last_number += 1;
        let number = outgoing.last_number;
        let mut by_server = SortedMap::<NodeId, Vec<_>>::new();
        for (_, path) in outgoing.paths.iter_mut().filter(|(proxy, _)| is_for(**proxy)) {
            debug_assert!(!path.servers.is_empty(), "a path without servers is removed");
            let previous = std::mem::replace(&mut path.last_number, number);
            path.servers.iter().for_each(|server| by_server.entry(*server).or_default().push((path.tag, previous)));
        }
        let mut is_queued = false;
        for (server, receivers) in by_server {
            let envelope = Envelope { sender: self.replicas.node(), number, receivers };
            let head = postcard::to_vec(&(RELAYED, envelope)).expect("numbers encode");
            is_queued |= self.transport.send_wrapped(server, &head, record);
        }
        is_queued
    }

    /// Every record from a peer passes through here. Returns the contents that are meant for this node, if any. A
    /// server forwards a relayed record, and a proxy unwraps the first copy that it receives. `body` is in
    /// `records`.
    pub fn open_record<'a>(&self, records: &Records, body: &'a [u8]) -> Option<&'a [u8]> {
        let Some(wrapped) = body.strip_prefix(&[RELAYED]) else { return Some(body) };
        let (Envelope { sender, number, receivers }, record) = postcard::take_from_bytes(wrapped).ok()?;
        let topology = self.replicas.newest_topology();
        if !self.replicas.is_proxy() {
            let proxies: Vec<NodeId> = receivers.iter().filter_map(|(tag, _)| topology.node_with_tag(*tag)).collect();
            self.transport
                .publish_record(|| records.record_of(body), |node| node.is_proxy() && proxies.contains(&node));
            return None;
        }
        let own = topology.proxies().get(&self.replicas.node())?.tag;
        let (_, previous) = receivers.into_iter().find(|(tag, _)| *tag == own)?;
        let sequence = Sequence { previous, number };
        let now = Instant::now();
        let mut incoming = self.relays.incoming.lock();
        let arrivals = incoming.entry(sender).or_insert_with(|| Arrivals::starting_with(sequence, now));
        arrivals.admit(sequence, now).then_some(record)
    }

    /// Asks another proxy through the server that was heard from last.
    pub(super) async fn relay_question(
        &self,
        proxy: NodeId,
        kind: Ask,
        body: &[u8],
        wait_max: Duration,
    ) -> Result<Bytes, CallError> {
        let servers =
            self.relays.outgoing.lock().paths.get(&proxy).map(|path| path.servers.clone()).unwrap_or_default();
        let peers = self.states().into_iter().filter(|peer| servers.contains(&peer.node));
        let (_, server) =
            peers.filter_map(|peer| Some((peer.silent_for?, peer.node))).min().ok_or(CallError::NotConnected)?;
        let question = [&proxy.0[..], &[kind as u8], body].concat();
        let answer = self.transport.ask(server, Ask::Relay as u8, &question, wait_max).await?;
        postcard::from_bytes::<Option<Bytes>>(&answer).ok().flatten().ok_or(CallError::Lost)
    }

    /// The answer to [`Ask::Relay`]. § A proxy that has fallen silent is not waited for.
    pub(in crate::plane) async fn pass_question_on(&self, question: &[u8]) -> Option<Bytes> {
        let (proxy, rest) = question.split_first_chunk()?;
        let (kind, body) = rest.split_first()?;
        let proxy = Some(NodeId(*proxy)).filter(|proxy| self.responsive_proxies().contains(proxy))?;
        self.transport.ask(proxy, *kind, body, ANSWER_WAIT_MAX).await.ok()
    }
}
