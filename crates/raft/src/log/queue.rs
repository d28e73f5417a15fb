//! The writer's input queue. Each replica has its own lane and the lanes are served in turn, so that one group's 512 MB
//! entry does not delay another group's vote. Hot path.
//!
//! The queue holds at most about `QUEUE_BYTES_MAX`, and less under a low memory limit. While the queue is full, a
//! follower waits in `append`, and a leader waits before it proposes. Votes, truncations and purges never wait: they
//! are few and small.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::metrics::NodeMetrics;
use openraft::storage::IOFlushed;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, oneshot};

use super::write_trace::WriteTrace;
use crate::log::error::LogError;
use crate::log::format::{LogKey, Record};
use crate::log::tail::entry_bytes;
use crate::types::{Entry, LogId, TypeConfig};

/// Limit on the bytes of entries that are appended but not yet written. The groups hold these entries in memory anyway;
/// the limit bounds how far a slow disk may lag.
pub const QUEUE_BYTES_MAX: u64 = 256 << 20;

/// A callback that is completed once all earlier items in its lane are written, or synced.
pub enum Waiter {
    Flushed(IOFlushed<TypeConfig>),
    Done(oneshot::Sender<io::Result<()>>),
    Traced(Arc<WriteTrace>),
}

impl Waiter {
    pub fn complete(self, result: io::Result<()>) {
        match self {
            Self::Flushed(callback) => callback.io_completed(result),
            // The receiver may have been dropped.
            Self::Done(done) => drop(done.send(result)),
            Self::Traced(trace) => trace.note_stored(),
        }
    }
}

/// One thing for the writer to do.
pub enum Item {
    Entry(Entry),
    /// The remainder of an entry whose first `offset` bytes were written as parts. Only the writer creates this item.
    Rest {
        entry: Entry,
        offset: usize,
    },
    /// Rewrites all entries after `purged`. They go in the same batch as the record that drops their old copies, so a
    /// crash leaves either the old copies or the new ones.
    Again {
        purged: Option<LogId>,
        entries: Vec<Entry>,
    },
    Record(Record),
    Waiter(Waiter),
    /// Writes nothing, and completes the waiter once all earlier items are synced, in every fsync mode.
    Sync(Waiter),
}

impl Item {
    /// Bytes that this item counts towards `QUEUE_BYTES_MAX`.
    pub fn entry_bytes(&self) -> u64 {
        match self {
            Self::Entry(entry) | Self::Rest { entry, .. } => entry_bytes(entry),
            Self::Again { entries, .. } => entries.iter().map(entry_bytes).sum(),
            Self::Record(_) | Self::Waiter(_) | Self::Sync(_) => 0,
        }
    }
}

/// Each replica's items, in order. An emptied lane keeps its capacity, so steady traffic allocates nothing here.
#[derive(Default)]
pub struct Lanes {
    lanes: SortedMap<LogKey, VecDeque<Item>>,
    items: usize,
}

impl Lanes {
    pub fn is_empty(&self) -> bool {
        self.items == 0
    }

    pub fn push(&mut self, key: LogKey, item: Item) {
        self.lanes.entry(key).or_default().push_back(item);
        self.items += 1;
    }

    pub fn push_front(&mut self, key: LogKey, item: Item) {
        self.lanes.entry(key).or_default().push_front(item);
        self.items += 1;
    }

    /// The keys of the lanes that are not empty.
    pub fn busy(&self) -> impl Iterator<Item = LogKey> {
        self.lanes.iter().filter(|(_, lane)| !lane.is_empty()).map(|(key, _)| *key)
    }

    pub fn pop(&mut self, key: LogKey) -> Option<Item> {
        let item = self.lanes.get_mut(&key)?.pop_front()?;
        self.items -= 1;
        Some(item)
    }

    /// Moves all items of `later` to the back of their lanes here.
    fn append(&mut self, later: &mut Self) {
        for (key, lane) in &mut later.lanes {
            if !lane.is_empty() {
                self.lanes.entry(*key).or_default().append(lane);
            }
        }
        self.items += std::mem::take(&mut later.items);
    }

