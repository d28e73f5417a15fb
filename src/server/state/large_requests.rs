//! A node-wide limit on the large requests that are being read or run at the same time.
//!
//! A request is in memory twice until it is answered: in its connection's buffer and as an op. Hundreds of clients that
//! each send a megabyte would take far more than the log can write at once. So a connection reserves a large request's
//! bytes before it reads them, and meanwhile they wait in the socket.
//!
//! § A reservation lapses after `HOLD_MAX`, and a request goes ahead without one when none has finished for
//! `STALL_MAX`: clients that send slowly, or whose group has no quorum, must not stop the large requests of others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Smaller requests need no reservation.
pub const LARGE_BYTES_MIN: usize = 128 << 10;
/// Enough to keep the entries of several groups in flight. A larger request waits until it is alone.
const RESERVED_BYTES_MAX: u32 = 12 << 20;
const HOLD_MAX: Duration = Duration::from_millis(500);
const STALL_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct LargeRequests {
    free: Arc<Semaphore>,
    /// By number, so the oldest comes first.
    held: Mutex<BTreeMap<u64, (Instant, OwnedSemaphorePermit)>>,
    numbers: AtomicU64,
    last_finished: Mutex<Instant>,
}

/// Ends when it is dropped.
#[derive(Debug)]
pub struct Reservation<'a> {
    requests: &'a LargeRequests,
    number: u64,
}

impl Default for LargeRequests {
    fn default() -> Self {
        let free = Arc::new(Semaphore::new(RESERVED_BYTES_MAX as usize));
        Self { free, held: Mutex::default(), numbers: AtomicU64::new(0), last_finished: Mutex::new(Instant::now()) }
    }
}

impl LargeRequests {
    /// Waits for room, in the order of arrival. Cancel-safe.
    pub async fn reserve(&self, bytes: usize) -> Reservation<'_> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(RESERVED_BYTES_MAX);
        let mut room = std::pin::pin!(self.free.clone().acquire_many_owned(bytes));
        let began = Instant::now();
        let give_up = || began.max(*self.last_finished.lock()) + STALL_MAX;
        let permit = loop {
            let deadline = self.end_lapsed().min(give_up());
            match tokio::time::timeout_at(deadline, &mut room).await {
                Ok(permit) => break Some(permit.expect("the semaphore is never closed")),
                Err(_) if Instant::now() >= give_up() => break None,
                Err(_) => (),
            }
        };
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        self.held.lock().extend(permit.map(|permit| (number, (Instant::now() + HOLD_MAX, permit))));
        Reservation { requests: self, number }
    }

    /// Returns when the next reservation lapses.
    fn end_lapsed(&self) -> Instant {
        let (mut held, now) = (self.held.lock(), Instant::now());
        while let Some(oldest) = held.first_entry() {
            if oldest.get().0 > now {
                return oldest.get().0;
            }
            drop(oldest.remove());
        }
        now + HOLD_MAX
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.requests.held.lock().remove(&self.number);
        *self.requests.last_finished.lock() = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::poll;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_until_another_is_answered_or_its_reservation_lapses() {
        let (requests, began) = (LargeRequests::default(), Instant::now());
        let first = requests.reserve(usize::MAX).await;
        let mut second = Box::pin(requests.reserve(RESERVED_BYTES_MAX as usize));
        assert!(poll!(&mut second).is_pending());
        drop(first);
        let _stalled = second.await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let _third = requests.reserve(LARGE_BYTES_MIN).await;
        assert_eq!(began.elapsed(), HOLD_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn many_stalled_requests_hold_up_another_for_a_bounded_time() {
        let (requests, began) = (LargeRequests::default(), Instant::now());
        let _stalled = futures_util::future::join_all((0..10).map(|_| requests.reserve(usize::MAX))).await;
        assert_eq!(began.elapsed(), STALL_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_keep_their_turns_while_others_finish() {
        let (requests, began) = (LargeRequests::default(), Instant::now());
        let send = async || {
            let _reservation = requests.reserve(usize::MAX).await;
            tokio::time::sleep(HOLD_MAX / 2).await;
        };
        futures_util::future::join_all((0..20).map(|_| send())).await;
        assert_eq!(began.elapsed(), HOLD_MAX * 10);
    }
}
