//! Replication of one node: its replicas, the topology, leader hints and routing, behind one handle.
//!
//! One task (`replication/coordinator.rs`) makes the changes. Other tasks read atomically swapped values and never
//! wait.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::bootstrap::Caller;
use crate::clock::Timestamp;
use crate::cluster::{
    self, Absent, Event, GroupId, Hints, KeyState, Leaderless, MetaOp, MetaOutcome, News, NodeId, NodeInfo, Postscript,
    ReplicaId, RouteTable, Topology,
};
use crate::config::ConfigTable;
use crate::raft::{
    Ask, ChangeError, Channel, Group, Held, Late, Leaderships, MembershipStatus, MemoryAccounts, MetaGroup, MetaState,
    Observer, ObserverCell, PeerState, ProposeError, Records, Space, Transport, Walls, known_level,
};
use crate::replication::cluster_config::ConfigInForce;
use crate::replication::discovered_peers::Hearsay;
use crate::replication::first_readiness::FirstReadiness;
use crate::replication::following::AWAITS_SOURCE;
use crate::replication::page_parts::PageParts;
use crate::replication::proposal_parts::ProposalParts;
use crate::replication::proxies::{Relays, TopologyCopies};
use crate::replication::recovery::Recovery;
use crate::replication::rollback::Rollback;
use crate::replication::server_questions::ServerQuestions;
use crate::replication::slot_requests::SlotRequests;
use crate::replication::stalls::GroupProgress;
use crate::slot::{KeySlot, Slot};
use crate::tls::Tls;

/// A node is shown as failed after this long without a connection. This is a fifth of Redis's `cluster-node-timeout`,
/// and long enough to hide a restart or a brief network fault.
const FAILED_AFTER: Duration = Duration::from_secs(3);
const LEVEL_POLL: Duration = Duration::from_millis(10);

/// Where a key slot's commands go.
#[derive(Debug, Clone)]
pub enum Route {
    /// This node leads the group.
    Local(Arc<Group>),
    /// Another node leads it: its client address, `host:port`.
    Moved(Arc<str>),
    /// No leader is known, or the slot is changing owner. The request waits for a bounded time.
    Park,
    /// The topology has no node that could serve the slot.
    Down,
}

pub struct Replication {
    pub(super) node: NodeId,
    /// The address that this node announces. The topology may still have an older one.
    pub(super) announced: NodeInfo,
    /// `None` on a proxy.
    pub(super) meta_group: Option<MetaGroup>,
    pub(super) meta: Arc<MetaState>,
    pub(super) transport: Transport,
    pub(super) tls: Tls,
    pub(super) parameters: Arc<ConfigTable>,
    pub(super) config: ConfigInForce,
    pub(super) topology: ArcSwap<Topology>,
    pub(super) hints: ArcSwap<Hints>,
    pub(super) groups: ArcSwap<BTreeMap<GroupId, Arc<Group>>>,
    pub(super) routes: ArcSwap<RouteTable>,
    /// Groups without a leader, and since when; see `Coordinator::leaderless_now`.
    pub(super) leaderless: ArcSwap<BTreeMap<GroupId, Instant>>,
    /// Peers whose connection was lost recently.
    pub(super) lost: ArcSwap<BTreeSet<NodeId>>,
    /// Peers that have said that they are about to stop.
    pub(super) leaving: ArcSwap<BTreeSet<NodeId>>,
    /// Whether this node has announced that it is about to stop.
    pub(super) leaves: AtomicBool,
    pub(super) late: Arc<ArcSwap<Late>>,
    pub(super) page_parts: PageParts,
    pub(super) proposal_parts: ProposalParts,
    pub(super) server_questions: ServerQuestions,
    pub(super) changes: watch::Sender<u64>,
    pub(super) removed: watch::Sender<bool>,
    pub(super) hearsay: Mutex<Hearsay>,
    pub(super) space: Arc<Space>,
    pub(super) memory: Arc<MemoryAccounts>,
    pub(super) walls: Arc<Walls>,
    pub(super) leaderships: Arc<ArcSwap<Leaderships>>,
    /// The feature level that this node writes with.
    pub(super) level: Arc<AtomicU16>,
    pub(super) observer: ObserverCell,
    /// The highest feature level that each connected node supports.
    pub(super) levels: Mutex<BTreeMap<NodeId, u16>>,
    /// For each connected peer, the nodes that it last reported being connected to.
    pub(super) connected: Mutex<BTreeMap<NodeId, BTreeSet<NodeId>>>,
    pub(super) slot_requests: SlotRequests,
    /// Slots that this node has served at some time since it started.
    pub(super) served: Mutex<BTreeSet<Slot>>,
    /// The replication progress of the groups that this node leads.
    pub(super) progress: ArcSwap<BTreeMap<GroupId, GroupProgress>>,
    pub(super) relays: Relays,
    pub(super) topology_copies: TopologyCopies,
    pub(super) rollback: Rollback,
    pub(super) recovery: Recovery,
    pub(super) first_readiness: FirstReadiness,
    /// How large a group's log may grow before a snapshot is taken.
    pub(super) log_bytes_max: u64,
    /// The maximum election timeout.
    pub(super) election_timeout: Duration,
}

