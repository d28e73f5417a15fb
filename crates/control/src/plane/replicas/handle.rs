//! The replicas that run on this node, and the topology by which they run.
//!
//! Only the coordinator, or a proxy's router, makes changes. Other tasks read atomically swapped values and never wait.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use kvorum_config::ConfigTable;
use kvorum_group::{Group, MemoryAccounts, MetaState, Observer, ObserverCell, ReplicaSeed};
use kvorum_raft::{Space, Walls};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{Event, GroupId, NodeId, ReplicaId, Topology};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::bootstrap::{LogWitness, ReplicaStorage};
use crate::plane::replicas::catalog::Catalog;

/// What servers and proxies both start with.
pub(in crate::plane) struct Basis {
    pub node: NodeId,
    /// On a proxy this only holds the copies of the topology.
    pub meta_state: Arc<MetaState>,
    pub topology: Arc<Topology>,
    pub parameters: Arc<ConfigTable>,
    pub level: Arc<AtomicU16>,
    pub election_timeout: Duration,
}

type Running = SortedMap<GroupId, Arc<Group>>;

pub struct Replicas {
    node: NodeId,
    meta_state: Arc<MetaState>,
    topology: ArcSwap<Topology>,
    stored_topology: ArcSwap<Topology>,
    groups: ArcSwap<Running>,
    space: Arc<Space>,
    /// A proxy has none.
    storage: Option<ReplicaStorage>,
    pub(super) memory: Arc<MemoryAccounts>,
    walls: Arc<Walls>,
    duties: Arc<kvorum_group::PairDuties>,
    observer: ObserverCell,
    level: Arc<AtomicU16>,
    pub(super) parameters: Arc<ConfigTable>,
    election_timeout: Duration,
    pub(super) catalog: Mutex<Arc<Catalog>>,
}

impl Replicas {
    /// A proxy has no `seed`.
    pub(in crate::plane) fn new(basis: Basis, seed: Option<&ReplicaSeed>) -> Self {
        let Basis { node, meta_state, topology, parameters, level, election_timeout } = basis;
        let own_accounts = || Arc::new(MemoryAccounts::new(parameters.clone()));
        let duties = seed.map(|seed| seed.duties.clone()).unwrap_or_default();
        duties.follow(&topology);
        Self {
            node,
            meta_state,
            duties,
            stored_topology: ArcSwap::new(topology.clone()),
            topology: ArcSwap::new(topology),
            groups: ArcSwap::default(),
            space: seed.map_or_else(|| Arc::new(Space::new(Arc::default())), |seed| seed.space.clone()),
            storage: seed.map(|seed| ReplicaStorage::new(seed.log.clone(), seed.disk.clone(), &seed.data_directory)),
            memory: seed.map_or_else(own_accounts, |seed| seed.memory.clone()),
            walls: seed.map(|seed| seed.walls.clone()).unwrap_or_default(),
            observer: seed.map(|seed| seed.observer.clone()).unwrap_or_default(),
            level,
            parameters,
            election_timeout,
            catalog: Mutex::default(),
        }
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    pub fn is_proxy(&self) -> bool {
        self.node.is_proxy()
    }

    /// The topology that requests are routed by.
    pub fn topology(&self) -> Arc<Topology> {
        self.topology.load_full()
    }

    /// The topology in the node file, by which this node's replicas run. A proxy has no file, and gives `topology()`.
    pub(in crate::plane) fn stored_topology(&self) -> Arc<Topology> {
        if self.is_proxy() { self.topology() } else { self.stored_topology.load_full() }
    }

    /// The topology in the local meta state machine. `topology()` catches up with it a moment later, and may be ahead
    /// while that machine lags; see `coordinator/topologies.rs`.
    pub fn newest_topology(&self) -> Arc<Topology> {
        self.meta_state.topology().borrow().clone().unwrap_or_else(|| self.topology())
    }

    /// Watches the topology in the local meta state machine.
    pub fn newest_topologies(&self) -> watch::Receiver<Option<Arc<Topology>>> {
        self.meta_state.topology()
    }

    /// Tells a node whose log is in doubt where this node's logs end.
    pub async fn report_logs(&self, question: &[u8]) -> Result<Vec<u8>, String> {
        let storage = self.storage.as_ref().ok_or("a proxy has no log")?;
        LogWitness::new(self.node, self.newest_topology(), storage).answer(question).await
    }

    pub fn events(&self) -> VecDeque<Event> {
        self.meta_state.events()
    }

    /// Whether the founding plan is committed.
    pub fn is_founded(&self) -> bool {
        self.is_proxy() || self.meta_state.is_founded()
    }

    /// This node's replicas of data groups.
    pub fn groups(&self) -> Vec<Arc<Group>> {
        self.groups.load().values().cloned().collect()
    }

    pub fn group(&self, group: GroupId) -> Option<Arc<Group>> {
        self.groups.load().get(&group).cloned()
    }

    pub fn led_groups(&self) -> Vec<Arc<Group>> {
        self.groups.load().values().filter(|group| group.leads()).cloned().collect()
    }

    /// Makes the groups that this node leads report to `observer`. Only the first call has an effect.
    pub fn set_observer(&self, observer: Weak<dyn Observer>) {
        self.observer.get_or_init(|| observer);
    }

    /// Space on this node's disk and its peers'.
    pub fn space(&self) -> &Arc<Space> {
        &self.space
    }

    /// The replicas by group, borrowed without touching a reference count.
    pub(in crate::plane) fn running(&self) -> Guard<Arc<Running>> {
        self.groups.load()
    }

    /// The id of this node's replica of the meta group.
    pub(in crate::plane) fn meta_replica(&self) -> ReplicaId {
        self.meta_state.replica
    }

    pub fn accounts(&self) -> &MemoryAccounts {
        &self.memory
    }

    pub(in crate::plane) fn walls(&self) -> &Walls {
        &self.walls
    }

    /// How many milliseconds this node's wall clock is ahead of the cluster's time, or 0 if the two are close.
    pub fn wall_error_ms(&self) -> i64 {
        if self.is_proxy() {
            self.walls.proxy_error_ms()
        } else {
            self.walls.own_error_ms(self.groups.load().values().next().map(|group| group.rough_wall_time()))
        }
    }

    pub fn parameters(&self) -> &ConfigTable {
        &self.parameters
    }

    /// The feature level that this node writes with.
    pub(in crate::plane) fn level(&self) -> u16 {
        self.level.load(Ordering::Relaxed)
    }

    /// The maximum election timeout.
    pub(in crate::plane) fn election_timeout(&self) -> Duration {
        self.election_timeout
    }

    pub(in crate::plane) fn set_running(&self, groups: Running) {
        self.groups.store(Arc::new(groups));
    }

    pub(in crate::plane) fn set_topology(&self, topology: Arc<Topology>) {
        self.duties.follow(&topology);
        self.topology.store(topology);
    }

    pub(in crate::plane) fn set_stored_topology(&self, topology: Arc<Topology>) {
        self.stored_topology.store(topology);
    }

    pub(in crate::plane) fn raise_level(&self, level: u16) {
        self.level.fetch_max(level, Ordering::Relaxed);
    }

    /// On a proxy, makes a copy of the topology the newest one, unless a later epoch is known.
    pub(in crate::plane) fn offer_topology(&self, topology: Option<&Topology>) {
        debug_assert!(self.is_proxy(), "a server's topology comes from its own log");
        self.meta_state.publish(topology);
    }
}

pub(in crate::plane) fn all_groups(topology: &Topology) -> impl Iterator<Item = GroupId> {
    std::iter::once(GroupId::META).chain(topology.groups().keys().copied())
}
