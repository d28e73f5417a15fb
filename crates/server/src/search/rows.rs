//! Bounds the memory of the rows that a node's searches hold between the groups' answers and their replies.
//!
//! A query's size is unknown until it runs. So it first runs with a small memory allowance, and a group that needs more
//! says how much. The query then waits for a larger allowance, and runs again. § A query holds no allowance while it
//! waits, so queries cannot deadlock.

use std::sync::Arc;
use std::time::Duration;

use kvorum_command::WireError;
use kvorum_runtime::ledger::{Ledger, POLL_INTERVAL, Part, Reservation};
use kvorum_search::SearchError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// How long a query waits for free memory before it fails. A shorter wait fails queries before a defragmentation pass
/// can help, and a longer one holds up the queries behind it.
pub(crate) const MEMORY_WAIT_MAX: Duration = Duration::from_secs(2);
/// Rows are in memory three times: in the groups' answers, in decoded form, and in the reply.
const COPIES: usize = 3;
/// On a small node, the allowances of all queries together are at most the working memory divided by this. With their
/// `COPIES`, the rows then take three quarters of it.
const WORKING_PART: usize = 4;
/// The limit on the allowances of all queries together. A query that needs more runs alone. A lower limit runs fewer
/// large queries at once, and a higher one takes memory from writes.
const ROWS_BYTES_MAX: usize = 32 << 20;
/// Every query may take this much from each group without waiting. Nothing bounds the sum of these allowances, so they
/// are small; much less would make ordinary queries run twice.
const FREE_BYTES: usize = 128 << 10;
/// While memory is plentiful, a query starts with this much for each group, so that few queries have to run twice. More
/// would let fewer queries at once start with this allowance.
const FIRST_BYTES: usize = 1 << 20;

// The copies of all allowances must fit in the working memory, which is all that a full node has free.
const _: () = assert!(COPIES <= WORKING_PART);
// Allowances are counted in semaphore permits, which are acquired as a `u32`.
const _: () = assert!(ROWS_BYTES_MAX <= u32::MAX as usize);

pub(crate) struct SearchRows {
    turns: Arc<Semaphore>,
    available_bytes: usize,
    ledger: Arc<Ledger>,
}

/// The memory that one query's rows may take.
#[derive(Default)]
pub(crate) struct RowAllowance {
    /// The limit on each group's rows.
    pub group_bytes: usize,
    permit: Option<OwnedSemaphorePermit>,
    reservation: Option<Reservation>,
}

impl SearchRows {
    pub(super) fn new(ledger: Arc<Ledger>) -> Self {
        let available_bytes = ROWS_BYTES_MAX.min(ledger.working_bytes() as usize / WORKING_PART);
        Self { turns: Arc::new(Semaphore::new(available_bytes)), available_bytes, ledger }
    }

    /// Returns a query's first allowance without waiting. Most queries leave it unused, so it takes no reservation. It
    /// is `FIRST_BYTES` for each group only while the free memory covers the allowances of all queries.
    pub fn at_once(&self, group_count: usize) -> RowAllowance {
        let all_bytes = COPIES * self.available_bytes.max(FIRST_BYTES * group_count);
        let permit = self.turns.clone().try_acquire_many_owned(self.share(FIRST_BYTES, group_count)).ok();
        let permit = permit.filter(|_| self.reservable_bytes() > all_bytes);
        RowAllowance { group_bytes: if permit.is_some() { FIRST_BYTES } else { FREE_BYTES }, permit, reservation: None }
    }

    /// Waits for an allowance that covers a group's estimate (`needed_bytes`), with a margin. The estimate may be far
    /// too high, so a smaller allowance is accepted if memory is short. The allowance grows by at least a quarter each
    /// time, so a query cannot repeat for ever.
    pub async fn enlarge(
        &self,
        allowance: RowAllowance,
        needed_bytes: usize,
        group_count: usize,
    ) -> Result<RowAllowance, WireError> {
        drop((allowance.permit, allowance.reservation));
        let wanted_bytes = needed_bytes.max(allowance.group_bytes).saturating_mul(2);
        let permit = self.turns.clone().acquire_many_owned(self.share(wanted_bytes, group_count)).await;
        let permit = permit.expect("it is never closed");
        let deadline = Instant::now() + MEMORY_WAIT_MAX;
        let mut reservation = Reservation::new(&self.ledger, Part::Search);
        loop {
            // This node may also lead the groups, and then needs more than twice the memory that is reserved here.
            let group_bytes = wanted_bytes.min(self.reservable_bytes() / (2 * COPIES + 1) / group_count.max(1));
            if group_bytes >= allowance.group_bytes + allowance.group_bytes / 4
                && reservation.try_resize((COPIES * group_bytes * group_count) as u64)
            {
                return Ok(RowAllowance { group_bytes, permit: Some(permit), reservation: Some(reservation) });
            } else if Instant::now() >= deadline {
                return Err(WireError::Relayed(SearchError::NoMemory.to_string()));
            }
            self.ledger.note_awaited();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn reservable_bytes(&self) -> usize {
        usize::try_from(self.ledger.balance().free_bytes).unwrap_or(0)
    }

    fn share(&self, group_bytes: usize, group_count: usize) -> u32 {
        group_bytes.saturating_mul(group_count).min(self.available_bytes) as u32
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_large_query_runs_alone_and_small_ones_never_wait() {
        let rows = SearchRows::new(Arc::default());
        let large = rows.enlarge(rows.at_once(3), ROWS_BYTES_MAX / 4, 3).await.unwrap();
        assert_eq!([large.group_bytes, rows.at_once(3).group_bytes], [ROWS_BYTES_MAX / 2, FREE_BYTES]);
        assert!(rows.enlarge(rows.at_once(3), 1, 3).now_or_never().is_none());
        drop(large);
        assert_eq!(rows.enlarge(rows.at_once(3), 1, 3).await.unwrap().group_bytes, 2 * FIRST_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_gets_what_is_free_and_fails_if_it_needs_more() {
        let rows = SearchRows::new(Arc::new(Ledger::new(256 << 20, None)));
        let allowance = rows.enlarge(rows.at_once(1), 1 << 30, 1).await.unwrap();
        assert_eq!(rows.ledger.balance().part_bytes[Part::Search as usize], (COPIES * allowance.group_bytes) as u64);
        assert!(rows.enlarge(allowance, 1 << 30, 1).await.is_err());
    }
}