impl std::fmt::Debug for Replication {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Replication({:?})", self.node)
    }
}

impl Replication {
    pub fn node(&self) -> NodeId {
        self.node
    }

    pub(crate) fn is_proxy(&self) -> bool {
        self.node.is_proxy()
    }

    pub fn tls(&self) -> &Tls {
        &self.tls
    }

    pub fn topology(&self) -> Arc<Topology> {
        self.topology.load_full()
    }

    /// The topology in the local meta state machine. `topology()` catches up with it a moment later.
    pub fn newest_topology(&self) -> Arc<Topology> {
        self.meta.topology().borrow().clone().unwrap_or_else(|| self.topology())
    }

    /// Watches the topology in the local meta state machine.
    pub fn newest_topologies(&self) -> watch::Receiver<Option<Arc<Topology>>> {
        self.meta.topology()
    }

    pub fn events(&self) -> VecDeque<Event> {
        self.meta.events()
    }

    /// This node's client address.
    pub fn address(&self) -> cluster::Address {
        self.topology().node(self.node).unwrap_or(&self.announced).address()
    }

    pub(super) fn announced(&self) -> &NodeInfo {
        &self.announced
    }

    /// Records the address that a peer claims for itself.
    pub(super) fn hear_address(&self, node: NodeId, info: &NodeInfo) {
        self.transport.hear_address(node, &info.host, info.peer_port);
    }

    /// For calls to other members.
    pub(super) fn caller(&self) -> Caller {
        let may_call_0_1 = self.newest_topology().level() == cluster::FIRST_LEVEL;
        Caller { key: self.transport.key_state(), may_call_0_1, ..self.outside_caller() }
    }

    /// For calls to a node outside this cluster, which an operator has named. § Above the first feature level, the
    /// password is never sent in clear, so a mistyped address cannot leak it.
    pub(super) fn outside_caller(&self) -> Caller {
        let password = self.parameters.tunables().requirepass.clone();
        let may_call_0_1 = password.is_none() || self.newest_topology().level() == cluster::FIRST_LEVEL;
        Caller { tls: self.tls.clone(), key: KeyState::Missing, password, may_call_0_1 }
    }

    pub(super) async fn ask(
        &self,
        node: NodeId,
        kind: Ask,
        body: &[u8],
        wait_max: Duration,
    ) -> Result<bytes::Bytes, crate::raft::CallError> {
        if self.is_relayed(node) {
            return self.relay_question(node, kind, body, wait_max).await;
        }
        self.transport.ask(node, kind as u8, body, wait_max).await
    }

    /// See [`Transport::publish`].
    pub fn publish(&self, parts: &[&[u8]], is_for: impl Fn(NodeId) -> bool) {
        if self.is_proxy() {
            self.relay_record(parts, &is_for);
        }
        self.transport.publish(parts, is_for);
    }

