//! Sending to other nodes: questions, records and channels over the peer links, and calls at client ports.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_config::tls::Tls;
use kvorum_raft::{Ask, CallError, Channel, Record, Records, Transport};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{Address, KeyState, NodeId, NodeInfo, Topology};
use parking_lot::Mutex;

use crate::bootstrap::Caller;
use crate::plane::peers::discovered_peers::Hearsay;
use crate::plane::peers::map_reloads::MapReloads;
use crate::plane::peers::outages::Attendance;
use crate::plane::peers::relaying::Relays;
use crate::plane::peers::server_questions::ServerQuestions;
use crate::plane::replicas::Replicas;
use crate::plane::routes::Routes;

/// How long to wait for a node that is asked at its client port.
pub(in crate::plane) const CALL_ANSWER_WAIT_MAX: Duration = Duration::from_secs(3);

/// How this node is reached, and how it reaches others.
pub(in crate::plane) struct Contact {
    pub announced: NodeInfo,
    pub transport: Transport,
    pub tls: Tls,
}

/// The other nodes, as far as this node has links to them or has heard of them.
pub struct Peers {
    pub(super) replicas: Arc<Replicas>,
    pub(super) routes: Arc<Routes>,
    announced: NodeInfo,
    pub(super) transport: Transport,
    tls: Tls,
    pub(super) hearsay: Mutex<Hearsay>,
    /// For each connected peer, the nodes that it last reported being connected to.
    pub(super) connected: Mutex<SortedMap<NodeId, BTreeSet<NodeId>>>,
    /// The highest feature level that each connected node supports.
    pub(super) levels: Mutex<SortedMap<NodeId, u16>>,
    pub(super) attendances: Mutex<SortedMap<NodeId, Attendance>>,
    pub(super) map_reloads: MapReloads,
    pub(super) relays: Relays,
    pub(super) server_questions: ServerQuestions,
}

impl Peers {
    pub(in crate::plane) fn new(replicas: &Arc<Replicas>, routes: &Arc<Routes>, contact: Contact) -> Self {
        Self {
            replicas: replicas.clone(),
            routes: routes.clone(),
            announced: contact.announced,
            transport: contact.transport,
            tls: contact.tls,
            hearsay: Mutex::default(),
            connected: Mutex::default(),
            levels: Mutex::default(),
            attendances: Mutex::default(),
            map_reloads: MapReloads::default(),
            relays: Relays::default(),
            server_questions: ServerQuestions::default(),
        }
    }

    /// The address that this node announces. The topology may still have an older one.
    pub(in crate::plane) fn announced(&self) -> &NodeInfo {
        &self.announced
    }

    pub(in crate::plane) fn transport(&self) -> &Transport {
        &self.transport
    }

    pub fn tls(&self) -> &Tls {
        &self.tls
    }

    /// This node's client address.
    pub fn address(&self) -> Address {
        self.replicas.topology().node(self.replicas.node()).unwrap_or(&self.announced).address()
    }

    /// The cluster key as this node has it on disk.
    pub fn key_state(&self) -> KeyState {
        self.transport.key_state()
    }

    /// For calls to other members.
    pub(in crate::plane) fn caller(&self) -> Caller {
        Caller { key: self.transport.key_state(), ..self.outside_caller() }
    }

    /// For calls to a node outside this cluster, at an address that an operator has named.
    pub(in crate::plane) fn outside_caller(&self) -> Caller {
        let password = self.replicas.parameters().tunables().requirepass.clone();
        Caller { tls: self.tls.clone(), key: KeyState::Missing, password }
    }

    pub(in crate::plane) async fn ask(
        &self,
        node: NodeId,
        kind: Ask,
        body: &[u8],
        wait_max: Duration,
    ) -> Result<Bytes, CallError> {
        if self.is_relayed(node) {
            return self.relay_question(node, kind, body, wait_max).await;
        }
        self.transport.ask(node, kind as u8, body, wait_max).await
    }

    /// See [`Transport::publish`].
    pub fn publish(&self, parts: &[&[u8]], is_for: impl Fn(NodeId) -> bool) {
        if self.replicas.is_proxy() {
            let record = Record::new(parts);
            self.relay_record(&record, &is_for);
            self.transport.publish_record(|| record, is_for);
        } else {
            self.transport.publish(parts, is_for);
        }
    }

    /// See [`Transport::has_met_other_password`].
    pub fn has_met_other_password(&self) -> bool {
        self.transport.has_met_other_password()
    }

    /// See [`Transport::send_record`].
    pub fn send_record(&self, node: NodeId, parts: &[&[u8]]) -> bool {
        if self.is_relayed(node) {
            return self.relay_record(&Record::new(parts), |proxy| proxy == node);
        }
        self.transport.send_record(node, parts)
    }

    /// See [`Transport::published`].
    pub async fn published(&self) -> Records {
        self.transport.published().await
    }

    /// See [`Transport::open_channel`].
    pub fn open_channel(&self, node: NodeId) -> Option<Channel> {
        self.transport.open_channel(node)
    }

    /// See [`Transport::has_better_link`].
    pub fn has_better_link(&self, node: NodeId, channel: &Channel) -> bool {
        self.transport.has_better_link(node, channel)
    }

    /// See [`Transport::accept_channel`].
    pub async fn accept_channel(&self) -> Channel {
        self.transport.accept_channel().await
    }

    /// See [`Transport::retire_channels`].
    pub async fn retire_channels(&self) {
        self.transport.retire_channels().await;
    }
}

pub(in crate::plane) fn set_peers(transport: &Transport, topology: &Topology) {
    for (peer, info) in topology.nodes() {
        transport.set_peer(*peer, &info.host, info.peer_port);
    }
}
