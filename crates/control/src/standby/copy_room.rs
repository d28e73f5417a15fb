//! Whether the standby has the memory for a new copy.
//!
//! § Whole data is not given up for a copy that cannot fit. A node's groups share its memory and fall behind together,
//! so the growth of all of them counts. A group that shrinks frees its memory only when it is copied, which may never
//! happen, so that is not counted on. It needs no room either, and goes first.

use kvorum_protocol::slot::{SLOT_COUNT, SlotSet};
use kvorum_topology::{GroupId, NodeId, STANDBY_ADDITIONS_LEVEL};

use super::error::LinkError;
use super::source::Source;
use super::writer::Writer;
use crate::replication::{Call, GroupCall, Label};

/// The memory of each slot at the source. All are 0 if the source is of release 0.5, which does not tell them.
pub(super) struct SourceSizes(Vec<u64>);

impl SourceSizes {
    pub async fn ask(source: &mut Source) -> Result<Self, LinkError> {
        let (hello, mut sizes) = (source.call(Call::Hello).await?, vec![0; SLOT_COUNT]);
        if hello.level() < STANDBY_ADDITIONS_LEVEL {
            return Ok(Self(sizes));
        }
        let calls = hello.groups.iter().map(|group| (*group, GroupCall::Sizes)).collect();
        for piece in source.call(Call::Groups { calls, slots: SlotSet::ALL, bytes_max: 0 }).await?.pieces {
            let Label::Sizes(served) = piece?.label else { return Err(LinkError::Damaged) };
            for (slot, bytes) in served {
                *sizes.get_mut(slot.index()).ok_or(LinkError::Damaged)? = bytes;
            }
        }
        Ok(Self(sizes))
    }

    /// Fails unless a copy of `slots` fits beside the other groups' copies. `copy_bytes` is its size, or 0 before it
    /// has arrived.
    pub async fn check_room(&self, writer: &Writer, slots: SlotSet, copy_bytes: u64) -> Result<(), LinkError> {
        let held_bytes = slots.iter().map(|slot| writer.group.slot_bytes(slot)).sum();
        let own_bytes @ 1.. = self.bytes_of(slots).max(copy_bytes).saturating_sub(held_bytes) else { return Ok(()) };
        let (topology, own) = (writer.site.topology(), writer.group.id());
        let held = writer.site.replication.settings.held_bytes(&topology).await;
        let growth_of = |group: GroupId| {
            let held_bytes = held.iter().find(|(other, _)| *other == group).map_or(0, |(_, bytes)| *bytes);
            self.bytes_of(topology.slots_of(group).collect()).saturating_sub(held_bytes)
        };
        let others = topology.groups().iter().filter(|(group, _)| **group != own);
        let others: Vec<_> = others.map(|(group, info)| (info, growth_of(*group))).collect();
        let growth_on = |node: NodeId| {
            let hosted = others.iter().filter(|(info, _)| info.homes().any(|home| home == node));
            hosted.map(|(_, bytes)| *bytes).fold(own_bytes, u64::saturating_add)
        };
        let nodes = topology.group(own).into_iter().flat_map(|info| info.homes());
        Ok(writer.check_growth(nodes.map(growth_on).max().unwrap_or(own_bytes))?)
    }

    fn bytes_of(&self, slots: SlotSet) -> u64 {
        slots.iter().map(|slot| self.0[slot.index()]).fold(0, u64::saturating_add)
    }
}
