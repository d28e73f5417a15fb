//! openraft's storage traits on one replica's log. Hot path.
//!
//! `append`, `purge` and `truncate_after` run inside openraft's core task, so they only update memory and queue the
//! disk work for the writer. Reads are nearly always served from memory; older entries come from the log's files.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::{Stream, StreamExt, stream};
use kvorum_runtime::planted::{self, Bug};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::write_trace::TracedEntries;
use crate::blocking::blocking;
use crate::disk::JOIN_OR_SALVAGE;
use crate::lease::LeaseCell;
use crate::log::committed::stub;
use crate::log::floors::Floor;
use crate::log::format::{LogKey, Record, put_entry};
use crate::log::place::Found;
use crate::log::queue::{Item, Queue, Waiter};
use crate::log::segments::RESERVE_BYTES;
use crate::log::tail::{Allowance, Gap, Tail, found_bytes};
use crate::types::{Entry, LogId, StoredMembership, TypeConfig, Vote};

/// Bytes of one read for replication, so that a lagging follower does not make us clone the whole log.
pub const READ_BYTES_MAX: u64 = 1 << 20;
/// The most bytes that `write_again` rewrites. The entries in flight when a group loses its quorum are rarely more.
pub const WRITTEN_AGAIN_MAX: u64 = RESERVE_BYTES / 2;
/// A log in memory is trimmed when it has grown by this much.
const GROWN_BYTES: u64 = 1 << 20;
/// Entries cloned at a time for apply, which after a start may ask for the whole log.
const STREAM_ENTRIES: u64 = 64;

/// Handle on one replica's log; clones are the same log.
#[derive(Clone)]
pub struct GroupLog {
    pub(super) key: LogKey,
    pub(super) tail: Arc<Mutex<Tail>>,
    pub(super) backing: Backing,
    /// See [`Self::for_raft`].
    pub(super) gives_stubs: bool,
    /// The replica's read lease. Saving a vote for another leader ends it.
    pub lease: Arc<LeaseCell>,
    /// The sampled writes that wait to hear of their append and their commit.
    pub traced: Arc<TracedEntries>,
}

/// Where a log's records are stored, in addition to the tail in memory.
#[derive(Clone)]
pub(super) enum Backing {
    Disk(Arc<Queue>),
    /// Records are not stored, and count as durable at once. `grown` is notified while the log is due to be trimmed.
    Memory {
        grown: Arc<Notify>,
    },
}

impl Debug for GroupLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "GroupLog({}, {})", self.key.0, self.key.1)
    }
}

impl GroupLog {
    /// The handle for openraft, whose reads without a limit in bytes get stubs (`committed.rs`).
    ///
    /// § At a start it reads the log for ids and memberships, 64 entries at a time. Their payloads could take more
    /// memory than a full node has.
    pub fn for_raft(&self) -> Self {
        Self { gives_stubs: true, ..self.clone() }
    }

    /// How many entries with a batch have been appended since the log was opened.
    pub fn batch_count(&self) -> u64 {
        self.tail.lock().batch_count
    }

    pub fn key(&self) -> LogKey {
        self.key
    }

    pub fn floor(&self) -> Floor {
        self.tail.lock().floor.clone()
    }

    /// The newest membership among the entries that are not purged. Looks at every entry after it.
    pub fn last_membership(&self) -> Option<StoredMembership> {
        self.tail.lock().last_membership()
    }

    pub fn vote(&self) -> Option<Vote> {
        self.tail.lock().vote
    }

    /// Bytes of the entries that are not purged.
    pub fn bytes(&self) -> u64 {
        self.tail.lock().bytes()
    }

    /// How many entries are not purged.
    pub fn entry_count(&self) -> u64 {
        self.tail.lock().entry_count()
    }

    /// About how much memory this replica's log takes.
    pub fn resident_bytes(&self) -> u64 {
        self.tail.lock().resident_bytes()
    }

    pub fn is_on_disk(&self) -> bool {
        matches!(self.backing, Backing::Disk(_))
    }

    /// Whether the node's disk is as far behind as the writer's queue allows. A leader must then await
    /// [`Self::queue_capacity`] before it proposes clients' writes.
    pub fn is_queue_full(&self) -> bool {
        matches!(&self.backing, Backing::Disk(queue) if queue.is_full())
    }

