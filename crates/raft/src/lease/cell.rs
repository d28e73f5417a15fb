//! The lease under which a leader answers reads without a round trip. Hot path.
//!
//! § The lease is one object per (term, leadership), replaced as a whole. A reader takes the lease, reads its values,
//! and then confirms: after a `fence(SeqCst)` it must find the same object, unrevoked and unexpired. Only this second
//! check proves anything, because the process may have been paused between the first check and the read.
//!
//! § The deadline is the last quorum acknowledgement plus half of the followers' lease (the maximum election timeout).
//! It is measured on CLOCK_BOOTTIME, which keeps running while the machine is suspended. openraft uses CLOCK_MONOTONIC,
//! which does not, so `raft/lease/acks.rs` tracks the acknowledgements instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::planted::{self, Bug};
use parking_lot::Mutex;

use crate::types::LeaderId;

/// A deadline that never comes: a sole voter's lease always holds, since nobody else can be elected.
const FOREVER: u64 = u64::MAX;

#[derive(Debug)]
pub struct Lease {
    leader: LeaderId,
    /// Boot time in nanoseconds. It only ever rises, except when `end_endless` ends a sole voter's lease.
    deadline: AtomicU64,
    revoked: AtomicBool,
}

/// Where a group keeps its lease; empty while this replica may not read locally.
#[derive(Debug, Default)]
pub struct LeaseCell {
    lease: ArcSwapOption<Lease>,
    /// The highest candidate that this replica has voted for.
    candidate: Mutex<Option<LeaderId>>,
}

/// A lease that was valid when it was taken. Values read under it may be used only if `confirm` then returns true.
#[derive(Debug)]
pub struct LeaseGuard<'a> {
    cell: &'a LeaseCell,
    lease: arc_swap::Guard<Option<Arc<Lease>>>,
}

impl Lease {
    fn holds(&self) -> bool {
        if self.revoked.load(Ordering::Acquire) {
            return false;
        }
        let deadline = self.deadline.load(Ordering::Acquire);
        deadline == FOREVER || Boottime::now().0 < deadline || planted::is(Bug::LeaseWithoutEnd)
    }
}

impl LeaseCell {
    /// Returns a guard if the lease is valid now.
    pub fn get(&self) -> Option<LeaseGuard<'_>> {
        let lease = self.lease.load();
        lease.as_ref()?.holds().then_some(())?;
        #[cfg(debug_assertions)]
        kvorum_runtime::clock::simulated::stand_still();
        Some(LeaseGuard { cell: self, lease })
    }

    /// Whether the cell has a lease, even an expired or revoked one.
    pub fn is_given(&self) -> bool {
        self.lease.load().is_some()
    }

    /// Starts or extends the lease of a leadership. `until` is `None` for a sole voter, whose lease has no deadline.
    pub fn extend(&self, leader: LeaderId, until: Option<Boottime>) {
        // § After this replica has voted for a later candidate, its earlier leadership must not get a lease.
        let candidate = self.candidate.lock();
        if candidate.is_some_and(|candidate| candidate > leader) {
            return;
        }
        let deadline = until.map_or(FOREVER, |boottime| boottime.0);
        let current = self.lease.load();
        match current.as_ref() {
            Some(lease) if lease.leader == leader => {
                lease.deadline.fetch_max(deadline, Ordering::AcqRel);
            }
            Some(_) | None => {
                self.lease.store(Some(Arc::new(Lease {
                    leader,
                    deadline: AtomicU64::new(deadline),
                    revoked: AtomicBool::new(false),
                })));
            }
        }
    }

    /// § Revokes the lease for the rest of the term. This must precede a leadership transfer, whose election overrides
    /// every lease. The revoked object stays in the cell, so that `extend` cannot revive the same leadership's lease. A
    /// leadership with no lease yet gets one that is already revoked.
    pub fn revoke(&self, leader: LeaderId) {
        match self.lease.load().as_ref() {
            Some(lease) if lease.leader == leader => lease.revoked.store(true, Ordering::SeqCst),
            Some(_) | None => {
                let lease = Lease { leader, deadline: AtomicU64::new(0), revoked: AtomicBool::new(true) };
                self.lease.store(Some(Arc::new(lease)));
            }
        }
    }

    /// § Revokes any lease that does not belong to `candidate`. This must happen before this replica's vote for
    /// `candidate` is sent, because a leader elected with that vote serves writes that reads under the old lease would
    /// miss. The candidate may be this replica itself in a later term: its followers then vote for it at once, which
    /// ends their promises.
    pub(crate) fn end_of_others(&self, candidate: LeaderId) {
        if planted::is(Bug::LeaseKeptAcrossTransfer) {
            return;
        }
        let mut last = self.candidate.lock();
        *last = (*last).max(Some(candidate));
        if let Some(lease) = self.lease.load().as_ref().filter(|lease| lease.leader != candidate) {
            lease.revoked.store(true, Ordering::SeqCst);
        }
    }

    /// Whether this replica has voted for a later candidate than `leader`, even if that vote is not stored yet.
    pub fn has_voted_past(&self, leader: LeaderId) -> bool {
        *self.candidate.lock() > Some(leader)
    }

    /// § Ends a sole voter's endless lease. Called when the group has, or is about to have, other voters, which could
    /// elect a leader without this replica. The next quorum acknowledgement gives the lease a deadline.
    pub fn end_endless(&self) {
        if let Some(lease) = self.lease.load().as_ref() {
            let _ = lease.deadline.compare_exchange(FOREVER, 0, Ordering::AcqRel, Ordering::Acquire);
        }
    }

    /// Removes the lease. Called when this replica stops leading.
    pub fn clear(&self) {
        self.lease.store(None);
    }
}