    /// Removes all items, so that their waiters can be failed.
    fn drain(&mut self) -> impl Iterator<Item = Item> {
        self.items = 0;
        std::mem::take(&mut self.lanes).into_values().flatten()
    }
}

enum Status {
    Open,
    /// The writer finishes the queued items and then exits.
    Closing,
    Ended(Arc<LogError>),
}

struct State {
    waiting: Lanes,
    status: Status,
}

pub struct Queue {
    state: Mutex<State>,
    arrived: Condvar,
    /// Bytes of the entries not yet written, including those that the writer has already taken.
    bytes: AtomicU64,
    bytes_max: AtomicU64,
    /// The largest entry since the queue was last empty. It may exceed a lowered limit, because a waiting `append` also
    /// holds up heartbeats.
    largest_bytes: AtomicU64,
    capacity: Notify,
    full: metrics::Counter,
}

/// What the writer is to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    Write,
    /// Everything is written and nothing more will come.
    Close,
}

impl Queue {
    pub fn new() -> Self {
        Self {
            state: Mutex::new(State { waiting: Lanes::default(), status: Status::Open }),
            arrived: Condvar::new(),
            bytes: AtomicU64::new(0),
            bytes_max: AtomicU64::new(QUEUE_BYTES_MAX),
            largest_bytes: AtomicU64::new(0),
            capacity: Notify::new(),
            full: NodeMetrics::limit_reached("log_queue"),
        }
    }

    /// Calls `fill` under the lock to queue items. If the log is closed or has failed, returns the reason instead.
    fn enter<R>(&self, fill: impl FnOnce(&mut Lanes) -> R) -> Result<R, Arc<LogError>> {
        let mut state = self.state.lock();
        match &state.status {
            Status::Open => (),
            Status::Closing => return Err(Arc::new(LogError::Closed)),
            Status::Ended(error) => return Err(error.clone()),
        }
        let result = fill(&mut state.waiting);
        drop(state);
        self.arrived.notify_one();
        Ok(result)
    }

    pub fn push(&self, key: LogKey, item: Item) -> Result<(), Arc<LogError>> {
        debug_assert_eq!(item.entry_bytes(), 0, "only `push_all` counts the bytes of entries");
        self.enter(|lanes| lanes.push(key, item))
    }

    /// Queues what `fill` pushes through the function it is given, under one lock and with one wake-up.
    pub fn push_all<R>(&self, key: LogKey, fill: impl FnOnce(&mut dyn FnMut(Item)) -> R) -> Result<R, Arc<LogError>> {
        self.enter(|lanes| {
            fill(&mut |item| {
                self.bytes.fetch_add(item.entry_bytes(), Ordering::Relaxed);
                self.largest_bytes.fetch_max(item.entry_bytes(), Ordering::Relaxed);
                lanes.push(key, item);
            })
        })
    }

    pub fn lower_limit(&self, bytes: u64) {
        self.bytes_max.fetch_min(bytes, Ordering::Relaxed);
    }

    pub fn bytes_max(&self) -> u64 {
        self.bytes_max.load(Ordering::Relaxed)
    }

    pub fn is_full(&self) -> bool {
        let bytes_max = self.bytes_max() + self.largest_bytes.load(Ordering::Relaxed);
        self.bytes.load(Ordering::Relaxed) >= bytes_max.min(QUEUE_BYTES_MAX)
    }

    /// Waits until the queue has capacity for another append.
    pub async fn capacity(&self) {
        while self.is_full() {
            self.full.increment(1);
            let capacity = self.capacity.notified();
            if !self.is_full() {
                return;
            }
            capacity.await;
        }
    }

    /// Records that the writer has written `bytes` of entries, and wakes waiting appends if the queue is no longer
    /// full.
    pub fn written(&self, bytes: u64) {
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        assert!(before >= bytes, "{bytes} bytes were written, but only {before} were queued");
        if before == bytes {
            self.largest_bytes.store(0, Ordering::Relaxed);
        }
        if before >= self.bytes_max() && !self.is_full() {
            self.capacity.notify_waiters();
        }
    }

