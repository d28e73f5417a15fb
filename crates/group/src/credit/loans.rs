//! The memory that a follower keeps free for its leaders' large writes.

use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::ledger::{Ledger, Part, Reservation, signed};
use kvorum_topology::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// A loan ends when its leader has not repeated the request for this long. A shorter time would end loans over a few
/// late reports, and a longer one would keep memory reserved for a dead leader.
const AGE_MAX: Duration = Duration::from_secs(3);

/// What the leader of one group asks of its followers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Application {
    pub applied_index: u64,
    /// Identifies the loan, so that a follower can tell a repeated request from a new one.
    pub(super) number: u64,
    /// The size of the loan; 0 if the leader needs none.
    pub(super) bytes: u64,
    /// The free memory that a waiting write needs.
    pub(super) wanted_bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Loans {
    lent: Vec<Lent>,
    /// Makes a cache evict for this node's own requests while some loan is wanted; see [`Self::end_due`].
    beside: Option<Reservation>,
}

#[derive(Debug)]
struct Lent {
    borrower: (NodeId, GroupId),
    number: u64,
    reservation: Reservation,
    /// The free memory that the leader's waiting write needs.
    wanted_bytes: u64,
    named: Instant,
    /// The leader's applied index when it ended the loan. § The leader applies a write before its followers do, so the
    /// loan lasts until this replica has applied as far.
    ends_at_index: Option<u64>,
}

impl Loans {
    /// Reserves or renews the loan that `application` asks for, and marks the borrower's earlier loans as ending.
    /// Returns whether the loan is granted.
    pub fn hear(&mut self, borrower: (NodeId, GroupId), application: Application, ledger: &Arc<Ledger>) -> bool {
        let Application { applied_index, number, bytes, wanted_bytes } = application;
        for earlier in self.lent.iter_mut().filter(|lent| lent.borrower == borrower && lent.number != number) {
            earlier.ends_at_index.get_or_insert(applied_index);
            earlier.reservation.evict_for(0);
            earlier.wanted_bytes = 0;
        }
        let known = self.lent.extract_if(.., |lent| (lent.borrower, lent.number) == (borrower, number)).next();
        debug_assert!(self.lent.iter().all(|lent| (lent.borrower, lent.number) != (borrower, number)), "lent twice");
        let mut reservation = known.map_or_else(|| Reservation::new(ledger, Part::Writes), |lent| lent.reservation);
        reservation.evict_for(wanted_bytes);
        let is_granted = reservation.try_resize(bytes);
        if bytes > 0 || wanted_bytes > 0 {
            self.lent.push(Lent {
                borrower,
                number,
                reservation,
                wanted_bytes,
                named: Instant::now(),
                ends_at_index: None,
            });
        }
        is_granted
    }

    /// Ends the loans that are over, and has a cache evict enough for those that lack memory.
    ///
    /// § This node's clients may have sent the very writes that wait, and their requests keep their memory until those
    /// are logged. So a loan that lacks memory needs it beside those requests, or both would wait for their deadlines.
    pub fn end_due(&mut self, applied_index: &dyn Fn(GroupId) -> u64, ledger: &Arc<Ledger>) {
        self.lent.retain(|Lent { borrower: (_, group), named, ends_at_index, .. }| {
            named.elapsed() < AGE_MAX && ends_at_index.is_none_or(|index| applied_index(*group) < index)
        });
        let Some(wanted_bytes @ 1..) = self.lent.iter().map(|lent| lent.wanted_bytes).max() else {
            self.beside = None;
            return;
        };
        let balance = ledger.balance();
        if self.beside.is_some() || signed(wanted_bytes) > balance.free_bytes {
            let beside = self.beside.get_or_insert_with(|| Reservation::new(ledger, Part::Writes));
            beside.evict_for(balance.unevicted_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn memory_is_lent_to_one_leader_until_its_write_is_applied_here_or_the_leader_is_gone() {
        let ledger = Arc::new(Ledger::new(1 << 30, None));
        let mut loans = Loans::default();
        let [first, second] = [1, 2].map(|number| (NodeId([number; 20]), GroupId(number.into())));
        let large = Application { number: 1, bytes: 600 << 20, ..Application::default() };
        assert!(loans.hear(first, large, &ledger) && loans.hear(first, large, &ledger));
        loans.hear(first, Application { applied_index: 8, ..Application::default() }, &ledger);
        for (applied_index, is_free) in [(7, false), (8, true)] {
            loans.end_due(&|_| applied_index, &ledger);
            assert_eq!(loans.hear(second, large, &ledger), is_free);
        }
        tokio::time::advance(AGE_MAX).await;
        loans.end_due(&|_| 0, &ledger);
        assert!(loans.hear(first, large, &ledger));
    }
}
