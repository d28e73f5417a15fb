//! Holding deliveries back while the mailboxes fill the clients' share of the memory. Hot path.
//!
//! A burst fills the mailboxes of subscribers that never read faster than `eviction.rs` can tell those from subscribers
//! that do. The node would run low on memory, and then drop its peers' records or close any subscriber that is a little
//! behind. § So deliveries wait until the stalled clients have been closed, or the others have read.
//!
//! Slow readers must not delay all other subscribers for long. So the reviews allow a hold for only a part of the time.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kvorum_runtime::ledger::POLL_INTERVAL;

use crate::clients::budget::account::{Budget, CROWDED_INTERVAL};

/// The longest hold. It leaves time to find and close the stalled clients, and ends before a peer gives up this node.
const HOLD_MAX: Duration = Duration::from_millis(1500);
/// A review that finds deliveries held is paid off by so many reviews that do not.
const REVIEWS_PER_HELD_REVIEW: u32 = 4;
const DEBT_MAX: u32 = (HOLD_MAX.as_millis() / CROWDED_INTERVAL.as_millis()) as u32 * REVIEWS_PER_HELD_REVIEW;
/// A hold would not help unless the mailboxes have at least the clients' share divided by this.
const MAILBOX_PART: usize = 4;
/// The most bytes of pushes that all connections together copy for their sockets at a time.
const COPIED_BYTES_MAX: usize = 8 << 20;
/// The bounds of one connection's copy. A smaller one costs more system calls, and a larger one saves none.
const PART_BYTES_MIN: usize = 8 << 10;
const PART_BYTES_MAX: usize = 256 << 10;

/// What the tasks that deliver share with the reviews.
#[derive(Debug, Default)]
pub(super) struct PushHold {
    is_allowed: AtomicBool,
    /// A delivery has waited since the last review.
    has_waited: AtomicBool,
}

/// The reviews' account of the time for which deliveries were held.
#[derive(Debug, Default)]
pub(super) struct HoldDebt(u32);

impl Budget {
    /// Whether further messages and notifications should wait before they are delivered.
    #[inline]
    pub(crate) fn holds_pushes(&self) -> bool {
        let share_bytes = self.pool.share_bytes();
        self.push_pages.bytes() > share_bytes / MAILBOX_PART
            && self.bytes() > share_bytes
            && self.push_hold.is_allowed.load(Relaxed)
    }

    /// The most memory that one task's deliveries may take before it looks at [`Self::holds_pushes`].
    #[inline]
    pub(crate) fn burst_bytes_max(&self) -> usize {
        self.pool.share_bytes() / MAILBOX_PART
    }

    /// How many bytes of pushes a connection copies for its socket at a time. § The copy stays if the socket is full,
    /// and that may happen to all clients with pushes at once. Their turns also delay the worker's other tasks.
    #[inline]
    pub(crate) fn push_part_bytes(&self) -> usize {
        let client_count = self.push_pages.waiting_count.load(Relaxed).max(1);
        (self.burst_bytes_max().min(COPIED_BYTES_MAX) / client_count).clamp(PART_BYTES_MIN, PART_BYTES_MAX)
    }

    /// Waits while [`Self::holds_pushes`]. The wait has a bound of its own, since a stopping node has no reviews.
    /// Cancel-safe.
    pub(crate) async fn wait_to_push(&self) {
        let mut waited = Duration::ZERO;
        while self.holds_pushes() && waited < HOLD_MAX {
            self.push_hold.has_waited.store(true, Relaxed);
            self.pool.is_awaited.store(true, Relaxed);
            tokio::time::sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
        }
    }
}

impl HoldDebt {
    pub fn review(&mut self, hold: &PushHold) {
        let has_waited = hold.has_waited.swap(false, Relaxed);
        self.0 = if has_waited { self.0 + REVIEWS_PER_HELD_REVIEW } else { self.0.saturating_sub(1) };
        hold.is_allowed.store(self.0 < DEBT_MAX, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_that_stay_slow_hold_deliveries_for_a_fifth_of_the_time() {
        let hold = PushHold::default();
        let mut debt = HoldDebt::default();
        let mut review = || {
            debt.review(&hold);
            let is_allowed = hold.is_allowed.load(Relaxed);
            hold.has_waited.store(is_allowed, Relaxed);
            is_allowed
        };
        assert_eq!((0..1000).take_while(|_| review()).count(), 75);
        assert_eq!((0..1000).filter(|_| review()).count(), 200);
    }
}
