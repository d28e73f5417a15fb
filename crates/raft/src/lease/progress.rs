//! How far a replica has applied its log, for reads at followers. Hot path.
//!
//! § A leader answers reads from its applied state, so it tells followers no commit index beyond that state
//! (`transport/pace.rs`, `transport/network.rs`). No follower is then ever ahead of a leader that answers reads, and a
//! value seen at a follower cannot be missed by a later read at the leader. A later read at another follower waits for
//! [`Progress::begun`] of the leader, which covers that value too.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};

use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::ReplicaId;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::types::LogId;

#[derive(Debug, Default)]
pub struct Progress {
    entries: Mutex<Entries>,
    applied: Notify,
    /// Odd while a snapshot is being installed.
    installs: AtomicU64,
    /// On a leader: the last entry that reads at each follower wait for.
    awaited: Mutex<BTreeMap<ReplicaId, u64>>,
    awaited_changed: Notify,
    /// On a leader with time to spare: every follower is sent each entry at once.
    is_eager: AtomicBool,
    is_short_of_memory: AtomicBool,
    refused: Mutex<Option<RefusedAppend>>,
    lacks_keys: AtomicBool,
    /// The size of the snapshot file whose load has stalled for lack of memory, or 0.
    stalled_bytes: watch::Sender<u64>,
    /// See [`Progress::set_replacement_bytes_max`].
    replacement_bytes_max: Mutex<Option<u64>>,
    /// See [`Progress::set_data_bytes`].
    data_bytes: AtomicU64,
    /// On a leader: a stalled follower needs a snapshot in place of the entry with this index.
    pub demanded_index: AtomicU64,
    /// On a leader: such a follower has refused the present snapshot as too large.
    pub is_smaller_demanded: AtomicBool,
    #[cfg(debug_assertions)]
    pub delay_ms: AtomicU64,
}

/// An append that there was no memory to receive. It matters until the log has grown.
#[derive(Debug, Clone, Copy)]
pub struct RefusedAppend {
    pub bytes: u64,
    /// The log's last entry.
    pub behind: Option<LogId>,
    pub since: Instant,
}

#[derive(Debug, Default)]
struct Entries {
    begun: Option<LogId>,
    applied: Option<LogId>,
}

impl Progress {
    /// Marks `entry` as being applied. Call this before the entry's first op.
    pub fn begin(&self, entry: LogId) {
        self.entries.lock().begun = Some(entry);
    }

    pub fn set_applied(&self, entry: Option<LogId>) {
        let mut entries = self.entries.lock();
        *entries = Entries { begun: entries.begun.max(entry), applied: entry };
        drop(entries);
        self.applied.notify_waiters();
    }

    /// The last entry that a client may know of. § That includes the entry which is being applied: its first ops can be
    /// read, and are acknowledged, before its last op has run.
    pub fn begun(&self) -> Option<LogId> {
        self.entries.lock().begun
    }

    pub fn set_eager(&self, is_eager: bool) {
        self.is_eager.store(is_eager, Ordering::Relaxed);
    }

    pub(crate) fn is_eager(&self) -> bool {
        self.is_eager.load(Ordering::Relaxed)
    }

    pub fn set_short_of_memory(&self, is_short: bool) {
        self.is_short_of_memory.store(is_short, Ordering::SeqCst);
    }

    /// Whether the replica waits for memory before it applies or loads more.
    pub fn is_short_of_memory(&self) -> bool {
        self.is_short_of_memory.load(Ordering::SeqCst)
    }

    /// Returns whether this is the first refusal behind that entry.
    pub(crate) fn note_refused(&self, bytes: u64, behind: Option<LogId>) -> bool {
        let mut refused = self.refused.lock();
        let is_first = refused.is_none_or(|known| known.behind != behind);
        if is_first {
            *refused = Some(RefusedAppend { bytes, behind, since: Instant::now() });
        }
        is_first
    }

    pub fn refused(&self) -> Option<RefusedAppend> {
        *self.refused.lock()
    }

    /// Set from when the replica drops its keys for a snapshot until its new copy is whole. That counts as one install.
    pub fn set_lacks_keys(&self, lacks_keys: bool) {
        if self.lacks_keys.swap(lacks_keys, Ordering::SeqCst) != lacks_keys {
            self.installs.fetch_add(1, Ordering::SeqCst);
        }
    }

    pub fn lacks_keys(&self) -> bool {
        self.lacks_keys.load(Ordering::SeqCst)
    }

    /// 0 ends the stall.
    pub fn set_stalled_load(&self, file_bytes: u64) {
        self.stalled_bytes.send_if_modified(|bytes| std::mem::replace(bytes, file_bytes) != file_bytes);
    }

    pub fn stalled_load_bytes(&self) -> Option<u64> {
        Some(*self.stalled_bytes.borrow()).filter(|bytes| *bytes > 0)
    }

    /// On a replica that has long lacked the memory for its next entry: the most data that it could hold in place of
    /// its own. `None` on every other replica.
    pub fn set_replacement_bytes_max(&self, bytes: Option<u64>) {
        *self.replacement_bytes_max.lock() = bytes;
    }

    pub(crate) fn replacement_bytes_max(&self) -> Option<u64> {
        *self.replacement_bytes_max.lock()
    }

