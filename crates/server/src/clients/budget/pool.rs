//! What the node's ledger leaves to its clients.
//!
//! § Clients' buffers leave room for the writes that would release them. Their *share* is half of what they could take
//! before the node is low on memory, and even a single client leaves a margin.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use kvorum_group::ReplyMemory;
use kvorum_runtime::ledger::{Balance, Ledger, POLL_INTERVAL, Part, Reservation, signed};
use tokio::time::Instant;

use crate::clients::budget::reads::ReadQueues;

/// The least share, and the margin, as a part of the working room.
const LEAST_PART: u64 = 8;
/// A larger share is not tight, however large the node is.
const TIGHT_BYTES_MAX: u64 = 128 << 20;
/// How long an asker waits for memory that may not come.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);
/// How long it waits for memory that only gaps and other grants take.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct MemoryPool {
    pub(super) ledger: Arc<Ledger>,
    pub replies: Arc<ReplyMemory>,
    pub(super) reads: ReadQueues,
    share_bytes: AtomicUsize,
    /// The requests under way in all lanes.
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

    /// Sets the share anew. The clients hold `held_bytes` now.
    pub(super) fn review(&self, held_bytes: usize) -> Balance {
        let balance = self.ledger.balance();
        // § Grants may exceed the memory in use, so without this bound a larger share would raise the next one.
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

    /// What a client may still take, beside the margin.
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

    /// Like [`Self::resize`], for a deletion. § It is how a full store is emptied, so it leaves no margin and may use a
    /// part of the reserve.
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

    /// False, and nothing changes, if the grant would take of the margin.
    pub(super) fn try_resize(&self, reservation: &mut Reservation, bytes: u64) -> bool {
        bytes <= reservation.bytes() + self.spare_bytes() as u64 && reservation.try_resize(bytes)
    }

    /// Waits until the grant has `bytes`. § False means that they can never fit, or that nothing is evicted for them.
    /// Cancel-safe.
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
            // § Half of a growing grant has arrived, and the rest is given up for now. The ledger takes a promise to be
            // in use, so that rest would hide as many gaps, which no pass would then close.
            reservation.record(reservation.settled_bytes().max(reservation.bytes() / 2));
            // What fits the working room only has to wait for other holders.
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