    /// Moves all queued items into `held`. If both the queue and `held` are empty, first waits for an item, for at most
    /// `timeout`.
    pub fn take(&self, held: &mut Lanes, timeout: Option<Duration>) -> Next {
        let mut state = self.state.lock();
        while held.is_empty() && state.waiting.is_empty() && matches!(state.status, Status::Open) {
            match timeout {
                Some(timeout) => {
                    if self.arrived.wait_for(&mut state, timeout).timed_out() {
                        break;
                    }
                }
                None => self.arrived.wait(&mut state),
            }
        }
        held.append(&mut state.waiting);
        let close = held.is_empty() && !matches!(state.status, Status::Open);
        if close { Next::Close } else { Next::Write }
    }

    /// Tells the writer to finish the queued items and exit.
    pub fn close(&self) {
        let mut state = self.state.lock();
        if matches!(state.status, Status::Open) {
            state.status = Status::Closing;
        }
        drop(state);
        self.arrived.notify_one();
    }

    pub fn is_closing(&self) -> bool {
        !matches!(self.state.lock().status, Status::Open)
    }

    /// Refuses all further items, and fails every waiter with `error`.
    pub fn end(&self, mut held: Lanes, error: &Arc<LogError>) {
        let mut state = self.state.lock();
        state.status = Status::Ended(error.clone());
        held.append(&mut state.waiting);
        drop(state);
        for item in held.drain() {
            match item {
                Item::Waiter(waiter) | Item::Sync(waiter) => waiter.complete(Err(error.to_io())),
                Item::Entry(_) | Item::Rest { .. } | Item::Again { .. } | Item::Record(_) => (),
            }
        }
        // Wake the appends that wait for capacity, so that they see that the log has ended.
        self.bytes.store(0, Ordering::Relaxed);
        self.capacity.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kvorum_topology::{GroupId, ReplicaId};
    use openraft::{EntryPayload, LogId as RaftLogId};

    use super::*;
    use crate::types::{Batch, LeaderId};

    const KEY: LogKey = (GroupId(1), ReplicaId(1));

    fn entry(bytes: Bytes) -> Entry {
        let log_id = RaftLogId::new(LeaderId { term: 1, node_id: 1 }, 0);
        Entry { log_id, payload: EntryPayload::Normal(Batch(bytes)) }
    }

    #[tokio::test]
    async fn a_full_queue_makes_appends_wait_until_the_writer_has_caught_up() {
        let queue = Queue::new();
        let half = Bytes::from(vec![0; QUEUE_BYTES_MAX as usize / 2]);
        for _ in 0..2 {
            queue.capacity().await;
            queue.push_all(KEY, |push| push(Item::Entry(entry(half.clone())))).expect("open");
        }
        let mut waiting = std::pin::pin!(queue.capacity());
        assert!(futures_util::poll!(&mut waiting).is_pending());
        queue
            .push(KEY, Item::Record(Record::Truncate { from: 0, last: None }))
            .expect("a truncation does not wait for room");
        queue.written(entry_bytes(&entry(half)));
        assert!(futures_util::poll!(&mut waiting).is_ready());
    }

    #[test]
    fn a_lowered_limit_leaves_space_beside_one_large_entry() {
        let queue = Queue::new();
        queue.lower_limit(10_000);
        let is_full_after = |bytes| {
            queue.push_all(KEY, |push| push(Item::Entry(entry(vec![0; bytes].into())))).expect("open");
            queue.is_full()
        };
        assert_eq!([50_000, 6000, 6000].map(is_full_after), [false, false, true]);
    }

    #[tokio::test]
    async fn what_waits_when_the_log_ends_is_told_why_and_so_is_what_comes_later() {
        let queue = Queue::new();
        let (done, waiting) = oneshot::channel();
        queue.push(KEY, Item::Sync(Waiter::Done(done))).expect("open");
        let full = LogError::Full { action: "write", path: "wal".into() };
        queue.end(Lanes::default(), &Arc::new(full));
        let told = waiting.await.expect("told").expect_err("not written");
        assert_eq!(told.kind(), io::ErrorKind::StorageFull);
        assert!(matches!(*queue.push(KEY, Item::Record(Record::Remove)).expect_err("ended"), LogError::Full { .. }));
    }
}
