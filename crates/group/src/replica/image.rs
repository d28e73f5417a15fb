//! Reads all of a group's data, as an image for a backup or as a digest.

use std::io;
use std::sync::Arc;

use kvorum_keyspace::{ImageKey, ParkedCapture, ReadAhead, SnapshotCapture};
use kvorum_protocol::slot::{Slot, SlotSet};
use kvorum_raft::blocking;
use kvorum_runtime::clock::Moment;
use kvorum_runtime::ledger::{POLL_INTERVAL, TransferReservation};

use crate::replica::handle::Group;
use crate::state_machine::GroupState;

/// A backup reads its keys twice: to count them, and to encode them.
const PASS_COUNT: u64 = 2;

/// An image that costs only the records which writers replace before they are visited. Those are visited, and freed,
/// first. With a `keyspace::Image`, one small write would copy a whole sub-table, which no write's worst case allows
/// for.
pub struct BackupImage {
    state: Arc<GroupState>,
    pub slots: SlotSet,
    at: Moment,
    /// One capture for each remaining pass.
    passes: Vec<ParkedCapture>,
    reservation: TransferReservation,
}

impl BackupImage {
    /// Visits every key until `visit` returns `None`. Also `None` if no pass is left.
    pub fn pass(&mut self, visit: &mut dyn FnMut(ImageKey<'_>) -> Option<()>) -> Option<()> {
        let mut capture = self.state.keyspace.resume_capture(self.passes.pop()?);
        // Only the last pass looks at strings.
        let is_last = self.passes.is_empty();
        let mut ahead = ReadAhead::default();
        while let Some(export) = if is_last { ahead.next_of(&mut capture) } else { capture.next() } {
            self.reservation.advance(export.key_count(), capture.kept_bytes());
            if self.slots.contains(export.key_slot().slot()) {
                export.live_keys(self.at).try_for_each(&mut *visit)?;
            }
        }
        Some(())
    }
}

impl Drop for BackupImage {
    fn drop(&mut self) {
        self.passes.drain(..).for_each(|parked| drop(self.state.keyspace.resume_capture(parked)));
    }
}

impl Group {
    /// An image of those `wanted` slots that the group serves, or of all slots if it serves them all. `None` unless
    /// this replica leads, and has all of the snapshot of a Redis that it follows.
    ///
    /// § The image holds every write to its slots that was acknowledged before the call, because leadership is
    /// confirmed first. It is taken between two entries, so it holds all of a transaction or none of it. Applying
    /// pauses while one pointer per sub-table is copied; reads and heartbeats go on.
    ///
    /// It stays within the node's memory limit.
    pub async fn take_backup_image(&self, wanted: SlotSet) -> Option<BackupImage> {
        let ledger = self.memory.ledger.clone();
        let take = move |state: &Arc<GroupState>, slots| BackupImage {
            state: state.clone(),
            slots,
            at: state.moment(),
            passes: (0..PASS_COUNT).map(|_| state.keyspace.begin_capture_of_keys(slots).park()).collect(),
            reservation: TransferReservation::new(
                &ledger,
                PASS_COUNT * state.keyspace.counters().keys,
                state.used_bytes(),
            ),
        };
        self.between_entries(wanted, take).await
    }

    /// The digest of this replica's keys, within the node's memory limit. Fails if the node is stopping.
    pub async fn digest(&self) -> io::Result<u64> {
        loop {
            let state = self.state.clone();
            if let Some(digest) = blocking(move || state.try_begin_capture().map(SnapshotCapture::digest)).await? {
                return Ok(digest);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn between_entries<T: Send + 'static>(
        &self,
        wanted: SlotSet,
        take: impl FnOnce(&Arc<GroupState>, SlotSet) -> T + Send + 'static,
    ) -> Option<T> {
        self.read_index().await.ok()?;
        let _turn = self.state.apply_turn.acquire().await.ok()?;
        let state = self.state.clone();
        if self.lacks_snapshot() {
            return None;
        }
        let take = move || {
            state.progress.read_outside_installs(|| {
                let owned: SlotSet = Slot::all().filter(|slot| state.keyspace.owns(*slot)).collect();
                let slots = owned.iter().filter(|slot| wanted.contains(*slot) || owned == SlotSet::ALL).collect();
                take(&state, slots)
            })
        };
        blocking(take).await.ok()?
    }
}
