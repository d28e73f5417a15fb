//! How the scheduler's and operators' ops change the topology: moving replicas, choosing preferred leaders, recording
//! absent nodes and draining nodes.
//!
//! § A replica that is being removed stays in the topology, as `departing`, until the group's leader has committed a
//! membership without it. Otherwise its node would stop a voter, or even the leader, that the group still depends on.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_protocol::slot::{SLOT_COUNT, Slot};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_runtime::feature::Formerly;
use kvorum_runtime::planted::{self, Bug};
use serde::{Deserialize, Serialize};

use super::{Epoch, GroupId, GroupInfo, MetaError, MetaOutcome, NodeId, ReplicaId, Topology, TopologyError};

/// A group is small if it has less than this percentage of an equal share of the slots. Small groups are dissolved
/// first.
const SMALL_PERCENT: usize = 75;

/// How long a node has been observed to be absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// The milliseconds of absence that meta leaders have observed. The real absence is longer, because unobserved time
    /// does not count.
    pub counted_ms: u64,
    /// The node has been absent for so long that its replicas are rebuilt elsewhere.
    pub given_up: bool,
}

/// A node that is leaving the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draining {
    /// The node that takes over its replicas where possible. With `None`, each replica goes to the node that has the
    /// fewest.
    pub successor: Option<NodeId>,
}

/// Classifies a group by its preferred leader's node. Groups of an earlier variant are dissolved first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LeaderKind {
    /// The node is draining. Dissolving its group saves a hand-over.
    Leaves,
    Other,
    /// The node is draining, and has a successor that leads no group yet.
    HasHeir,
}

impl Topology {
    pub fn absence_of(&self, node: NodeId) -> Option<Absence> {
        self.absent.get(&node).copied()
    }

    /// Whether the node has been absent for so long that its replicas are rebuilt elsewhere.
    pub fn is_given_up(&self, node: NodeId) -> bool {
        self.absence_of(node).is_some_and(|absence| absence.given_up)
    }

    pub fn draining(&self, node: NodeId) -> Option<Draining> {
        self.draining.get(&node).copied()
    }

    /// The members that are not draining.
    pub fn staying(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.keys().copied().filter(|node| !self.draining.contains_key(node))
    }

    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// § A step is valid only for the topology that it was planned for. A late duplicate, or a plan that another change
    /// has overtaken, has no effect.
    pub(super) fn check_epoch(&self, epoch: Epoch) -> Result<(), MetaError> {
        if self.epoch == epoch { Ok(()) } else { Err(MetaError::Outdated { planned: epoch, now: self.epoch }) }
    }

    pub(super) fn place(
        &mut self,
        group: GroupId,
        remove: Option<ReplicaId>,
        add: Option<NodeId>,
    ) -> Result<MetaOutcome, MetaError> {
        let info = self.group(group).ok_or(MetaError::UnknownGroup(group))?;
        if let Some(replica) = remove.filter(|replica| !info.replicas.contains_key(replica)) {
            return Err(MetaError::UnknownReplica { group, replica });
        }
        if remove.is_some() && add.is_none() && info.replicas.len() == 1 {
            return Err(MetaError::LastReplica(group));
        }
        if let Some(node) = add {
            if !self.nodes.contains_key(&node) {
                return Err(MetaError::UnknownNode(node));
            }
            if info.homes().any(|home| home == node) {
                return Err(MetaError::HoldsReplica { node, group });
            }
        }
        let fresh = add.map(|node| (self.draw_replica_id(), node));
        let info = self.groups.get_mut(&group).expect("looked up above");
        info.replicas.extend(fresh);
        if let Some(stale) = remove {
            info.depart(stale, fresh.map(|(replica, _)| replica));
        }
        Ok(MetaOutcome::Changed)
    }

