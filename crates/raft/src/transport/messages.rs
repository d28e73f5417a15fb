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
//!
//! § Every copy of a long record is reserved before it is made ([`reserve_message`]), and the queues share that copy. A
//! receiver without memory for a record skips it, and the layer above notices the loss.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use kvorum_runtime::ledger::{ASKED_BYTES_MIN, Ledger, Part, Reservation, signed};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::errors::LinkError;
use crate::failpoints;

/// The largest body of a record.
pub const PUBLISHED_BYTES_MAX: usize = 65 << 20;
/// A message up to this size may use a part of the node's reserve, so that a brief shortage does not lose it.
const ORDINARY_BYTES_MAX: u64 = 1 << 20;
/// Those messages leave the reserve divided by this as critical free memory.
const SPARED_RESERVE_PART: u64 = 4;
/// Limit on the send queue for each peer, and on the receive queue that all peers share.
const QUEUE_BYTES_MAX: usize = 128 << 20;
/// While memory is low, a queue grows only up to the working memory divided by this.
const LOW_QUEUE_PART: u64 = 8;
/// Bytes charged per queue entry, in addition to its contents.
const ENTRY_BYTES: usize = 64;
const FRAME_BYTES_MAX: usize = 64 << 10;
const LEN_BYTES: usize = 4;

const _: () = assert!(LEN_BYTES + PUBLISHED_BYTES_MAX + FRAME_BYTES_MAX + ENTRY_BYTES <= QUEUE_BYTES_MAX);

/// One encoded record. Its clones share their memory.
#[derive(Debug, Clone)]
pub struct Record(pub(super) Bytes);

/// Whole records, as they came from one peer.
#[derive(Debug)]
pub struct Records(Bytes);

/// A bounded queue in which each entry holds one or more records. In a send queue, a record can also span entries.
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
    /// The bytes received so far of an incomplete record that is no longer than a frame.
    partial: Vec<u8>,
    long: Option<LongRecord>,
}

/// An incomplete record that is longer than a frame.
#[derive(Debug)]
struct LongRecord {
    missing_bytes: usize,
    /// The bytes received so far, and the memory for the missing ones. `None` if the record is being skipped.
    kept: Option<(Vec<u8>, Reservation)>,
}

/// Holds the records from all peers until the node layer takes them.
#[derive(Debug, Default)]
pub struct MessageInbox {
    queue: Mutex<MessageQueue>,
    arrived: Notify,
}

/// Reserves the memory for one copy of a message, or returns `None` if the node has too little. The caller keeps the
/// reservation until it has filled the copy.
pub fn reserve_message(bytes: usize, ledger: &Arc<Ledger>) -> Option<Reservation> {
    let bytes = bytes as u64;
    let mut reservation = Reservation::new(ledger, Part::Clients);
    if bytes <= ASKED_BYTES_MIN || reservation.try_resize(bytes) {
        return Some(reservation);
    }
    let balance = ledger.balance();
    let needed_bytes = signed(bytes + balance.reserve_bytes / SPARED_RESERVE_PART);
    if bytes > ORDINARY_BYTES_MAX || balance.critical_free_bytes() < needed_bytes {
        return None;
    }
    reservation.record(bytes);
    Some(reservation)
}

impl Record {
    /// A record whose body is the concatenation of `parts`.
    pub fn new(parts: &[&[u8]]) -> Self {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        assert!(len <= PUBLISHED_BYTES_MAX, "the publisher checks the size");
        let mut record = Vec::with_capacity(LEN_BYTES + len);
        record.put_u32_le(len as u32);
        parts.iter().for_each(|part| record.extend_from_slice(part));
        Self(record.into())
    }

    /// The pieces of a record whose body is `envelope` and then this record's body. `None` if that is too long.
    pub(super) fn wrapped_in(&self, envelope: &[u8]) -> Option<[Bytes; 2]> {
        let body = self.0.slice(LEN_BYTES..);
        let len = envelope.len() + body.len();
        (len <= PUBLISHED_BYTES_MAX).then(|| [[&(len as u32).to_le_bytes()[..], envelope].concat().into(), body])
    }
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

