//! Plans which replica or leader should move, and why. Pure: it takes what is known about the cluster and returns the
//! next op for the meta group.
//!
//! It plans one step at a time, the most urgent first:
//!
//! 1. Move replicas and leaders off lost nodes.
//! 2. Move them off draining nodes.
//! 3. Bring each group to the configured number of replicas.
//! 4. Spread each group over the zones (`topology/zones.rs`).
//! 5. Create missing groups, by default one for each node.
//! 6. Balance replicas, then leaders, until the nodes' counts differ by at most one.
//! 7. Balance slots (`slots.rs`).
//!
//! § A replica is never removed before its replacement holds the group's data. An op only states the desired
//! membership, and the departing replica keeps serving until the group's leader has made the change (`plan.rs`).
//!
//! Balancing waits until every node is connected or given up, so that a restart moves nothing.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{
    DiskSpace, Draining, GroupCount, GroupId, GroupInfo, MetaOp, MoveEnd, NodeId, ReplicaId, Topology, apply_meta,
};
use serde::{Deserialize, Serialize};

use crate::rebalance::slots::{EVEN, SlotWeights, UNEVEN, Unable, next_slots};

/// Limits the steps of a displayed plan, so that the request stays fast. No plan that a person reads is this long.
const PLAN_STEPS_MAX: usize = 1000;

/// What the next step is planned from.
pub struct Situation<'a> {
    pub topology: &'a Topology,
    /// Nodes that have no connection to the meta leader.
    pub absent: BTreeSet<NodeId>,
    /// Nodes that are short of disk space.
    pub full: BTreeSet<NodeId>,
    /// The nodes in `full` that have refused a replica's data for lack of space, or cannot write at all.
    pub tight: BTreeSet<NodeId>,
    /// Groups whose leader refuses writes, as too many of their voters are short of disk space.
    pub short: BTreeMap<GroupId, DiskSpace>,
    /// Groups whose leader reports exactly the desired members.
    pub settled: BTreeSet<GroupId>,
    /// Groups whose leader reports other members than the desired ones. A group without a leader is neither settled nor
    /// moving.
    pub moving: BTreeSet<GroupId>,
    /// Each group's voters, as reported by its leader. The set is empty while the voters are changing.
    pub voters: BTreeMap<GroupId, BTreeSet<ReplicaId>>,
    /// The cost of moving a replica of each group, in any unit.
    pub weights: BTreeMap<GroupId, u64>,
    /// No node has joined or started draining for a while. New groups wait for this, because a node that joins to
    /// replace another needs no group of its own.
    pub quiet: bool,
}

/// What `CLUSTER KVORUM PLAN` answers, as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The epoch of the topology that the plan starts from.
    #[serde(default)]
    pub epoch: u64,
    pub paused: bool,
    /// The number of slots that stay where an operator has placed them until the operator asks for a rebalance. `steps`
    /// assumes that request.
    #[serde(default)]
    pub held_slots: usize,
    /// Groups that an operator has emptied. They get no slots until the operator asks for a rebalance.
    #[serde(default)]
    pub held_empty: Vec<u32>,
    /// The number of slots that are already moving. `moving_groups` counts the groups whose replicas are.
    #[serde(default)]
    pub moving_slots: usize,
    #[serde(default)]
    pub moving_groups: usize,
    /// Addresses of the nodes that are not connected: steps may wait for them.
    #[serde(default)]
    pub absent: Vec<String>,
    /// No leader has reported the load of some slots, so the actual steps may differ.
    #[serde(default)]
    pub unweighed: bool,
    pub steps: Vec<PlannedStep>,
}

impl Plan {
    pub fn is_under_way(&self) -> bool {
        self.moving_slots + self.moving_groups > 0
    }
}

/// One step of a displayed plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedStep {
    pub what: String,
    pub why: String,
}

