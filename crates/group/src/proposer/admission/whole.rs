//! Admits transactions whose ops their connection has planned, and that are too large for the proposer to plan.
//!
//! Such a chunk needs no scratch copy. It borrows memory or waits for it like a plain write, but is never divided. If
//! it can never fit by its quick bounds, or has run out of time, it is re-routed, and an evaluation finds its real size
//! or its error.
//!
//! § As for any transaction, the group must own all of its slots when it is applied (`proposer/evaluate.rs`). So no
//! entry is in flight when that is checked, and only evictions are proposed from then on.

use kvorum_command::{growth_bytes, op};
use kvorum_raft::batch::{BATCH_BYTES_MAX, BatchKind};
use kvorum_raft::blocking;

use crate::proposal::{Submission, reroute};
use crate::proposer::admission::Admission;
use crate::proposer::append::Proposal;
use crate::proposer::round::Round;

impl Admission {
    /// Takes the only submission, and proposes it, makes it wait for memory or re-routes it. `None` if the leadership
    /// has ended or is being handed over; the submission may then be left to the caller. No entry may be in flight.
    pub async fn propose_whole(&mut self, round: &mut Round<'_>, submissions: &mut Vec<Submission>) -> Option<()> {
        assert_eq!(round.in_flight_count(), 0, "an entry in flight could take a transaction's slots away");
        assert!(submissions.len() <= 1, "a whole transaction shares its entry with another chunk");
        self.evictor.memory.ledger.measure();
        let mut fitting = self.begin_fitting(round);
        let state = self.state.clone();
        let submission = submissions.pop()?;
        let growth_bytes_max = self.allowance().request_bytes;
        let is_long = submission.chunk.bytes() > BATCH_BYTES_MAX;
        let bound = move || {
            let ops = submission.chunk.op_bytes();
            let keyspace = &state.keyspace;
            let fits = op::key_slots_of(ops).iter().all(|key_slot| keyspace.owns(key_slot.slot()))
                && growth_bytes(ops) <= growth_bytes_max
                && fitting.try_add_whole(ops, keyspace);
            (fitting, fits, submission)
        };
        // Blocking work fails only when the process is ending.
        let (fitting, fits, submission) = if is_long { blocking(bound).await.ok()? } else { bound() };
        submissions.push(submission);
        let (is_lent, loan) = if fits { self.borrow(round, fitting.worst_case, 0).await? } else { (false, None) };
        if !is_lent {
            reroute(match (submissions.pop(), fitting.lacked.or(fits.then_some(fitting.worst_case))) {
                (Some(submission), Some(worst_case)) => self.waiting.add(submission, worst_case),
                (submission, _) => submission,
            });
            return Some(());
        }
        let load = self.spend(fitting, loan);
        if self.keeps_memory_limit() {
            self.add_evictions(round, submissions, load.unannounced_bytes).await?;
        }
        if !submissions.is_empty() {
            let kind = BatchKind::Isolated;
            let entry = round.next_entry();
            let submissions = std::mem::take(submissions);
            round.propose_as(Proposal { kind, entry, submissions, load: Some(load), evaluated_bytes: 0 }).await;
        }
        Some(())
    }
}
