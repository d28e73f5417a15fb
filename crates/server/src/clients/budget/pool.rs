//! The part of the node's free memory that its clients may use, according to the ledger.
//!
//! § Clients' buffers must leave memory free for the writes whose completion would release them. So their *share* is
//! half of what they could take before the node is low on memory. Even a single client leaves a *margin* free.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use kvorum_group::{MemoryAccounts, MemoryWait, Relief, ReplyMemory};
use kvorum_runtime::ledger::{Balance, CONNECTION_BYTES, Ledger, POLL_INTERVAL, Part, Reservation, signed};
use tokio::time::Instant;

use crate::clients::budget::reads::ReadQueues;

/// The working memory divided by this is both the smallest share and the margin. Less would throttle the clients of a
/// full node, and more could not be covered by the node's reserve.
const LEAST_PART: u64 = 8;
/// Memory is *tight* if the share is below both the working memory and this size. The cap keeps a large node, whose
/// working memory is large too, from shrinking buffers while it has plenty free.
const TIGHT_BYTES_MAX: u64 = 128 << 20;
/// Until a request's size is known, a cache evicts at most `1 / UNKNOWN_PART` of its keys for it, unless the request is
/// likely to fit.
const UNKNOWN_PART: u64 = 3;
/// The most that a connection reads or keeps without a reservation, if memory is ample and if it is tight.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 64 << 10;
const TIGHT_UNRESERVED_BYTES_MAX: usize = 16 << 10;
/// A connection's unreserved bytes can be in memory this often: twice in a buffer that has doubled, once as the
/// positions of short words, and once as ops.
const UNRESERVED_COPIES: usize = 4;
/// What a request that is being answered takes beside its bytes: its step in a batch, its op's header and its reply, in
/// lists that have doubled. The figure is measured with INCR.
const BYTES_PER_REQUEST: usize = 512;

#[derive(Debug)]
pub(crate) struct MemoryPool {
    pub(super) ledger: Arc<Ledger>,
    /// `None` if the pool belongs to no node, and nothing is evicted.
    accounts: Option<Arc<MemoryAccounts>>,
    pub replies: Arc<ReplyMemory>,
    pub(super) reads: ReadQueues,
    share_bytes: AtomicUsize,
    /// The bytes of the requests under way in all lanes.
    pub(super) placed_bytes: AtomicUsize,
    is_tight: AtomicBool,
    unreserved_bytes_max: AtomicUsize,
    request_count_max: AtomicUsize,
    /// Whether a client has waited for the ledger since the last review.
    pub(super) is_awaited: AtomicBool,
}

/// The most memory that a write will take at one time. A cache evicts only for a reservation that comes with this.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peak {
    /// By the part of the request that has arrived.
    pub least_bytes: u64,
    /// If the rest of the request is like that part.
    pub likely_bytes: u64,
    /// The memory that the request holds already, outside this reservation.
    pub held_bytes: u64,
}

impl Peak {
    pub fn known(bytes: usize) -> Self {
        Self { least_bytes: bytes as u64, likely_bytes: bytes as u64, held_bytes: 0 }
    }

    /// § Whether a cache evicts for a reservation of `bytes`, if evicting all keys would free `hoped_bytes`. It must
    /// not be emptied for a write that is then refused.
    fn is_worth_evicting_for(self, bytes: u64, hoped_bytes: u64) -> bool {
        self.least_bytes.max(bytes) <= hoped_bytes
            && (bytes <= hoped_bytes / UNKNOWN_PART || self.likely_bytes <= hoped_bytes)
    }
}

impl Default for MemoryPool {
    fn default() -> Self {
        Self::new(None)
    }
}

impl MemoryPool {
    pub(super) fn new(accounts: Option<Arc<MemoryAccounts>>) -> Self {
        let ledger = accounts.as_ref().map(|accounts| accounts.ledger.clone()).unwrap_or_default();
        let (reads, share_bytes, placed_bytes, is_tight, is_awaited) = Default::default();
        let replies = Arc::new(ReplyMemory::Refusable(ledger.clone()));
        let unreserved_bytes_max = AtomicUsize::default();
        let pool = Self {
            ledger,
            accounts,
            replies,
            reads,
            share_bytes,
            placed_bytes,
            is_tight,
            unreserved_bytes_max,
            request_count_max: AtomicUsize::default(),
            is_awaited,
        };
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
        self.divide_share();
        balance
    }

    /// Recomputes what each connection may take. Called at each review and for each new connection.
    pub fn divide_share(&self) {
        let own_bytes = self.share_bytes() / self.ledger.connection_count().max(1) as usize + CONNECTION_BYTES as usize;
        let bytes_max = if self.is_tight() { TIGHT_UNRESERVED_BYTES_MAX } else { UNRESERVED_BYTES_MAX };
        self.unreserved_bytes_max.store(bytes_max.min(own_bytes / UNRESERVED_COPIES), Relaxed);
        self.request_count_max.store(own_bytes / BYTES_PER_REQUEST, Relaxed);
    }

    /// How many requests a connection may answer at a time. § Short requests take far more memory than their bytes.
    /// Hot path.
    #[inline]
    pub fn request_count_max(&self) -> usize {
        self.request_count_max.load(Relaxed)
    }

