//! A copy of some slots for a standby. It has the pages of a slot move, since RDB would lose the values' encodings.
//!
//! ```text
//! frame:  slot u16 | length u32 | page
//! ```

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_keyspace::{Bucket, Delta, Encoded, ParkedCapture, ReadAhead};
use kvorum_protocol::slot::{Slot, SlotSet};
use kvorum_runtime::ledger::TransferReservation;

use crate::replica::handle::Group;
use crate::state_machine::{CopyHead, GroupState};

/// A page is longer only for a long key.
const PAGE_BYTES_MAX: usize = 160 << 10;
const FRAME_HEAD_BYTES: usize = 6;

/// Like a backup's image, it costs only the records that writers replace before they are sent.
pub struct SlotImage {
    state: Arc<GroupState>,
    installs: u64,
    capture: Option<ParkedCapture>,
    ahead: ReadAhead,
    begun: Option<(Slot, Delta)>,
    /// § Both buffers are reused. A new buffer for each call would leave megabytes of freed blocks behind on every
    /// blocking thread that has had a turn.
    page: Vec<u8>,
    frames: BytesMut,
    reservation: TransferReservation,
}

impl Group {
    /// The memory of each slot that this leader serves.
    pub async fn served_slot_sizes(&self) -> Option<Vec<(Slot, u64)>> {
        self.read_index().await.ok()?;
        Some(Slot::all().filter(|slot| self.keyspace().owns(*slot)).map(|slot| (slot, self.slot_bytes(slot))).collect())
    }

    /// The memory of a slot's keys, with their share of the search indexes.
    pub fn slot_bytes(&self, slot: Slot) -> u64 {
        self.state.index_footprint.scale().up(self.keyspace().slot_size(slot).1)
    }

    /// The same for all slots, including those that are being loaded.
    pub fn all_slot_bytes(&self) -> u64 {
        self.state.index_footprint.scale().up(self.keyspace().bytes() + self.keyspace().moving_bytes())
    }

    /// An image of those `wanted` slots that this leader serves.
    pub async fn take_slot_image(&self, wanted: SlotSet) -> Option<(CopyHead, SlotImage)> {
        let ledger = self.memory.ledger.clone();
        let take = move |state: &Arc<GroupState>, served: SlotSet| {
            let keyspace = &state.keyspace;
            let slots = served.without(&served.without(&wanted));
            // § Not the applied index, because an entry on the direct path may still grow.
            let positions =
                slots.iter().flat_map(Slot::key_slots).map(|key_slot| keyspace.read(key_slot, Bucket::position));
            let last = positions.max().unwrap_or_default();
            let moves = state.read_slots(|table| slots.iter().map(|slot| (slot, table.ended(slot))).collect());
            let sizes = slots.iter().map(|slot| keyspace.slot_size(slot));
            let (key_count, bytes) = sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1));
            let image = SlotImage {
                state: state.clone(),
                installs: state.progress.installs(),
                capture: Some(keyspace.begin_capture_of_keys(slots).park()),
                ahead: ReadAhead::default(),
                begun: None,
                page: Vec::new(),
                frames: BytesMut::new(),
                reservation: TransferReservation::new(&ledger, key_count, bytes),
            };
            let head = CopyHead { position: (last.index, last.op), stamp: state.stamp(), slots: moves, bytes };
            // § A standby that has reached a seal must keep its data until it is promoted.
            (!state.is_following()).then_some((head, image))
        };
        let taken = self.between_entries(wanted, take).await??;
        // § After a power loss, other writes could take the positions that the copy claims to include.
        self.sync_log().await.ok().map(|()| taken)
    }
}

impl SlotImage {
    /// Frames of at least `bytes_min`, or fewer at the end, and then none. `None` if the replica has dropped its keys.
    /// Blocks. The caller should drop the result before the next call, so that its buffer can be reused.
    pub fn next_frames(&mut self, bytes_min: usize) -> Option<Bytes> {
        let mut capture = self.state.keyspace.resume_capture(self.capture.take()?);
        let Self { page, frames, .. } = self;
        frames.reserve(bytes_min + FRAME_HEAD_BYTES + PAGE_BYTES_MAX);
        page.reserve(PAGE_BYTES_MAX);
        while frames.len() < bytes_min {
            if self.begun.is_none() {
                let Some(export) = self.ahead.next_of(&mut capture) else { break };
                self.reservation.advance(export.key_count(), capture.kept_bytes());
                self.begun = Some((export.key_slot().slot(), Delta::new(None, export)));
            }
            let (slot, delta) = self.begun.as_mut()?;
            let mut encoded = Encoded::Paused;
            while encoded == Encoded::Paused {
                encoded = delta.encode_into(page, PAGE_BYTES_MAX);
            }
            assert_ne!(encoded, Encoded::Cold, "the export was read ahead");
            if !page.is_empty() {
                frames.extend(slot.get().to_le_bytes().into_iter().chain((page.len() as u32).to_le_bytes()));
                frames.extend_from_slice(page);
                page.clear();
            }
            self.begun.take_if(|_| encoded == Encoded::All);
        }
        self.capture = Some(capture.park());
        (self.state.progress.installs() == self.installs).then(|| frames.split().freeze())
    }
}

impl Drop for SlotImage {
    fn drop(&mut self) {
        drop(self.capture.take().map(|parked| self.state.keyspace.resume_capture(parked)));
    }
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::types::list::{End, List};
    use kvorum_keyspace::{HashSecret, Keyspace, Position, SlotState, ValueType};
    use kvorum_protocol::slot::KeySlot;
    use kvorum_runtime::clock::Timestamp;
    use kvorum_runtime::meter::PeakSpan;

    use super::*;

    #[test]
    fn the_pages_of_a_large_collection_need_no_second_buffer() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let key_slot = KeySlot::of_key(b"k");
        keyspace.set_state(key_slot.slot(), SlotState::Owned);
        let _ = keyspace.apply(key_slot, Position { index: 1, op: 0 }, |bucket| {
            bucket.update_collection(b"k", Timestamp(0), ValueType::List, &mut |collection| {
                let mut list = List::from(collection);
                (0..1000).for_each(|_| list.push(End::Right, &[7; 1000]));
                list.into()
            })
        });
        let mut delta = Delta::new(None, keyspace.export(key_slot));
        let mut page = Vec::with_capacity(PAGE_BYTES_MAX);
        let span = PeakSpan::begin();
        let mut bytes = 0;
        let mut is_done = false;
        while !is_done {
            is_done = delta.encode_into(&mut page, PAGE_BYTES_MAX) == Encoded::All;
            bytes += page.len();
            page.clear();
        }
        assert!(bytes > 1_000_000 && span.peak_bytes() < 32 << 10, "{} bytes were allocated", span.peak_bytes());
    }
}