    /// The record of one of [`Self::bodies`]. A long record always arrives alone, and so is never copied.
    pub fn record_of(&self, body: &[u8]) -> Record {
        if self.0.len() == LEN_BYTES + body.len() { Record(self.0.clone()) } else { Record::new(&[body]) }
    }
}

impl MessageQueue {
    /// Adds all `pieces`, which together are whole records, or returns false if the queue is full.
    #[must_use]
    pub(super) fn push<const N: usize>(&mut self, pieces: [Bytes; N], ledger: &Arc<Ledger>) -> bool {
        let added_bytes: usize = pieces.iter().map(Bytes::len).sum();
        let before = self.charged_bytes();
        let after = before + (added_bytes + N * ENTRY_BYTES) as u64;
        if after > QUEUE_BYTES_MAX as u64 {
            return false;
        }
        if after > self.reservation.as_ref().map_or(ASKED_BYTES_MIN, Reservation::bytes) {
            // § A peer that reads nothing must not take the memory that writes wait for. Until the next
            // measurement, the ledger counts a shared record once for each of its queues.
            let is_long = before > ledger.working_bytes() / LOW_QUEUE_PART;
            if is_long && !self.ends_with_body_of(&pieces[0]) && ledger.measure().is_low() {
                return false;
            }
            let reservation = self.reservation.get_or_insert_with(|| Reservation::new(ledger, Part::Clients));
            reservation.record(after.next_multiple_of(ASKED_BYTES_MIN));
        }
        self.bytes += added_bytes;
        self.entries.extend(pieces);
        true
    }

    /// Whether the last entry is a part of `record`, which then takes no further memory. A proxy queues a record for a
    /// server right after it has queued the same body for that server to relay.
    fn ends_with_body_of(&self, record: &Bytes) -> bool {
        let is_part = |last: &Bytes| last.len() < record.len() && last.as_ptr_range().end == record.as_ptr_range().end;
        self.entries.back().is_some_and(is_part)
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
    /// Passes the records that this frame completes to `inbox`. Returns how many records were dropped.
    pub fn read(&mut self, mut frame: &[u8], inbox: &MessageInbox, ledger: &Arc<Ledger>) -> Result<usize, LinkError> {
        let mut dropped_count = 0;
        if let Some(long) = &mut self.long {
            frame = long.fill(frame);
        }
        if let Some(long) = self.long.take_if(|long| long.missing_bytes == 0) {
            dropped_count += long.kept.map_or(1, |(record, _)| inbox.offer(Records(record.into()), ledger));
        }
        self.partial.extend_from_slice(frame);
        let mut whole = 0;
        while let Some(len) = self.partial[whole..].first_chunk() {
            let len = u32::from_le_bytes(*len) as usize;
            if len > PUBLISHED_BYTES_MAX {
                return Err(LinkError::Damaged("published message is too large"));
            }
            if self.partial.len() - whole < LEN_BYTES + len {
                if len > FRAME_BYTES_MAX {
                    self.long.insert(LongRecord::new(LEN_BYTES + len, ledger)).fill(&self.partial[whole..]);
                    self.partial.truncate(whole);
                }
                break;
            }
            whole += LEN_BYTES + len;
        }
        if whole > 0 {
            let rest = self.partial.split_off(whole);
            let records = std::mem::replace(&mut self.partial, rest).into_boxed_slice();
            dropped_count += inbox.offer(Records(records.into()), ledger);
        }
        Ok(dropped_count)
    }
}

impl LongRecord {
    fn new(bytes: usize, ledger: &Arc<Ledger>) -> Self {
        let kept = reserve_message(bytes, ledger).map(|reservation| (Vec::with_capacity(bytes), reservation));
        Self { missing_bytes: bytes, kept }
    }

    /// Takes this record's bytes from the start of `frame`, and returns the rest.
    fn fill<'a>(&mut self, frame: &'a [u8]) -> &'a [u8] {
        let (own, rest) = frame.split_at(frame.len().min(self.missing_bytes));
        self.missing_bytes -= own.len();
        if let Some((record, reservation)) = &mut self.kept {
            record.extend_from_slice(own);
            // The filled part is in the charge now, and must not count twice.
            reservation.try_resize(self.missing_bytes as u64);
        }
        rest
    }
}