    /// The size of a busy connection's reads, of the largest request that needs no reservation, and of the largest
    /// buffer that a connection keeps. § All connections may send at once, so together these bytes stay within the
    /// clients' share and what the ledger keeps free for each connection. Hot path.
    #[inline]
    pub fn unreserved_bytes_max(&self) -> usize {
        self.unreserved_bytes_max.load(Relaxed)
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
        (self.ledger.balance().free_bytes - signed(self.least_bytes())).max(0).unsigned_abs() as usize
    }

    /// Whether `bytes` more would take the node far into its reserve.
    pub fn is_endangered_by(&self, bytes: usize) -> bool {
        signed(bytes as u64) > self.ledger.measure().critical_free_bytes()
    }

    pub fn new_reservation(&self) -> Reservation {
        Reservation::new(&self.ledger, Part::Clients)
    }

    /// Resizes without waiting. False, and nothing changes, if the reservation would grow into the margin.
    pub(super) fn try_resize(&self, reservation: &mut Reservation, bytes: u64) -> bool {
        bytes <= reservation.bytes() + self.spare_bytes() as u64 && reservation.try_resize(bytes)
    }

    /// Whether `bytes` would be free beside the margin, if the other holders had released all that they have.
    pub(super) fn fits_beside_data(&self, bytes: u64, balance: &Balance) -> bool {
        balance.data_bytes + bytes + self.least_bytes() <= balance.capacity_bytes + balance.working_bytes
    }

    /// Waits until the reservation has `bytes`. False if they cannot fit, or if the request has run out of time.
    /// Cancel-safe.
    pub(super) async fn resize(
        &self,
        reservation: &mut Reservation,
        bytes: u64,
        peak: Option<Peak>,
        wait: &MemoryWait,
    ) -> bool {
        self.resize_by(|reservation| self.try_resize(reservation, bytes), reservation, bytes, peak, wait).await
    }

    /// Like [`Self::resize`], for a deletion. § Deletions are how a full store is emptied, so they may use the margin
    /// and a part of the node's reserve.
    pub(super) async fn resize_for_freeing(
        &self,
        reservation: &mut Reservation,
        bytes: u64,
        wait: &MemoryWait,
    ) -> bool {
        let peak = Some(Peak::known(bytes as usize));
        self.resize_by(|reservation| reservation.try_resize_for_freeing(bytes), reservation, bytes, peak, wait).await
    }

    async fn resize_by(
        &self,
        try_resize: impl Fn(&mut Reservation) -> bool,
        reservation: &mut Reservation,
        bytes: u64,
        peak: Option<Peak>,
        wait: &MemoryWait,
    ) -> bool {
        if try_resize(reservation) {
            return true;
        }
        let began = Instant::now();
        let wanted_bytes = bytes + peak.map_or(0, |peak| peak.held_bytes);
        let cache = self.accounts.as_ref().filter(|accounts| accounts.policy().is_some());
        let cache =
            cache.filter(|cache| peak.is_some_and(|peak| peak.is_worth_evicting_for(bytes, cache.hoped_bytes())));
        loop {
            let balance = self.ledger.balance();
            let spills = can_spill(&balance) && balance.data_bytes + bytes <= balance.capacity_bytes;
            let relief = if spills { Relief::Freeing } else { cache.map_or(Relief::None, |cache| cache.relief()) };
            if (cache.is_none() && !self.fits_beside_data(bytes, &balance)) || wait.is_over(relief) {
                reservation.evict_for(0);
                return false;
            }
            // § Half of a growing reservation is for request bytes that have arrived. The unused rest is released
            // during the wait. The ledger assumes that reserved memory is in use, so that rest would hide an equal
            // amount of fragmentation, which would then never be defragmented.
            reservation.record(reservation.settled_bytes().max(reservation.bytes() / 2));
            // A request within half of the working memory needs no eviction: it only has to wait for other holders.
            if (cache.is_some() || spills) && wanted_bytes > balance.working_bytes / 2 {
                reservation.evict_for(wanted_bytes);
            }
            self.ledger.note_awaited_for(began.elapsed());
            self.is_awaited.store(true, Relaxed);
            tokio::time::sleep(POLL_INTERVAL).await;
            wait.note_waited(began);
            if try_resize(reservation) {
                return true;
            }
        }
    }
}

/// Whether the sweep can free memory by spilling strings.
pub(super) fn can_spill(balance: &Balance) -> bool {
    balance.cold_capacity_bytes > 0 && balance.spilled.spillable_bytes > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cache_evicts_for_what_can_fit_and_beyond_a_third_only_for_what_is_likely_to() {
        for (case, bytes, least_bytes, likely_bytes, evicts) in [
            ("a known size that fits", 200, 300, 300, true),
            ("a known size that does not", 20, 301, 301, false),
            ("the start of a request that seems too large", 100, 150, 900, true),
            ("more of that request", 101, 152, 900, false),
        ] {
            let peak = Peak { least_bytes, likely_bytes, held_bytes: 0 };
            assert_eq!(peak.is_worth_evicting_for(bytes, 300), evicts, "{case}");
        }
    }
}
