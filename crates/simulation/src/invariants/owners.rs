//! Checks that a slot has one owner at any time, whichever nodes, logs or snapshots the groups have their state from,
//! and that the final owner is the group that the topology names.

use kvorum_group::Held;
use kvorum_protocol::slot::{Slot, SlotSet};
use kvorum_topology::GroupId;

use crate::invariants::Seen;

/// Of all nodes at one moment: a bit for each slot.
#[derive(Default)]
pub struct Owners(Vec<(GroupId, usize, SlotSet)>);

impl Owners {
    /// § Who may serve reads now; a follower, or a leader whose lease is over, may be behind.
    pub fn look(&mut self, seen: &Seen) -> Result<(), String> {
        for group in seen.groups.iter().filter(|group| group.lease().is_some()) {
            let owned = group.keyspace().owned();
            for (other, node, theirs) in self.0.iter().filter(|(other, ..)| *other != group.id()) {
                if let Some(slot) = owned.within(theirs).iter().next() {
                    let slot = slot.get();
                    return Err(format!(
                        "slot {slot} is served by group {other} on node {node} and by group {} on node {}",
                        group.id(),
                        seen.node
                    ));
                }
            }
            self.0.push((group.id(), seen.node, owned));
        }
        Ok(())
    }
}

/// When all moves are over.
pub fn owned_as_named(seen: &Seen) -> Result<(), String> {
    let topology = seen.control.replicas.newest_topology();
    for group in &seen.groups {
        for slot in Slot::all() {
            let held = group.held(slot);
            let owned = group.keyspace().owns(slot);
            let named = topology.group_of(slot) == group.id();
            let expected = named.then_some(Held::Owned);
            if held != expected || owned != named {
                return Err(format!(
                    "node {} has slot {slot} in group {} as {held:?}, owned: {owned}; the topology names group {}",
                    seen.node,
                    group.id(),
                    topology.group_of(slot)
                ));
            }
        }
    }
    Ok(())
}
