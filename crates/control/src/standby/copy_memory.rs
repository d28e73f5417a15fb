//! Whether the standby has the memory for a new copy, whether a copy would free some, and how much the standby needs.
//!
//! § The standby does not delete complete data for a copy that cannot fit. A node's groups share its memory and tend to
//! lag at the same time, so the check adds up the growth of all of them. It does not count on memory from a group that
//! has shrunk at the source: that memory is freed only when the group is copied, which may never happen. Such a group's
//! own copy needs no additional memory, so it passes the check at once.

use std::time::Duration;

use kvorum_protocol::slot::{SLOT_COUNT, SlotSet};
use kvorum_runtime::ledger::signed;
use kvorum_topology::{GroupId, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::error::LinkError;
use super::source::Source;
use super::writer::Writer;
use crate::plane::{Call, Delay, GroupCall, Label};

/// The least memory that a new copy must free for `would_relieve` to consider it worth taking.
const FREED_BYTES_MIN: u64 = 256 << 10;
/// The limit that the status names leaves the data divided by this for growth, and for the standby's own buffers.
const MARGIN_PART: u64 = 16;
/// That limit is rounded up to a multiple of this, so that it does not change with each write at the source.
const LIMIT_BYTES_STEP: u64 = 8 << 20;
/// More than any source has. A larger figure from the source counts as this, so that no sum overflows.
const BYTES_MAX: u64 = 1 << 60;
/// A link that lacks memory asks for the source's sizes more often than this.
const NEED_AGE_MAX: Duration = Duration::from_secs(60);

/// The memory limit that this node needs if it is too small for the source's data, and when that was found.
#[derive(Default)]
pub(super) struct NeededLimit(Mutex<Option<(Instant, u64)>>);

/// The size that this node's groups have at the source, and by how much that exceeds their size here.
struct NodeShare {
    bytes: u64,
    growth_bytes: i64,
}

/// The memory usage of each slot at the source.
pub(super) struct SourceSizes(Vec<u64>);

impl SourceSizes {
    /// Also notes whether this node is too small for the data.
    pub async fn ask(source: &mut Source, writer: &Writer) -> Result<Self, LinkError> {
        let hello = source.call(Call::Hello).await?;
        let mut sizes = vec![0; SLOT_COUNT];
        let calls = hello.groups.iter().map(|group| (*group, GroupCall::Sizes)).collect();
        for piece in source.call(Call::Groups { calls, slots: SlotSet::ALL, bytes_max: 0 }).await?.pieces {
            let Label::Sizes(served) = piece?.label else { return Err(LinkError::Damaged) };
            for (slot, bytes) in served {
                *sizes.get_mut(slot.index()).ok_or(LinkError::Damaged)? = bytes;
            }
        }
        let sizes = Self(sizes);
        *writer.site.needed_limit.0.lock() = sizes.needed_limit_bytes(writer).map(|bytes| (Instant::now(), bytes));
        Ok(sizes)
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
        self.bytes_of(topology.slots_of(writer.group.id()).collect()).saturating_add(FREED_BYTES_MIN) < bytes
            && writer.check_growth(self.on_this_node(writer).growth_bytes).is_ok()
    }

    /// The memory limit that a node with this node's groups needs, if their data at the source does not fit.
    fn needed_limit_bytes(&self, writer: &Writer) -> Option<u64> {
        let NodeShare { bytes, growth_bytes } = self.on_this_node(writer);
        let balance = writer.site.control.replicas.ledger().balance();
        let limit_bytes = balance.limit_for_data(bytes.saturating_add(bytes / MARGIN_PART));
        (writer.check_growth(growth_bytes) == Err(Delay::Memory))
            .then(|| limit_bytes.next_multiple_of(LIMIT_BYTES_STEP))
    }

    fn on_this_node(&self, writer: &Writer) -> NodeShare {
        let topology = writer.site.topology();
        let groups = writer.site.control.replicas.groups();
        let at_source = groups.iter().map(|group| self.bytes_of(topology.slots_of(group.id()).collect()));
        let bytes = at_source.fold(0, u64::saturating_add).min(BYTES_MAX);
        let held_bytes: u64 = groups.iter().map(|group| group.all_slot_bytes()).sum();
        NodeShare { bytes, growth_bytes: signed(bytes) - signed(held_bytes) }
    }
}

impl NeededLimit {
    /// What the status says of `delay` instead, if the standby is known to be too small.
    pub fn explain(&self, delay: Delay) -> Option<String> {
        let (_, bytes) = self.0.lock().filter(|(at, _)| delay == Delay::Memory && at.elapsed() < NEED_AGE_MAX)?;
        let mib = bytes >> 20;
        Some(format!("the source's data does not fit; the standby's nodes need a memory limit of about {mib} MiB"))
    }
}
