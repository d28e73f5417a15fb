//! The waiters of one key, and which of them the key can serve. `waiters.rs` makes their attempts.
//!
//! § The cost of a write grows only with the number of clients that it serves. Waiters that compete for the same
//! elements stand in one queue, and only as many are due as it takes to use those elements up. The rest are not even
//! visited.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_command::{Feed, Wait};
use kvorum_keyspace::types::stream::{Stream, StreamId};
use kvorum_keyspace::{Collection, Keyspace, Lookup, Time, ValueType};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::{ClockOffset, Timestamp};

use crate::proposal::chunk::WaiterId;

/// The waiters for one key name, in all databases.
#[derive(Debug, Default)]
pub struct KeyQueues(Vec<ValueQueues>);

/// The waiters for a value of one type in one database.
#[derive(Debug)]
struct ValueQueues {
    database: u8,
    value_type: ValueType,
    /// One queue for each consumer group, and one under `None` for the other waiters.
    queues: BTreeMap<Option<Bytes>, Queue>,
    /// Counts the applied ops that may have fed the key.
    feeds: u64,
}

#[derive(Debug, Default)]
struct Queue {
    /// Maps each waiter to the most elements that it takes. XREAD's waiters are ordered by the id that they read after.
    /// For all other waiters that id is zero, so they are in order of arrival.
    waiters: BTreeMap<(StreamId, WaiterId), usize>,
    /// The value of `feeds` when the consumer group last had nothing to deliver. It still has nothing until the next
    /// feed.
    drained_at: Option<u64>,
    /// The waiters that also claim idle entries, by the idle time that they ask for.
    claimers: BTreeSet<(i64, WaiterId)>,
}

/// The data as of the last applied op.
#[derive(Clone, Copy)]
pub struct Stock<'a> {
    pub keyspace: &'a Keyspace,
    pub stamp: Timestamp,
}

/// A waiter's place in the queue of the key that has this index in `wait.keys`.
#[derive(Debug, Clone, Copy)]
pub struct Seat<'a> {
    pub id: WaiterId,
    pub database: u8,
    pub wait: &'a Wait,
    pub key_index: usize,
}

impl KeyQueues {
    pub fn join(&mut self, seat: Seat<'_>) {
        let index = self.index_of(seat).unwrap_or_else(|| {
            let database = seat.database;
            let value_type = seat.wait.value_type;
            self.0.push(ValueQueues { database, value_type, queues: BTreeMap::new(), feeds: 0 });
            self.0.len() - 1
        });
        let queue = self.0[index].queues.entry(seat.wait.group.clone()).or_default();
        queue.waiters.insert(seat.order(), seat.wait.count_max);
        queue.claimers.extend(seat.claim());
    }

