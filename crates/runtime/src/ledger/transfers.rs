//! The memory of a transfer: a snapshot that is being sent, a backup, or a moving slot.
//!
//! A transfer keeps alive the records that writers replace and the entries that they log meanwhile, so on a full node
//! the writers end up waiting for the transfer. Two rules keep each wait short. A transfer withholds some free memory
//! at its start, and releases that memory to the writers as it advances. A transfer that does not advance is abandoned.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::ledger::balance::{Balance, signed};
use crate::ledger::books::STUCK_PART;
use crate::ledger::node::{ASKED_BYTES_MIN, Ledger};
use crate::ledger::reservation::{Part, Reservation};

/// A transfer of all the node's data withholds the working memory divided by this. A smaller transfer withholds
/// proportionally less. Withholding more slows the writers from the start, and withholding less leaves little to
/// release.
const WITHHELD_PART: u64 = 4;
/// Writers are about to stop when less than the working memory divided by this is free. This is half of the level at
/// which memory is low; a higher level would abandon transfers while writers still advance.
const SPENT_PART: u64 = 4;
/// A transfer may stall this many times longer while memory is low (`is_low`) but not yet spent (`is_spent`). Writers
/// are then only slowed, which costs less than repeating the transfer.
const LOW_FACTOR: u32 = 8;
/// How often a waiting transfer looks at the free memory. Stalls are counted in these steps, so the interval is well
/// below the shortest patience.
pub const STALL_POLL: Duration = Duration::from_millis(50);

// Memory is spent before writers count as stuck, so that a stalled transfer is abandoned before the capacity falls.
const _: () = assert!(SPENT_PART <= STUCK_PART);

/// How long a transfer may stand still while writers wait for its memory.
#[derive(Debug, Clone, Copy)]
pub enum Patience {
    /// For one chunk, piece or entry.
    Step,
    /// For work on a whole group, or an election.
    Phase,
}

#[derive(Debug)]
pub struct TransferReservation {
    ledger: Arc<Ledger>,
    kept: Reservation,
    withheld: Reservation,
    withheld_bytes_per_key: f64,
    left_key_count: u64,
}

/// A replica's wait for a value that a transfer holds, or its demand for that value. Dropping this withdraws it.
#[derive(Debug)]
pub struct ReleaseRequest<'a>(&'a AtomicU64);

impl Balance {
    pub fn is_spent(&self) -> bool {
        self.free_bytes < signed(self.working_bytes / SPENT_PART)
    }
}

impl Ledger {
    /// Whether writers are stopped for lack of memory, and not merely slowed.
    pub fn stops_writers(&self) -> bool {
        let balance = self.balance();
        self.is_release_awaited() || balance.free_bytes < signed(balance.wanted_bytes.max(ASKED_BYTES_MIN))
    }

    /// § Whether a transfer that has stood still for `stalled` must release its memory. A stall alone never ends a
    /// transfer on a node with enough free memory.
    pub fn abandons(&self, stalled: Duration, patience: Patience) -> bool {
        let stalled_max = match patience {
            Patience::Step => Duration::from_millis(750),
            Patience::Phase => Duration::from_secs(5),
        };
        let is_in_the_way = || {
            let balance = self.balance();
            self.is_release_awaited() || balance.is_spent() || (balance.is_low() && stalled >= stalled_max * LOW_FACTOR)
        };
        self.release_demand_count.load(Relaxed) > 0 || (stalled >= stalled_max && is_in_the_way())
    }

    /// Has stalled transfers abandoned while the result lives. A replica calls this when it waits for a transfer to
    /// release a value. § That wait stops the group's writes, even if the node has free memory for smaller values.
    pub fn await_release(&self) -> ReleaseRequest<'_> {
        ReleaseRequest::new(&self.release_wait_count)
    }

    /// Has all transfers abandoned while the result lives. A replica calls this when it has waited too long for a
    /// transfer to release a value, and has no free memory to copy the value.
    pub fn demand_release(&self) -> ReleaseRequest<'_> {
        ReleaseRequest::new(&self.release_demand_count)
    }

    /// Awaits one step of a transfer. `None` if the transfer is to be abandoned.
    pub async fn unless_stalled<T>(&self, patience: Patience, step: impl Future<Output = T>) -> Option<T> {
        // Time is counted in polls, so that a pause of this process does not count against the transfer's receiver.
        let mut step = pin!(step);
        let mut stalled = Duration::ZERO;
        while !self.abandons(stalled, patience) {
            if let Ok(result) = tokio::time::timeout(STALL_POLL, &mut step).await {
                return Some(result);
            }
            stalled += STALL_POLL;
        }
        None
    }

    fn is_release_awaited(&self) -> bool {
        self.release_wait_count.load(Relaxed) > 0
    }
}

