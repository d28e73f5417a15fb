//! Lets a replica that has no memory for its snapshot file, or for its next entry, take a later, smaller snapshot.
//!
//! 1. A replica that has long waited for memory is *stalled*. It goes on waiting, in case memory is freed.
//! 2. The transport then answers entries with a demand for a snapshot. During a load it refuses snapshots that are no
//!    smaller. Otherwise the demand states how much data fits, and the leader meets it only when its own data does.
//! 3. The leader purges those entries, and takes a new snapshot when its data has shrunk (`replica/maintenance.rs`).
//! 4. The wait gives way to the received snapshot. openraft installs it after the abandoned load or apply. During a
//!    start, where openraft does not run yet, the replica stores the snapshot itself and starts from it.
//!
//! A quiet leader logs its time every few seconds, so there is always an entry to refuse.
//!
//! § The replica's files cover all that it has acknowledged at every step.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kvorum_raft::OfferedSnapshot;
use kvorum_raft::log::GroupLog;
use kvorum_raft::snapshot::{ReceivedFile, SnapshotFiles};
use openraft::storage::RaftLogStorage;

use crate::state_machine::group_state::GroupState;
use crate::state_machine::snapshot::drop_keys;

/// A wait for memory counts as stalled after this time. A shorter wait is not worth the transfer of another snapshot. A
/// longer time delays the recovery of a replica whose snapshot can never fit.
pub(super) const STALL_MIN: Duration = Duration::from_secs(3);

/// A stalled replica asks for data that leaves `1 / SPARE_PART` of its memory free. With less to spare, it would soon
/// stall again and need one snapshot after another.
const SPARE_PART: u64 = 16;

/// The snapshot file that is being loaded.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LoadedFile {
    pub bytes: u64,
    /// A snapshot that ends after this index replaces the file.
    pub last_index: u64,
}

impl GroupState {
    /// Tells the transport the sizes by which a leader decides whether a snapshot would help a stalled follower.
    pub(crate) fn publish_sizes(&self) {
        let apply_memory = &self.apply_memory;
        let [whole_bytes, fixed_bytes] = self.keyspace.whole_and_fixed_bytes();
        let sweep = apply_memory.sweep.get();
        self.progress.set_data_bytes(if sweep.is_some() { fixed_bytes } else { whole_bytes });
        let is_stalled = apply_memory.is_stalled.load(Relaxed) || self.limit_to_receive(STALL_MIN).is_some();
        // A wait that ends by spilling needs no snapshot.
        let wants_snapshot = is_stalled && !sweep.is_some_and(|sweep| sweep.is_worth_awaiting());
        let bytes = wants_snapshot.then(|| whole_bytes + apply_memory.spare_bytes(&apply_memory.ledger.measure()));
        self.progress.set_replacement_bytes_max(bytes.map(|bytes| bytes - bytes / SPARE_PART));
    }

    /// Call this while a load waits: it marks the load as stalled once the wait is long enough. Fails if a later
    /// snapshot replaces the load.
    pub(super) fn note_load_waits(&self, waited: Duration) -> io::Result<()> {
        if waited >= STALL_MIN && self.apply_memory.node.get().is_some_and(|node| node.needed_limit().is_some()) {
            self.progress.set_stalled_load(self.apply_memory.file.lock().bytes);
        }
        if self.is_load_replaced() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    }

    pub(super) fn is_load_replaced(&self) -> bool {
        self.refilled.ends_behind(self.apply_memory.file.lock().last_index)
    }

    /// Makes the load of a starting replica give way to `offer`. False if the replica must refuse the offer.
    ///
    /// § The snapshot must come from a current leader and lie beyond the whole log. Then nothing is to be truncated,
    /// and storing it leaves the same files as an ordinary install that a crash has cut short.
    pub(crate) fn give_way_to(&self, offer: &OfferedSnapshot, log: &GroupLog) -> bool {
        let last_index = log.last_log_id().map(|last| last.index).max(log.snapshot_index());
        let beyond = offer.meta.last_log_id.filter(|id| Some(*id) > log.last_log_id() && Some(id.index) > last_index);
        beyond.filter(|_| Some(offer.vote) >= log.vote()).map(|last| self.refilled.expect_install(last)).is_some()
    }

    /// Empties the replica, whose load has given way, and makes `offer` its newest snapshot.
    pub(crate) async fn store_offer(
        self: &Arc<Self>,
        offer: OfferedSnapshot,
        files: &SnapshotFiles,
        mut log: GroupLog,
    ) -> io::Result<()> {
        let mut received = ReceivedFile::new(files, &offer.file)?;
        drop_keys(self).await?;
        self.note_loaded();
        log.save_vote(&offer.vote).await?;
        let last = offer.meta.last_log_id;
        received.publish(&offer.meta).await?;
        last.into_iter().for_each(|last| log.snapshot_saved(last));
        log.flush().await?;
        tracing::info!(group = %self.id, bytes = offer.file.len, "the replica starts from a smaller snapshot");
        // A sender that has gone finds the replica's position later.
        let _ = offer.stored.send(());
        Ok(())
    }

    pub(super) fn begin_load(&self, file: LoadedFile) {
        *self.apply_memory.file.lock() = file;
        self.end_wait_for_memory();
    }
}