    /// See [`Transport::send_record`].
    pub fn send_record(&self, node: NodeId, parts: &[&[u8]]) -> bool {
        if self.is_relayed(node) {
            return self.relay_record(parts, |proxy| proxy == node);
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

    /// See [`Transport::accept_channel`].
    pub async fn accept_channel(&self) -> Channel {
        self.transport.accept_channel().await
    }

    /// See [`Transport::retire_channels`].
    pub async fn retire_channels(&self) {
        self.transport.retire_channels().await;
    }

    /// Whether anything is received from `node` within an election timeout, which shows that it is running and
    /// reachable.
    pub(crate) async fn is_responsive(&self, node: NodeId) -> bool {
        self.transport.answers_within(node, self.election_timeout).await
    }

    pub fn hints(&self) -> Arc<Hints> {
        self.hints.load_full()
    }

    /// Bumped at every change of leadership, hints or topology.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The current value of `changes`. Two routes obtained at the same version agree.
    pub fn version(&self) -> u64 {
        *self.changes.borrow()
    }

    pub fn route(&self, key_slot: KeySlot) -> Route {
        let slot = key_slot.slot();
        let routes = self.routes.load();
        let route = routes.route(key_slot);
        let groups = self.groups.load();
        if let cluster::Route::Local(group) = route
            && let Some(group) = groups.get(&group).filter(|group| group.keyspace().owns(slot))
        {
            return Route::Local(group.clone());
        }
        // § A group's own record of its slots may be ahead of this node's topology. A slot that has arrived is served,
        // and requests for an arriving slot wait. If they were redirected to the old owner, it would redirect them
        // back.
        let named = routes.group_of(key_slot);
        for group in groups.values().filter(|group| Some(group.id()) != named && group.leads()) {
            if group.keyspace().owns(slot) {
                return Route::Local(group.clone());
            }
            if matches!(group.held(slot), Some(Held::Adopted { .. })) {
                return Route::Park;
            }
        }
        match route {
            cluster::Route::Moved(address) => Route::Moved(address.clone()),
            // The slot is frozen, or has left and the topology is behind.
            cluster::Route::Local(_) | cluster::Route::Park(_) => Route::Park,
            cluster::Route::Down => Route::Down,
        }
    }

    /// This node's follower of the key slot's group, if it may be asked for reads of that key slot.
    pub fn follower_of(&self, key_slot: KeySlot) -> Option<Arc<Group>> {
        let (named, groups) = (self.routes.load().group_of(key_slot)?, self.groups.load());
        let mut owners = groups.values().filter(|group| group.keyspace().owns(key_slot.slot()));
        let owner = owners.next().filter(|owner| owner.id() == named && !owner.leads())?;
        // § Two replicas here own a slot only if one of them has yet to apply its move.
        (owners.next().is_none() && owner.allows_replica_reads() && !owner.lacks_snapshot()).then(|| owner.clone())
    }

    /// Where commands for all keys of a group go.
    pub fn route_group(&self, group: GroupId) -> Route {
        match self.routes.load().route_group(group) {
            cluster::Route::Local(group) => self.group(group).map_or(Route::Park, Route::Local),
            cluster::Route::Moved(address) => Route::Moved(address.clone()),
            cluster::Route::Park(_) => Route::Park,
            cluster::Route::Down => Route::Down,
        }
    }

    /// The other node that leads the key slot's group, if one is known.
    pub fn leader_of(&self, key_slot: KeySlot) -> Option<NodeId> {
        let routes = self.routes.load();
        routes.leader_of(routes.group_of(key_slot)?)
    }

    pub fn leader_of_group(&self, group: GroupId) -> Option<NodeId> {
        self.routes.load().leader_of(group)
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

    pub fn slot_requests(&self) -> &SlotRequests {
        &self.slot_requests
    }

    /// Space on this node's disk and its peers'.
    pub fn space(&self) -> &Arc<Space> {
        &self.space
    }

    pub fn peers(&self) -> Vec<PeerState> {
        self.transport.peers()
    }

    /// Tells the peers that this node is about to stop, so that they transfer no leaderships to it.
    pub fn announce_departure(&self) {
        self.leaves.store(true, Ordering::Release);
        self.announce();
    }

    /// Announces an election without starting one, like a candidate whose vote requests reach no voter.
    #[cfg(test)]
    pub fn announce_election(&self, group: GroupId) {
        let mut hints = Hints::clone(&self.hints.load());
        let term = hints.leader(group).map_or(0, |leader| leader.term) + 1;
        hints.learn_election(group, crate::cluster::Ballot { term, replica: ReplicaId(0) });
        self.hints.store(Arc::new(hints));
        self.announce();
    }

    pub(super) fn announce(&self) {
        let (topology, peers) = (self.newest_topology(), self.peers().into_iter().chain(self.transport.proxies()));
        let news = News {
            hints: Hints::clone(&self.hints.load()),
            space: self.space.own(),
            level: known_level(),
            wall: Timestamp::wall_now(),
            leaving: self.leaves.load(Ordering::Acquire),
            connected: peers.filter(|peer| peer.lost_for.is_none()).map(|peer| peer.node).collect(),
            late: self.late.load().iter().filter(|(node, _)| *node == self.node).map(|(_, group)| *group).collect(),
        };
        let mut ips = self.transport.proved_ips();
        ips.retain(|node, _| news.connected.contains(node));
        let bytes = if topology.proxies().is_empty() && ips.is_empty() {
            news.encode()
        } else {
            news.encode_with_postscript(&Postscript { epoch: topology.epoch(), ips })
        };
        let fits = self.transport.broadcast_hint(bytes.into());
        debug_assert!(fits, "hints of every group fit a frame");
    }

    /// Whether any replica on this node is late, that is, still applying its log.
    pub(super) fn is_late(&self) -> bool {
        self.late.load().iter().any(|(node, _)| *node == self.node)
    }

    /// Servers that this node is connected to, and itself.
    pub fn reachable(&self) -> BTreeSet<NodeId> {
        let peers = self.peers();
        let connected = peers.iter().filter(|peer| peer.connected_for.is_some()).map(|peer| peer.node);
        connected.chain([self.node()]).collect()
    }

    /// Whether `node` is this node, or is connected to it or to one of its peers.
    pub(crate) fn has_any_link(&self, node: NodeId) -> bool {
        self.reachable().contains(&node) || self.connected.lock().values().any(|peers| peers.contains(&node))
    }

    /// The pairs of connected members that both report having no connection to each other. The smaller id comes first.
    pub fn cuts(&self) -> BTreeSet<(NodeId, NodeId)> {
        let (topology, connected) = (self.topology(), self.connected.lock());
        let members = || connected.iter().filter(|(node, _)| topology.node(**node).is_some());
        let pairs = members().flat_map(|one| members().map(move |other| (one, other)));
        let cut =
            pairs.filter(|((one, its), (other, theirs))| one < other && !its.contains(other) && !theirs.contains(one));
        cut.map(|((one, _), (other, _))| (*one, *other)).collect()
    }

    /// A feature level above the current one that every node supports, if there is one.
    pub fn next_level(&self) -> Option<u16> {
        let topology = self.newest_topology();
        Some(self.level_known_to_all(&topology)).filter(|level| *level > topology.level())
    }

    /// § Only a connected node counts. A node that is away may come back with the older release. Proxies count too,
    /// because a proxy stops at a level that it does not know. Only servers are connected to them.
    fn level_known_to_all(&self, topology: &Topology) -> u16 {
        let levels = self.levels.lock().clone();
        let known = |node: &NodeId| levels.get(node).copied().filter(|level| self.transport.carries(*node, *level));
        let peers = topology.nodes().keys().filter(|node| **node != self.node);
        let carried = |proxy: &NodeId| (0..=known_level()).rfind(|level| self.transport.carries(*proxy, *level));
        let proxies = topology.proxies().keys().filter(|_| !self.is_proxy());
        peers.map(known).chain(proxies.map(carried)).map(Option::unwrap_or_default).fold(known_level(), u16::min)
    }

    /// Waits, at most until `deadline`, while every node knows a higher feature level than this node writes with. The
    /// meta leader is then about to raise the level, or has done so and this node is about to learn of it.
    pub async fn wait_for_level_rise(&self, deadline: Instant) {
        let is_due = || self.level_known_to_all(&self.newest_topology()) > self.level.load(Ordering::Relaxed);
        while is_due() && Instant::now() < deadline {
            tokio::time::sleep(LEVEL_POLL).await;
        }
    }

    /// Resolves when this node has been removed from the cluster.
    pub async fn removed(&self) {
        // The sender is in `self`, so waiting cannot fail.
        self.removed.subscribe().wait_for(|removed| *removed).await.ok();
    }

    pub(super) fn mark_removed(&self) {
        self.removed.send_replace(true);
    }

    /// The absent nodes and leaderless groups, for display to clients. No decision depends on this: each group replaces
    /// a silent leader by its own election.
    pub fn absent(&self) -> Absent {
        let leaderless = self.leaderless.load();
        let leaderless = leaderless.iter().map(|(group, since)| {
            let long = since.elapsed() > FAILED_AFTER;
            (*group, if long { Leaderless::Long } else { Leaderless::Shortly })
        });
        let leaderless = leaderless.collect();
        Absent { lost: BTreeSet::clone(&self.lost.load()), failed: self.failed_nodes(), leaderless }
    }

    /// The peers that have had no connection for `FAILED_AFTER`.
    pub(super) fn failed_nodes(&self) -> BTreeSet<NodeId> {
        let failed = |peer: &PeerState| peer.lost_for.is_some_and(|lost_for| lost_for > FAILED_AFTER);
        self.peers().iter().filter(|peer| failed(peer)).map(|peer| peer.node).collect()
    }

    /// Whether this node serves the slot, or has served it since it started.
    pub fn has_served(&self, slot: Slot) -> bool {
        self.served.lock().contains(&slot)
    }

    /// Whether the group has a leader, as far as this node can tell.
    pub fn is_led(&self, group: GroupId) -> bool {
        !self.leaderless.load().contains_key(&group)
    }

    /// True while this node leads the meta group.
    pub fn leads_meta(&self) -> bool {
        self.meta_group.as_ref().is_some_and(|group| group.leadership().is_some())
    }

    /// Whether the founding plan is committed.
    pub fn is_founded(&self) -> bool {
        self.is_proxy() || self.meta.is_founded()
    }

    /// True once the founding plan is committed and every group in use has had a leader or an election. It stays true
    /// during elections, in which requests wait, and while a group is being created. It is also true if one group finds
    /// no quorum after a full restart, because the other groups must still be served.
    pub fn is_formed(&self) -> bool {
        let hints = self.hints();
        self.is_founded() && self.topology().groups_in_use().all(|group| hints.has_begun(group))
    }

    /// Ok if this node is ready. Otherwise the error says what is missing, for example:
    /// * a replica has not started;
    /// * a group has no known leader;
    /// * a replica has not applied what its log held at its start;
    /// * a voter is far behind its leader;
    /// * a replica that replaces a lost one does not vote yet.
    ///
    /// A rolling restart waits for this, because the next node's leaderships move here, and nothing commits without
    /// this node while the next one is down.
    pub fn readiness(&self) -> Result<(), String> {
        self.check_proxy_links()?;
        // This is read first, because a learner passes for caught up, and may be promoted at any moment.
        let unvoted = self.groups_awaiting_vote().into_iter().find(|group| self.is_led(*group));
        let topology = self.topology();
        for (group, _) in topology.replicas_on(self.node) {
            if self.group(group).is_none() {
                return Err(format!("the replica of group {group} is starting"));
            }
        }
        if let Some(group) = topology.groups_in_use().find(|group| !self.is_led(*group)) {
            return Err(format!("group {group} has no leader now"));
        }
        if let Some(group) = self.groups_being_refilled().first() {
            return Err(format!("the new replica of group {group} does not vote yet"));
        }
        // A group that is short of disk space is not stuck: it answers reads, and refuses writes with an error.
        let progress = self.progress.load();
        let is_stuck = |group: &&Arc<Group>| {
            !group.refuses_writes() && progress.get(&group.id()).is_some_and(GroupProgress::is_stuck)
        };
        if let Some(group) = self.led_groups().iter().find(is_stuck) {
            return Err(format!(
                "group {} commits no writes: `kvorum cluster status` names the stalled replicas",
                group.id()
            ));
        }
        // A group serves its first slots only after it has logged them. Only founding replicas are checked, since later
        // ones copy a group that has done so.
        let lacks_slots = |group: &&Arc<Group>| {
            let is_founder =
                topology.group(group.id()).is_some_and(|info| info.founding.contains_key(&group.replica()));
            is_founder && !group.is_founded() && topology.slots_of(group.id()).next().is_some()
        };
        if let Some(group) = self.groups().iter().find(lacks_slots) {
            return Err(format!("group {} has not logged its slots yet", group.id()));
        }
        // This check ensures that a ready node's CLUSTER INFO never says "fail" because the cluster is not formed.
        if !self.is_formed() {
            return Err("the cluster is still being founded".to_owned());
        }
        if self.has_unlogged_flags() {
            return Err("the meta group has not logged this node's cluster-wide settings yet".to_owned());
        }
        if self.groups().iter().any(|group| group.lacks_snapshot()) {
            return Err(AWAITS_SOURCE.to_owned());
        }
        // Skip departing replicas, which may never learn the commit index.
        let stays =
            |group: &Group| topology.group(group.id()).is_some_and(|info| info.replicas.contains_key(&group.replica()));
        let is_able = |group: &Group| group.state().has_replayed() && group.has_caught_up();
        match self.groups().into_iter().find(|group| !is_able(group) && stays(group)) {
            Some(group) if self.space.refuses(group.id()) => {
                Err(format!("the replica of group {} waits for disk space for a snapshot", group.id()))
            }
            Some(group) if group.state().has_replayed() => {
                Err(format!("the replica of group {} is catching up with its leader", group.id()))
            }
            Some(group) => Err(format!("the replica of group {} is applying its log", group.id())),
            None => unvoted.map_or(Ok(()), |group| Err(format!("the new replica of group {group} does not vote yet"))),
        }
    }

    pub async fn propose(&self, op: &MetaOp) -> Result<MetaOutcome, ProposeError> {
        let group = self.meta_group.as_ref().ok_or(ProposeError::NotLeader)?;
        let leader = group.leadership().ok_or(ProposeError::NotLeader)?;
        self.check_address(op).await?;
        group.propose(leader, op).await
    }

    pub fn meta_membership(&self) -> MembershipStatus {
        self.meta_group.as_ref().map(MetaGroup::membership).unwrap_or_default()
    }

    pub fn membership(&self, group: &Group) -> MembershipStatus {
        group.membership()
    }

    /// Adds a learner to a group that this node leads. `group` may be `GroupId::META`.
    pub async fn add_learner(&self, group: GroupId, replica: ReplicaId, node: NodeId) -> Result<(), ChangeError> {
        match self.group(group) {
            Some(group) => group.add_learner(replica, node).await,
            None => self.meta_group_as(group)?.add_learner(replica, node).await,
        }
    }

    /// Sets the voters of a group that this node leads. Former voters stay as learners in the meta group, where every
    /// node has a replica, but are removed from a data group.
    pub async fn change_voters(&self, group: GroupId, voters: &BTreeSet<ReplicaId>) -> Result<(), ChangeError> {
        match self.group(group) {
            Some(group) => group.change_voters(voters).await,
            None => self.meta_group_as(group)?.change_voters(voters).await,
        }
    }

    /// Removes learners from a group that this node leads. `change_voters` does not remove existing learners.
    pub async fn remove_learners(&self, group: GroupId, gone: &BTreeSet<ReplicaId>) -> Result<(), ChangeError> {
        match self.group(group) {
            Some(group) => group.remove_learners(gone).await,
            None => self.meta_group_as(group)?.remove_learners(gone).await,
        }
    }

    /// The meta replica, for a group that has no data replica here. Fails unless `group` is the meta group.
    fn meta_group_as(&self, group: GroupId) -> Result<&MetaGroup, ChangeError> {
        let meta = self.meta_group.as_ref().filter(|_| group == GroupId::META);
        meta.ok_or_else(|| ChangeError(format!("group {group} has no replica here")))
    }
}
