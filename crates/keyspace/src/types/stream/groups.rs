//! A stream's consumer groups and their consumers.

use kvorum_runtime::clock::Timestamp;

use crate::types::stream::id::StreamId;
use crate::types::stream::layout::{Packer, Part, Stream, Unpacker};

/// A copy of a group's state. [`Stream::set_group`] stores changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerGroup {
    pub(super) number: u64,
    /// The last id that was delivered.
    pub last_id: StreamId,
    /// How many entries were ever added up to `last_id`, if that is known.
    pub entries_read: Option<i64>,
}

/// A copy of a consumer's state. [`Stream::set_consumer`] stores changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Consumer {
    pub number: ConsumerNumber,
    /// When the consumer last tried to read or claim.
    pub seen_at: Timestamp,
    /// When the consumer last got an entry.
    pub active_at: Option<Timestamp>,
}

/// Identifies a consumer within its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerNumber(pub(super) u64);

impl ConsumerGroup {
    /// The owner of the pending entries that XNACK has released. Its name is empty, and it is none of the consumers.
    pub fn nobody(&self) -> ConsumerNumber {
        ConsumerNumber(self.number)
    }
}

impl Stream {
    /// In the order of their names.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&[u8], ConsumerGroup)> {
        self.part(Part::Groups).iter().map(unpack_group)
    }

    pub fn group(&self, name: &[u8]) -> Option<ConsumerGroup> {
        self.part(Part::Groups).get(self.find_group(name).ok()?).map(|element| unpack_group(element).1)
    }

    /// `None` if the name is taken.
    pub fn create_group(&mut self, name: &[u8], last_id: StreamId, entries_read: Option<i64>) -> Option<ConsumerGroup> {
        self.find_group(name).err()?;
        let group = ConsumerGroup { number: self.take_number(b""), last_id, entries_read };
        self.set_group(name, &group);
        Some(group)
    }

    pub fn set_group(&mut self, name: &[u8], group: &ConsumerGroup) {
        let mut element = Packer::default();
        element.number(group.number).id(group.last_id).optional(group.entries_read).bytes(name);
        self.put(Part::Groups, self.find_group(name), element.as_bytes());
    }

    /// Removes a group with its consumers and pending entries, and says whether it existed.
    pub fn destroy_group(&mut self, name: &[u8]) -> bool {
        let (Ok(rank), Some(group)) = (self.find_group(name), self.group(name)) else { return false };
        for rank in self.ranks_under(Part::Consumers, group.number) {
            let element = self.part(Part::Consumers).get(rank).expect("the rank is within the part");
            let ConsumerNumber(number) = unpack_consumer(element).1.number;
            self.remove_under(Part::Owned, number);
            self.remove_under(Part::Numbers, number);
        }
        if self.has_idle_queue(&group) {
            self.remove_under(Part::Idle, group.number);
            self.remove_under(Part::Owned, group.nobody().0);
        }
        for part in [Part::Consumers, Part::Pending, Part::Numbers] {
            self.remove_under(part, group.number);
        }
        self.part_mut(Part::Groups).remove(rank..rank + 1);
        true
    }

    /// In the order of their names.
    pub fn consumers(&self, group: &ConsumerGroup) -> impl ExactSizeIterator<Item = (&[u8], Consumer)> + use<'_> {
        self.part(Part::Consumers).range(self.ranks_under(Part::Consumers, group.number)).map(unpack_consumer)
    }

    pub fn consumer(&self, group: &ConsumerGroup, name: &[u8]) -> Option<Consumer> {
        self.part(Part::Consumers).get(self.find_consumer(group, name).ok()?).map(|element| unpack_consumer(element).1)
    }

    /// The consumer, as seen at `now`. It is created if need be; store it with [`Self::set_consumer`].
    pub fn meet_consumer(&mut self, group: &ConsumerGroup, name: &[u8], now: Timestamp) -> Consumer {
        match self.consumer(group, name) {
            Some(consumer) => Consumer { seen_at: now, ..consumer },
            None => Consumer { number: ConsumerNumber(self.take_number(name)), seen_at: now, active_at: None },
        }
    }

    pub fn set_consumer(&mut self, group: &ConsumerGroup, name: &[u8], consumer: &Consumer) {
        let mut element = Packer::default();
        element.number(group.number).number(consumer.number.0).signed(consumer.seen_at.as_ms());
        element.optional(consumer.active_at.map(Timestamp::as_ms)).bytes(name);
        self.put(Part::Consumers, self.find_consumer(group, name), element.as_bytes());
    }

    /// Removes a consumer with its pending entries, and returns how many those were.
    pub fn delete_consumer(&mut self, group: &ConsumerGroup, name: &[u8]) -> usize {
        let (Ok(rank), Some(consumer)) = (self.find_consumer(group, name), self.consumer(group, name)) else {
            return 0;
        };
        let count = self.owned_ids(consumer.number, StreamId::ZERO).len();
        for _ in 0..count {
            let first = self.owned_ids(consumer.number, StreamId::ZERO).next().expect("they were counted");
            self.acknowledge(group, first);
        }
        self.remove_under(Part::Numbers, consumer.number.0);
        self.part_mut(Part::Consumers).remove(rank..rank + 1);
        count
    }

    /// Panics if the consumer has been deleted.
    pub fn consumer_name(&self, ConsumerNumber(number): ConsumerNumber) -> &[u8] {
        let mut key = Packer::default();
        let key = key.number(number).as_bytes();
        &self.part(Part::Numbers).find(key).expect("the consumer exists").1[key.len()..]
    }

    /// Registers a number that no group or consumer has.
    fn take_number(&mut self, name: &[u8]) -> u64 {
        let number = self.part(Part::Numbers).last().map_or(0, |last| Unpacker(last).number() + 1);
        self.part_mut(Part::Numbers).push(Packer::default().number(number).bytes(name).as_bytes());
        number
    }

    fn find_group(&self, name: &[u8]) -> Result<usize, usize> {
        self.find_by(Part::Groups, |element| unpack_group(element).0.cmp(name))
    }

    fn find_consumer(&self, group: &ConsumerGroup, name: &[u8]) -> Result<usize, usize> {
        self.find_by(Part::Consumers, |element| {
            Unpacker(element).number().cmp(&group.number).then_with(|| unpack_consumer(element).0.cmp(name))
        })
    }

    fn find_by(&self, part: Part, order: impl Fn(&[u8]) -> std::cmp::Ordering) -> Result<usize, usize> {
        let rank = self.part(part).partition_point(|element| order(element).is_lt());
        if self.part(part).get(rank).is_some_and(|element| order(element).is_eq()) { Ok(rank) } else { Err(rank) }
    }
}

fn unpack_group(element: &[u8]) -> (&[u8], ConsumerGroup) {
    let mut rest = Unpacker(element);
    let group = ConsumerGroup { number: rest.number(), last_id: rest.id(), entries_read: rest.optional() };
    (rest.0, group)
}

fn unpack_consumer(element: &[u8]) -> (&[u8], Consumer) {
    let mut rest = Unpacker(element);
    let _group = rest.number();
    let number = ConsumerNumber(rest.number());
    let consumer = Consumer { number, seen_at: Timestamp(rest.signed()), active_at: rest.optional().map(Timestamp) };
    (rest.0, consumer)
}
