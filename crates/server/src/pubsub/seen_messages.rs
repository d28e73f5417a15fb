//! The ids of the latest messages that forwarded transactions and scripts have published.
//!
//! § A leader can die before or after it has published such a message. The origin cannot tell which, and publishes the
//! message again when it recovers the outcome. Every node delivers only the first copy.

use std::collections::BTreeSet;

use kvorum_group::CallId;
use parking_lot::Mutex;

/// A node remembers at least this many ids, and at most twice as many.
const REMEMBERED_COUNT: usize = 1 << 16;

/// The call's origin and number, and the message's place among the call's messages, all little-endian.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageId(pub [u8; 20]);

/// The newer ids, and the older ones.
#[derive(Debug, Default)]
pub struct SeenMessages(Mutex<(BTreeSet<MessageId>, BTreeSet<MessageId>)>);

impl MessageId {
    pub fn new(call: CallId, place: u32) -> Self {
        let mut bytes = [0; 20];
        bytes[..8].copy_from_slice(&call.origin.to_le_bytes());
        bytes[8..16].copy_from_slice(&call.number.to_le_bytes());
        bytes[16..].copy_from_slice(&place.to_le_bytes());
        Self(bytes)
    }
}

impl SeenMessages {
    /// False if this node has seen the message before. A message without an id is published only once.
    pub fn admit(&self, id: Option<MessageId>) -> bool {
        let Some(id) = id else { return true };
        let (newer, older) = &mut *self.0.lock();
        if newer.len() >= REMEMBERED_COUNT {
            *older = std::mem::take(newer);
        }
        !older.contains(&id) && newer.insert(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_ids_are_remembered_and_the_oldest_are_not() {
        let seen = SeenMessages::default();
        let count = REMEMBERED_COUNT as u32;
        let admit = |place| seen.admit(Some(MessageId::new(CallId { origin: 1, cell: 1, number: 1 }, place)));
        assert!((0..=2 * count).all(admit));
        assert_eq!([2 * count, count, 0].map(admit), [false, false, true]);
    }
}