impl LeaseGuard<'_> {
    /// True if every value read since the guard was taken was read under the lease.
    pub fn confirm(self) -> bool {
        // § The fence orders the reads of the values before the checks below.
        fence(Ordering::SeqCst);
        if planted::is(Bug::ReadUnconfirmed) {
            return true;
        }
        let now = self.cell.lease.load();
        match (self.lease.as_ref(), now.as_ref()) {
            (Some(taken), Some(current)) => Arc::ptr_eq(taken, current) && current.holds(),
            (Some(_) | None, None) | (None, Some(_)) => false,
        }
    }
}

/// The length of the leader's lease: half of the followers' lease, which leaves a margin for clock drift and late
/// timers.
pub fn lease_of(election_timeout_max: Duration) -> Duration {
    election_timeout_max / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: 1 }
    }

    fn soon() -> Option<Boottime> {
        Some(Boottime::now().saturating_add(Duration::from_secs(60)))
    }

    #[test]
    fn a_read_counts_only_under_the_same_unrevoked_lease() {
        let cell = LeaseCell::default();
        assert!(cell.get().is_none());
        cell.extend(leader(1), soon());
        assert!(cell.get().expect("holds").confirm());
        let guard = cell.get().expect("holds");
        cell.extend(leader(2), soon());
        assert!(!guard.confirm(), "another leadership's lease says nothing of this read");
        let guard = cell.get().expect("holds");
        cell.revoke(leader(2));
        assert!(!guard.confirm());
    }

    #[test]
    fn a_pause_between_check_and_read_is_noticed_by_the_second_check() {
        let cell = LeaseCell::default();
        cell.extend(leader(1), soon());
        let guard = cell.get().expect("holds");
        // Moving the deadline stands for the pause. A short lease could expire before the first check.
        guard.lease.as_ref().expect("was taken").deadline.store(Boottime::now().0, Ordering::Release);
        assert!(!guard.confirm());
    }

    #[test]
    fn a_vote_for_another_ends_the_lease_and_one_for_the_leader_itself_does_not() {
        let cell = LeaseCell::default();
        cell.extend(leader(2), soon());
        cell.end_of_others(leader(2));
        let guard = cell.get().expect("still holds");
        cell.end_of_others(LeaderId { term: 3, node_id: 2 });
        assert!(!guard.confirm());
        cell.extend(leader(2), soon());
        assert!(cell.get().is_none());
    }

    #[test]
    fn after_a_vote_for_another_a_leadership_gets_no_first_lease() {
        let cell = LeaseCell::default();
        cell.end_of_others(leader(2));
        cell.end_of_others(LeaderId { term: 2, node_id: 2 });
        cell.extend(leader(2), soon());
        assert!(cell.get().is_none());
        cell.extend(leader(3), soon());
        assert!(cell.get().is_some());
    }

    #[test]
    fn a_revoked_lease_stays_revoked_for_the_rest_of_the_term() {
        let cell = LeaseCell::default();
        cell.extend(leader(1), soon());
        cell.revoke(leader(1));
        cell.extend(leader(1), soon());
        assert!(cell.get().is_none());
        cell.extend(leader(2), soon());
        assert!(cell.get().is_some());
    }

    #[test]
    fn a_leadership_that_is_revoked_before_its_first_ack_gets_no_lease_later() {
        let cell = LeaseCell::default();
        cell.revoke(leader(1));
        cell.extend(leader(1), soon());
        assert!(cell.get().is_none());
    }

    #[test]
    fn a_sole_voters_lease_ends_when_the_group_gains_voters() {
        let cell = LeaseCell::default();
        cell.extend(leader(1), None);
        let guard = cell.get().expect("holds");
        cell.end_endless();
        assert!(!guard.confirm());
        assert!(cell.get().is_none());
        cell.extend(leader(1), soon());
        assert!(cell.get().is_some(), "acks of the new quorum prolong it");
        cell.end_endless();
        assert!(cell.get().is_some(), "one that has an end keeps it");
    }
}
