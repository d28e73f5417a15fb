//! A queue of requests that wait for their reservations, and the bytes of the requests under way. `requests.rs` picks
//! the lane.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kvorum_runtime::ledger::POLL_INTERVAL;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::clients::budget::pool::MemoryPool;

/// The upper bound of a lane's *window*: the bytes of its requests that may be under way at once. This is enough to
/// keep the entries of several groups in flight. Further requests would only wait in memory.
pub(super) const WINDOW_BYTES_MAX: usize = 24 << 20;
/// On a small node, the window is the working memory divided by this. A larger window would leave too little memory for
/// writing the requests.
const WINDOW_PART: u64 = 3;
/// A lane may use the working memory divided by this, whatever the other lanes hold. All lanes may do so at once,
/// beyond the clients' share, so the fraction is small.
const ASSURED_PART: u64 = 32;
/// § If no request of a lane finishes for this long, the requests under way no longer count towards the window. Clients
/// that send slowly, or whose group has no quorum, must not stop others while there is memory. A much shorter time
/// would open the window whenever a commit is slow.
pub(super) const STALL_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Lane(Mutex<Load>);

#[derive(Debug, Default)]
struct Load {
    bytes: usize,
    stalled_bytes: usize,
    finished: Option<Instant>,
    /// The waiting requests in order of arrival, each with its bytes.
    waiting: VecDeque<(Arc<Notify>, usize)>,
    /// § True if the last request to leave was abandoned, as the requests of stalled clients are. The newest and the
    /// smallest request then go first alternately. Otherwise they would wait while each of many stalled clients is
    /// admitted and then closed.
    is_jammed: bool,
    prefers_smallest: bool,
}

/// A place in the queue.
struct Waiter<'a>(&'a Lane, Arc<Notify>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Answered,
    Abandoned,
}

impl Lane {
    /// Waits until the request may be read. A request of any size can enter an empty lane. Cancel-safe.
    pub async fn enter(&self, bytes: usize, pool: &MemoryPool) -> &Self {
        let began = Instant::now();
        let waiter = Waiter(self, Arc::default());
        self.0.lock().waiting.push_back((waiter.1.clone(), bytes));
        loop {
            if !self.0.lock().head().is_some_and(|head| Arc::ptr_eq(head, &waiter.1)) {
                waiter.1.notified().await;
            } else if self.0.lock().try_enter(bytes, began, pool) {
                return self;
            } else {
                let _ = tokio::time::timeout(POLL_INTERVAL, waiter.1.notified()).await;
            }
        }
    }

    pub fn leave(&self, bytes: usize, ending: Ending, pool: &MemoryPool) {
        pool.placed_bytes.fetch_sub(bytes, Relaxed);
        let mut load = self.0.lock();
        load.bytes -= bytes;
        load.stalled_bytes = load.stalled_bytes.min(load.bytes);
        load.finished = Some(Instant::now());
        load.is_jammed = ending == Ending::Abandoned;
        load.wake_head();
    }
}

impl Load {
    fn head(&self) -> Option<&Arc<Notify>> {
        let head = match (self.is_jammed, self.prefers_smallest) {
            (false, _) => self.waiting.front(),
            (true, false) => self.waiting.back(),
            (true, true) => self.waiting.iter().rev().min_by_key(|(_, bytes)| *bytes),
        };
        head.map(|(waiter, _)| waiter)
    }

    fn wake_head(&self) {
        self.head().into_iter().for_each(|head| head.notify_one());
    }

    fn try_enter(&mut self, bytes: usize, began: Instant, pool: &MemoryPool) -> bool {
        // § All lanes together stay within the clients' share. Otherwise their requests would take the memory that is
        // needed to write them.
        let is_assured = self.bytes == 0 || (self.bytes + bytes) as u64 <= pool.ledger.working_bytes() / ASSURED_PART;
        if !is_assured && pool.placed_bytes.load(Relaxed) + bytes > pool.share_bytes() {
            pool.is_awaited.store(true, Relaxed);
            return false;
        }
        if self.finished.map_or(began, |finished| finished.max(began)).elapsed() >= STALL_MAX {
            self.stalled_bytes = self.bytes;
        }
        let active_bytes = self.bytes - self.stalled_bytes;
        let fits = active_bytes == 0 || active_bytes + bytes <= window_bytes(pool);
        if fits {
            self.bytes += bytes;
            self.prefers_smallest = self.is_jammed && !self.prefers_smallest;
            pool.placed_bytes.fetch_add(bytes, Relaxed);
        }
        fits
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut load = self.0.0.lock();
        let at = load.waiting.iter().position(|(other, _)| Arc::ptr_eq(other, &self.1));
        load.waiting.remove(at.expect("`enter` has queued it"));
        load.wake_head();
    }
}

pub(super) fn window_bytes(pool: &MemoryPool) -> usize {
    WINDOW_BYTES_MAX.min((pool.ledger.working_bytes() / WINDOW_PART) as usize)
}