    /// The memory that another replica needs for this replica's data.
    pub fn set_data_bytes(&self, bytes: u64) {
        self.data_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether a snapshot of this replica would include entry `index`, and would take at most `data_bytes_max`.
    pub(crate) fn can_replace(&self, index: u64, data_bytes_max: u64) -> bool {
        self.applied().is_some_and(|applied| applied.index >= index)
            && self.data_bytes.load(Ordering::Relaxed) <= data_bytes_max
    }

    /// Returns when the load of a file of at most `bytes_max` has stalled.
    pub async fn load_stalled(&self, bytes_max: u64) {
        let _ = self.stalled_bytes.subscribe().wait_for(|bytes| (1..=bytes_max).contains(bytes)).await;
    }

    /// § A replica that could not serve never stands for election. It still votes for others.
    pub fn may_stand(&self) -> bool {
        !self.is_short_of_memory() && (!self.lacks_keys() || planted::is(Bug::ElectedWithoutKeys))
    }

    pub(crate) fn applied(&self) -> Option<LogId> {
        self.entries.lock().applied
    }

    /// Returns when an entry is applied after this call.
    pub fn next_applied(&self) -> impl Future<Output = ()> {
        self.applied.notified()
    }

    /// Returns when `entry` is applied here.
    pub async fn reach(&self, entry: Option<LogId>) {
        loop {
            let changed = self.applied.notified();
            if self.applied() >= entry {
                return;
            }
            changed.await;
        }
    }

    /// The leader's commit index, capped at what it has applied, which is the most that a follower may be told.
    pub(crate) fn commit_to_tell(&self, committed: Option<LogId>) -> Option<LogId> {
        if planted::is(Bug::FollowerAheadOfLeader) { committed } else { committed.min(self.applied()) }
    }

    /// Runs the install of a snapshot. An install that fails or is dropped leaves the replica unreadable until a
    /// later install succeeds.
    pub async fn install<E>(&self, install: impl Future<Output = Result<(), E>>) -> Result<(), E> {
        self.installs.fetch_or(1, Ordering::SeqCst);
        install.await?;
        self.installs.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// A counter that rises when an install begins and when it ends, and so is odd during an install.
    pub fn installs(&self) -> u64 {
        self.installs.load(Ordering::SeqCst)
    }

    /// Runs `read` on the replica's data; `None` if an install overlapped it.
    ///
    /// § An install puts back buckets of different ages, some older than those they replace, and only then applies the
    /// entries that came with the snapshot.
    pub fn read_outside_installs<R>(&self, read: impl FnOnce() -> R) -> Option<R> {
        let before = self.installs.load(Ordering::SeqCst);
        let result = before.is_multiple_of(2).then(read)?;
        fence(Ordering::SeqCst);
        (self.installs.load(Ordering::SeqCst) == before).then_some(result)
    }

    /// Records that reads at `follower` are waiting for entry `index`.
    pub fn note_awaited(&self, follower: ReplicaId, index: u64) {
        if self.awaited.lock().insert(follower, index) != Some(index) {
            self.awaited_changed.notify_waiters();
        }
    }

    /// Returns when reads at `follower` wait for an entry after `index`.
    pub(crate) async fn awaited_beyond(&self, follower: ReplicaId, index: u64) {
        loop {
            let changed = self.awaited_changed.notified();
            if self.awaited.lock().get(&follower).is_some_and(|awaited| *awaited > index) {
                return;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::types::LeaderId;

    fn entry(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(LeaderId { term, node_id: 1 }, index))
    }

    #[test]
    fn an_entry_that_is_being_applied_is_waited_for_by_reads_but_not_told_to_followers() {
        let progress = Progress::default();
        progress.set_applied(entry(1, 7));
        progress.begin(entry(1, 8).unwrap());
        assert_eq!(progress.begun(), entry(1, 8));
        assert_eq!([6, 9].map(|index| progress.commit_to_tell(entry(1, index))), [entry(1, 6), entry(1, 7)]);
        let mut reached = Box::pin(progress.reach(entry(1, 8)));
        assert!(reached.as_mut().now_or_never().is_none());
        progress.set_applied(entry(1, 8));
        assert!(reached.now_or_never().is_some());
    }

    #[test]
    fn a_longer_log_of_an_earlier_leader_does_not_reach_an_entry_of_a_later_leader() {
        let progress = Progress::default();
        progress.set_applied(entry(1, 90));
        assert!(progress.reach(entry(2, 8)).now_or_never().is_none());
    }

    #[test]
    fn a_read_that_overlaps_an_install_does_not_count() {
        let progress = Progress::default();
        let install = |outcome: Result<(), ()>| progress.install(async move { outcome }).now_or_never();
        assert_eq!(progress.read_outside_installs(|| install(Ok(()))), None);
        assert_eq!(progress.read_outside_installs(|| 7), Some(7));
        let during = async { progress.read_outside_installs(|| 7).map_or(Ok(()), Err) };
        assert_eq!(progress.install(during).now_or_never(), Some(Ok(())));
        install(Err(()));
        assert_eq!(progress.read_outside_installs(|| 7), None);
    }
}
