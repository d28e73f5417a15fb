//! The moves that `CLUSTER SETSLOT n MIGRATING id` has announced on this node. `redis-cli --cluster reshard` sends
//! that command before it asks for a slot's keys to migrate them one by one. Here the slot moves as a whole at
//! `SETSLOT n NODE id`, so the tool is told that an announced slot has no keys.
//!
//! An intent affects nothing but that answer, so it is kept only in memory, and only on the node that received it.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_protocol::slot::KeySlot;
use kvorum_topology::{GroupId, MoveId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The tool asks for the keys at once. One that ended meanwhile must not hide them for long.
const INTENT_TIME_MAX: Duration = Duration::from_secs(60);

/// The stay of a slot in one of this node's groups that an intent refers to. Once the slot has moved, the intent is
/// void, even if the slot comes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stay {
    pub group: GroupId,
    /// The last move of the slot that ended in the group.
    pub since: MoveId,
}

/// At most one of each key slot.
#[derive(Debug, Default)]
pub struct SlotIntents(Mutex<BTreeMap<KeySlot, (Stay, Instant)>>);

impl SlotIntents {
    pub fn note(&self, key_slot: KeySlot, stay: Stay, now: Instant) {
        self.0.lock().insert(key_slot, (stay, now + INTENT_TIME_MAX));
    }

    pub fn forget(&self, key_slot: KeySlot) {
        self.0.lock().remove(&key_slot);
    }

    pub fn is_open(&self, key_slot: KeySlot, stay: Stay, now: Instant) -> bool {
        self.0.lock().get(&key_slot).is_some_and(|(noted, until)| *noted == stay && now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_intent_ends_with_the_slots_stay_with_time_and_when_it_is_taken_back() {
        let intents = SlotIntents::default();
        let now = Instant::now();
        let [one, other] = [5, 6].map(|index| KeySlot::new(index).unwrap());
        let stay = Stay { group: GroupId(1), since: MoveId(3) };
        intents.note(one, stay, now);
        assert!(intents.is_open(one, stay, now) && !intents.is_open(other, stay, now));
        assert!(!intents.is_open(one, Stay { since: MoveId(5), ..stay }, now), "it has left and come back");
        assert!(!intents.is_open(one, Stay { group: GroupId(2), ..stay }, now));
        assert!(!intents.is_open(one, stay, now + INTENT_TIME_MAX));
        intents.note(one, stay, now);
        intents.forget(one);
        assert!(!intents.is_open(one, stay, now));
    }
}
