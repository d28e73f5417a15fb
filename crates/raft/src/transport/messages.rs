//! Hot path. Published messages between nodes: at most once, in order on each link, and never acknowledged.
//!
//! ```text
//! record    len u32 | body                                                                     little-endian
//! ```
//! The records of a link form one byte stream, which is cut into frames of kind `Messages` wherever a frame is full.
//! The layer above gives the body its meaning, and numbers the records whose loss it must notice.
//!
//! § Published messages never delay Raft. They have their own queue on each side, and are dropped when it is full. A
//! write to a peer includes at most one frame of them, after Raft's frames.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use kvorum_runtime::ledger::{ASKED_BYTES_MIN, Ledger, Part, Reservation};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::errors::LinkError;
use crate::failpoints;

/// The largest body of a record.
pub const PUBLISHED_BYTES_MAX: usize = 65 << 20;
/// Limit on the send queue for each peer, and on the receive queue that all peers share.
const QUEUE_BYTES_MAX: usize = 128 << 20;
/// While memory is low, a queue grows only up to the working memory divided by this.
const LOW_QUEUE_PART: u64 = 8;
/// Bytes charged per queue entry, in addition to its contents.
const ENTRY_BYTES: usize = 64;
const FRAME_BYTES_MAX: usize = 64 << 10;
const LEN_BYTES: usize = 4;

const _: () = assert!(LEN_BYTES + PUBLISHED_BYTES_MAX + FRAME_BYTES_MAX + ENTRY_BYTES <= QUEUE_BYTES_MAX);

/// Whole records, as they came from one peer.
#[derive(Debug)]
pub struct Records(Bytes);

/// A bounded queue in which each entry holds one or more records.
#[derive(Debug, Default)]
pub struct MessageQueue {
    entries: VecDeque<Bytes>,
    bytes: usize,
    /// `None` while the queue is short.
    reservation: Option<Reservation>,
}

/// Finds the records in one link's frames.
#[derive(Debug, Default)]
pub struct RecordReader {
    /// The bytes received so far of an incomplete record.
    partial: Vec<u8>,
}

/// Holds the records from all peers until the node layer takes them.
#[derive(Debug, Default)]
pub struct MessageInbox {
    queue: Mutex<MessageQueue>,
    arrived: Notify,
}

/// Encodes a record whose body is the concatenation of `parts`.
pub fn encode_record(parts: &[&[u8]]) -> Bytes {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    assert!(len <= PUBLISHED_BYTES_MAX, "the publisher checks the size");
    let mut record = Vec::with_capacity(LEN_BYTES + len);
    record.put_u32_le(len as u32);
    parts.iter().for_each(|part| record.extend_from_slice(part));
    record.into()
}

impl Records {
    pub fn bodies(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (len, behind) = rest.split_first_chunk()?;
            let (body, behind) = behind.split_at_checked(u32::from_le_bytes(*len) as usize)?;
            rest = behind;
            Some(body)
        })
    }
}

impl MessageQueue {
    /// False if the queue is full.
    #[must_use]
    pub(super) fn push(&mut self, records: Bytes, ledger: &Arc<Ledger>) -> bool {
        let (before, after) = (self.charged_bytes(), self.charged_bytes() + (records.len() + ENTRY_BYTES) as u64);
        if after > QUEUE_BYTES_MAX as u64 {
            return false;
        }
        if after > self.reservation.as_ref().map_or(ASKED_BYTES_MIN, Reservation::bytes) {
            // § A peer that reads nothing must not take the memory that writes wait for.
            if before > ledger.working_bytes() / LOW_QUEUE_PART && ledger.balance().is_low() {
                return false;
            }
            let reservation = self.reservation.get_or_insert_with(|| Reservation::new(ledger, Part::Clients));
            reservation.record(after.next_multiple_of(ASKED_BYTES_MIN));
        }
        self.bytes += records.len();
        self.entries.push_back(records);
        true
    }

