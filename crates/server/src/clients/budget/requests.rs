//! Reservations for large requests and for queued transactions.
//!
//! A request is in memory twice until it is answered: in its connection's buffer, and as an op or a forwarded call. So
//! a connection reserves both copies before it reads the request, which meanwhile waits in the socket. Requests wait in
//! separate queues (*lanes*), so that neither a request which awaits evictions nor many stalled clients hold up the
//! other requests.
//!
//! An open transaction reserves only one copy of its queued commands. The second is reserved at EXEC, when the
//! transaction's size is known, so that a cache evicts little for a transaction that turns out to be too large.
//!
//! § A request that has begun to arrive never waits in a lane again, or unfinished requests would wait for each other.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kvorum_runtime::ledger::Reservation;

use crate::clients::budget::account::Account;
use crate::clients::budget::lane::{Ending, Lane, window_bytes};
use crate::clients::budget::pool::Peak;

/// Smaller requests do not count towards `maxmemory-clients`. A lower threshold sends ordinary requests through the
/// lanes, and a higher one leaves more memory uncounted on each connection.
pub const LARGE_REQUEST_BYTES_MIN: usize = 128 << 10;
/// A request is in memory twice: in the read buffer, and as an op or a forwarded call.
const COPIES: usize = 2;
/// What a word's position takes in lists that have doubled. § For short words that is more than their bytes, so a lane
/// counts it.
const WORD_BYTES: usize = 16;
/// How often a waiting request checks whether all its bytes have arrived in the socket. A shorter interval costs more
/// checks, and a longer one keeps a complete request behind stalled clients.
const ARRIVAL_POLL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub struct LargeRequests {
    /// For connections that have not yet completed a request that went through a lane.
    first: Lanes,
    /// For connections that have completed such a request.
    later: Lanes,
    /// § Forwarded calls have their own lanes. Otherwise two nodes whose lanes were full of requests for each other
    /// would wait for ever.
    forwarded: Lanes,
    /// An alternative lane for a small request that has fully arrived in its socket, and so cannot stall.
    arrived: Lane,
}

#[derive(Debug, Default)]
struct Lanes {
    small: Lane,
    large: Lane,
}

/// The memory that a connection needs before it reads more of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Need {
    /// The bytes of the request through the last argument whose length has been announced.
    pub announced_bytes: usize,
    /// The estimated size of the whole request.
    pub expected_bytes: usize,
    pub word_count: usize,
    pub queued_bytes: usize,
    pub purpose: Use,
}

/// What memory is for. A cache evicts only for a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    Write,
    /// A DEL or UNLINK that is copied only once.
    Delete,
    Other,
}

/// One connection's reservation for its request and its queued transaction.
#[derive(Debug)]
pub(crate) struct RequestReservation<'a> {
    requests: &'a LargeRequests,
    account: &'a Account,
    reservation: Reservation,
    /// The lane of the request under way, and its bytes there.
    place: Option<(&'a Lane, usize)>,
    has_completed: bool,
    /// The part of the reservation that is for a queued transaction.
    queued_bytes: usize,
    /// This reservation's part of `Budget::covered_bytes`.
    covered_bytes: usize,
}

impl<'a> RequestReservation<'a> {
    pub fn new(requests: &'a LargeRequests, account: &'a Account) -> Self {
        Self {
            requests,
            account,
            reservation: account.budget().pool.new_reservation(),
            place: None,
            has_completed: false,
            queued_bytes: 0,
            covered_bytes: 0,
        }
    }

    #[inline]
    pub fn is_held(&self) -> bool {
        self.reservation.bytes() > 0 || self.place.is_some()
    }

    pub fn covers(&self, announced_bytes: usize, queued_bytes: usize) -> bool {
        bytes_to_reserve(announced_bytes, queued_bytes) as u64 <= self.reservation.bytes()
    }

    /// Waits for a place in a lane, and then for the reservation. False if the node has no memory for the request. § A
    /// small request only waits, and is never refused. `peak` is called only for a write that has to wait. Cancel-safe.
    pub async fn ask(
        &mut self,
        need: Need,
        peak: &(dyn Fn() -> Peak + Sync),
        has_arrived: &(dyn Fn() -> bool + Sync),
    ) -> bool {
        let bytes = bytes_to_reserve(need.announced_bytes, need.queued_bytes);
        let pool = &self.account.budget().pool;
        let wait = &self.account.memory_wait;
        self.queued_bytes = need.queued_bytes;
        let small_bytes_max = (pool.least_bytes() as usize).min(window_bytes(pool)) / 2;
        if self.place.is_none() && need.expected_bytes > 0 {
            let bytes = COPIES * need.expected_bytes + WORD_BYTES * need.word_count;
            let LargeRequests { first, later, forwarded, arrived } = self.requests;
            let own = if self.has_completed { later } else { first };
            let Lanes { small, large } = if self.account.is_remote { forwarded } else { own };
            let is_small = bytes <= small_bytes_max;
            let is_local = !self.account.is_remote;
            let once_arrived = async {
                loop {
                    tokio::time::sleep(ARRIVAL_POLL).await;
                    if has_arrived() {
                        break arrived.enter(bytes, pool).await;
                    }
                }
            };
            let usual = if is_small { small } else { large };
            let lane = tokio::select! {
                biased;
                lane = usual.enter(bytes, pool) => lane,
                lane = once_arrived, if is_small && is_local => lane,
            };
            self.place = Some((lane, bytes));
        }
        // A small request gets its memory even if none is free. Its lane keeps such requests within the clients' share,
        // and the node's reserve can cover the smallest share.
        if bytes <= small_bytes_max && self.place.is_some_and(|(_, placed)| bytes <= placed) {
            if !self.reservation.try_resize(bytes as u64) {
                self.reservation.record(bytes as u64);
            }
        } else if need.purpose == Use::Delete {
            // All keys of this delete but one are already buffered. Record them as in use, or they would count twice.
            self.reservation.record(need.announced_bytes as u64);
            if !pool.resize_for_freeing(&mut self.reservation, bytes as u64, wait).await {
                return false;
            }
        } else if !pool.try_resize(&mut self.reservation, bytes as u64) {
            let peak = (need.purpose == Use::Write).then(peak);
            if !pool.resize(&mut self.reservation, bytes as u64, peak, wait).await {
                return false;
            }
        }
        self.reservation.await_log(need.purpose == Use::Write);
        self.publish();
        true
    }

