//! A group's idle queue: its pending entries in the order in which XREADGROUP CLAIM takes them.
//!
//! Released entries come first, and then the others by their time of delivery. A *turn* orders the entries of one time.
//! A group gets its queue with its first XNACK or CLAIM, so other groups pay nothing for it.
//!
//! § The queue holds every pending entry that the stream still has. It may lack those that were deleted.

use kvorum_runtime::clock::Timestamp;

use crate::types::stream::groups::ConsumerGroup;
use crate::types::stream::id::StreamId;
use crate::types::stream::layout::{Packer, Part, Stream, Unpacker};
use crate::types::stream::pending::Pending;

impl Stream {
    pub fn has_idle_queue(&self, group: &ConsumerGroup) -> bool {
        let queues = self.part(Part::Idle);
        !queues.is_empty() && queues.find(Packer::default().number(group.number).as_bytes()).is_ok()
    }

    /// Gives the group an idle queue unless it has one, and says whether the queue is new. Needs feature level 3.
    pub fn start_idle_queue(&mut self, group: &ConsumerGroup) -> bool {
        if self.has_idle_queue(group) {
            return false;
        }
        self.insert_sorted(Part::Idle, Packer::default().number(group.number));
        let mut start = Some(StreamId::ZERO);
        while let Some(pending) = start.and_then(|start| self.pending_from(group, start).next()) {
            self.set_pending(group, pending);
            start = pending.id.next();
        }
        true
    }

    /// The queue's entries that were delivered at `time` or before. A released entry counts as delivered at time 0.
    pub fn idle_since(&self, group: &ConsumerGroup, time: Timestamp) -> impl ExactSizeIterator<Item = Pending> {
        let rank_of = |tick| self.part(Part::Idle).lower_bound(prefix(group, tick).as_bytes());
        let end_tick = u64::try_from(time.as_ms()).map_or(0, |ms| ms + 2);
        self.part(Part::Idle).range(rank_of(0)..rank_of(end_tick)).map(|element| {
            let mut rest = Unpacker(element);
            let _group = rest.number();
            let _tick = rest.number();
            let _turn = rest.number();
            self.pending(group, rest.id()).expect("a queued entry is pending")
        })
    }

    /// The earliest time for which [`Self::idle_since`] has an entry.
    pub fn earliest_delivery(&self, group: &ConsumerGroup) -> Option<Timestamp> {
        self.idle_since(group, Timestamp(i64::MAX)).next().map(|first| first.delivered_at.max(Timestamp(0)))
    }

    /// Makes an entry pending without an owner, behind those that were released earlier. Needs feature level 3.
    pub fn release(&mut self, group: &ConsumerGroup, id: StreamId, deliveries: i64) {
        self.start_idle_queue(group);
        self.set_pending(group, Pending { id, owner: group.nobody(), delivered_at: Timestamp(0), deliveries });
    }

    pub fn released_count(&self, group: &ConsumerGroup) -> usize {
        self.owned_ids(group.nobody(), StreamId::ZERO).len()
    }

    /// In the order of their release.
    pub(crate) fn released_ids(&self, group: &ConsumerGroup) -> Vec<StreamId> {
        let mut ids: Vec<_> = self.owned_ids(group.nobody(), StreamId::ZERO).collect();
        ids.sort_by_cached_key(|id| self.pending_with_turn(group, *id).map(|(_, turn)| turn));
        ids
    }

    /// The entry stays pending.
    pub fn leave_idle_queue(&mut self, group: &ConsumerGroup, id: StreamId) {
        if let Some((pending, turn)) = self.pending_with_turn(group, id) {
            self.remove_sorted(Part::Idle, prefix(group, tick_of(group, pending)).number(turn).id(id));
        }
    }

    /// Returns the entry's turn.
    pub(super) fn join_idle_queue(&mut self, group: &ConsumerGroup, pending: Pending) -> u64 {
        let tick = tick_of(group, pending);
        let mut element = prefix(group, tick);
        let rank = self.part(Part::Idle).lower_bound(prefix(group, tick + 1).as_bytes());
        let previous = self.part(Part::Idle).get(rank - 1).expect("a queue begins with its group's number");
        let turn = previous.strip_prefix(element.as_bytes()).map_or(0, |rest| Unpacker(rest).number() + 1);
        self.part_mut(Part::Idle).insert(rank, element.number(turn).id(pending.id).as_bytes());
        turn
    }
}

/// The queue's first sort key: 0 for a released entry, else one more than the time of delivery.
fn tick_of(group: &ConsumerGroup, pending: Pending) -> u64 {
    if pending.owner == group.nobody() { 0 } else { pending.delivered_at.as_ms().max(0).unsigned_abs() + 1 }
}

fn prefix(group: &ConsumerGroup, tick: u64) -> Packer {
    let mut prefix = Packer::default();
    prefix.number(group.number).number(tick);
    prefix
}