/// The next op that places a replica, a leader or a group. `None` if nothing needs to change, or the change has to
/// wait.
pub fn next_placement(now: &Situation<'_>) -> Option<MetaOp> {
    if now.topology.is_paused() { None } else { next_step(now) }
}

fn next_step(now: &Situation<'_>) -> Option<MetaOp> {
    let urgent = now.abandon().or_else(|| now.lead_away()).or_else(|| now.take_back());
    let urgent = urgent.or_else(|| now.replace_removed()).or_else(|| now.rebuild());
    if urgent.is_some() || now.is_busy() {
        return urgent;
    }
    let step = now.dissolve().or_else(|| now.evacuate()).or_else(|| now.grow()).or_else(|| now.shrink());
    // The remaining steps wait for absent nodes, but not for lost nodes, which may never return.
    if step.is_some() || now.absent.iter().any(|node| !now.is_lost(*node)) {
        return step;
    }
    now.spread().or_else(|| now.make_group()).or_else(|| now.even_replicas()).or_else(|| now.even_leaders())
}

/// Simulates all the steps that would follow a request to rebalance slots. It assumes that each step completes at once
/// and that rebalancing is not paused.
pub fn whole_plan(now: &Situation<'_>, slots: &SlotWeights) -> Vec<PlannedStep> {
    let mut state = Some(now.topology.clone());
    let _ = apply_meta(&mut state, &MetaOp::EvenSlots, Timestamp(0));
    simulate(now, state, slots, UNEVEN).into_iter().filter_map(|(_, step)| step).collect()
}

/// How many slots each group will get in the batches that the scheduler has yet to start.
pub(super) fn later_moves(now: &Situation<'_>, slots: &SlotWeights, tolerance: f64) -> SortedMap<GroupId, usize> {
    let mut counts = SortedMap::new();
    for (op, _) in simulate(now, Some(now.topology.clone()), slots, tolerance) {
        if let MetaOp::StartMoves { to, slots, .. } = op {
            *counts.entry(to).or_default() += slots.len();
        }
    }
    counts
}

/// The scheduler's ops from `state` on, each with its event.
fn simulate(
    now: &Situation<'_>,
    mut state: Option<Topology>,
    slots: &SlotWeights,
    mut tolerance: f64,
) -> Vec<(MetaOp, Option<PlannedStep>)> {
    settle(&mut state);
    let mut steps = Vec::new();
    let unable = Unable { short: now.short.clone(), ..Unable::default() };
    while let Some(topology) = state.clone().filter(|_| steps.len() < PLAN_STEPS_MAX) {
        let at_rest = Situation {
            topology: &topology,
            absent: now.absent.clone(),
            full: now.full.clone(),
            tight: now.tight.clone(),
            short: now.short.clone(),
            settled: topology.groups().keys().copied().collect_tree(),
            moving: BTreeSet::new(),
            voters: BTreeMap::new(),
            weights: now.weights.clone(),
            quiet: true,
        };
        let Some(op) = next_step(&at_rest).or_else(|| next_slots(&topology, slots, &unable, tolerance)) else { break };
        if matches!(op, MetaOp::StartMoves { .. }) {
            tolerance = EVEN;
        }
        state.iter_mut().for_each(Topology::forget_events);
        if apply_meta(&mut state, &op, Timestamp(0)).is_err() {
            break;
        }
        let newest = state.as_ref().and_then(|topology| topology.events().back());
        steps.push((op, newest.map(|event| PlannedStep { what: event.what.clone(), why: event.why.clone() })));
        settle(&mut state);
    }
    steps
}

