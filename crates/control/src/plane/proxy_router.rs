//! A proxy's counterpart of the coordinator: the task that turns the servers' news into routes.
//!
//! § A proxy sends no news itself, so its clock, disk and feature level enter no decision of a server.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::time::Duration;

use bytes::Bytes;
use kvorum_config::ConfigTable;
use kvorum_config::tls::Tls;
use kvorum_group::MetaState;
use kvorum_raft::{Transport, check_level};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{
    Address, Ballot, Epoch, GroupId, Hints, News, NodeId, NodeInfo, Postscript, ReplicaId, Topology,
};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::plane::failure::Failure;
use crate::plane::parts::ControlPlane;
use crate::plane::peers::{Contact, set_peers};
use crate::plane::replicas::{Basis, all_groups};
use crate::plane::routes::Leaders;

/// The least time between two copies of the topology, which changes several times for each slot that moves.
const COPY_PAUSE: Duration = Duration::from_millis(5);
/// A meta leader whose epoch stays behind the proxy's for this long was restored from an older copy.
const BEHIND_MAX: Duration = Duration::from_secs(10);

pub struct ProxyStart {
    pub node: NodeId,
    pub announced: NodeInfo,
    pub topology: Topology,
    pub transport: Transport,
    pub tls: Tls,
    pub parameters: Arc<ConfigTable>,
    pub level: Arc<AtomicU16>,
    pub election_timeout: Duration,
    pub news: mpsc::Receiver<(NodeId, Bytes)>,
    pub connections: mpsc::Receiver<(NodeId, bool)>,
}

pub struct ProxyRouter {
    control: Arc<ControlPlane>,
    hints: Hints,
    /// The epoch of each connected server's topology.
    epochs: watch::Sender<SortedMap<NodeId, Epoch>>,
    leader_behind_since: Option<Instant>,
    news: mpsc::Receiver<(NodeId, Bytes)>,
    connections: mpsc::Receiver<(NodeId, bool)>,
}

impl ProxyRouter {
    pub fn new(start: ProxyStart) -> Self {
        let ProxyStart { node, announced, transport, tls, parameters, level, election_timeout, .. } = start;
        let topology = Arc::new(start.topology);
        // No replica has the id 0. This state only holds the copies of the topology.
        let meta_state = Arc::new(MetaState::new(ReplicaId(0), 0, 0, level.clone(), Some(topology.clone())));
        let basis = Basis { node, meta_state, topology, parameters, level, election_timeout };
        Self {
            control: ControlPlane::new(basis, Contact { announced, transport, tls }, None),
            hints: Hints::default(),
            epochs: watch::Sender::default(),
            leader_behind_since: None,
            news: start.news,
            connections: start.connections,
        }
    }

    pub fn replication(&self) -> Arc<ControlPlane> {
        self.control.clone()
    }

    /// Returns only if the proxy has to start anew, with the reason. `listed` are the addresses of `--join`.
    pub async fn run(self, listed: BTreeSet<Address>) -> String {
        let control = self.replication();
        let epochs = self.epochs.subscribe();
        tokio::select! {
            biased;
            reason = self.follow_servers() => reason,
            reason = control.proxy.keep_joined(&listed) => reason,
            () = copy_topologies(&control, epochs) => unreachable!("the router keeps the sender"),
        }
    }

    async fn follow_servers(mut self) -> String {
        let mut topologies = self.control.replicas.newest_topologies();
        topologies.mark_changed();
        loop {
            let outcome = tokio::select! {
                biased;
                Ok(()) = topologies.changed() => self.take_topology(),
                Some(_) = self.connections.recv() => {
                    self.forget_unlinked();
                    self.publish();
                    Ok(())
                }
                Some((server, bytes)) = self.news.recv() => {
                    self.learn_news(server, &bytes);
                    self.check_history()
                }
            };
            if let Err(reason) = outcome {
                return reason.into();
            }
        }
    }

