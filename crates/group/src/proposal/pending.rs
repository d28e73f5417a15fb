//! Proposals whose outcome is not known yet, in proposal order. Hot path.
//!
//! § The outcome of a chunk:
//! * (a) openraft answers ForwardToLeader: the entry was never appended. Re-route. Early fills are offered again
//!   instead, as long as their leadership lasts (`proposer/append.rs`).
//! * (b) the own entry is applied: reply.
//! * (c) an entry of a *newer* leader id is applied, blank ones included: a pending entry of an older leader id can no
//!   longer be committed, because a log holds entries in leader order. The same holds for an entry proposed before an
//!   own entry that is applied. Re-route.
//! * (d) LogEntryDiscarded, truncation, a dropped responder: nothing is known, since a truncated entry may survive on
//!   another replica, be committed there and come back (Raft section 5.4.2, figure 8). Keep waiting for (b) or (c).
//! * (e) a snapshot past the entry is installed, a fatal error occurs, or the wait times out: the outcome is unknown.

use std::collections::VecDeque;

use kvorum_raft::LeaderId;
use parking_lot::Mutex;

use crate::proposal::chunk::ChunkOutcome;
use crate::proposal::cycle::Ticket;
use crate::proposal::inflights::Place;
use crate::proposal::submissions::Submission;

#[derive(Debug)]
pub struct PendingEntry {
    pub leader: LeaderId,
    pub seq: u64,
    pub submissions: Vec<Submission>,
    /// The entry's places in the proposer's window and in the node's cycle, which are freed with the entry.
    pub _place: (Place, Ticket),
    /// When the entry was proposed, for the commit latency metric.
    pub proposed: std::time::Instant,
    /// The memory that the entry was admitted for; `u64::MAX` if it holds no client's writes.
    pub bytes_max: u64,
}

#[derive(Debug, Default)]
pub struct Pending(Mutex<VecDeque<PendingEntry>>);

impl PendingEntry {
    fn is_before(&self, leader: LeaderId, seq: u64) -> bool {
        (self.leader, self.seq) < (leader, seq)
    }

    fn end(self, outcome: fn() -> ChunkOutcome) {
        for submission in self.submissions {
            // The connection may be gone, and then nobody needs the outcome.
            let _ = submission.outcome.send(outcome());
        }
    }
}

impl Pending {
    /// Called before the proposal is handed to openraft, so that the entry cannot be applied unseen.
    pub fn push(&self, entry: PendingEntry) {
        let mut entries = self.0.lock();
        // § Rule (c) re-routes from the front, so an entry out of order would be re-routed although it may be applied.
        assert!(entries.back().is_none_or(|last| last.is_before(entry.leader, entry.seq)), "an entry is out of order");
        entries.push_back(entry);
    }

    /// Whether answering the own entry with this number may take long.
    pub(crate) fn has_long_read(&self, seq: u64) -> bool {
        let entries = self.0.lock();
        let entry = entries.iter().find(|entry| entry.seq == seq);
        entry.is_some_and(|entry| entry.submissions.iter().any(|submission| submission.chunk.has_long_read))
    }

    /// Rule (a): re-routes an entry that openraft did not append.
    pub fn never_appended(&self, leader: LeaderId, seq: u64) {
        let entry = {
            let mut entries = self.0.lock();
            let position = entries.iter().position(|entry| (entry.leader, entry.seq) == (leader, seq));
            position.and_then(|position| entries.remove(position))
        };
        if let Some(entry) = entry {
            entry.end(|| ChunkOutcome::Reroute);
        }
    }

    /// Re-routes all entries older than this applied own entry (rule (c)), and returns the entry to be answered (rule
    /// (b)).
    pub fn take_applied(&self, leader: LeaderId, seq: u64) -> Option<PendingEntry> {
        self.discard_before(leader, seq);
        let mut entries = self.0.lock();
        let found = entries.front().is_some_and(|entry| (entry.leader, entry.seq) == (leader, seq));
        found.then(|| entries.pop_front()).flatten()
    }