    pub fn leave(&mut self, seat: Seat<'_>) {
        let Some(index) = self.index_of(seat) else { return };
        let queues = &mut self.0[index].queues;
        let Some(queue) = queues.get_mut(&seat.wait.group) else { return };
        queue.waiters.remove(&seat.order());
        if let Some(claim) = seat.claim() {
            queue.claimers.remove(&claim);
        }
        if queue.waiters.is_empty() && queues.remove(&seat.wait.group).is_some() && queues.is_empty() {
            self.0.remove(index);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether deleting the key would end a wait.
    pub fn is_needed(&self) -> bool {
        self.0.iter().any(|value| value.queues.keys().any(Option::is_some))
    }

    pub fn note_fed(&mut self) {
        self.0.iter_mut().for_each(|value| value.feeds += 1);
    }

    /// Returns up to `count_max` waiters that the key can serve, now or after the `expected` ops. Waiters with an
    /// attempt under way are included, so that later waiters do not overtake them.
    pub fn due(&mut self, key: &[u8], expected: &[Feed], stock: Stock<'_>, count_max: usize) -> Vec<WaiterId> {
        let mut due = Vec::new();
        for ValueQueues { database, value_type, queues, feeds } in &mut self.0 {
            let added: usize = expected.iter().map(|feed| feed.elements_for(*database, *value_type)).sum();
            let value = stock.get(key, *database, *value_type);
            let length = value.as_ref().map_or(0, |value| value.part(0).len().max(1));
            let stream = value.filter(|_| *value_type == ValueType::Stream).map(Stream::from);
            for (group, queue) in queues {
                let count_left = count_max - due.len();
                match group {
                    _ if count_left == 0 => return due,
                    Some(group) => match stream.as_ref().and_then(|stream| queue.undelivered(stream, group, *feeds)) {
                        Some(entries) => due.extend(queue.takers(entries + added).take(count_left)),
                        // The stream or the group is gone, which ends every wait with an error.
                        None => due.extend(queue.waiters.keys().map(|(_, id)| *id).take(count_left)),
                    },
                    None if *value_type == ValueType::Stream => {
                        due.extend(queue.readers(stream.as_ref(), added).take(count_left))
                    }
                    None => due.extend(queue.takers(length + added).take(count_left)),
                }
            }
        }
        due
    }

    /// For each consumer group, the first waiter that can claim a pending entry, and the time from which it can.
    pub fn next_claims(&self, key: &[u8], stock: Stock<'_>, offset: ClockOffset) -> Vec<(Timestamp, WaiterId)> {
        let queues = self.0.iter().flat_map(|value| value.queues.iter().map(|queue| (value.database, queue)));
        let claims = queues.filter_map(|(database, (group, queue))| {
            let &(idle_ms, id) = queue.claimers.first()?;
            let stream = Stream::from(stock.get(key, database, ValueType::Stream)?);
            let group = stream.group(group.as_ref()?)?;
            if !stream.has_idle_queue(&group) {
                // The consumer group was replaced and has no idle queue yet. An attempt creates that queue.
                return Some((stock.stamp, id));
            }
            let delivered_at = offset.to_group(stream.earliest_delivery(&group)?);
            Some((Timestamp(delivered_at.as_ms().saturating_add(idle_ms)), id))
        });
        claims.collect()
    }

    fn index_of(&self, seat: Seat<'_>) -> Option<usize> {
        self.0.iter().position(|value| (value.database, value.value_type) == (seat.database, seat.wait.value_type))
    }
}

impl Queue {
    /// The oldest waiters, up to the one that takes the last element.
    fn takers(&self, mut elements: usize) -> impl Iterator<Item = WaiterId> {
        self.waiters.iter().map_while(move |((_, id), count_max)| {
            let is_served = elements > 0;
            elements = elements.saturating_sub(*count_max);
            is_served.then_some(*id)
        })
    }

    /// The waiters in XREAD that have an entry to read. An added entry is known only to lie above the last id.
    fn readers(&self, stream: Option<&Stream>, added: usize) -> impl Iterator<Item = WaiterId> {
        let last_id = stream.map_or(StreamId::ZERO, |stream| stream.figures().last_id);
        let top_id = last_id.next().filter(|_| added > 0).or_else(|| stream?.top_id());
        self.waiters.keys().map_while(move |(after, id)| (Some(*after) < top_id).then_some(*id))
    }

    /// How many entries the consumer group has yet to deliver; `None` if there is no such group.
    fn undelivered(&mut self, stream: &Stream, group: &[u8], feeds: u64) -> Option<usize> {
        if self.drained_at == Some(feeds) {
            return Some(0);
        }
        let entries = stream.ranks_after(stream.group(group)?.last_id).len();
        self.drained_at = (entries == 0).then_some(feeds);
        Some(entries)
    }
}

impl Stock<'_> {
    /// `None` unless the key holds this type.
    pub fn get(self, key: &[u8], database: u8, value_type: ValueType) -> Option<Collection> {
        self.keyspace.read_owned(KeySlot::of_key(key), database, |bucket| {
            match bucket.peek(key, Time::new(self.stamp, self.stamp)) {
                Lookup::Hit(entry) if entry.value_type() == value_type => entry.collection(),
                Lookup::Hit(_) | Lookup::Miss | Lookup::Due => None,
            }
        })?
    }
}

impl Seat<'_> {
    fn claim(self) -> Option<(i64, WaiterId)> {
        Some((self.wait.claim_idle_ms?, self.id))
    }

    fn order(self) -> (StreamId, WaiterId) {
        (self.wait.after_ids.get(self.key_index).copied().unwrap_or_default(), self.id)
    }
}
