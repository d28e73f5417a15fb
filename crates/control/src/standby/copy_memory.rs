//! Whether the standby has the memory for a new copy, and whether a copy would free some.
//!
//! § The standby does not delete complete data for a copy that cannot fit. A node's groups share its memory and tend to
//! lag at the same time, so the check adds up the growth of all of them. It does not count on memory from a group that
//! has shrunk at the source: that memory is freed only when the group is copied, which may never happen. Such a group's
//! own copy needs no additional memory, so it passes the check at once.

use kvorum_protocol::slot::{SLOT_COUNT, SlotSet};
use kvorum_runtime::ledger::signed;
use kvorum_topology::{GroupId, NodeId};

use super::error::LinkError;
use super::source::Source;
use super::writer::Writer;
use crate::plane::{Call, GroupCall, Label};

/// The least memory that a new copy must free for `would_relieve` to consider it worth taking.
const FREED_BYTES_MIN: u64 = 256 << 10;

/// The memory usage of each slot at the source.
pub(super) struct SourceSizes(Vec<u64>);

impl SourceSizes {
    pub async fn ask(source: &mut Source) -> Result<Self, LinkError> {
        let hello = source.call(Call::Hello).await?;
        let mut sizes = vec![0; SLOT_COUNT];
        let calls = hello.groups.iter().map(|group| (*group, GroupCall::Sizes)).collect();
        for piece in source.call(Call::Groups { calls, slots: SlotSet::ALL, bytes_max: 0 }).await?.pieces {
            let Label::Sizes(served) = piece?.label else { return Err(LinkError::Damaged) };
            for (slot, bytes) in served {
                *sizes.get_mut(slot.index()).ok_or(LinkError::Damaged)? = bytes;
            }
        }
        Ok(Self(sizes))
    }

    pub fn bytes_of(&self, slots: SlotSet) -> u64 {
        slots.iter().map(|slot| self.0[slot.index()]).fold(0, u64::saturating_add)
    }

    /// Fails unless a copy of `slots` fits in memory together with the other groups' copies. `copy_bytes` is the copy's
    /// size, or 0 before the copy has arrived.
    pub async fn check_capacity(&self, writer: &Writer, slots: SlotSet, copy_bytes: u64) -> Result<(), LinkError> {
        let held_bytes = slots.iter().map(|slot| writer.group.slot_bytes(slot)).sum();
        let new_bytes = self.bytes_of(slots).max(copy_bytes);
        let own_bytes @ 1.. = new_bytes.saturating_sub(held_bytes) else { return Ok(()) };
        let topology = writer.site.topology();
        let own = writer.group.id();
        let held = writer.site.control.settings.held_bytes(&topology).await;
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
        Ok(writer.check_growth(signed(nodes.map(growth_on).max().unwrap_or(own_bytes)))?)
    }

    /// Whether the group's slots now take less than `bytes` at the source, and all of this node's groups would fit if
    /// they were current.
    ///
    /// § Groups that have replicated up to different times can together fill a node, although the source's data at any
    /// one time never would. One of those groups is then larger than at the source, and copying it again frees the
    /// memory that the links wait for.
    pub fn would_relieve(&self, writer: &Writer, bytes: u64) -> bool {
        let topology = writer.site.topology();
        let bytes_of = |group: GroupId| self.bytes_of(topology.slots_of(group).collect());
        let groups = writer.site.control.replicas.groups();
        let growths = groups.iter().map(|group| signed(bytes_of(group.id())) - signed(group.all_slot_bytes()));
        bytes_of(writer.group.id()).saturating_add(FREED_BYTES_MIN) < bytes
            && writer.check_growth(growths.fold(0, i64::saturating_add)).is_ok()
    }
}
