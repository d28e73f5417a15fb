//! How the proposer forms an entry of transactions and scripts. `raft/proposal/evaluation.rs` runs their commands.
//!
//! § The entry is applied to exactly the data that its evaluation saw:
//!
//! * The evaluation begins when every earlier entry of this leadership has been applied.
//! * Only this proposer adds ops to the log, and it proposes nothing meanwhile.
//! * The entry is proposed under the leadership that evaluated it, or not at all.
//! * Its stamp is fixed first, and nothing is put in front of the evaluated ops or dropped from them afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::command::op::EntryFacts;
use crate::keyspace::Scratch;
use crate::planted::{self, Bug};
use crate::protocol::Protocol;
use crate::raft::batch::BatchKind;
use crate::raft::blocking::blocking;
use crate::raft::group::proposer::{Leadership, Proposer};
use crate::raft::proposal::{Chunk, Evaluation, Lent, Submission, reroute};
use crate::raft::state_machine::GroupState;

/// Stops the evaluation when it is dropped, as when the node shuts down.
#[derive(Default)]
struct Abandon(Arc<AtomicBool>);

/// What an evaluation has made of the submissions.
struct Evaluated {
    entry: EntryFacts,
    ops: Chunk,
    growth_bytes: u64,
    done: Vec<Submission>,
    /// Those for which the entry had no room.
    left: Vec<Submission>,
}

impl Proposer {
    /// Takes the transactions and scripts out of `submissions` and proposes an entry for them. The plain writes that
    /// remain are to follow in an entry of their own. False if the leadership has ended or is being handed over.
    pub(super) async fn propose_evaluated(
        &mut self,
        leadership: &Leadership,
        submissions: &mut Vec<Submission>,
        in_vain: bool,
    ) -> bool {
        let requests: Vec<_> = submissions.extract_if(.., |submission| submission.chunk.is_evaluated()).collect();
        let request_bytes: usize = requests.iter().map(|submission| submission.chunk.bytes()).sum();
        let Some(mut evictions) = self.room_for_evaluation(leadership, request_bytes as u64).await else {
            reroute(requests);
            return false;
        };
        let evaluated = self.evaluate(leadership, evictions.chunk.take(), requests).await;
        if self.evictor.memory.limit_bytes() > 0 || evictions.bytes > 0 {
            let growth_bytes = evaluated.as_ref().map_or(0, |evaluated| evaluated.growth_bytes);
            self.evictor.proposed(evictions, growth_bytes);
            self.room.note_unannounced(growth_bytes);
        }
        let Some(Evaluated { entry, ops, done, left, .. }) = evaluated else { return false };
        left.into_iter().for_each(|submission| self.put_back(submission));
        let mut parts: Vec<_> = [Submission::unanswered(ops)].into_iter().chain(done).collect();
        self.add_attempts(&mut parts);
        if planted::is(Bug::EntryChangedAfterEvaluation) {
            parts.splice(..0, submissions.drain(..));
        }
        self.propose_as(leadership, (BatchKind::Isolated, entry), parts, in_vain).await;
        true
    }

    /// False if the leadership has ended or is being handed over.
    pub(super) async fn await_applied(&mut self, leadership: &Leadership) -> bool {
        let applied = async {
            while leadership.window.in_flight().0 > 0 {
                leadership.window.freed().await;
            }
        };
        tokio::select! {
            biased;
            _ = self.intake.changed() => false,
            () = applied => true,
        }
    }

    /// § The requests run on another thread, since this one answers heartbeats. If the leadership ends or is handed
    /// over, a running script is stopped, all requests are routed again, and the result is `None`.
    async fn evaluate(
        &mut self,
        leadership: &Leadership,
        evictions: Option<Chunk>,
        requests: Vec<Submission>,
    ) -> Option<Evaluated> {
        if !self.await_applied(leadership).await {
            reroute(requests);
            return None;
        }
        let (entry, state, scratch) = (self.next_entry(), self.state.clone(), self.scratch.take());
        let chunk = evictions.unwrap_or_else(|| Chunk::at_level(Protocol::Resp2, entry.level));
        let (abandon, allowance) = (Abandon::default(), self.allowance());
        let is_abandoned = abandon.0.clone();
        let mut work = std::pin::pin!(blocking(move || {
            let mut scratch = scratch.unwrap_or_else(|| Box::new(Scratch::new(&state.keyspace)));
            let GroupState { keyspace: source, watches, .. } = &*state;
            let lent = Lent { source, watches, scratch: &mut scratch, is_abandoned: &is_abandoned, allowance };
            let evaluated = evaluate_all(Evaluation::new(lent, entry, chunk), entry, requests);
            (scratch, evaluated)
        }));
        let (result, is_wanted) = tokio::select! {
            biased;
            _ = self.intake.changed() => {
                drop(abandon);
                (work.await, false)
            }
            result = &mut work => (result, true),
        };
        // Blocking work fails only when the process is ending.
        let (scratch, evaluated) = result.ok()?;
        self.scratch = Some(scratch);
        if is_wanted {
            return Some(evaluated);
        }
        reroute(evaluated.done.into_iter().chain(evaluated.left));
        None
    }
}

fn evaluate_all(mut evaluation: Evaluation<'_>, entry: EntryFacts, submissions: Vec<Submission>) -> Evaluated {
    let (mut done, mut left) = (Vec::with_capacity(submissions.len()), Vec::new());
    for mut submission in submissions.into_iter().filter(|submission| !submission.is_abandoned()) {
        if !done.is_empty() && evaluation.is_full() {
            left.push(submission);
        } else {
            submission.chunk.evaluate(&mut evaluation);
            done.push(submission);
        }
    }
    let (ops, growth_bytes) = evaluation.finish();
    Evaluated { entry, ops, growth_bytes, done, left }
}

impl Drop for Abandon {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