    fn charged_bytes(&self) -> u64 {
        (self.bytes + ENTRY_BYTES * self.entries.len()) as u64
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The length of the next frame's body; 0 if nothing waits.
    pub fn frame_bytes(&self) -> usize {
        self.bytes.min(FRAME_BYTES_MAX)
    }

    /// Takes the next frame's body, in pieces.
    pub fn take_frame(&mut self, mut put: impl FnMut(Bytes)) {
        let mut missing = self.frame_bytes();
        while missing > 0 {
            let piece = self.pop(missing).expect("a frame is no longer than the queue");
            missing -= piece.len();
            put(piece);
        }
    }

    /// Takes the first entry, or its first `bytes_max` bytes.
    fn pop(&mut self, bytes_max: usize) -> Option<Bytes> {
        let first = self.entries.front_mut()?;
        let piece = if first.len() > bytes_max { first.split_to(bytes_max) } else { self.entries.pop_front()? };
        self.bytes -= piece.len();
        let charged_bytes = self.charged_bytes();
        if self.entries.is_empty() {
            self.entries.shrink_to(1024);
            self.reservation = None;
        } else if let Some(reservation) = &mut self.reservation {
            reservation.record(charged_bytes.next_multiple_of(ASKED_BYTES_MIN));
        }
        Some(piece)
    }
}

impl RecordReader {
    /// The records that this frame completes, if any.
    pub fn read(&mut self, frame: &[u8]) -> Result<Option<Records>, LinkError> {
        self.partial.extend_from_slice(frame);
        let mut whole = 0;
        while let Some(len) = self.partial[whole..].first_chunk() {
            let len = u32::from_le_bytes(*len) as usize;
            if len > PUBLISHED_BYTES_MAX {
                return Err(LinkError::Damaged("published message is too large"));
            }
            if self.partial.len() - whole < LEN_BYTES + len {
                break;
            }
            whole += LEN_BYTES + len;
        }
        if whole == 0 {
            return Ok(None);
        }
        let rest = self.partial.split_off(whole);
        Ok(Some(Records(std::mem::replace(&mut self.partial, rest).into_boxed_slice().into())))
    }
}

impl MessageInbox {
    /// Returns how many records were dropped because the queue was full or memory was low.
    pub(super) fn offer(&self, records: Records, ledger: &Arc<Ledger>) -> usize {
        if !self.queue.lock().push(records.0.clone(), ledger) {
            return records.bodies().count();
        }
        self.arrived.notify_one();
        0
    }

    /// Waits for the next records. Only one task may call this. Cancel-safe.
    pub async fn next(&self) -> Records {
        loop {
            failpoints::before("messages", 0).await;
            if let Some(records) = self.queue.lock().pop(usize::MAX) {
                return Records(records);
            }
            self.arrived.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_any_size_arrive_whole_and_in_order() {
        // The second record's length field is cut by the end of a frame.
        let sizes = [FRAME_BYTES_MAX - LEN_BYTES - 2, 0, 1, 3 * FRAME_BYTES_MAX, 7];
        let bodies: Vec<Vec<u8>> = sizes.iter().zip(1..).map(|(size, byte)| vec![byte; *size]).collect();
        let (mut queue, mut reader, mut arrived) = (MessageQueue::default(), RecordReader::default(), Vec::new());
        bodies.iter().for_each(|body| assert!(queue.push(encode_record(&[body]), &Arc::default())));
        while let len @ 1.. = queue.frame_bytes() {
            let mut frame = Vec::new();
            queue.take_frame(|piece| frame.extend_from_slice(&piece));
            assert_eq!(frame.len(), len);
            let records = reader.read(&frame).unwrap();
            arrived.extend(records.iter().flat_map(Records::bodies).map(<[u8]>::to_vec));
        }
        assert!(arrived == bodies && reader.partial.is_empty());
    }

    #[test]
    fn a_full_inbox_drops_whole_records_and_counts_them() {
        let (inbox, record) = (MessageInbox::default(), encode_record(&[&vec![0; QUEUE_BYTES_MAX / 4]]));
        assert_eq!([(); 5].map(|()| inbox.offer(Records(record.clone()), &Arc::default())), [0, 0, 0, 1, 1]);
    }

    #[test]
    fn a_queue_leaves_a_full_node_free_memory_for_writes_and_returns_its_memory() {
        let (ledger, mut queue) = (Arc::new(Ledger::new(256 << 20, None)), MessageQueue::default());
        ledger.note_size(ledger.balance().capacity_bytes, 0);
        let (before, record) = (ledger.balance().free_bytes, encode_record(&[&vec![0; 1 << 20]]));
        while queue.push(record.clone(), &ledger) {}
        assert!(ledger.balance().is_low() && ledger.balance().free_bytes > 16 << 20);
        while queue.pop(usize::MAX).is_some() {}
        assert_eq!(ledger.balance().free_bytes, before);
    }

    #[test]
    fn a_record_above_the_limit_ends_the_link() {
        assert!(RecordReader::default().read(&(PUBLISHED_BYTES_MAX as u32 + 1).to_le_bytes()).is_err());
    }
}