    pub async fn queue_capacity(&self) {
        if let Backing::Disk(queue) = &self.backing {
            queue.capacity().await;
        }
    }

    /// Drops from memory all entries that can be read back.
    pub fn drop_payloads(&self) {
        self.tail.lock().move_to_disk(Allowance { applied_bytes: 0, bytes: 0, large_bytes: 0 }, usize::MAX);
    }

    /// Moves the entries in memory closer together.
    pub fn defragment(&self) {
        self.tail.lock().defragment();
    }

    /// Bytes of the entries that no snapshot covers.
    pub fn bytes_since_snapshot(&self) -> u64 {
        self.tail.lock().bytes_since_snapshot()
    }

    /// Bytes of the entries from `index` on.
    pub fn bytes_from(&self, index: u64) -> u64 {
        self.tail.lock().bytes_from(index)
    }

    pub fn entry_bytes(&self, index: u64) -> u64 {
        self.tail.lock().range(index, index + 1).next().map_or(0, |found| found_bytes(&found))
    }

    /// `None` unless the log holds this entry.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.tail.lock().range(index, index.saturating_add(1)).next().map(|found| found.log_id().leader_id.term)
    }

    /// Index of the last entry that a snapshot covers.
    pub fn snapshot_index(&self) -> Option<u64> {
        self.tail.lock().snapshot.map(|snapshot| snapshot.index)
    }

    pub fn purged_index(&self) -> Option<u64> {
        self.tail.lock().purged.map(|purged| purged.index)
    }

    /// Resolves when an in-memory log has grown by `GROWN_BYTES` since its last snapshot. Supports only one waiter.
    pub async fn grown(&self) {
        match &self.backing {
            Backing::Disk(_) => std::future::pending().await,
            Backing::Memory { grown, .. } => grown.notified().await,
        }
    }

    /// The index through which the log may be purged, keeping the newest `bytes` of the entries that the snapshot
    /// covers and dropping at most `entries` entries.
    pub fn purgeable(&self, bytes: u64, entries: usize) -> Option<u64> {
        self.tail.lock().purgeable(bytes, entries)
    }

    /// § Fails if the log is purged past the snapshot. Such a replica has lost state, and if it started it could become
    /// leader with keys missing. `directory` is where the snapshot should be.
    pub fn check_covered(&self, snapshot: Option<LogId>, directory: &Path) -> io::Result<()> {
        let Some(purged) = self.tail.lock().purged else { return Ok(()) };
        if snapshot.is_some_and(|snapshot| snapshot.index >= purged.index) {
            return Ok(());
        }
        let found = snapshot.map_or("there is none".to_owned(), |found| format!("the newest ends at {}", found.index));
        Err(io::Error::new(
            io::ErrorKind::NotFound,
            format!(
                "{} lacks the snapshot of entries up to {}, which the log no longer holds ({found}): restore the directory, or, {JOIN_OR_SALVAGE}",
                directory.display(),
                purged.index
            ),
        ))
    }

    pub fn last_log_id(&self) -> Option<LogId> {
        self.tail.lock().last()
    }

    /// Returns when everything appended before the call is on disk, in every fsync mode.
    pub async fn flush(&self) -> io::Result<()> {
        let Backing::Disk(queue) = &self.backing else { return Ok(()) };
        let (done, finished) = oneshot::channel();
        queue.push(self.key, Item::Sync(Waiter::Done(done))).map_err(|error| error.to_io())?;
        told(finished).await
    }

    /// Rewrites all unpurged entries at the end of the log, so that their old segments can be deleted. Does nothing if
    /// they exceed `WRITTEN_AGAIN_MAX`.
    pub async fn write_again(&self) -> io::Result<()> {
        let Backing::Disk(queue) = &self.backing else { return Ok(()) };
        let (purged, last, found) = {
            let tail = self.tail.lock();
            if tail.bytes() > WRITTEN_AGAIN_MAX || tail.is_written_again {
                return Ok(());
            }
            (tail.purged, tail.last(), tail.range(0, u64::MAX).collect::<Vec<_>>())
        };
        let entries = read(found).await?;
        let (done, finished) = oneshot::channel();
        {
            let mut tail = self.tail.lock();
            // § If the purge point and the last log id are unchanged, so are the entries (Raft's log matching
            // property). The lock keeps them unchanged until they are queued.
            if entries.is_empty() || tail.is_written_again || (tail.purged, tail.last()) != (purged, last) {
                return Ok(());
            }
            let pushed = queue.push_all(self.key, |push| {
                push(Item::Again { purged, entries });
                push(Item::Waiter(Waiter::Done(done)));
            });
            pushed.map_err(|error| error.to_io())?;
            tail.is_written_again = true;
        }
        let written = told(finished).await;
        self.tail.lock().is_written_again = false;
        written
    }

    /// Records that a snapshot through `log_id` is in place. If the log has failed, the next write reports the error.
    pub fn snapshot_saved(&self, log_id: LogId) {
        self.tail.lock().snapshot = Some(log_id);
        let _ = self.record(Record::Snapshot(log_id));
    }

    /// Encodes entries in the form that `entries_of` decodes.
    pub fn encode(&self, entries: &[Entry], out: &mut BytesMut) {
        entries.iter().for_each(|entry| put_entry(out, self.key, entry));
    }

    #[cfg(debug_assertions)]
    pub fn snapshot(&self) -> Option<LogId> {
        self.tail.lock().snapshot
    }

    fn record(&self, record: Record) -> io::Result<()> {
        match &self.backing {
            Backing::Disk(queue) => queue.push(self.key, Item::Record(record)).map_err(|error| error.to_io()),
            Backing::Memory { .. } => Ok(()),
        }
    }

    fn append_in_memory(&self, entry: Entry, grown: &Notify) -> io::Result<()> {
        let mut tail = self.tail.lock();
        tail.push(entry).map_err(io::Error::other)?;
        if tail.bytes_since_snapshot() >= GROWN_BYTES {
            grown.notify_one();
        }
        Ok(())
    }

    /// Reads entries from `start` up to, but not including, `end`. Returns at most one read's worth.
    ///
    /// § A purged entry is an error, because skipping it would lose a write.
    pub async fn entries(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        read(self.places(start, end)?).await
    }

    /// The blocking form of `entries`.
    pub fn read_entries(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.places(start, end)?.into_iter().map(Found::read).collect()
    }

    pub(super) fn places(&self, start: u64, end: u64) -> io::Result<Vec<Found>> {
        let (found, purged) = {
            let tail = self.tail.lock();
            let purged = start < end && tail.purged.is_some_and(|purged| start <= purged.index);
            (within(tail.range(start, end.min(start.saturating_add(STREAM_ENTRIES)))), purged)
        };
        if purged || found.first().is_some_and(|first| first.log_id().index != start) {
            let text = format!("entry {start} is wanted and the log does not hold it any more");
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        Ok(found)
    }
}

