//! Where requests go. Hot path.
//!
//! Only the coordinator, or a proxy's router, makes changes. Other tasks read atomically swapped values and never wait.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use kvorum_group::{Group, Late, Leaderships, ReplicaSeed};
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, Hints, NodeId, RouteTable, Topology, shown_masters};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::plane::replicas::{Replicas, all_groups};
use crate::plane::routes::slot_requests::SlotRequests;
use crate::plane::routes::view::{Route, RouteView};

/// What is known of the leaders at one moment; see [`Routes::update`].
pub(in crate::plane) struct Leaders<'a> {
    pub known: &'a Hints,
    /// `known` without the leaders that are unreachable. Requests are routed by these.
    pub usable: &'a Hints,
    /// The groups that this node leads.
    pub leads: &'a BTreeSet<GroupId>,
    pub leaderless: BTreeSet<GroupId>,
    pub lost: BTreeSet<NodeId>,
    pub leaderships: Arc<Leaderships>,
}

pub struct Routes {
    pub(super) replicas: Arc<Replicas>,
    hints: ArcSwap<Hints>,
    leader_change_count: AtomicU64,
    table: ArcSwap<RouteTable>,
    /// Groups without a leader, and since when; see `Coordinator::leaderless_now`.
    leaderless: ArcSwap<SortedMap<GroupId, Instant>>,
    /// Peers whose connection was lost recently.
    lost: ArcSwap<BTreeSet<NodeId>>,
    /// Peers that have said that they are about to stop.
    pub(super) leaving: ArcSwap<BTreeSet<NodeId>>,
    /// Whether this node has announced that it is about to stop.
    pub(super) leaves: AtomicBool,
    pub(super) late: Arc<ArcSwap<Late>>,
    pub(super) leaderships: Arc<ArcSwap<Leaderships>>,
    changes: watch::Sender<u64>,
    /// Slots that this node has served at some time since it started.
    served: Mutex<BTreeSet<Slot>>,
    /// The nodes that this node's slot map shows as masters.
    masters: Mutex<BTreeSet<NodeId>>,
    new_master_count: AtomicU64,
    slot_requests: SlotRequests,
}

impl Routes {
    /// A proxy has no `seed`.
    pub(in crate::plane) fn new(replicas: &Arc<Replicas>, seed: Option<&ReplicaSeed>) -> Self {
        let topology = replicas.topology();
        Self {
            replicas: replicas.clone(),
            hints: ArcSwap::default(),
            leader_change_count: AtomicU64::new(0),
            table: ArcSwap::from_pointee(RouteTable::new(
                &topology,
                &Hints::default(),
                replicas.node(),
                &BTreeSet::new(),
            )),
            leaderless: ArcSwap::from_pointee(all_groups(&topology).map(|group| (group, Instant::now())).collect()),
            lost: ArcSwap::default(),
            leaving: ArcSwap::default(),
            leaves: AtomicBool::new(false),
            late: seed.map(|seed| seed.late.clone()).unwrap_or_default(),
            leaderships: seed.map(|seed| seed.leaderships.clone()).unwrap_or_default(),
            changes: seed.map(|seed| seed.changes.clone()).unwrap_or_default(),
            served: Mutex::default(),
            masters: Mutex::new(shown_masters(&topology, &Hints::default(), &BTreeSet::new())),
            new_master_count: AtomicU64::new(0),
            slot_requests: SlotRequests::default(),
        }
    }

    pub fn route(&self, key_slot: KeySlot) -> Route {
        self.view().route(key_slot, &mut None)
    }

    /// For routing several requests in a row. It must not be kept for long.
    #[inline]
    pub fn view(&self) -> RouteView {
        RouteView { table: self.table.load(), groups: self.replicas.running() }
    }

    /// This node's follower of the key slot's group, if it may be asked for reads of that key slot.
    pub fn follower_of(&self, key_slot: KeySlot) -> Option<Arc<Group>> {
        let named = self.group_of(key_slot)?;
        let groups = self.replicas.running();
        let mut owners = groups.values().filter(|group| group.keyspace().owns(key_slot.slot()));
        let owner = owners.next().filter(|owner| owner.id() == named && !owner.leads())?;
        // § Two replicas here own a slot only if one of them has yet to apply its move.
        (owners.next().is_none() && !owner.lacks_snapshot()).then(|| owner.clone())
    }

    /// Where commands for all keys of a group go.
    pub fn route_group(&self, group: GroupId) -> Route {
        match self.table.load().route_group(group) {
            kvorum_topology::Route::Local(group) => self.replicas.group(group).map_or(Route::Park, Route::Local),
            kvorum_topology::Route::Moved(address) => Route::Moved(address.clone()),
            kvorum_topology::Route::Park(_) => Route::Park,
            kvorum_topology::Route::Down => Route::Down,
        }
    }

