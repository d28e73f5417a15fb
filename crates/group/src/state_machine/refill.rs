//! Replaces the keys of a replica in memory by a snapshot, while that snapshot arrives
//! (`raft/transport/receive_live.rs`).
//!
//! § From dropping its keys until its new copy is whole, the replica serves no read, never stands for election and
//! applies nothing. The copy is whole only if it includes every entry that openraft has handed over, including those
//! handed over during the refill.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kvorum_raft::log::{GroupLog, entries_of};
use kvorum_raft::snapshot::{Arriving, LiveOutput, LiveReplica};
use kvorum_raft::{LogId, SnapshotMeta, blocking, failpoints, pause};
use kvorum_runtime::ledger::STALL_POLL;
use kvorum_runtime::platform;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::state_machine::apply::apply_entry;
use crate::state_machine::apply_memory::Thread;
use crate::state_machine::group_state::GroupState;
use crate::state_machine::live_snapshot;
use crate::state_machine::snapshot::{Head, drop_keys};

/// The worker runs its other tasks after loading this many bytes.
const LOADED_BYTES_AT_ONCE: usize = 64 << 10;

pub struct MemoryReplica {
    pub state: Arc<GroupState>,
    pub log: GroupLog,
}

/// The entries that reach a replica's keys through a snapshot, and not through apply.
#[derive(Debug, Default)]
pub(crate) struct Refilled {
    /// The index after the last of these entries. `u64::MAX` while the replica lacks its keys.
    end: AtomicU64,
    /// The last entry that the new copy must include.
    needed: Mutex<Option<LogId>>,
}

impl Refilled {
    /// Whether apply must leave this entry out. A result of false holds only until the apply turn is released. Hot
    /// path.
    pub fn takes(&self, entry: LogId) -> bool {
        let is_among = || entry.index < self.end.load(Ordering::SeqCst);
        is_among() && {
            let mut needed = self.needed.lock();
            *needed = Some(entry).max(*needed);
            is_among()
        }
    }

    /// For a replica on disk: records that openraft has accepted a snapshot that ends with `last`, and will install it
    /// after the current apply.
    pub fn expect_install(&self, last: LogId) {
        self.end.fetch_max(last.index + 1, Ordering::SeqCst);
    }

    pub(super) fn ends_behind(&self, index: u64) -> bool {
        self.end.load(Ordering::SeqCst) > index + 1
    }

    fn end_with(&self, loaded: LogId) -> bool {
        let needed = self.needed.lock();
        let is_whole = *needed <= Some(loaded);
        if is_whole {
            self.end.store(loaded.index + 1, Ordering::SeqCst);
        }
        is_whole
    }
}

impl LiveReplica for MemoryReplica {
    fn write(&self, output: LiveOutput) -> BoxFuture<'_, io::Result<()>> {
        live_snapshot::write(&self.state, &self.log, output).boxed()
    }

    fn lacks_keys(&self) -> bool {
        self.state.progress.lacks_keys()
    }

    fn handed_over(&self) -> Option<LogId> {
        self.state.applied_id().max(*self.state.refilled.needed.lock())
    }

    fn load(&self, last: LogId, chunks: mpsc::Receiver<Bytes>) -> BoxFuture<'_, io::Result<SnapshotMeta>> {
        self.state.progress.set_lacks_keys(true);
        self.state.refilled.end.store(u64::MAX, Ordering::SeqCst);
        Box::pin(async move {
            self.empty(last).await?;
            self.fill(chunks).await
        })
    }

    fn resume(&self) -> bool {
        let state = &self.state;
        let is_whole = state.applied_id().is_some_and(|loaded| state.refilled.end_with(loaded));
        if is_whole {
            state.apply_memory.note_started();
            state.progress.set_lacks_keys(false);
            state.leader_applied.notify_one();
            state.entries_applied.notify_one();
            tracing::info!(group = %state.id, keys = state.keyspace.counters().keys, "installed a snapshot");
        }
        is_whole
    }
}

impl MemoryReplica {
    async fn empty(&self, last: LogId) -> io::Result<()> {
        let state = &self.state;
        // Waits for an entry that is being applied.
        drop(state.apply_turn.acquire().await);
        let needed = self.handed_over();
        needed.into_iter().for_each(|needed| assert!(state.refilled.takes(needed)));
        state.report_if_pending();
        // Rule (e) of `pending.rs`.
        state.pending.unknown_through(needed.unwrap_or(last).max(last).leader_id);
        tracing::info!(group = %state.id, keys = state.keyspace.counters().keys, "dropping the keys for a snapshot");
        drop_keys(state).await?;
        blocking(platform::release_free_memory).await
    }

    /// Loads on the replica's own worker, so that later writes can reuse the pages of the records that they replace.
    async fn fill(&self, chunks: mpsc::Receiver<Bytes>) -> io::Result<SnapshotMeta> {
        let state = self.state.clone();
        failpoints::before("refill", state.id.0).await;
        let (mut arriving, level) = Arriving::open(chunks).await?;
        let head = Head::decode(&arriving.next().await?.unwrap_or_default()).map_err(io::Error::other)?;
        let mut loaded_bytes = 0;
        let mut key_bytes = 0;
        while let Some(block) = arriving.next().await? {
            loaded_bytes += block.len();
            if loaded_bytes >= LOADED_BYTES_AT_ONCE {
                state.apply_memory.note_uncounted(key_bytes);
                self.wait_for_memory(std::mem::take(&mut loaded_bytes), &arriving).await?;
                tokio::task::yield_now().await;
                pause().await;
            }
            key_bytes += state.keyspace.import_counted(&block).map_err(io::Error::other)?;
        }
        let mut entries = Vec::new();
        while arriving.has_more().await {
            for entry in entries_of(&arriving.next().await?.unwrap_or_default()) {
                entries.push(entry.map_err(|_| io::Error::other("an entry does not decode"))?);
            }
        }
        let first = head.last_log_id.map_or(0, |last| last.index + 1);
        if !entries.iter().zip(first..).all(|(entry, index)| entry.log_id.index == index) {
            return Err(io::Error::other("the entries do not follow each other"));
        }
        let restore = move || {
            state.note_level(level);
            head.restore(&state);
            for entry in &entries {
                state.note_restored(entry.log_id.index);
                apply_entry(&state, entry)?;
            }
            Ok(live_snapshot::current(&state).meta)
        };
        blocking(restore).await?
    }

    /// Waits for the memory to load `bytes`. Gives up a lasting wait once the transfer has ended, because the next
    /// snapshot may be smaller.
    async fn wait_for_memory(&self, bytes: usize, arriving: &Arriving) -> io::Result<()> {
        let mut apply_memory = std::pin::pin!(self.state.await_memory_to_load(bytes, Thread::Worker));
        loop {
            if let Ok(claim) = tokio::time::timeout(STALL_POLL, &mut apply_memory).await {
                return claim.map(drop);
            }
            if arriving.has_ended() && self.state.apply_memory.needed_limit_bytes().is_some() {
                self.state.end_wait_for_memory();
                return Err(io::ErrorKind::OutOfMemory.into());
            }
        }
    }
}