/// Completes all work in progress in a simulated topology: every slot move commits, and every departing replica leaves.
fn settle(state: &mut Option<Topology>) {
    let moves: Vec<_> = state.iter().flat_map(|topology| topology.moves().map(|(id, _)| id)).collect();
    for id in moves {
        let ends = [MoveEnd::Source, MoveEnd::Target].map(|end| MetaOp::FinishMove { id, end });
        for op in std::iter::once(MetaOp::CommitMove { id }).chain(ends) {
            let _ = apply_meta(state, &op, Timestamp(0));
        }
    }

    let groups: Vec<_> = state.iter().flat_map(|topology| topology.groups().clone()).collect();
    for (group, info) in groups {
        for replica in info.departing.into_keys() {
            let _ = apply_meta(state, &MetaOp::Departed { group, replica }, Timestamp(0));
        }
    }
}

impl Situation<'_> {
    /// Whether the node can take replicas and leaderships: it is not draining, is up, and has disk space.
    fn is_fit(&self, node: NodeId) -> bool {
        self.is_fit_when_there(node) && !self.absent.contains(&node)
    }

    fn is_fit_when_there(&self, node: NodeId) -> bool {
        let topology = self.topology;
        let stays = topology.node(node).is_some() && topology.draining(node).is_none();
        stays && !topology.is_given_up(node) && !self.full.contains(&node)
    }

    fn is_lost(&self, node: NodeId) -> bool {
        self.topology.is_given_up(node)
    }

    /// Whether a replica that has not yet been copied to this node cannot be for a long time. Being in `full` is not
    /// enough: the copy itself may be what fills the disk, and if it were abandoned, it would be sent again as soon as
    /// that freed the space.
    fn is_barred(&self, node: NodeId) -> bool {
        self.is_lost(node) || self.tight.contains(&node)
    }

    fn fit_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.topology.nodes().keys().copied().filter(|node| self.is_fit(*node))
    }

    /// The number and total weight of the replicas that the topology assigns to each node.
    fn load(&self) -> SortedMap<NodeId, (usize, u64)> {
        let mut load: SortedMap<NodeId, (usize, u64)> = SortedMap::new();
        for (group, info) in self.topology.groups() {
            for home in info.replicas.values() {
                let (count, weight) = load.entry(*home).or_default();
                *count += 1;
                *weight = weight.saturating_add(self.weight(*group));
            }
        }
        load
    }

    fn weight(&self, group: GroupId) -> u64 {
        self.weights.get(&group).copied().unwrap_or(0)
    }

    /// The number of groups that prefer each fit node as their leader.
    fn leads(&self) -> BTreeMap<NodeId, usize> {
        let mut leads: BTreeMap<NodeId, usize> = self.fit_nodes().map(|node| (node, 0)).collect_tree();
        for info in self.topology.groups().values() {
            if let Some(count) = leads.get_mut(&info.replicas[&info.preferred]) {
                *count += 1;
            }
        }
        leads
    }

    /// The number of replicas that a group should have, given the number of staying nodes.
    fn wished(&self) -> usize {
        self.topology.staying().count().min(self.topology.settings().replicas as usize)
    }

    /// How many of the group's other replicas would share a zone with a replica on `to`. That replica is moved there
    /// from `from`, or is an additional one if `from` is `None`.
    fn neighbour_count(&self, info: &GroupInfo, from: Option<NodeId>, to: NodeId) -> usize {
        let others = info.replicas.values().copied().filter(|home| Some(*home) != from);
        self.topology.zones().neighbour_count(to, others)
    }

    /// Picks a fit node that has no replica of this group. It prefers the zone with the fewest of the group's replicas,
    /// then the successor of `from`, then the node with the fewest replicas.
    fn new_home(&self, info: &GroupInfo, from: Option<NodeId>) -> Option<NodeId> {
        let homes: BTreeSet<NodeId> = info.homes().collect_tree();
        let free = self.fit_nodes().filter(|node| !homes.contains(node));
        let successor = from.and_then(|from| self.topology.draining(from)).and_then(|draining| draining.successor);
        let load = self.load();
        free.min_by_key(|node| {
            let load = load.get(node).copied().unwrap_or_default();
            (self.neighbour_count(info, from, *node), successor != Some(*node), load, *node)
        })
    }

    fn place(&self, group: GroupId, remove: Option<ReplicaId>, add: Option<NodeId>, why: String) -> MetaOp {
        MetaOp::Place { epoch: self.topology.epoch(), group, remove, add, why }
    }

    fn prefer(&self, group: GroupId, replica: ReplicaId, why: String) -> MetaOp {
        MetaOp::Prefer { epoch: self.topology.epoch(), group, replica, why }
    }

    fn name(&self, node: NodeId) -> String {
        self.topology.name_of(node)
    }

    /// Whether the group's preferred node is draining but should keep leading the group. That is the case if the group
    /// is dissolved when the node leaves, or if the node's successor is to lead it. Otherwise another node would lead
    /// two groups in the meantime and get twice the requests of any other, and clients would be redirected twice.
    fn leads_to_the_end(&self, group: GroupId, info: &GroupInfo) -> bool {
        let home = info.replicas[&info.preferred];
        let Some(draining) = self.topology.draining(home).filter(|_| !self.is_lost(home)) else { return false };
        // The successor may count as absent: a node that has just joined may be connected to the node that the operator
        // asked, but not yet to this node.
        let inherits = |new: NodeId| self.is_fit_when_there(new) && info.homes().all(|home| home != new);
        self.topology.leaving_groups().contains(&group) || draining.successor.is_some_and(inherits)
    }

    /// Moves the preferred leadership off a draining or lost node, except where `leads_to_the_end` applies. This comes
    /// before any replica moves and does not wait, because it copies no data.
    fn lead_away(&self) -> Option<MetaOp> {
        let leads = self.leads();
        let mut groups = self.topology.groups().iter().filter(|(group, info)| !self.leads_to_the_end(**group, info));
        groups.find_map(|(group, info)| {
            let home = info.replicas[&info.preferred];
            let why = match (self.topology.draining(home), self.is_lost(home)) {
                (Some(_), _) => format!("{} leaves the cluster", self.name(home)),
                (None, true) => format!("{} is away", self.name(home)),
                (None, false) => return None,
            };
            let others = info.replicas.iter().filter(|(_, node)| self.is_fit(**node));
            let (heir, _) = others.min_by_key(|(replica, node)| (leads.get(*node).copied(), **replica))?;
            Some(self.prefer(*group, *heir, why))
        })
    }

    /// Reverts a replica move whose destination is lost, has no space or is draining. If the departing replica is still
    /// a voter on a connected node, it stays: no data has to be copied, and there may be no other node to move to.
    fn take_back(&self) -> Option<MetaOp> {
        let moving = self.topology.groups().iter().filter(|(group, _)| self.moving.contains(group));
        moving.filter_map(|(group, info)| Some((*group, info, self.voters.get(group)?))).find_map(
            |(group, info, voters)| {
                let (replica, instead, why) = overtaken(info, voters).or_else(|| self.no_move_for(info, voters))?;
                Some(MetaOp::Keep { epoch: self.topology.epoch(), group, replica, instead, why })
            },
        )
    }

    /// If a replica move should be reverted, returns the replica to keep, the replica to drop in its place, and the
    /// reason.
    fn no_move_for(&self, info: &GroupInfo, voters: &BTreeSet<ReplicaId>) -> Option<(ReplicaId, ReplicaId, String)> {
        let leaves = |home: NodeId| self.topology.draining(home).is_some();
        let waited_for = info.replicas.iter().filter(|(replica, _)| !voters.contains(replica));
        let (instead, to) =
            waited_for.map(|(replica, to)| (*replica, *to)).find(|(_, to)| self.is_barred(*to) || leaves(*to))?;
        let voting = info.departing.iter().filter(|(replica, _)| voters.contains(replica));
        let there = voting.filter(|(_, home)| !self.absent.contains(home));
        let (replica, home) = there.map(|(replica, home)| (*replica, *home)).min_by_key(|(_, home)| leaves(*home))?;
        // A replica on a draining node is kept only if the destination is lost or full and there is no other node to
        // move to.
        if leaves(home) && (!self.is_barred(to) || self.new_home(info, Some(to)).is_some()) {
            return None;
        }
        let what = match (self.is_lost(to), self.is_barred(to)) {
            (true, _) => "has been away for too long",
            (false, true) => "has no space for it",
            (false, false) => "is to leave",
        };
        Some((replica, instead, format!("{} {what}, and {} has the data", self.name(to), self.name(home))))
    }

    /// Drops from the topology a replica that is no longer in its group's membership. § Such a replica is never
    /// readmitted under its old id (`plan.rs`), so its node has to get a new replica.
    fn replace_removed(&self) -> Option<MetaOp> {
        let moving = self.topology.groups().iter().filter(|(group, _)| self.moving.contains(group));
        moving.filter(|(_, info)| info.replicas.len() > 1).find_map(|(group, info)| {
            let newest = self.voters.get(group)?.last()?;
            let is_removed = |replica: &&ReplicaId| *replica < newest && !self.voters[group].contains(replica);
            let removed = info.replicas.keys().find(is_removed)?;
            let why = "it has left its group's membership, and comes back as another".to_owned();
            Some(self.place(*group, Some(*removed), None, why))
        })
    }

    /// The number of groups whose membership is changing. Groups that only wait for lost or full nodes are not counted,
    /// because they may wait for a long time and must not block other steps.
    pub fn busy_groups(&self) -> usize {
        let waits = |group: &GroupId| {
            let Some((info, voters)) = self.topology.group(*group).zip(self.voters.get(group)) else { return false };
            let mut awaited = info.replicas.iter().filter(|(replica, _)| !voters.contains(replica)).peekable();
            !voters.is_empty()
                && awaited.peek().is_some()
                && awaited.all(|(_, home)| self.is_lost(*home) || self.full.contains(home))
        };
        self.moving.iter().filter(|group| !waits(group)).count()
    }

    pub fn is_busy(&self) -> bool {
        self.busy_groups() > 0
    }

    /// Whether `op` is proposed even during a rest (`rests.rs`), however heavy the client load. This holds for:
    ///
    /// - Choosing a preferred leader. Otherwise a draining node would hand over to a node that has to hand over again.
    /// - Dissolving an empty group, which costs clients nothing.
    /// - Restoring a missing copy, which matters more than throughput.
    pub fn cannot_wait(&self, op: &MetaOp) -> bool {
        let MetaOp::Place { group, remove, add, .. } = op else {
            return matches!(op, MetaOp::Prefer { .. } | MetaOp::Dissolve { .. });
        };
        let home = remove.and_then(|replica| self.topology.group(*group)?.home_of(replica));
        add.is_some() && home.is_none_or(|home| self.absent.contains(&home))
    }

    /// Replaces a replica on a lost node, including a replica that was still being moved there. Also redirects a
    /// replica whose destination has no space for it.
    fn rebuild(&self) -> Option<MetaOp> {
        let groups = self.topology.groups();
        // Only one group changes at a time, but a group that is already changing must not keep waiting for a node that
        // cannot take its replica.
        let of_moving = groups.iter().filter(|(group, _)| self.moving.contains(group));
        let of_settled = groups.iter().filter(|(group, _)| !self.is_busy() && self.settled.contains(group));
        of_moving.chain(of_settled).find_map(|(group, info)| {
            let voters = self.voters.get(group).filter(|voters| !voters.is_empty() && self.moving.contains(group));
            let awaited = |replica: &ReplicaId| voters.is_some_and(|voters| !voters.contains(replica));
            let is_stuck = |(replica, home): &(&ReplicaId, &NodeId)| {
                self.is_lost(**home) || awaited(replica) && self.is_barred(**home)
            };
            let (replica, home) = info.replicas.iter().find(is_stuck)?;
            let new = self.new_home(info, Some(*home))?;
            let why = match (self.is_lost(*home), self.topology.draining(*home)) {
                (false, _) => format!("{} has no space for it", self.name(*home)),
                (true, Some(Draining { successor: Some(new) })) => {
                    format!("{} is to be replaced by {}", self.name(*home), self.name(new))
                }
                (true, Some(Draining { successor: None })) => format!("{} leaves the cluster", self.name(*home)),
                (true, None) => format!("{} has been away for too long", self.name(*home)),
            };
            Some(self.place(*group, Some(*replica), Some(new), why))
        })
    }

    fn settled_groups(&self) -> impl Iterator<Item = (&GroupId, &GroupInfo)> {
        self.topology.groups().iter().filter(|(group, _)| self.settled.contains(group))
    }

    /// Dissolves a surplus group once it has no slots left.
    fn dissolve(&self) -> Option<MetaOp> {
        let topology = self.topology;
        let group = topology.leaving_groups().into_iter().find(|group| !topology.is_in_use(*group))?;
        let why = match topology.group_count() {
            GroupCount::Auto => format!("there are {} nodes, and a group for each", topology.staying().count()),
            GroupCount::Fixed(count) => format!("the number of groups is set to {count}"),
        };
        Some(MetaOp::Dissolve { epoch: topology.epoch(), group, why })
    }

    /// Dissolves a new group that has no slots and no leader, if one of its nodes is lost or draining. That node may be
    /// the initializer, and then the group would never get a leader. Another group is created in its place.
    fn abandon(&self) -> Option<MetaOp> {
        let topology = self.topology;
        let leads = |group: &GroupId| self.settled.contains(group) || self.moving.contains(group);
        topology.groups().iter().filter(|(group, _)| !leads(group) && !topology.is_in_use(**group)).find_map(
            |(group, info)| {
                let home = info.homes().find(|home| self.is_lost(*home) || topology.draining(*home).is_some())?;
                let why = format!("it has no slots and no leader yet, and {} is away or leaves", self.name(home));
                Some(MetaOp::Dissolve { epoch: topology.epoch(), group: *group, why })
            },
        )
    }

    /// Creates a missing group, to be led by the node that leads the fewest groups. With the automatic group count, a
    /// group is created only for a node that leads none.
    fn make_group(&self) -> Option<MetaOp> {
        if !self.quiet || self.topology.missing_groups() == 0 {
            return None;
        }
        let leads = self.leads();
        let load = self.load();
        let count = self.topology.group_count();
        let leader = self
            .fit_nodes()
            .min_by_key(|node| (leads.get(node).copied(), load.get(node).copied().unwrap_or_default(), *node))
            .filter(|node| count != GroupCount::Auto || leads.get(node) == Some(&0))?;
        let mut others: Vec<NodeId> = self.fit_nodes().filter(|node| *node != leader).collect();
        others.sort_by_key(|node| (load.get(node).copied().unwrap_or_default(), *node));
        let mut homes = vec![leader];
        self.topology.zones().fill(&mut homes, others.into_iter(), self.wished());
        // § A group is never created with fewer replicas than it should have.
        if homes.len() < self.wished() {
            return None;
        }
        let why = match count {
            GroupCount::Auto => format!("{} is to lead no group yet", self.name(leader)),
            GroupCount::Fixed(count) => format!("the number of groups is set to {count}"),
        };
        Some(MetaOp::MakeGroup { epoch: self.topology.epoch(), homes, why })
    }

    /// The settled groups that are not to be dissolved. The replicas of a group that is to be dissolved need not move.
    fn lasting_groups(&self) -> impl Iterator<Item = (&GroupId, &GroupInfo)> {
        let dissolving = self.topology.leaving_groups();
        self.settled_groups().filter(move |(group, _)| !dissolving.contains(group))
    }

    fn evacuate(&self) -> Option<MetaOp> {
        let mut groups: Vec<_> = self.lasting_groups().collect();
        // Groups that the draining node still leads move last, so that its successor installs as much data as possible
        // before it has clients.
        groups.sort_by_key(|(group, info)| self.leads_to_the_end(**group, info));
        groups.into_iter().find_map(|(group, info)| {
            let leaves = |(_, home): &(&ReplicaId, &NodeId)| self.topology.draining(**home).is_some();
            let (replica, home) = info.replicas.iter().find(leaves)?;
            let new = self.new_home(info, Some(*home))?;
            let why = format!("{} leaves the cluster", self.name(*home));
            Some(self.place(*group, Some(*replica), Some(new), why))
        })
    }

    fn grow(&self) -> Option<MetaOp> {
        let wished = self.wished();
        self.settled_groups().find_map(|(group, info)| {
            let has = info.replicas.len();
            let new = self.new_home(info, None).filter(|_| has < wished)?;
            let why = format!("it has {has} of {} replicas", self.topology.settings().replicas);
            Some(self.place(*group, None, Some(new), why))
        })
    }

    /// Removes a draining node's replica without a replacement. This happens only when too few nodes are left for the
    /// group to keep its size.
    fn shrink(&self) -> Option<MetaOp> {
        let wished = self.wished();
        let large = self.settled_groups().filter(|(_, info)| info.replicas.len() > wished);
        large.filter(|(group, info)| !self.leads_to_the_end(**group, info)).find_map(|(group, info)| {
            let leaves = |(_, home): &(&ReplicaId, &NodeId)| self.topology.draining(**home).is_some();
            let (replica, home) = info.replicas.iter().find(leaves)?;
            let why = format!("{} leaves the cluster, and no other node is without a replica", self.name(*home));
            Some(self.place(*group, Some(*replica), None, why))
        })
    }

    /// Moves a replica to a zone that has fewer of its group's replicas. This waits until every node has named its
    /// zone. Otherwise the first nodes to do so would be sent a replica of every group.
    fn spread(&self) -> Option<MetaOp> {
        let zones = self.topology.zones();
        if self.fit_nodes().any(|node| zones.of(node).is_none()) {
            return None;
        }
        let load = self.load();
        self.lasting_groups().find_map(|(group, info)| {
            let crowding = |home: NodeId| self.neighbour_count(info, Some(home), home);
            let crowded = info.replicas.iter().map(|(id, home)| (*id, *home)).filter(|(_, home)| crowding(*home) > 0);
            let (replica, from) =
                crowded.max_by_key(|(id, home)| (crowding(*home), *id != info.preferred, load[home]))?;
            let is_better = |to: &NodeId| self.neighbour_count(info, Some(from), *to) < crowding(from);
            let to = self.fit_nodes().filter(|to| is_better(to) && info.homes().all(|home| home != *to));
            let to = to.min_by_key(|to| (self.neighbour_count(info, Some(from), *to), load.get(to)))?;
            let why = format!("{} of its replicas are in zone {}", crowding(from) + 1, zones.of(from)?);
            Some(self.place(*group, Some(replica), Some(to), why))
        })
    }

    /// Moves a replica from a node with many to a node with few. It tries the fullest node of each zone against the
    /// emptiest node of each zone.
    fn even_replicas(&self) -> Option<MetaOp> {
        let load = self.load();
        let of = |node: &NodeId| load.get(node).copied().unwrap_or_default();
        let mut nodes: Vec<NodeId> = self.topology.staying().collect();
        nodes.sort_by_key(|node| (of(node), *node));
        let first_of_each_zone = |nodes: &mut dyn Iterator<Item = &NodeId>| {
            let mut seen = BTreeSet::new();
            let firsts = nodes.filter(|node| seen.insert(self.topology.zones().of(**node)));
            firsts.map(|node| (*node, of(node).0)).collect::<Vec<_>>()
        };
        let givers = first_of_each_zone(&mut nodes.iter().rev());
        let takers = first_of_each_zone(&mut nodes.iter().filter(|node| self.is_fit(**node)));
        givers.iter().find_map(|giver| takers.iter().find_map(|taker| self.pass_replica(*giver, *taker)))
    }

    /// Moves a replica from `fullest` to `emptiest` if their replica counts, `most` and `least`, differ by two or more.
    /// § Balancing never worsens a group's spread over the zones.
    fn pass_replica(&self, (fullest, most): (NodeId, usize), (emptiest, least): (NodeId, usize)) -> Option<MetaOp> {
        if most < least + 2 {
            return None;
        }
        let movable = self.lasting_groups().filter_map(|(group, info)| {
            let replica = info.replicas.iter().find(|(_, home)| **home == fullest).map(|(replica, _)| *replica)?;
            let is_free = info.homes().all(|home| home != emptiest);
            let [before, after] = [fullest, emptiest].map(|node| self.neighbour_count(info, Some(fullest), node));
            (is_free && after <= before).then_some((info.preferred == replica, self.weight(*group), *group, replica))
        });
        // Prefer a replica that is not the preferred leader, then the lightest group.
        let (_, _, group, replica) = movable.min()?;
        let from = self.name(fullest);
        let to = self.name(emptiest);
        let why = format!("{from} has {most} replicas and {to} has {least}");
        Some(self.place(group, Some(replica), Some(emptiest), why))
    }

    /// Balances the preferred leaders. It finds the shortest chain of hand-overs from a node that leads the most groups
    /// to a node that leads at least two fewer, and returns the last hand-over of that chain. Starting from that end
    /// means that the highest count never rises.
    fn even_leaders(&self) -> Option<MetaOp> {
        let leads = self.leads();
        let most = leads.values().copied().max()?;
        leads.iter().filter(|(_, count)| **count == most).find_map(|(start, _)| {
            let (giver, group, replica, taker) = self.last_of_chain(&leads, *start)?;
            let from = self.name(giver);
            let to = self.name(taker);
            let why = format!("{from} is to lead {} groups and {to} {}", leads[&giver], leads[&taker]);
            Some(self.prefer(group, replica, why))
        })
    }

    fn last_of_chain(
        &self,
        leads: &BTreeMap<NodeId, usize>,
        start: NodeId,
    ) -> Option<(NodeId, GroupId, ReplicaId, NodeId)> {
        let mut reached = BTreeSet::from([start]);
        let mut frontier = vec![start];
        while !frontier.is_empty() {
            let mut next = Vec::new();
            for giver in frontier {
                for (group, info) in self.settled_groups() {
                    if info.replicas[&info.preferred] != giver {
                        continue;
                    }
                    for (replica, taker) in info.replicas.iter().filter(|(_, node)| leads.contains_key(*node)) {
                        if !reached.insert(*taker) {
                            continue;
                        }
                        if leads[taker] + 2 <= leads[&start] {
                            return Some((giver, *group, *replica, *taker));
                        }
                        next.push(*taker);
                    }
                }
            }
            frontier = next;
        }
        None
    }
}

/// § Detects a replica move that the group completed while the scheduler was reverting it. A replica that has left the
/// membership cannot return under its id, so the move must stand. Returns the replica to keep, the replica to drop, and
/// the reason.
fn overtaken(info: &GroupInfo, voters: &BTreeSet<ReplicaId>) -> Option<(ReplicaId, ReplicaId, String)> {
    let newest = info.departing.keys().rfind(|replica| voters.contains(replica))?;
    let instead = info.replicas.keys().find(|replica| !voters.contains(replica) && *replica < newest)?;
    Some((*newest, *instead, "its group went on with the move".to_owned()))
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
