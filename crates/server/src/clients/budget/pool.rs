//! The part of the node's free memory that its clients may use, according to the ledger.
//!
//! § Clients' buffers must leave memory free for the writes whose completion would release them. So their *share* is
//! half of what they could take before the node is low on memory. Even a single client leaves a *margin* free.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use kvorum_group::ReplyMemory;
use kvorum_runtime::ledger::{Balance, Ledger, POLL_INTERVAL, Part, Reservation, signed};
use tokio::time::Instant;

use crate::clients::budget::reads::ReadQueues;

/// The working memory divided by this is both the smallest share and the margin. Less would throttle the clients of a
/// full node, and more could not be covered by the node's reserve.
const LEAST_PART: u64 = 8;
/// Memory is *tight* if the share is below both the working memory and this size. The cap keeps a large node, whose
/// working memory is large too, from shrinking buffers while it has plenty free.
const TIGHT_BYTES_MAX: u64 = 128 << 20;
/// How long a caller waits for a reservation when nothing suggests that memory will be freed. A shorter wait refuses
/// requests before stalled clients are closed, and a longer one only delays the refusal.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);
/// The longest wait for a reservation. It applies while evictions or spilling free memory, and when only fragmentation
/// and other reservations take the memory. A shorter wait would refuse large writes that many evictions could still
/// fit.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);

// The first deadline is `PATIENCE` away, and is not capped by `WAIT_MAX`.
const _: () = assert!(PATIENCE.as_millis() <= WAIT_MAX.as_millis());

#[derive(Debug)]
pub(crate) struct MemoryPool {
    pub(super) ledger: Arc<Ledger>,
    pub replies: Arc<ReplyMemory>,
    pub(super) reads: ReadQueues,
    share_bytes: AtomicUsize,
    /// The bytes of the requests under way in all lanes.
    pub(super) placed_bytes: AtomicUsize,
    is_tight: AtomicBool,
    /// Whether a client has waited for the ledger since the last review.
    pub(super) is_awaited: AtomicBool,
}

/// What memory is for. A cache evicts only for a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    Write,
    /// A DEL or UNLINK that is copied only once.
    Delete,
    Other,
}

impl Default for MemoryPool {
    fn default() -> Self {
        Self::new(Arc::default())
    }
}

impl MemoryPool {
    pub(super) fn new(ledger: Arc<Ledger>) -> Self {
        let (reads, share_bytes, placed_bytes, is_tight, is_awaited) = Default::default();
        let replies = Arc::new(ReplyMemory::Refusable(ledger.clone()));
        let pool = Self { ledger, replies, reads, share_bytes, placed_bytes, is_tight, is_awaited };
        pool.review(0);
        pool
    }

    /// Recomputes the share. `held_bytes` is the memory that the clients hold now.
    pub(super) fn review(&self, held_bytes: usize) -> Balance {
        let balance = self.ledger.balance();
        // § Reservations may exceed the memory in use, so without this bound a larger share would raise the next one.
        let beside_data = signed(balance.capacity_bytes + balance.working_bytes) - signed(balance.data_bytes);
        let available_bytes = (balance.free_bytes + signed(held_bytes as u64)).min(beside_data);
        let spare_bytes = available_bytes - signed(balance.working_bytes / 2);
        let share_bytes = (spare_bytes / 2).max(0).unsigned_abs().max(self.least_bytes());
        self.share_bytes.store(share_bytes as usize, Relaxed);
        self.is_tight.store(share_bytes < balance.working_bytes.min(TIGHT_BYTES_MAX), Relaxed);
        balance
    }

    /// Hot path.
    pub fn share_bytes(&self) -> usize {
        self.share_bytes.load(Relaxed)
    }

    /// The node is so full that even the small buffers of many connections matter. Hot path.
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.is_tight.load(Relaxed)
    }

    pub(super) fn least_bytes(&self) -> u64 {
        self.ledger.working_bytes() / LEAST_PART
    }

    /// The bytes that a client may still reserve while leaving the margin free.
    pub fn spare_bytes(&self) -> usize {
        (self.ledger.balance().reservable_bytes() - signed(self.least_bytes())).max(0).unsigned_abs() as usize
    }

    /// Whether `bytes` more would take the node far into its reserve.
    pub fn is_endangered_by(&self, bytes: usize) -> bool {
        let balance = self.ledger.measure();
        signed(bytes as u64) > balance.critical_free_bytes().min(signed(balance.block_bytes))
    }

    pub fn new_reservation(&self) -> Reservation {
        Reservation::new(&self.ledger, Part::Clients)
    }

    /// Like [`Self::resize`], for a deletion. § Deletions are how a full store is emptied, so they may use the margin
    /// and a part of the node's reserve.
    pub(super) async fn resize_for_freeing(&self, reservation: &mut Reservation, bytes: u64, purpose: Use) -> bool {
        let give_up = Instant::now() + PATIENCE;
        while !reservation.try_resize_for_freeing(bytes) {
            if purpose == Use::Write && self.resize(reservation, bytes, purpose).await {
                break;
            } else if Instant::now() >= give_up {
                return reservation.try_resize_for_freeing(bytes);
            }
            self.is_awaited.store(true, Relaxed);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Resizes without waiting. False, and nothing changes, if the reservation would grow into the margin.
    pub(super) fn try_resize(&self, reservation: &mut Reservation, bytes: u64) -> bool {
        bytes <= reservation.bytes() + self.spare_bytes() as u64 && reservation.try_resize(bytes)
    }

    /// Waits until the reservation has `bytes`. § False means that the bytes can never fit, or that nothing is evicted
    /// for them. Cancel-safe.
    pub(super) async fn resize(&self, reservation: &mut Reservation, bytes: u64, purpose: Use) -> bool {
        let began = Instant::now();
        let (mut give_up, mut least_data_bytes) = (began + PATIENCE, u64::MAX);
        while !self.try_resize(reservation, bytes) {
            let (balance, now) = (self.ledger.balance(), Instant::now());
            let available_bytes = balance.capacity_bytes + balance.working_bytes - self.least_bytes();
            let fits_beside_data = balance.data_bytes + bytes <= available_bytes;
            // The write itself needs memory too, and a cache must not be emptied for a write that is then refused.
            let evicts =
                purpose == Use::Write && bytes + bytes / 2 <= balance.swept_free_bytes.unwrap_or(available_bytes);
            let spills = balance.cold_capacity_bytes > 0 && balance.data_bytes + bytes <= balance.capacity_bytes;
            let hot_bytes = balance.data_bytes.saturating_sub(balance.spilled.bytes);
            if hot_bytes < least_data_bytes || (evicts && fits_beside_data) {
                (give_up, least_data_bytes) = ((now + PATIENCE).min(began + WAIT_MAX), hot_bytes);
            }
            if now >= give_up || !(evicts || fits_beside_data) {
                reservation.evict_for(0);
                return false;
            }
            // § Half of a growing reservation is for request bytes that have arrived. The unused rest is released
            // during the wait. The ledger assumes that reserved memory is in use, so that rest would hide an equal
            // amount of fragmentation, which would then never be defragmented.
            reservation.record(reservation.settled_bytes().max(reservation.bytes() / 2));
            // A request within half of the working memory needs no eviction: it only has to wait for other holders.
            if (evicts || spills) && bytes > balance.working_bytes / 2 {
                reservation.evict_for(bytes);
            }
            self.ledger.note_awaited_for(now - began);
            self.is_awaited.store(true, Relaxed);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }
}