    /// Reverts a replica move. § A departing replica keeps its id, its votes and its log until `Departed` is logged, so
    /// it can be kept until then, but never afterwards.
    pub(super) fn keep(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
        instead: ReplicaId,
    ) -> Result<MetaOutcome, MetaError> {
        let info = self.groups.get_mut(&group).ok_or(MetaError::UnknownGroup(group))?;
        if !info.replicas.contains_key(&instead) {
            return Err(MetaError::UnknownReplica { group, replica: instead });
        }
        let home = info.departing.remove(&replica).ok_or(MetaError::UnknownReplica { group, replica })?;
        info.replicas.insert(replica, home);
        info.depart(instead, Some(replica));
        Ok(MetaOutcome::Changed)
    }

    pub(super) fn prefer(&mut self, group: GroupId, replica: ReplicaId) -> Result<MetaOutcome, MetaError> {
        let info = self.groups.get_mut(&group).ok_or(MetaError::UnknownGroup(group))?;
        if !info.replicas.contains_key(&replica) {
            return Err(MetaError::UnknownReplica { group, replica });
        }
        info.preferred = replica;
        Ok(MetaOutcome::Changed)
    }

    pub(super) fn departed(&mut self, group: GroupId, replica: ReplicaId) -> Result<MetaOutcome, MetaError> {
        let info = self.groups.get_mut(&group).ok_or(MetaError::UnknownGroup(group))?;
        Ok(if info.departing.remove(&replica).is_some() { MetaOutcome::Changed } else { MetaOutcome::Unchanged })
    }

    pub(super) fn note_absence(&mut self, node: NodeId, absence: Absence) -> Result<MetaOutcome, MetaError> {
        if !self.nodes.contains_key(&node) {
            return Err(MetaError::UnknownNode(node));
        }
        let wanted = Some(absence).filter(|absence| absence.given_up || absence.counted_ms > 0);
        if self.absence_of(node) == wanted {
            return Ok(MetaOutcome::Unchanged);
        }
        match wanted {
            Some(absence) => drop(self.absent.insert(node, absence)),
            None => drop(self.absent.remove(&node)),
        }
        self.name_initializers();
        Ok(MetaOutcome::Changed)
    }

    /// Must be called whenever a node becomes absent, returns or is replaced.
    ///
    /// § A founding node may be lost for good before it has initialized its groups. Until they are initialized the
    /// groups commit nothing, so no other node can replace the lost one. Another founding replica therefore has to
    /// initialize them.
    pub(super) fn name_initializers(&mut self) {
        let absent = &self.absent;
        let is_away = |home| absent.contains_key(&home) && !planted::is(Bug::LostInitializerStays);
        self.groups.values_mut().for_each(|info| info.name_initializer(is_away));
    }

    /// Marks the node as draining. `gone` is the operator's promise that the node will not come back, so it is given up
    /// at once.
    pub(super) fn drain(
        &mut self,
        node: NodeId,
        successor: Option<NodeId>,
        gone: bool,
    ) -> Result<MetaOutcome, MetaError> {
        if self.forgotten.contains(&node) {
            return Ok(MetaOutcome::Unchanged);
        }
        for known in [Some(node), successor].into_iter().flatten() {
            if !self.nodes.contains_key(&known) {
                return Err(MetaError::UnknownNode(known));
            }
        }
        if let Some(new) = successor.filter(|new| *new == node || self.draining.contains_key(new)) {
            return Err(MetaError::Leaves(new));
        }
        // The topology does not say which nodes are up. The node that the operator asked has checked that; see
        // `Members::drain`.
        match self.check_places_without(node, |other| !self.is_given_up(other)) {
            // In-memory groups may need the write-off before they can be reset, so it is accepted however few nodes are
            // left.
            Err(MetaError::TooFewNodes { left: 1.., .. }) if self.is_written_off(node) => (),
            checked => checked?,
        }
        let draining = Draining { successor };
        let known = self.draining.insert(node, draining) == Some(draining);
        let absence = self.absence_of(node).unwrap_or(Absence { counted_ms: 0, given_up: false });
        if known && (!gone || absence.given_up) {
            return Ok(MetaOutcome::Unchanged);
        }
        if gone {
            self.absent.insert(node, Absence { given_up: true, ..absence });
            self.name_initializers();
        }
        Ok(MetaOutcome::Changed)
    }