    /// Rule (c): re-routes the entries of earlier leaders, after an entry of `leader` was applied.
    pub fn discard_older(&self, leader: LeaderId) {
        self.discard_before(leader, 0);
    }

    /// Rule (e): reports an unknown outcome for the entries of `leader` and of earlier leaders.
    pub fn unknown_through(&self, leader: LeaderId) {
        self.end_while(|entry| entry.leader <= leader, || ChunkOutcome::Unknown);
    }

    /// Rule (e), when this replica stops.
    pub fn unknown_all(&self) {
        self.end_while(|_| true, || ChunkOutcome::Unknown);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    fn discard_before(&self, leader: LeaderId, seq: u64) {
        self.end_while(|entry| entry.is_before(leader, seq), || ChunkOutcome::Reroute);
    }

    fn end_while(&self, condition: impl Fn(&PendingEntry) -> bool, outcome: fn() -> ChunkOutcome) {
        loop {
            let entry = {
                let mut entries = self.0.lock();
                if !entries.front().is_some_and(&condition) {
                    return;
                }
                entries.pop_front()
            };
            if let Some(entry) = entry {
                entry.end(outcome);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_protocol::Protocol;
    use kvorum_topology::GroupId;
    use tokio::sync::oneshot;

    use super::*;
    use crate::proposal::chunk::Chunk;
    use crate::proposal::cycle::Cycle;
    use crate::proposal::inflights::Window;

    fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: 1 }
    }

    fn push(pending: &Pending, term: u64, seq: u64) -> oneshot::Receiver<ChunkOutcome> {
        let (outcome, receiver) = oneshot::channel();
        let place =
            (Arc::new(Window::default()).enter(Default::default()), Arc::new(Cycle::default()).enter(GroupId(1)));
        let submissions = vec![Submission::new(Chunk::new(Protocol::Resp2), outcome)];
        pending.push(PendingEntry {
            bytes_max: u64::MAX,
            leader: leader(term),
            seq,
            submissions,
            _place: place,
            proposed: std::time::Instant::now(),
        });
        receiver
    }

    fn is_open(receiver: &mut oneshot::Receiver<ChunkOutcome>) -> bool {
        matches!(receiver.try_recv(), Err(oneshot::error::TryRecvError::Empty))
    }

    #[test]
    fn a_newer_leaders_entry_discards_what_older_leaders_left_pending() {
        let pending = Pending::default();
        let mut old = push(&pending, 1, 1);
        let mut new = push(&pending, 2, 2);
        pending.discard_older(leader(2));
        assert!(matches!(old.try_recv(), Ok(ChunkOutcome::Reroute)));
        assert!(is_open(&mut new), "the newer leader's own proposals are not discarded by its blank entry");
    }

    #[test]
    fn an_entry_of_the_same_leader_discards_only_what_was_proposed_before_it() {
        let pending = Pending::default();
        let mut first = push(&pending, 1, 1);
        let mut third = push(&pending, 1, 3);
        let taken = push(&pending, 1, 4);
        drop(taken);
        assert!(pending.take_applied(leader(1), 2).is_none());
        assert!(matches!(first.try_recv(), Ok(ChunkOutcome::Reroute)));
        assert!(is_open(&mut third));
        assert_eq!(pending.take_applied(leader(1), 3).map(|entry| entry.seq), Some(3));
    }

    #[test]
    fn an_installed_snapshot_leaves_what_it_covers_unknown() {
        let pending = Pending::default();
        let mut covered = push(&pending, 1, 1);
        let mut later = push(&pending, 3, 2);
        pending.unknown_through(leader(2));
        assert!(matches!(covered.try_recv(), Ok(ChunkOutcome::Unknown)));
        assert!(is_open(&mut later));
    }
}