impl MessageInbox {
    /// Returns how many records were dropped because the queue was full or memory was low.
    fn offer(&self, records: Records, ledger: &Arc<Ledger>) -> usize {
        if !self.queue.lock().push([records.0.clone()], ledger) {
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

    /// The bodies that a receiver with this ledger gets from `queue`, and how many it drops.
    fn carry(mut queue: MessageQueue, ledger: &Arc<Ledger>) -> (Vec<Vec<u8>>, usize) {
        let mut reader = RecordReader::default();
        let inbox = MessageInbox::default();
        let mut arrived = Vec::new();
        let mut dropped_count = 0;
        while let len @ 1.. = queue.frame_bytes() {
            let mut frame = Vec::new();
            queue.take_frame(|piece| frame.extend_from_slice(&piece));
            assert_eq!(frame.len(), len);
            dropped_count += reader.read(&frame, &inbox, ledger).unwrap();
            while let Some(records) = inbox.queue.lock().pop(usize::MAX) {
                arrived.extend(Records(records).bodies().map(<[u8]>::to_vec));
            }
        }
        assert!(reader.partial.is_empty() && reader.long.is_none());
        (arrived, dropped_count)
    }

    fn queue_of(bodies: &[Vec<u8>]) -> MessageQueue {
        let mut queue = MessageQueue::default();
        bodies.iter().for_each(|body| assert!(queue.push([Record::new(&[body]).0], &Arc::default())));
        queue
    }

    #[test]
    fn records_of_any_size_arrive_whole_and_in_order() {
        // The second record's length field is cut by the end of a frame.
        let sizes = [FRAME_BYTES_MAX - LEN_BYTES - 2, 0, 1, 3 * FRAME_BYTES_MAX, FRAME_BYTES_MAX + 1, 7];
        let bodies: Vec<Vec<u8>> = sizes.iter().zip(1..).map(|(size, byte)| vec![byte; *size]).collect();
        assert!(carry(queue_of(&bodies), &Arc::default()) == (bodies, 0));
    }

    #[test]
    fn a_node_without_free_memory_skips_a_large_record_and_takes_the_ordinary_ones_around_it() {
        let ledger = Arc::new(Ledger::new(256 << 20, None));
        ledger.note_size(ledger.balance().free_bytes as u64, 0);
        let mut bodies = vec![vec![1; 7], vec![2; 2 << 20], vec![3; 100_000]];
        let queue = queue_of(&bodies);
        bodies.remove(1);
        assert!(carry(queue, &ledger) == (bodies, 1));
    }

    #[test]
    fn a_full_inbox_drops_whole_records_and_counts_them() {
        let inbox = MessageInbox::default();
        let record = Record::new(&[&vec![0; QUEUE_BYTES_MAX / 4]]).0;
        assert_eq!([(); 5].map(|()| inbox.offer(Records(record.clone()), &Arc::default())), [0, 0, 0, 1, 1]);
    }

    #[test]
    fn a_queue_leaves_a_full_node_free_memory_for_writes_and_returns_its_memory() {
        let ledger = Arc::new(Ledger::new(256 << 20, None));
        let mut queue = MessageQueue::default();
        ledger.note_size(ledger.balance().capacity_bytes, 0);
        let before = ledger.balance().free_bytes;
        let record = Record::new(&[&vec![0; 1 << 20]]).0;
        while queue.push([record.clone()], &ledger) {}
        assert!(ledger.balance().is_low() && ledger.balance().free_bytes > 16 << 20);
        while queue.pop(usize::MAX).is_some() {}
        assert_eq!(ledger.balance().free_bytes, before);
    }

    #[test]
    fn a_record_above_the_limit_ends_the_link() {
        let frame = (PUBLISHED_BYTES_MAX as u32 + 1).to_le_bytes();
        assert!(RecordReader::default().read(&frame, &MessageInbox::default(), &Arc::default()).is_err());
    }
}
