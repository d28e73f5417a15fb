//! What the meta group logs when a cluster with `--storage memory` loses replicas or whole groups.
//!
//! ```text
//! a node restarts        LoseReplicas   its replicas get new ids, and are filled from the others
//! a quorum is gone       FenceGroup     every node stops its replica of the group
//!                        ResetGroup     the group's slots go to a new, empty group
//! remove-node --force    WriteOff       a reset need not wait for that node
//! ```
//!
//! `raft/replication/recovery.rs` proposes the first op, and `rebalance/resets.rs` the next two.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{GroupId, MetaError, MetaOutcome, MoveEnd, MoveId, MoveState, NodeId, ReplicaId, Topology};
use crate::config::Storage;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Losses {
    /// Groups that wait for their reset.
    fenced: BTreeSet<GroupId>,
    /// Nodes that were removed with `--force`.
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

    /// § The op is refused if the node has a replica from `below` on. So a late duplicate cannot hit the new replicas,
    /// and success proves to the node that it has never run a replica with such an id.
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

    /// § Only `remove-node --force` proposes this. That a node is silent, or is being replaced, proves nothing: it may be
    /// cut off and still serve.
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
        self.remove_group(old);
        Ok(MetaOutcome::Changed)
    }

    pub(super) fn remove_group(&mut self, group: GroupId) {
        self.groups.remove(&group);
        self.placed_by_hand.remove(&group);
        self.losses.fenced.remove(&group);
    }

    /// § A move that is decided keeps its outcome, and any other is aborted. The move stays in the topology until the
    /// group at its other end has cleaned up; the new group has nothing to clean up.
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
        Some((what, "a majority of its replicas lost their memory"))
    }
}

#[cfg(test)]
#[path = "losses_tests.rs"]
mod tests;