    /// Cancels the node's removal. Replicas that have already moved off the node return only through normal placement,
    /// when a group lacks a replica or for balance.
    pub(super) fn stay(&mut self, node: NodeId) -> Result<MetaOutcome, MetaError> {
        if self.forgotten.contains(&node) {
            return Err(MetaError::WasForgotten(node));
        }
        if !self.nodes.contains_key(&node) {
            return Err(MetaError::UnknownNode(node));
        }
        if self.draining.remove(&node).is_none() {
            return Ok(MetaOutcome::Unchanged);
        }
        // This also withdraws the promise that the node will not come back. The absence counted so far is kept.
        self.losses.written_off.remove(&node);
        if let Some(absence) = self.absence_of(node) {
            self.note_absence(node, Absence { given_up: false, ..absence })?;
        }
        Ok(MetaOutcome::Changed)
    }

    /// Checks that enough nodes would be left without `node`. § A removal must not leave fewer replicas than are
    /// configured. A cluster that is already too small for that number is exempt.
    pub fn check_places_without(&self, node: NodeId, is_able: impl Fn(NodeId) -> bool) -> Result<(), MetaError> {
        let others: Vec<NodeId> = self.staying().filter(|other| *other != node).collect();
        if others.is_empty() {
            return Err(MetaError::LastNode);
        }
        let left = others.iter().filter(|other| is_able(**other)).count();
        let replicas = self.settings.replicas as usize;
        let is_kept_now = others.len() + 1 >= replicas;
        if left == 0 || (left < replicas && is_kept_now && self.counting_on(node).next().is_some()) {
            return Err(MetaError::TooFewNodes { left, replicas });
        }
        Ok(())
    }

    /// The nodes whose replicas need a new place if `node` leaves: `node` itself and the nodes that are already
    /// draining.
    ///
    /// § Those nodes were allowed to drain because `node` was available, even if it holds nothing yet. Without it,
    /// their replicas would be dropped for lack of a place.
    pub fn counting_on(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let leaving =
            self.nodes.keys().copied().filter(move |other| *other == node || self.draining.contains_key(other));
        leaving.filter(|other| self.holds_replicas(*other))
    }

    pub(super) fn holds_replicas(&self, node: NodeId) -> bool {
        self.replicas_on(node).next().is_some()
    }

    pub(super) fn check_homes(&self, homes: &[NodeId]) -> Result<(), MetaError> {
        if let Some(stranger) = homes.iter().find(|node| !self.nodes.contains_key(node)) {
            return Err(MetaError::UnknownNode(*stranger));
        }
        if homes.is_empty() || homes.iter().copied().collect_tree::<BTreeSet<NodeId>>().len() != homes.len() {
            return Err(MetaError::Homes);
        }
        Ok(())
    }

    pub(super) fn add_group(&mut self, homes: &[NodeId]) -> Result<MetaOutcome, MetaError> {
        self.check_homes(homes)?;
        if self.groups.len() >= SLOT_COUNT {
            return Err(MetaError::GroupCount);
        }
        self.make_group(homes.iter().copied());
        Ok(MetaOutcome::Changed)
    }

    /// § Only a group without slots and moves may be dissolved, because each node deletes its replica as soon as it
    /// learns of this.
    pub(super) fn dissolve(&mut self, group: GroupId) -> Result<MetaOutcome, MetaError> {
        if !self.groups.contains_key(&group) {
            return Err(MetaError::UnknownGroup(group));
        }
        if self.is_in_use(group) {
            return Err(MetaError::GroupInUse(group));
        }
        self.remove_group(group);
        Ok(MetaOutcome::Changed)
    }