async fn told(finished: oneshot::Receiver<io::Result<()>>) -> io::Result<()> {
    finished.await.unwrap_or_else(|_| Err(io::Error::other("the log has stopped")))
}

/// Takes entries up to `READ_BYTES_MAX`, but at least one, whatever its size.
fn within(entries: impl Iterator<Item = Found>) -> Vec<Found> {
    let mut bytes = 0;
    let fits = |found: &Found| {
        let fits = bytes == 0 || bytes + found_bytes(found) <= READ_BYTES_MAX;
        bytes += found_bytes(found);
        fits
    };
    entries.take_while(fits).collect()
}

pub(super) async fn read(found: Vec<Found>) -> io::Result<Vec<Entry>> {
    if found.iter().all(Found::is_here) {
        return found.into_iter().map(Found::read).collect();
    }
    // Allocated on this thread, which frees them. Freed memory returns to the heap of the thread that allocated it, and
    // an idle blocking thread does not give it back: a replay of the log would leave hundreds of megabytes there.
    let buffers: Vec<Vec<u8>> = found.iter().map(Found::buffer).collect();
    blocking(move || found.into_iter().zip(buffers).map(|(found, buffer)| found.read_into(buffer)).collect()).await?
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for GroupLog {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let found: Vec<_> = self.tail.lock().range(start, end).collect();
        if !self.gives_stubs {
            return read(found).await;
        }
        // The search may cover the whole log, and this thread also answers heartbeats.
        tokio::task::coop::consume_budget().await;
        Ok(found.into_iter().map(stub).collect())
    }

    /// Returns no entries if `start` is purged. A replication task that is shutting down may still ask for them, and an
    /// error would stop the node.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let found = {
            let tail = self.tail.lock();
            if tail.purged.is_some_and(|purged| start <= purged.index) {
                return Ok(Vec::new());
            }
            within(tail.range(start, end))
        };
        read(found).await
    }

    /// Yields stubs, because openraft uses this stream only to apply entries; see `committed.rs`.
    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (next, end) = bounds(&range);
        let log = &*self;
        let pieces = stream::unfold(next, move |next| async move {
            if next >= end {
                return None;
            }
            // A replay asks for the whole log, and this thread also answers heartbeats.
            tokio::task::coop::consume_budget().await;
            match log.places(next, end) {
                Ok(found) => {
                    let next = found.last()?.log_id().index + 1;
                    Some((found.into_iter().map(stub).map(Ok).collect(), next))
                }
                Err(error) => Some((vec![Err(error)], end)),
            }
        });
        pieces.flat_map(stream::iter::<Vec<_>>)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        // openraft keeps a restarted replica from voting only if the stored vote is committed.
        let keeps_promise = !planted::is(Bug::NoWaitAfterRestart);
        Ok(self.vote().map(|vote| Vote { committed: vote.committed && keeps_promise, ..vote }))
    }
}