    /// The other node that leads the key slot's group, if one is known.
    pub fn leader_of(&self, key_slot: KeySlot) -> Option<NodeId> {
        let routes = self.table.load();
        routes.leader_of(routes.group_of(key_slot)?)
    }

    pub fn leader_of_group(&self, group: GroupId) -> Option<NodeId> {
        self.table.load().leader_of(group)
    }

    pub fn hints(&self) -> Arc<Hints> {
        self.hints.load_full()
    }

    /// How often this node has heard of a data group's new leader.
    #[inline]
    pub fn leader_change_count(&self) -> u64 {
        self.leader_change_count.load(Ordering::Acquire)
    }

    /// Bumped at every change of leadership, hints or topology.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The current value of `changes`. Two routes obtained at the same version agree.
    pub fn version(&self) -> u64 {
        *self.changes.borrow()
    }

    /// How often another node has become a master in this node's slot map.
    pub fn new_master_count(&self) -> u64 {
        self.new_master_count.load(Ordering::Acquire)
    }

    pub fn slot_requests(&self) -> &SlotRequests {
        &self.slot_requests
    }

    /// Whether this node serves the slot, or has served it since it started.
    pub fn has_served(&self, slot: Slot) -> bool {
        self.served.lock().contains(&slot)
    }

    /// Whether the group has a leader, as far as this node can tell.
    pub fn is_led(&self, group: GroupId) -> bool {
        !self.leaderless.load().contains_key(&group)
    }

    /// True once the founding plan is committed and every group in use has had a leader or an election. It stays true
    /// during elections, in which requests wait, and while a group is being created. It is also true if one group finds
    /// no quorum after a full restart, because the other groups must still be served.
    pub fn is_formed(&self) -> bool {
        let hints = self.hints();
        self.replicas.is_founded() && self.replicas.topology().groups_in_use().all(|group| hints.has_begun(group))
    }

    /// The group that owns the key slot, by this node's topology.
    pub(in crate::plane) fn group_of(&self, key_slot: KeySlot) -> Option<GroupId> {
        self.table.load().group_of(key_slot)
    }

    /// The groups without a leader, and since when.
    pub(in crate::plane) fn leaderless(&self) -> Arc<SortedMap<GroupId, Instant>> {
        self.leaderless.load_full()
    }

    /// Peers whose connection was lost recently.
    pub(in crate::plane) fn lost(&self) -> BTreeSet<NodeId> {
        BTreeSet::clone(&self.lost.load())
    }

    /// Makes the current knowledge visible to requests, and wakes those that wait for a change.
    pub(in crate::plane) fn update(&self, topology: &Topology, leaders: Leaders<'_>) {
        let Leaders { known, usable, leads, leaderless, lost, leaderships } = leaders;
        let before = self.leaderless.load();
        let now = Instant::now();
        let since = |group: GroupId| (group, before.get(&group).copied().unwrap_or(now));
        self.leaderless.store(Arc::new(leaderless.into_iter().map(since).collect()));
        let table = RouteTable::new(topology, usable, self.replicas.node(), leads);
        self.served.lock().extend(Slot::all().filter(|slot| leads.contains(&topology.group_of(*slot))));
        self.leaderships.store(leaderships);
        // § The count rises before any request is routed to a new leader.
        let earlier = self.hints();
        let has_new_leader = |group| earlier.leader(group).is_some_and(|leader| known.leader(group) != Some(leader));
        let is_changed = self.replicas.topology().groups().keys().copied().any(has_new_leader);
        self.leader_change_count.fetch_add(u64::from(is_changed), Ordering::AcqRel);
        self.hints.store(Arc::new(known.clone()));
        let masters = shown_masters(topology, known, &lost);
        self.lost.store(Arc::new(lost));
        // § The count rises after the slot map shows a new master, and before a route leaves a group to that master.
        self.note_masters(masters);
        self.table.store(Arc::new(table));
        self.changes.send_modify(|count| *count += 1);
    }

    fn note_masters(&self, masters: BTreeSet<NodeId>) {
        let mut shown = self.masters.lock();
        // A client that sends a request to this node knows this node.
        if masters.difference(&shown).any(|node| *node != self.replicas.node()) {
            self.new_master_count.fetch_add(1, Ordering::Release);
        }
        *shown = masters;
    }

    #[cfg(debug_assertions)]
    pub(in crate::plane) fn plant_hints(&self, hints: Hints) {
        self.hints.store(Arc::new(hints));
    }
}
