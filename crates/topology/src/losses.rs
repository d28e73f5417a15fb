//! What the meta group logs when a cluster loses replicas or whole groups. With `--storage memory`:
//!
//! ```text
//! a node restarts        LoseReplicas   its replicas get new ids, and are filled from the others
//! a quorum is gone       FenceGroup     every node stops its replica of the group
//!                        ResetGroup     the group's slots go to a new, empty group
//! remove-node --force    WriteOff       a reset need not wait for that node
//! ```
//!
//! `plane/members/recovery.rs` proposes the first op, and `rebalance/resets.rs` the next two.
//!
//! On disk, only an operator can tell that a quorum is gone for good. `kvorum cluster reset-groups` logs `GiveUpGroups`
//! in place of `WriteOff` and `FenceGroup` (`rebalance/lost_groups.rs`), and `ResetGroup` follows as above.

use std::collections::BTreeSet;

use kvorum_config::Storage;
use serde::{Deserialize, Serialize};

use super::{Absence, GroupId, MetaError, MetaOutcome, MoveEnd, MoveId, MoveState, NodeId, ReplicaId, Topology};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Losses {
    /// Groups that wait for their reset.
    fenced: BTreeSet<GroupId>,
    /// Nodes that were removed with `--force`. On disk: the dead nodes of the fenced groups.
    pub written_off: BTreeSet<NodeId>,
}

impl Topology {
    pub fn storage(&self) -> Storage {
        self.settings.storage()
    }

    /// § No replica of a fenced group may run, and a fence is never lifted.
    pub fn is_fenced(&self, group: GroupId) -> bool {
        self.losses.fenced.contains(&group)
    }

    /// Whether an operator has promised that the node is dead, so that a reset need not hear from it.
    pub fn is_written_off(&self, node: NodeId) -> bool {
        self.losses.written_off.contains(&node)
    }

    /// Gives the node's replicas new ids after it has lost their data.
    ///
    /// § The op is refused if the node has a replica with an id of `below` or greater. So a late duplicate cannot
    /// affect the new replicas, and success proves to the node that it has never run a replica with such an id.
    pub(super) fn lose_replicas(&mut self, node: NodeId, below: ReplicaId) -> Result<MetaOutcome, MetaError> {
        self.check_memory_storage()?;
        self.node(node).ok_or(MetaError::UnknownNode(node))?;
        if let Some((group, _)) = self.replicas_on(node).find(|(_, replica)| *replica >= below) {
            return Err(MetaError::HoldsReplica { node, group });
        }
        if !self.holds_replicas(node) {
            return Ok(MetaOutcome::Unchanged);
        }
        self.losses.written_off.remove(&node);
        self.replace_replicas(node, node);
        Ok(MetaOutcome::Changed)
    }

    /// § Only `remove-node --force` proposes this. A node that is silent or is being replaced is not known to be dead:
    /// it may be partitioned and still serving.
    pub(super) fn write_off(&mut self, node: NodeId) -> Result<MetaOutcome, MetaError> {
        self.check_memory_storage()?;
        let mut changed = self.clone();
        let is_new = self.node(node).is_some() && changed.losses.written_off.insert(node);
        let outcome = changed.drain(node, None, true)?;
        *self = changed;
        Ok(if is_new { MetaOutcome::Changed } else { outcome })
    }

    pub(super) fn fence_group(&mut self, group: GroupId) -> Result<MetaOutcome, MetaError> {
        self.check_memory_storage()?;
        self.group(group).ok_or(MetaError::UnknownGroup(group))?;
        Ok(if self.losses.fenced.insert(group) { MetaOutcome::Changed } else { MetaOutcome::Unchanged })
    }

    /// Fences the groups and writes off their dead nodes. Those nodes are given up at once, so that their other
    /// replicas are rebuilt. A late duplicate changes nothing once the groups are gone, because group ids are never
    /// reused.
    pub(super) fn give_up_groups(&mut self, groups: &BTreeSet<GroupId>, dead: &BTreeSet<NodeId>) -> MetaOutcome {
        let before = self.losses.clone();
        for (group, info) in self.groups.iter().filter(|(group, _)| groups.contains(group)) {
            self.losses.fenced.insert(*group);
            self.losses.written_off.extend(info.homes().filter(|home| dead.contains(home)));
        }
        if self.losses == before {
            return MetaOutcome::Unchanged;
        }
        for node in self.losses.written_off.difference(&before.written_off) {
            self.absent.entry(*node).or_insert(Absence { counted_ms: 0, given_up: true }).given_up = true;
        }
        self.name_initializers();
        MetaOutcome::Changed
    }

    /// § The new group has new replica ids and starts empty. A survivor's copy is not used, because it may lack
    /// acknowledged deletes.
    pub(super) fn reset_group(&mut self, old: GroupId, homes: &[NodeId]) -> Result<MetaOutcome, MetaError> {
        if !self.is_fenced(old) {
            return Err(MetaError::NotFenced(old));
        }
        self.check_homes(homes)?;
        let new = self.make_group(homes.iter().copied());
        self.slots.iter_mut().filter(|group| **group == old).for_each(|group| *group = new);
        let held = self.placed_by_hand.remove(&old);
        self.placed_by_hand.extend(held.map(|slots| (new, slots)));
        self.end_moves(old, new);
        self.count_reset();
        self.remove_group(old);
        Ok(MetaOutcome::Changed)
    }

    pub(super) fn remove_group(&mut self, group: GroupId) {
        self.groups.remove(&group);
        self.placed_by_hand.remove(&group);
        self.losses.fenced.remove(&group);
        // § The operator's promise applied only to the groups that were fenced. A node that returns counts again in the
        // next reset.
        if self.storage() == Storage::Disk && self.losses.fenced.is_empty() {
            self.losses.written_off.clear();
        }
    }

    /// Ends the moves from and to a group that is reset. § A decided move keeps its outcome, and an undecided move is
    /// aborted. The move stays in the topology until the group at its other end has cleaned up; the new group has
    /// nothing to clean up.
    fn end_moves(&mut self, old: GroupId, new: GroupId) {
        let mut ended: Vec<(MoveId, MoveEnd)> = Vec::new();
        for (id, slot_move) in &mut self.moves {
            let (group, end) = match old {
                _ if slot_move.from == old => (&mut slot_move.from, MoveEnd::Source),
                _ if slot_move.to == old => (&mut slot_move.to, MoveEnd::Target),
                _ => continue,
            };
            *group = new;
            if slot_move.is_open() {
                slot_move.state = MoveState::Aborted { again: false };
            }
            ended.push((*id, end));
        }
        for (id, end) in ended {
            self.finish_move(id, end).expect("the move is decided");
        }
    }

    fn check_memory_storage(&self) -> Result<(), MetaError> {
        if self.storage() == Storage::Memory { Ok(()) } else { Err(MetaError::DiskStorage) }
    }

    pub(super) fn loss_text(&self, node: NodeId) -> (String, &'static str) {
        (format!("{} was restarted, and gets new replicas", self.name_of(node)), "its keys were in memory")
    }

    /// What a reset did and why, for its event.
    pub(super) fn reset_text(&self, old: GroupId) -> Option<(String, &'static str)> {
        let new = *self.groups.keys().next_back()?;
        let count = self.slots_of(new).count();
        let what = format!("group {old} is reset: its keys are gone, and the new group {new} has its {count} slot(s)");
        let why = match self.storage() {
            Storage::Memory => "a majority of its replicas lost their memory",
            Storage::Disk => "it had lost its quorum",
        };
        Some((what, why))
    }
}

#[cfg(test)]
#[path = "losses_tests.rs"]
mod tests;