    fn take_topology(&mut self) -> Result<(), Failure> {
        let control = &self.control;
        let topology = self.control.replicas.newest_topology();
        check_level(topology.level()).map_err(Failure)?;
        control.replicas.raise_level(topology.level());
        set_peers(control.peers.transport(), &topology);
        for peer in control.peers.states().iter().filter(|peer| topology.node(peer.node).is_none()) {
            control.peers.transport().remove_peer(peer.node);
            control.replicas.walls().forget(peer.node);
        }
        self.hints.forget_dissolved(&topology);
        control.replicas.set_topology(topology);
        self.publish();
        Ok(())
    }

    fn learn_news(&mut self, server: NodeId, bytes: &[u8]) {
        let Ok((News { mut hints, connected, wall, .. }, Postscript { epoch, ips })) = News::decode(bytes) else {
            return tracing::warn!(%server, "a server's leader hints were dropped");
        };
        self.control.peers.transport().hear_ips(&ips);
        // § A clock stays known when its link is lost. Otherwise a proxy that is cut off would fall back to its own.
        self.control.replicas.walls().learn_unless_late(server, wall, Boottime::now());
        if self.epochs.borrow().is_empty() {
            // Start afresh: a cluster restored from older copies has lower terms, which would never replace the old
            // hints.
            self.hints = Hints::default();
        }
        hints.forget_dissolved(&self.control.replicas.topology());
        self.epochs.send_if_modified(|epochs| epochs.insert(server, epoch) != Some(epoch));
        let has_other_links = self.control.peers.note_links(server, connected);
        // The server's link may have closed while its news was queued.
        self.forget_unlinked();
        if self.hints.merge(&hints) || has_other_links {
            self.publish();
        }
    }

    fn forget_unlinked(&self) {
        let linked = self.control.peers.reachable();
        self.control.peers.keep_links_of(&linked);
        self.epochs.send_if_modified(|epochs| {
            let count = epochs.len();
            epochs.retain(|server, _| linked.contains(server));
            epochs.len() < count
        });
    }

    fn check_history(&mut self) -> Result<(), Failure> {
        let leader = self.hints.leader(GroupId::META).filter(|_| self.control.routes.is_led(GroupId::META));
        let epoch = leader.and_then(|leader| self.epochs.borrow().get(&leader.node).copied());
        let is_behind = epoch.is_some_and(|epoch| epoch < self.control.replicas.topology().epoch());
        self.leader_behind_since = (is_behind && self.control.peers.is_joined())
            .then(|| self.leader_behind_since.unwrap_or_else(Instant::now));
        match self.leader_behind_since {
            Some(since) if since.elapsed() > BEHIND_MAX => {
                Err(Failure("the cluster has gone back to an older state".to_owned()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Makes the current knowledge visible to requests. They wait while their leader has no link to this proxy.
    fn publish(&self) {
        let control = &self.control;
        let mut usable = self.hints.clone();
        let topology = control.replicas.topology();
        let linked = control.peers.reachable();
        for group in all_groups(&topology) {
            if let Some(leader) = usable.leader(group).filter(|leader| !linked.contains(&leader.node)) {
                usable.learn_election(group, Ballot { term: leader.term, replica: ReplicaId(u64::MAX) });
            }
        }
        control.peers.update_relays();
        let leaders = Leaders {
            known: &self.hints,
            usable: &usable,
            leads: &BTreeSet::new(),
            leaderless: all_groups(&topology).filter(|group| !usable.is_current(*group)).collect_tree(),
            lost: BTreeSet::new(),
            leaderships: Arc::default(),
        };
        control.routes.update(&topology, leaders);
    }
}

/// Copies the topology whenever a server has a later one. The servers that have it take turns.
async fn copy_topologies(control: &ControlPlane, mut epochs: watch::Receiver<SortedMap<NodeId, Epoch>>) {
    for turn in 0.. {
        let known = control.replicas.newest_topology().epoch();
        let ahead: Vec<NodeId> =
            epochs.borrow_and_update().iter().filter(|(_, epoch)| **epoch > known).map(|(node, _)| *node).collect();
        if let Some(server) = ahead.get(turn % ahead.len().max(1)) {
            control.replicas.offer_topology(control.proxy.copy_topology(*server).await.as_ref());
            tokio::time::sleep(COPY_PAUSE).await;
        } else if epochs.changed().await.is_err() {
            return;
        }
    }
}