impl RaftLogStorage<TypeConfig> for GroupLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let tail = self.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// § Durable on return, in every fsync mode: a replica that forgets its vote may vote twice in a term.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.lease.end_of_others(vote.leader_id);
        let before = self.tail.lock().vote.replace(*vote);
        // § A replica that went back to an earlier term could vote twice in a later one.
        assert!(before.is_none_or(|before| before.leader_id.term <= vote.leader_id.term), "{vote} follows {before:?}");
        // An in-memory replica does not outlive its process, so its vote is not stored. See
        // `plane/members/recovery.rs`.
        let Backing::Disk(queue) = &self.backing else { return Ok(()) };
        let (done, finished) = oneshot::channel();
        let pushed = queue.push_all(self.key, |push| {
            push(Item::Record(Record::Vote(*vote)));
            push(Item::Waiter(Waiter::Done(done)));
        });
        pushed.map_err(|error| error.to_io())?;
        told(finished).await
    }

    /// § Memberships are synced in every mode: the callback comes after the fdatasync that the writer makes for them.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let queue = match &self.backing {
            Backing::Disk(queue) => queue,
            Backing::Memory { grown } => {
                for entry in entries {
                    self.traced.note_append(&entry, |trace| trace.note_stored());
                    self.append_in_memory(entry, grown)?;
                }
                callback.io_completed(Ok(()));
                return Ok(());
            }
        };
        // § A leader has waited before it proposed. If it waited here, openraft's core would send no heartbeats, apply
        // nothing that the followers have committed, and could not hand the group over.
        if queue.is_full() && self.vote().is_none_or(|vote| vote.leader_id.node_id != self.key.1.0) {
            queue.capacity().await;
        }
        let mut tail = self.tail.lock();
        let pushed = queue.push_all(self.key, |push| {
            let mut traces = Vec::new();
            for entry in entries {
                tail.push(entry.clone())?;
                self.traced.note_append(&entry, |trace| traces.push(trace.clone()));
                push(Item::Entry(entry));
            }
            traces.into_iter().for_each(|trace| push(Item::Waiter(Waiter::Traced(trace))));
            push(Item::Waiter(Waiter::Flushed(callback)));
            Ok(())
        });
        pushed.map_err(|error| error.to_io())?.map_err(|gap: Gap| io::Error::other(gap))
    }

    /// Stores nothing: the commit index is kept only in memory.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        committed.into_iter().for_each(|committed| self.traced.note_commit(committed));
        Ok(())
    }

    /// § Synced in every mode: entries dropped because a new leader said so must not come back after a power loss.
    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        let last = {
            let mut tail = self.tail.lock();
            tail.truncate_from(from);
            tail.last()
        };
        self.record(Record::Truncate { from, last })
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.tail.lock().purge(log_id);
        self.record(Record::Purge(log_id))
    }
}