impl TransferReservation {
    /// Reserves memory for a transfer that visits `key_count` keys of a group whose size is `data_bytes`.
    pub fn new(ledger: &Arc<Ledger>, key_count: u64, data_bytes: u64) -> Self {
        let balance = ledger.balance();
        let available_bytes = balance.working_bytes.min(balance.free_bytes.try_into().unwrap_or(0));
        let share = data_bytes as f64 / balance.capacity_bytes.max(data_bytes).max(1) as f64;
        let [mut kept, mut withheld] = [(); 2].map(|()| Reservation::new(ledger, Part::Transfers));
        // If no memory is free, there is nothing to withhold, so a refusal is ignored.
        withheld.try_resize(((available_bytes / WITHHELD_PART) as f64 * share) as u64);
        kept.record(ASKED_BYTES_MIN);
        let withheld_bytes_per_key = withheld.bytes() as f64 / key_count.max(1) as f64;
        Self { ledger: ledger.clone(), kept, withheld, withheld_bytes_per_key, left_key_count: key_count }
    }

    /// Another `key_count` keys are done, and the transfer now keeps `kept_bytes` of replaced records alive.
    pub fn advance(&mut self, key_count: usize, kept_bytes: u64) {
        self.left_key_count = self.left_key_count.saturating_sub(key_count as u64);
        let withheld_bytes = (self.left_key_count as f64 * self.withheld_bytes_per_key) as u64;
        self.withheld.try_resize(withheld_bytes - withheld_bytes % ASKED_BYTES_MIN);
        self.kept.record((kept_bytes + 1).next_multiple_of(ASKED_BYTES_MIN));
    }
}

impl<'a> ReleaseRequest<'a> {
    fn new(count: &'a AtomicU64) -> Self {
        count.fetch_add(1, Relaxed);
        Self(count)
    }
}

impl Drop for ReleaseRequest<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Drop for TransferReservation {
    fn drop(&mut self) {
        self.ledger.note_passing_use();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    fn full() -> Arc<Ledger> {
        let ledger = Arc::new(Ledger::new(256 * MB, None));
        ledger.note_size(ledger.balance().capacity_bytes, 0);
        ledger
    }

    fn take_all_memory(ledger: &Arc<Ledger>) -> Reservation {
        let mut log = Reservation::new(ledger, Part::Log);
        log.record(ledger.balance().free_bytes.unsigned_abs());
        log
    }

    #[test]
    fn writers_that_have_used_up_the_free_memory_get_more_as_the_transfer_advances() {
        let ledger = full();
        let mut transfer = TransferReservation::new(&ledger, 1024, ledger.balance().data_bytes);
        let _log = take_all_memory(&ledger);
        for free_bytes in [5 * MB, 10 * MB] {
            transfer.advance(512, 0);
            assert_eq!(ledger.balance().free_bytes, signed(free_bytes));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_transfer_is_abandoned_only_for_lack_of_memory() {
        let ledger = full();
        let step_of = |ms| ledger.unless_stalled(Patience::Step, tokio::time::sleep(Duration::from_millis(ms)));
        assert!(step_of(60_000).await.is_some());
        let demand = ledger.demand_release();
        assert!(step_of(1).await.is_none());
        drop(demand);
        let wait = ledger.await_release();
        assert!(ledger.stops_writers() && step_of(500).await.is_some() && step_of(1000).await.is_none());
        drop(wait);
        assert!(!ledger.stops_writers() && step_of(1000).await.is_some());
        let _log = take_all_memory(&ledger);
        assert!(step_of(500).await.is_some() && step_of(1000).await.is_none());
    }
}