    /// Whether the group has slots, or is the source or target of a move.
    pub fn is_in_use(&self, group: GroupId) -> bool {
        self.slots.contains(&group) || self.moves().any(|(_, moved)| moved.from == group || moved.to == group)
    }

    pub fn groups_in_use(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups.keys().copied().filter(|group| self.is_in_use(*group))
    }

    /// No group has had this id or a greater one yet. Ids only rise, so a missing group with a smaller id was
    /// dissolved.
    pub fn next_group(&self) -> GroupId {
        self.next_group
    }

    /// The surplus groups, whose slots go to the other groups so that they can be dissolved. Small groups
    /// (`SMALL_PERCENT`) are chosen first, the smallest first. Then `LeaderKind` decides, and then the newest group is
    /// chosen.
    ///
    /// § The choice is stable. Once a group has given away a quarter of its share, it remains chosen whatever happens
    /// to its leader, because it only shrinks and the other groups only grow.
    pub fn leaving_groups(&self) -> BTreeSet<GroupId> {
        let many = self.wished_groups().map_or(0, |wished| self.groups.len().saturating_sub(wished));
        if many == 0 {
            return BTreeSet::new();
        }
        // A moving slot counts for both groups: the source still has it, and the target would have to give it away
        // again.
        let to = self.moves().filter(|(_, moved)| moved.is_open()).map(|(_, moved)| moved.to);
        let mut counts: SortedMap<GroupId, usize> = SortedMap::new();
        self.slots.iter().copied().chain(to).for_each(|group| *counts.entry(group).or_default() += 1);
        let plenty = (SMALL_PERCENT * SLOT_COUNT).div_ceil(100 * self.groups.len());
        let mut groups: Vec<GroupId> = self.groups.keys().rev().copied().collect();
        groups.sort_by_cached_key(|group| {
            (counts.get(group).map_or(0, |count| plenty.min(*count)), self.leader_kind(*group))
        });
        // The home keys may be too many and too busy for a move.
        groups.into_iter().filter(|group| Some(*group) != self.home_group()).take(many).collect_tree()
    }

    fn leader_kind(&self, group: GroupId) -> LeaderKind {
        let leads = |node: NodeId| self.groups.keys().any(|group| self.preferred_node(*group) == Some(node));
        match self.preferred_node(group).and_then(|node| self.draining(node).filter(|_| !self.is_given_up(node))) {
            Some(Draining { successor: Some(new) }) if !leads(new) => LeaderKind::HasHeir,
            Some(_) => LeaderKind::Leaves,
            None => LeaderKind::Other,
        }
    }

    /// Groups that an operator has moved slots to or from, each with the slots that the operator placed in it. A
    /// request to rebalance clears this.
    pub fn placed_by_hand(&self) -> &BTreeMap<GroupId, BTreeSet<Slot>> {
        &self.placed_by_hand
    }

    /// The number of *held* slots: slots that an operator has placed, and that the scheduler does not move for balance.
    pub fn held_count(&self) -> usize {
        self.placed_by_hand.values().map(BTreeSet::len).sum()
    }

    pub fn is_held(&self, slot: Slot) -> bool {
        self.placed_by_hand.get(&self.group_of(slot)).is_some_and(|held| held.contains(&slot))
    }

    /// Whether an operator has moved the group's last slot away, as is common before removing the node that leads the
    /// group.
    pub fn is_emptied_by_hand(&self, group: GroupId) -> bool {
        self.placed_by_hand.contains_key(&group) && !self.slots.contains(&group)
    }

