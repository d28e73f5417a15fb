//! A group's pending entries: those that were delivered and are not acknowledged. Hot path.
//!
//! § Each pending entry is also in the index of the consumer that owns it. The stream's own entry may be gone.

use kvorum_runtime::clock::Timestamp;

use crate::tree::Elements;
use crate::types::stream::groups::{ConsumerGroup, ConsumerNumber};
use crate::types::stream::id::StreamId;
use crate::types::stream::layout::{Packer, Part, Stream, Unpacker};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pending {
    pub id: StreamId,
    pub owner: ConsumerNumber,
    pub delivered_at: Timestamp,
    pub deliveries: i64,
}

impl Pending {
    /// Milliseconds since the last delivery; negative if that lies ahead of `now`.
    pub fn idle_ms(&self, now: Timestamp) -> i64 {
        now.as_ms().saturating_sub(self.delivered_at.as_ms())
    }
}

impl Stream {
    pub fn pending(&self, group: &ConsumerGroup, id: StreamId) -> Option<Pending> {
        self.find_pending(group, id).ok().map(|(_, pending)| pending)
    }

    /// The group's pending entries from `start` on.
    pub fn pending_from(
        &self,
        group: &ConsumerGroup,
        start: StreamId,
    ) -> impl DoubleEndedIterator<Item = Pending> + ExactSizeIterator + use<'_> {
        self.elements_from(Part::Pending, group.number, start).map(unpack_pending)
    }

    /// The ids of a consumer's pending entries from `start` on.
    pub fn owned_ids(&self, owner: ConsumerNumber, start: StreamId) -> impl ExactSizeIterator<Item = StreamId> {
        self.elements_from(Part::Owned, owner.0, start).map(|element| {
            let mut rest = Unpacker(element);
            rest.number();
            rest.id()
        })
    }

    /// The pending entries of one of the group's consumers from `start` on.
    pub fn owned_from(
        &self,
        group: &ConsumerGroup,
        owner: ConsumerNumber,
        start: StreamId,
    ) -> impl ExactSizeIterator<Item = Pending> {
        self.owned_ids(owner, start).map(|id| self.pending(group, id).expect("an owned entry is pending"))
    }

    /// Adds or replaces a pending entry. Its owner is one of the group's consumers, or nobody.
    pub fn set_pending(&mut self, group: &ConsumerGroup, pending: Pending) {
        let found = self.find_pending(group, pending.id);
        if !found.is_ok_and(|(_, old)| old.owner == pending.owner) {
            if let Ok((_, old)) = found {
                self.disown(old);
            }
            self.insert_sorted(Part::Owned, &key(pending.owner.0, pending.id));
        }
        let mut element = key(group.number, pending.id);
        element.number(pending.owner.0).signed(pending.delivered_at.as_ms()).signed(pending.deliveries);
        if self.has_idle_queue(group) {
            self.leave_idle_queue(group, pending.id);
            element.number(self.join_idle_queue(group, pending));
        }
        self.put(Part::Pending, found.map(|(rank, _)| rank), element.as_bytes());
    }

    /// Removes a pending entry, and says whether it existed.
    pub fn acknowledge(&mut self, group: &ConsumerGroup, id: StreamId) -> bool {
        let Ok((rank, pending)) = self.find_pending(group, id) else { return false };
        if self.has_idle_queue(group) {
            self.leave_idle_queue(group, id);
        }
        self.part_mut(Part::Pending).remove(rank..rank + 1);
        self.disown(pending);
        true
    }

    /// Whether some group has yet to deliver the entry, or to see it acknowledged.
    pub fn is_awaited(&self, id: StreamId) -> bool {
        self.groups().any(|(_, group)| group.last_id < id || self.pending(&group, id).is_some())
    }

    /// A pending entry with its turn in the idle queue, if it has got one.
    pub(super) fn pending_with_turn(&self, group: &ConsumerGroup, id: StreamId) -> Option<(Pending, u64)> {
        let mut rest = Unpacker(self.part(Part::Pending).find(key(group.number, id).as_bytes()).ok()?.1);
        let pending = take_pending(&mut rest);
        (!rest.0.is_empty()).then(|| (pending, rest.number()))
    }

    fn disown(&mut self, pending: Pending) {
        let found = self.part(Part::Owned).find(key(pending.owner.0, pending.id).as_bytes());
        let (rank, _) = found.expect("a pending entry is in its owner's index");
        self.part_mut(Part::Owned).remove(rank..rank + 1);
    }

    fn find_pending(&self, group: &ConsumerGroup, id: StreamId) -> Result<(usize, Pending), usize> {
        let found = self.part(Part::Pending).find(key(group.number, id).as_bytes());
        found.map(|(rank, element)| (rank, unpack_pending(element)))
    }

    fn elements_from(&self, part: Part, number: u64, start: StreamId) -> Elements<'_> {
        let rank_of = |key: Packer| self.part(part).lower_bound(key.as_bytes());
        self.part(part).range(rank_of(key(number, start))..rank_of(key(number + 1, StreamId::ZERO)))
    }
}

fn key(number: u64, id: StreamId) -> Packer {
    let mut key = Packer::default();
    key.number(number).id(id);
    key
}

fn unpack_pending(element: &[u8]) -> Pending {
    take_pending(&mut Unpacker(element))
}

fn take_pending(rest: &mut Unpacker<'_>) -> Pending {
    let _group = rest.number();
    let id = rest.id();
    let owner = ConsumerNumber(rest.number());
    Pending { id, owner, delivered_at: Timestamp(rest.signed()), deliveries: rest.signed() }
}
