//! Messages that are longer than one question or answer between nodes: a move's page with a long key, a meta op with a
//! large library, and a proxy's copy of the topology. Each kind has its own header, and all are cut and joined here.
//!
//! The parts travel one after the other, and the receiver keeps them in memory only. If a part is lost, late or out of
//! order, the whole message is sent again.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_command::op::KEY_BYTES_MAX;
use kvorum_raft::ASK_BYTES_MAX;
use kvorum_topology::{INDEXES_BYTES_MAX, LIBRARIES_BYTES_MAX, USERS_BYTES_MAX};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The size of a part, chosen so that it fits in one question or answer together with its header.
pub const PART_BYTES: usize = ASK_BYTES_MAX - 256;
/// Limit on the incomplete messages of one kind together. Each counts as at least one part, which limits their number.
const BYTES_MAX: usize = 64 << 20;
// One change in a page holds a key and as many bytes of its value.
const _: () = assert!(BYTES_MAX > 2 * KEY_BYTES_MAX);
// A change of the ACL users may delete all of them, add as many and record their names.
const _: () = assert!(BYTES_MAX > 3 * USERS_BYTES_MAX + LIBRARIES_BYTES_MAX + INDEXES_BYTES_MAX);
/// A message that gets no part for this long is dropped, since its sender has started over or given up.
const TIME_MAX: Duration = Duration::from_secs(10);

/// The incomplete messages of one kind, by the `Id` that their headers give.
#[derive(Debug)]
pub(super) struct LongMessages<Id>(Mutex<BTreeMap<Id, Beginning>>);

#[derive(Debug)]
struct Beginning {
    bytes: Vec<u8>,
    at: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PartError {
    #[error("a part of a long message is missing before byte {0}")]
    Missing(usize),
    #[error("too many long messages are on their way here")]
    Full,
}

/// The part of `message` that begins at `offset`.
pub(super) fn part_at(message: &[u8], offset: usize) -> &[u8] {
    let rest = message.get(offset..).unwrap_or_default();
    &rest[..rest.len().min(PART_BYTES)]
}

/// The parts of `message`, each with its offset.
pub(super) fn parts_of(message: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    (0..message.len()).step_by(PART_BYTES).map(|offset| (offset, part_at(message, offset)))
}

/// Where the last part of `message` begins. That is 0 for a short or empty message.
pub(super) fn last_part_offset(message: &[u8]) -> usize {
    message.len().saturating_sub(PART_BYTES).next_multiple_of(PART_BYTES)
}

impl<Id: Ord> LongMessages<Id> {
    pub fn new() -> Self {
        Self(Mutex::default())
    }

    /// Adds the part of a message that begins at `offset`. Offset 0 starts a new message.
    pub fn add(&self, id: Id, offset: usize, part: &[u8], now: Instant) -> Result<(), PartError> {
        let mut messages = self.0.lock();
        if offset == 0 {
            messages.remove(&id);
        }
        messages.retain(|_, message| now.saturating_duration_since(message.at) < TIME_MAX);
        let held: usize = messages.values().map(|message| message.bytes.len().max(PART_BYTES)).sum();
        if held + part.len() > BYTES_MAX {
            return Err(PartError::Full);
        }
        let message = messages.entry(id).or_insert_with(|| Beginning { bytes: Vec::new(), at: now });
        // An answer was lost, and the part was sent again.
        if message.bytes.len().checked_sub(part.len()) == Some(offset) && message.bytes.ends_with(part) {
            return Ok(());
        }
        if message.bytes.len() != offset {
            return Err(PartError::Missing(offset));
        }
        message.bytes.extend_from_slice(part);
        message.at = now;
        Ok(())
    }

    /// Removes and returns the parts received so far, which must total `length` bytes.
    pub fn take(&self, id: Id, length: usize) -> Result<Vec<u8>, PartError> {
        let message = self.0.lock().remove(&id).map(|message| message.bytes).unwrap_or_default();
        if message.len() == length { Ok(message) } else { Err(PartError::Missing(length)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_message_join_to_the_same_message() {
        for length in [1, PART_BYTES, PART_BYTES + 1, 2 * PART_BYTES, 2 * PART_BYTES + 1] {
            let message = (0..=250).cycle().take(length).collect::<Vec<u8>>();
            let received = LongMessages::new();
            for (offset, part) in parts_of(&message) {
                assert!(part.len() <= PART_BYTES);
                assert_eq!(received.add(7, offset, part, Instant::now()), Ok(()));
            }
            assert_eq!(parts_of(&message).last().map(|(offset, _)| offset), Some(last_part_offset(&message)));
            assert_eq!(received.take(7, length), Ok(message));
        }
    }

    #[test]
    fn parts_make_a_message_in_order_and_only_once() {
        let parts = LongMessages::new();
        let [one, other] = [1, 2];
        let now = Instant::now();
        assert_eq!(parts.add(one, 0, b"abc", now), Ok(()));
        assert_eq!(parts.add(other, 0, b"x", now), Ok(()));
        for wrong in [4, usize::MAX] {
            assert_eq!(parts.add(one, wrong, b"e", now), Err(PartError::Missing(wrong)));
        }
        assert_eq!(parts.add(one, 3, b"de", now), Ok(()));
        assert_eq!(parts.add(one, 3, b"de", now), Ok(()), "sent again");
        assert_eq!(parts.take(one, 5), Ok(b"abcde".to_vec()));
        assert_eq!(parts.take(one, 5), Err(PartError::Missing(5)));
        assert_eq!(parts.take(other, 0), Err(PartError::Missing(0)), "another message than the expected one");
    }

    #[test]
    fn a_message_that_begins_anew_and_old_ones_free_their_memory() {
        let parts = LongMessages::new();
        let [one, other] = [1, 2];
        let now = Instant::now();
        let half = vec![0; BYTES_MAX / 2];
        for offset in [0, 0, half.len()] {
            assert_eq!(parts.add(one, offset, &half, now), Ok(()));
        }
        assert_eq!(parts.add(other, 0, b"x", now), Err(PartError::Full));
        assert_eq!(parts.add(other, 0, b"x", now + TIME_MAX), Ok(()));
        assert_eq!(parts.take(one, BYTES_MAX), Err(PartError::Missing(BYTES_MAX)));
    }

    #[test]
    fn the_number_of_incomplete_messages_is_limited() {
        let parts = LongMessages::new();
        let now = Instant::now();
        let taken = (0..BYTES_MAX).take_while(|id| parts.add(*id, 0, b"x", now).is_ok()).count();
        assert_eq!(taken, BYTES_MAX.div_ceil(PART_BYTES));
    }
}
