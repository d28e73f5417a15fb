//! How a new topology takes effect. Requests are routed by it at once, while the node file is written in the
//! background.
//!
//! Routing needs nothing durable: every topology here is committed, and each group knows which slots it owns. These
//! steps do wait for the node file:
//!
//! * § Replicas are started, stopped and deleted only by the stored topology. If the file still named a deleted
//!   replica, the next start would bring it back empty under its old id. If the file lacked a started replica, the next
//!   start would delete that replica's votes and entries.
//! * § A new feature level is used only once it is stored, because the file keeps older releases from the directory.
//! * § A new role as source or standby is used only once it is stored, because a restarted node serves by the stored
//!   role.
//!
//! This node's replica of the meta group applies nothing while it waits for the disk to take a vote, or for room in the
//! log's queue. The node then copies the topology from the meta leader, as a proxy does.
//!
//! § Such a copy is never stored. A directory that was restored from an older backup is recognised by its meta log, and
//! must not start the replicas that it has forgotten before then.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kvorum_raft::{NodeFile, blocking, is_full};
use kvorum_runtime::task::Spawn;
use kvorum_topology::{Epoch, GroupId, KeyState, NodeId, Topology};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Coordinator;
use crate::plane::peers::set_peers;

/// How long this node's replica of the meta group may lack a topology before that topology is copied.
const COPY_DELAY: Duration = Duration::from_millis(100);

/// The topologies that have yet to take their full effect.
pub(super) struct Topologies {
    file: Arc<Mutex<NodeFile>>,
    /// The newest topology that was applied here or copied.
    newest: Arc<Topology>,
    /// The newest applied topology, unless it is stored or being written.
    unwritten: Option<Arc<Topology>>,
    /// At most one write of the node file.
    pub write: JoinSet<Written>,
    /// At most one copy from the meta leader.
    pub copy: JoinSet<Option<Topology>>,
}

/// A topology, and the state of the cluster key once that topology is stored.
type Written = (Arc<Topology>, io::Result<KeyState>);

impl Topologies {
    pub fn new(file: NodeFile, stored: Arc<Topology>) -> Self {
        Self {
            file: Arc::new(Mutex::new(file)),
            newest: stored,
            unwritten: None,
            write: JoinSet::new(),
            copy: JoinSet::new(),
        }
    }

    /// Starts to write the unwritten topology, unless a write is under way.
    pub fn start_write(&mut self) {
        let Some(topology) = self.unwritten.take_if(|_| self.write.is_empty()) else { return };
        let file = self.file.clone();
        let content = topology.clone();
        let write = move || {
            let mut file = file.lock();
            file.update_topology(&content).map(|()| file.record.key_state())
        };
        self.write.start(async move { (topology, blocking(write).await.flatten()) });
    }
}

impl Coordinator {
    /// The node file, for as long as this coordinator runs.
    pub fn node_file(&self) -> Weak<Mutex<NodeFile>> {
        Arc::downgrade(&self.topologies.file)
    }

    /// Takes a topology that this node's replica of the meta group has applied.
    pub(super) fn take_applied(&mut self, topology: Arc<Topology>) {
        self.control.peers.drop_forgotten_proxies();
        if !topology.proxies().is_empty() || self.control.meta.leads() {
            // The news carries the epoch, which tells proxies and lagging servers that there is a topology to copy.
            self.control.peers.announce();
        }
        let catalog = self.control.replicas.catalog();
        for (_, replica) in self.replicas.values() {
            catalog.hand_to(&replica.group);
        }
        self.topologies.unwritten = Some(topology.clone());
        self.write_if_urgent();
        self.learn_topology(topology);
    }

    /// A change of slots alone is left to the coordinator's timer, so that many moves share one write.
    fn write_if_urgent(&mut self) {
        let stored = self.control.replicas.stored_topology();
        if self.topologies.unwritten.as_ref().is_some_and(|topology| !topology.differs_in_slots_alone(&stored)) {
            self.topologies.start_write();
        }
    }

    /// Acts on the end of a write. After a full disk the coordinator's timer tries again, and any other error stops the
    /// node.
    pub(super) fn take_written(&mut self, (topology, result): Written) {
        match result {
            Ok(key_state) => self.control.peers.transport().set_key_state(key_state),
            Err(error) if is_full(&error) => {
                self.topologies.unwritten.get_or_insert(topology);
                return;
            }
            Err(error) => return self.fail(format!("cannot write the node file: {error}")),
        }
        if topology.node(self.control.replicas.node()).is_none() {
            // This node was removed. Until it stops, it keeps using the last topology that included it.
            return self.control.members.mark_removed();
        }
        self.start.seed.level.fetch_max(topology.level(), Ordering::Relaxed);
        self.route_by_newest(&topology);
        self.control.replicas.set_stored_topology(topology);
        self.write_if_urgent();
        self.rearrange();
    }

    /// Copies the topology from `peer`, if that node leads the meta group and this node does not reach `epoch` soon.
    pub(super) fn learn_epoch(&mut self, peer: NodeId, epoch: Epoch) {
        let is_meta_leader = self.hints.leader(GroupId::META).is_some_and(|leader| leader.node == peer);
        if !is_meta_leader || epoch <= self.topologies.newest.epoch() || !self.topologies.copy.is_empty() {
            return;
        }
        let control = self.control.clone();
        self.topologies.copy.start(async move {
            tokio::time::sleep(COPY_DELAY).await;
            if control.replicas.newest_topology().epoch() >= epoch {
                return None;
            }
            control.proxy.copy_topology(peer).await
        });
    }

    /// Brings the peers and the routes up to an applied or copied topology, unless a later one is known.
    pub(super) fn learn_topology(&mut self, topology: Arc<Topology>) {
        if topology.epoch() <= self.topologies.newest.epoch() {
            return;
        }
        set_peers(self.control.peers.transport(), &topology);
        for peer in self.topologies.newest.nodes().keys().filter(|peer| topology.node(**peer).is_none()) {
            self.parting.entry(*peer).or_insert_with(Instant::now);
        }
        self.part();
        self.hints.forget_dissolved(&topology);
        self.topologies.newest = topology;
        self.route_by_newest(&self.control.replicas.stored_topology());
        self.publish();
    }

    /// Puts the newest topology into use. If that topology has to be stored first, the `stored` one is used instead.
    fn route_by_newest(&self, stored: &Arc<Topology>) {
        let replicas = &self.control.replicas;
        let newest = &self.topologies.newest;
        let is_usable = newest.level() == stored.level()
            && newest.pairing().role == stored.pairing().role
            && newest.node(replicas.node()).is_some();
        let usable = if is_usable { newest } else { stored };
        if usable.epoch() > replicas.topology().epoch() {
            replicas.set_topology(usable.clone());
        }
    }
}