    /// Marks the reservation as in use. Called when the request has arrived and is about to be copied.
    pub fn settle(&mut self) {
        self.reservation.settle();
    }

    /// Leaves the lane and shrinks the reservation, once the request is answered or refused. An open transaction keeps
    /// a reservation for its `queued_bytes`.
    pub fn finish(&mut self, queued_bytes: usize) {
        if let Some((lane, bytes)) = self.place.take() {
            lane.leave(bytes, Ending::Answered, &self.account.budget().pool);
            self.has_completed = true;
        }
        if queued_bytes == 0 {
            self.reservation.evict_for(0);
        }
        self.reservation.await_log(false);
        self.queued_bytes = queued_bytes;
        self.reservation.record(queued_bytes as u64);
        // If this fails, the connection asks again before its next read.
        self.reservation.try_resize(bytes_to_reserve(0, queued_bytes) as u64);
        self.publish();
    }

    fn publish(&mut self) {
        let account = self.account;
        let bytes = self.reservation.bytes() as usize;
        account.placed_bytes.store(self.place.map_or(0, |(_, bytes)| bytes), Relaxed);
        let before = account.reserved_bytes.swap(bytes, Relaxed);
        account.budget().reserved_bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
        let covered_bytes = (bytes + self.queued_bytes.min(bytes)) / COPIES;
        let before = std::mem::replace(&mut self.covered_bytes, covered_bytes);
        account.budget().covered_bytes.fetch_add(covered_bytes.wrapping_sub(before), Relaxed);
    }
}

/// § A transaction's reservation is ahead of its size by the commands that the next read may bring. Those are queued
/// without asking.
fn bytes_to_reserve(announced_bytes: usize, queued_bytes: usize) -> usize {
    COPIES * announced_bytes + queued_bytes + queued_bytes.min(LARGE_REQUEST_BYTES_MIN)
}

impl Drop for RequestReservation<'_> {
    fn drop(&mut self) {
        if let Some((lane, bytes)) = self.place.take() {
            lane.leave(bytes, Ending::Abandoned, &self.account.budget().pool);
        }
        self.finish(0);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::Instant;

    use super::*;
    use crate::clients::budget::lane::{STALL_MAX, WINDOW_BYTES_MAX};

    async fn granted<'a>(requests: &'a LargeRequests, account: &'a Account, bytes: usize) -> RequestReservation<'a> {
        let mut reservation = RequestReservation::new(requests, account);
        let need =
            Need { announced_bytes: bytes, expected_bytes: bytes, word_count: 0, queued_bytes: 0, purpose: Use::Write };
        assert!(reservation.ask(need, &|| Peak::known(bytes), &|| false).await);
        reservation
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_requests_hold_up_large_ones_for_a_bounded_time_and_small_ones_not_at_all() {
        let requests = LargeRequests::default();
        let account = Account::default();
        let began = Instant::now();
        let _stalled = join_all((0..10).map(|_| granted(&requests, &account, WINDOW_BYTES_MAX))).await;
        granted(&requests, &account, LARGE_REQUEST_BYTES_MIN).await;
        assert_eq!(began.elapsed(), STALL_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_request_goes_first_only_behind_an_abandoned_one() {
        let requests = LargeRequests::default();
        let account = Account::default();
        let order = parking_lot::Mutex::new(Vec::new());
        let send = async |number: usize| {
            let mut reservation = granted(&requests, &account, WINDOW_BYTES_MAX).await;
            order.lock().push(number);
            tokio::time::sleep(STALL_MAX / 2).await;
            if number != 1 {
                reservation.finish(0);
            }
        };
        join_all((0..5).map(&send)).await;
        assert_eq!(*order.lock(), [0, 1, 4, 2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_smaller_request_amid_stalled_ones_waits_for_only_two_of_them() {
        let requests = LargeRequests::default();
        let account = Account::default();
        let order = parking_lot::Mutex::new(Vec::new());
        let send = async |number: usize| {
            let _reservation = granted(&requests, &account, WINDOW_BYTES_MAX / if number == 4 { 2 } else { 1 }).await;
            order.lock().push(number);
            tokio::time::sleep(STALL_MAX / 2).await;
        };
        join_all((0..10).map(&send)).await;
        assert_eq!(order.lock()[..3], [0, 9, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_keep_their_turns_while_others_finish() {
        let requests = LargeRequests::default();
        let account = Account::default();
        let began = Instant::now();
        let send = async || {
            let _reservation = granted(&requests, &account, WINDOW_BYTES_MAX).await;
            tokio::time::sleep(STALL_MAX / 2).await;
        };
        join_all((0..20).map(|_| send())).await;
        assert_eq!(began.elapsed(), STALL_MAX * 10);
    }
}