    /// The groups that an operator has emptied, and to which the scheduler therefore gives no slots. Groups that are to
    /// be dissolved are omitted, since they need no slots.
    pub fn groups_held_empty(&self) -> impl Iterator<Item = GroupId> + '_ {
        let leaving = self.leaving_groups();
        let is_empty = move |group: &GroupId| self.is_emptied_by_hand(*group) && !leaving.contains(group);
        self.groups.keys().copied().filter(is_empty)
    }

    /// Updates `placed_by_hand` after a slot has changed owner.
    pub(super) fn note_placed(&mut self, slot: Slot, from: GroupId, to: GroupId, by_hand: bool) {
        if let Some(held) = self.placed_by_hand.get_mut(&from) {
            held.remove(&slot);
        }
        if by_hand {
            self.placed_by_hand.entry(from).or_default();
            self.placed_by_hand.entry(to).or_default().insert(slot);
        }
    }

    pub(super) fn validate_held(&self) -> Result<(), TopologyError> {
        let fits = |group: &GroupId, held: &BTreeSet<Slot>| {
            self.groups.contains_key(group) && held.iter().all(|slot| self.slots.get(slot.index()) == Some(group))
        };
        match self.placed_by_hand.iter().find(|(group, held)| !fits(group, held)) {
            Some((group, _)) => Err(TopologyError::Held(*group)),
            None => Ok(()),
        }
    }

    /// The feature level at which entries are written. § An op's meaning depends on the level of its entry, so nodes of
    /// different versions apply it in the same way. A level is used only once every node supports it.
    pub fn level(&self) -> u16 {
        self.level
    }

    pub(super) fn raise_level(&mut self, level: u16) -> MetaOutcome {
        if level <= self.level {
            return MetaOutcome::Unchanged;
        }
        if Formerly::NothingShared.holds_at(self.level) {
            self.config.await_leader();
            self.key_rollout = Some(super::KeyRollout::Needed);
        }
        if Formerly::NoDefaultGroups.holds_at(self.level) && !Formerly::NoDefaultGroups.holds_at(level) {
            self.keep_groups_as_asked();
        }
        self.level = level;
        MetaOutcome::Changed
    }

    /// How many times an operator has asked the scheduler to rebalance slots.
    pub fn evening_asked(&self) -> u64 {
        self.evening_asked
    }

    pub(super) fn ask_for_evening(&mut self) -> MetaOutcome {
        self.placed_by_hand.clear();
        self.evening_asked += 1;
        MetaOutcome::Changed
    }

    /// Checks that the groups exist, for ops that only record an event. It returns `Changed` so that the event is
    /// recorded.
    pub(super) fn check_known(&self, groups: &BTreeSet<GroupId>) -> Result<MetaOutcome, MetaError> {
        match groups.iter().find(|group| !self.groups.contains_key(group)) {
            Some(group) => Err(MetaError::UnknownGroup(*group)),
            None => Ok(MetaOutcome::Changed),
        }
    }

    /// The node that should lead the group.
    pub fn preferred_node(&self, group: GroupId) -> Option<NodeId> {
        self.groups.get(&group).map(|info| info.replicas[&info.preferred])
    }

    pub(super) fn set_paused(&mut self, paused: bool) -> MetaOutcome {
        let before = std::mem::replace(&mut self.paused, paused);
        if before == paused { MetaOutcome::Unchanged } else { MetaOutcome::Changed }
    }
}

impl GroupInfo {
    /// The nodes that have a replica of the group, including departing replicas.
    pub fn homes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.replicas.values().chain(self.departing.values()).copied()
    }

    /// The node that hosts the replica, or is to host it.
    pub fn home_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.replicas.get(&replica).or_else(|| self.departing.get(&replica)).copied()
    }

    /// Marks `stale` as departing. If it was the preferred leader, `heir` becomes preferred or, without an heir, any
    /// other replica.
    fn depart(&mut self, stale: ReplicaId, heir: Option<ReplicaId>) {
        let home = self.replicas.remove(&stale).expect("the caller has looked");
        self.departing.insert(stale, home);
        if self.preferred == stale {
            let other = heir.or_else(|| self.replicas.keys().next().copied());
            self.preferred = other.expect("a group keeps a replica");
        }
    }
}
