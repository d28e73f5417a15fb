//! How the proposer forms an entry of transactions and scripts. `group/proposal/evaluation.rs` runs their commands.
//!
//! § The entry is applied to exactly the data that its evaluation saw:
//!
//! * The evaluation begins when every earlier entry of this leadership has been applied, or else sees exactly what
//!   those entries will leave (`proposal/overlay.rs`).
//! * Only this proposer adds ops to the log, and it proposes nothing meanwhile.
//! * The entry is proposed under the leadership that evaluated it, or not at all.
//! * Its stamp is fixed first, and nothing is put in front of the evaluated ops or dropped from them afterwards.
//!
//! A transaction that needs no evaluation is only *planned*. Its ops follow the evaluated ops. § The first three rules
//! hold for a planned transaction too, so the group still owns all of its slots when its ops are applied, and none of
//! its ops is skipped.
//!
//! A chunk that needs no entry is answered at once. If none needs one, nothing is proposed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_command::op::{self, EntryFacts};
use kvorum_command::{Outline, growth_bytes};
use kvorum_keyspace::{Scratch, Time};
use kvorum_protocol::Protocol;
use kvorum_protocol::slot::KeySlot;
use kvorum_raft::LeaderId;
use kvorum_raft::batch::{BATCH_BYTES_MAX, BatchKind};
use kvorum_raft::blocking;
use kvorum_runtime::ledger::{MeteredReservation, Part, signed};
use kvorum_runtime::planted::{self, Bug};
use kvorum_runtime::platform;
use tokio::time::Instant;

use crate::credit::{Fitting, Loan, needed_bytes};
use crate::proposal::{
    Allowance, Chunk, ChunkOutcome, Evaluation, Item, Lack, Lent, Submission, TrackingNotice, reroute,
};
use crate::proposer::admission::{Admission, SMALL_WRITE_BYTES_MAX};
use crate::proposer::append::Proposal;
use crate::proposer::round::Round;
use crate::state_machine::GroupState;

/// Requests with more bytes than this in total go straight to another thread, since they share the cost of the
/// hand-off.
const BRIEF_BYTES_MAX: usize = 128 << 10;
/// The largest chunk of plain writes that may share an evaluated entry. A larger chunk is worth an entry of its own.
const SHARED_BYTES_MAX: usize = 4 << 10;
/// After a brief evaluation has run long, no brief evaluation is tried for this long. This bounds the share of work
/// that is done twice.
const BRIEF_PAUSE: Duration = Duration::from_millis(100);

pub struct Evaluator {
    state: Arc<GroupState>,
    /// No brief evaluation is tried before this time, because an earlier one ran long.
    brief_from: Option<Instant>,
}

/// Stops the evaluation when it is dropped, as when the node shuts down.
#[derive(Default)]
struct Abandon(Arc<AtomicBool>);

/// The result of evaluating a list of submissions.
struct Evaluated {
    ops: Chunk,
    growth_bytes: u64,
    done: Vec<Submission>,
    /// The submissions that need no entry, with their notices.
    unlogged: Vec<(Submission, Vec<TrackingNotice>)>,
    /// The submissions that did not fit in the entry.
    left: Vec<Submission>,
    has_run_long: bool,
    fitting: Fitting,
    loan: Option<Loan>,
}

/// The input of an evaluation, on whichever thread it runs.
struct Job {
    entry: EntryFacts,
    /// The evictions, if there are any.
    ops: Chunk,
    requests: Vec<Submission>,
    allowance: Allowance,
    fitting: Fitting,
    /// The key slots that entries in flight may change; see `proposal/overlay.rs`.
    blocked: Vec<KeySlot>,
}

impl Evaluator {
    pub fn new(state: Arc<GroupState>) -> Self {
        Self { state, brief_from: None }
    }

    /// Drops the copies of keys whose entries are no longer in flight.
    pub fn forget_applied(&mut self) {
        self.state.overlay.lock().forget_applied(&self.state.keyspace);
    }

    /// Returns when [`Self::forget_applied`] may find something to drop. Cancel-safe.
    pub async fn may_forget(&self) {
        let window = self.state.overlay.lock().window();
        match window {
            Some(window) => window.freed().await,
            None => std::future::pending().await,
        }
    }

    /// Takes the transactions that their connections have planned out of `submissions`, and proposes an entry for each.
    /// `None` if the leadership has ended or is being handed over.
    pub async fn propose_whole(
        &mut self,
        round: &mut Round<'_>,
        admission: &mut Admission,
        submissions: &mut Vec<Submission>,
    ) -> Option<()> {
        while let Some(index) = submissions.iter().position(|submission| submission.chunk.is_whole) {
            round.await_applied().await?;
            self.forget_applied();
            let mut whole = vec![submissions.remove(index)];
            whole.retain(|submission| !submission.is_abandoned());
            let is_leading = whole.is_empty() || admission.propose_whole(round, &mut whole).await.is_some();
            reroute(whole);
            is_leading.then_some(())?;
        }
        // § The clients that these entries wake must be served ahead of later writes.
        round.await_applied().await
    }

    /// To be called before `submissions` are proposed without an evaluation; see `Overlay::release_for`.
    pub fn release_for(&mut self, submissions: &[Submission]) {
        self.state.overlay.lock().release_for(submissions, &self.state.keyspace, self.state.stamp());
    }

    /// Takes the transactions and scripts out of `submissions` and proposes an entry for them, which small plain writes
    /// share. The caller proposes the remaining chunks in another entry. `None` if the leadership has ended or is being
    /// handed over.
    pub async fn propose_requests(
        &mut self,
        round: &mut Round<'_>,
        admission: &mut Admission,
        submissions: &mut Vec<Submission>,
    ) -> Option<()> {
        admission.waiting.hold_requests(submissions);
        let requests: Vec<_> = submissions.extract_if(.., |submission| submission.chunk.has_requests()).collect();
        if requests.is_empty() {
            return Some(());
        }
        let request_bytes: usize = requests.iter().map(|submission| submission.chunk.bytes()).sum();
        let Some(mut evictions) = admission.evict_for_evaluation(round, request_bytes as u64).await else {
            reroute(requests);
            return None;
        };
        let (entry, evaluated) = self.form_isolated(round, admission, evictions.chunk.take(), requests).await?;
        let Evaluated { ops, growth_bytes, done: mut parts, unlogged, left, mut fitting, loan, .. } = evaluated;
        round.put_back(left);
        self.answer_unlogged(round.leader(), entry, unlogged);
        self.state.overlay.lock().end_entry(round.window(), entry.seq);
        if parts.is_empty() && ops.is_empty() {
            return Some(());
        }
        admission.note_evaluated(evictions, growth_bytes);
        let evaluated_bytes = ops.op_bytes().len();
        parts.insert(0, Submission::unanswered(ops));
        // With a memory limit, plain writes need their own evictions, so they do not join this entry.
        let mut fits = |chunk: &Chunk| fitting.try_add(chunk.op_bytes(), &self.state.keyspace);
        if !admission.keeps_memory_limit() && !planted::is(Bug::EntryChangedAfterEvaluation) {
            let may_follow = |one: &mut Submission| {
                may_follow_evaluated(&one.chunk) && (one.chunk.waiter.is_some() || fits(&one.chunk))
            };
            parts.extend(submissions.extract_if(.., may_follow));
        }
        round.add_attempts(&mut parts);
        submissions.extend(parts.extract_if(.., |one| one.chunk.waiter.is_some() && !fits(&one.chunk)));
        if planted::is(Bug::EntryChangedAfterEvaluation) {
            parts.splice(..0, submissions.drain(..));
        }
        self.release_for(&parts[1..]);
        let load = Some(admission.spend(fitting, loan));
        round
            .propose_as(Proposal { kind: BatchKind::Isolated, entry, submissions: parts, load, evaluated_bytes })
            .await;
        Some(())
    }

    /// § The notices are reported before another entry is applied, so a tracking client hears of every later change.
    fn answer_unlogged(&self, leader: LeaderId, entry: EntryFacts, unlogged: Vec<(Submission, Vec<TrackingNotice>)>) {
        let state = &self.state;
        let time = Time::new(entry.stamp, entry.stamp).with_offset(entry.offset);
        let leadership = (leader.term, leader.node_id);
        for (submission, notices) in unlogged {
            for notice in notices {
                state.reporter.report_notice(notice, &state.keyspace, time);
            }
            // The connection may be gone.
            let _ = submission.outcome.send(ChunkOutcome::Unlogged { leadership });
        }
    }

    /// Evaluates or plans `requests` for the next entry. If the leadership ends or is handed over, all requests are
    /// routed again, and the result is `None`.
    async fn form_isolated(
        &mut self,
        round: &mut Round<'_>,
        admission: &mut Admission,
        evictions: Option<Chunk>,
        mut requests: Vec<Submission>,
    ) -> Option<(EntryFacts, Evaluated)> {
        let state = self.state.clone();
        let is_brief = self.may_be_brief(&requests);
        // The apply turn may be taken: another thread holds it while it applies a long entry.
        let turn = state.apply_turn.try_acquire().ok().filter(|_| is_brief && evictions.is_none());
        let blocked =
            || state.overlay.lock().blocked_key_slots(round.window(), &requests).filter(|_| round.is_all_appended());
        let overlap = turn.and_then(|turn| Some((turn, blocked()?)));
        if overlap.is_none() && round.await_applied().await.is_none() {
            reroute(requests);
            return None;
        }
        let (_turn, blocked) = overlap.unzip();
        state.overlay.lock().begin_entry(round.window(), &state.keyspace);
        let entry = round.next_entry();
        let ops = evictions.unwrap_or_else(|| Chunk::at_level(Protocol::Resp2, entry.level));
        let planned: Vec<_> = requests.extract_if(.., |submission| !submission.chunk.is_evaluated()).collect();
        let allowance = admission.allowance();
        let fitting = admission.begin_fitting(round);
        let job = Job { entry, ops, requests, allowance, fitting, blocked: blocked.unwrap_or_default() };
        let evaluated = if job.requests.is_empty() {
            let (done, unlogged, left) = Default::default();
            let Job { ops, fitting, .. } = job;
            Some(Evaluated { ops, growth_bytes: 0, done, unlogged, left, has_run_long: false, fitting, loan: None })
        } else if is_brief && let Some(scratch) = &mut state.overlay.lock().scratch {
            let evaluated = job.run(&self.state, scratch, None);
            self.brief_from = evaluated.has_run_long.then(|| Instant::now() + BRIEF_PAUSE);
            Some(evaluated)
        } else {
            Box::pin(self.evaluate_elsewhere(round, admission, job)).await
        };
        let Some(mut evaluated) = evaluated else {
            reroute(planned);
            return None;
        };
        self.plan_all(planned, entry, &mut evaluated);
        Some((entry, evaluated))
    }

    fn may_be_brief(&self, requests: &[Submission]) -> bool {
        // No time passes within a simulation step, so choose at random, or evaluation on another thread would never be
        // tested.
        #[cfg(debug_assertions)]
        if kvorum_runtime::clock::simulated::clocks().is_some() && kvorum_runtime::random::draw_u64().is_multiple_of(2)
        {
            return false;
        }
        let mut evaluated = requests.iter().filter(|submission| submission.chunk.is_evaluated()).peekable();
        evaluated.peek().is_none()
            || (self.state.overlay.lock().scratch.is_some()
                && self.brief_from.is_none_or(|from| from <= Instant::now())
                && evaluated.clone().all(|submission| submission.chunk.may_be_brief())
                && evaluated.map(|submission| submission.chunk.bytes()).sum::<usize>() <= BRIEF_BYTES_MAX)
    }

    /// § Long work runs on another thread, since the group's worker answers heartbeats. If the leadership ends or is
    /// handed over, a running script is stopped, the requests are routed again, and the result is `None`.
    async fn evaluate_elsewhere(
        &mut self,
        round: &mut Round<'_>,
        admission: &mut Admission,
        job: Job,
    ) -> Option<Evaluated> {
        assert_eq!(round.in_flight_count(), 0, "an entry in flight would change the data during the evaluation");
        assert!(job.blocked.is_empty(), "a long evaluation has blocked key slots");
        let state = self.state.clone();
        let scratch = self.state.overlay.lock().scratch.take();
        let abandon = Abandon::default();
        let is_abandoned = abandon.0.clone();
        let began = Instant::now();
        let mut work = std::pin::pin!(blocking(move || {
            let mut scratch = scratch.unwrap_or_else(|| Box::new(Scratch::new(&state.keyspace)));
            let evaluated = job.run(&state, &mut scratch, Some(&is_abandoned));
            // The pages of the scratch copy would otherwise have the loan refused, in every try.
            let bytes = needed_bytes(evaluated.fitting.worst_case);
            let ledger = &state.apply_memory.ledger;
            if bytes > SMALL_WRITE_BYTES_MAX && signed(bytes) > ledger.measure().free_bytes {
                platform::release_free_memory();
                ledger.measure();
            }
            (scratch, evaluated)
        }));
        let result = round.while_leading(&mut work).await;
        let is_wanted = result.is_some();
        let result = match result {
            Some(result) => result,
            None => {
                drop(abandon);
                work.await
            }
        };
        // Blocking work fails only when the process is ending.
        let (scratch, evaluated) = result.ok()?;
        self.state.overlay.lock().scratch = Some(scratch);
        // § The evaluation's reservation for the entry's copy of the ops has ended with the evaluation.
        let worst_case = evaluated.fitting.worst_case;
        let copied_bytes = evaluated.ops.op_bytes().len() as u64;
        match if is_wanted { admission.borrow(round, worst_case, copied_bytes).await } else { None } {
            Some((true, loan)) => return Some(Evaluated { loan, ..evaluated }),
            Some((false, _)) => {
                for wait in evaluated.done.iter().filter_map(|submission| submission.chunk.memory_wait.as_ref()) {
                    // The next try needs the memory of this one again, which the earlier lack stands for.
                    let earlier = wait.lack_in(self.state.id).unwrap_or_default();
                    let bytes = needed_bytes(worst_case).max(earlier.bytes);
                    wait.note_lack(self.state.id, Lack { bytes, known_bytes: bytes, ..earlier }, began);
                }
            }
            None => (),
        }
        let unlogged = evaluated.unlogged.into_iter().map(|(submission, _)| submission);
        reroute(evaluated.done.into_iter().chain(unlogged).chain(evaluated.left));
        None
    }

    /// Adds the transactions that need no evaluation to the entry.
    fn plan_all(&self, planned: Vec<Submission>, entry: EntryFacts, evaluated: &mut Evaluated) {
        let mut bytes = 0;
        for mut submission in planned.into_iter().filter(|submission| !submission.is_abandoned()) {
            let owns = |chunk: &Chunk| {
                op::key_slots_of(chunk.op_bytes()).iter().all(|key_slot| self.state.keyspace.owns(key_slot.slot()))
            };
            if bytes >= BATCH_BYTES_MAX {
                evaluated.left.push(submission);
            } else if submission.chunk.plan(entry.moment())
                && owns(&submission.chunk)
                && evaluated.fitting.try_add(submission.chunk.op_bytes(), &self.state.keyspace)
            {
                bytes += submission.chunk.bytes();
                evaluated.growth_bytes += growth_bytes(submission.chunk.op_bytes());
                evaluated.done.push(submission);
            } else {
                reroute([submission]);
            }
        }
    }
}

/// Whether a plain chunk may share an evaluated entry. § Reads, flushes and steps of slot moves may not: a read would
/// find its bucket busy, and the other two would make all buckets busy.
fn may_follow_evaluated(chunk: &Chunk) -> bool {
    chunk.bytes() <= SHARED_BYTES_MAX
        && !chunk.items.iter().any(|item| matches!(item, Item::Read { .. }))
        && Outline::all(chunk.op_bytes()).all(|op| !op.concerns_all_keys() && !op.header.code.is_group_wide())
}

impl Job {
    /// Without `is_abandoned` the evaluation is a brief one, which nothing can interrupt.
    fn run(self, state: &GroupState, scratch: &mut Scratch, is_abandoned: Option<&AtomicBool>) -> Evaluated {
        let GroupState { keyspace: source, watches, .. } = state;
        let never = AtomicBool::new(false);
        let is_brief = is_abandoned.is_none();
        let is_abandoned = is_abandoned.unwrap_or(&never);
        let applied = state.stamp();
        let blocked = &self.blocked[..];
        let allowance = self.allowance;
        let mut fitting = self.fitting;
        let mut reservation = MeteredReservation::new(&state.apply_memory.ledger, Part::Scripts);
        reservation.may_block = !is_brief;
        let wait_of = |submission: &Submission| if is_brief { None } else { submission.chunk.memory_wait.clone() };
        let lack_of = |submission: &Submission| wait_of(submission)?.lack_in(state.id);
        // § Other groups' writes must not fill the memory that a cache has freed for this try.
        reservation.evict_for(self.requests.iter().filter_map(lack_of).map(|lack| lack.bytes).max().unwrap_or(0));
        let lent = Lent {
            reservation,
            source,
            watches,
            scratch,
            applied,
            blocked,
            is_abandoned,
            allowance,
            fitting: &mut fitting,
            is_brief,
        };
        let mut evaluation = Evaluation::new(lent, self.entry, self.ops);
        let mut done = Vec::with_capacity(self.requests.len() + 1);
        let mut unlogged = Vec::new();
        let mut left = Vec::new();
        for mut submission in self.requests.into_iter().filter(|submission| !submission.is_abandoned()) {
            if done.len() + unlogged.len() > 0 && evaluation.is_full() {
                left.push(submission);
                continue;
            }
            evaluation.begin_try(submission.chunk.bytes() as u64, lack_of(&submission).unwrap_or_default());
            let timed_wait = wait_of(&submission).map(|wait| (wait, Instant::now()));
            let notices = submission.chunk.evaluate(&mut evaluation);
            if let Some(((wait, began), lack)) = timed_wait.zip(evaluation.take_lack()) {
                wait.note_lack(state.id, lack, began);
            }
            match notices {
                Some(notices) => unlogged.push((submission, notices)),
                None => done.push(submission),
            }
        }
        let has_run_long = evaluation.has_run_long();
        let (ops, growth_bytes) = evaluation.finish();
        Evaluated { ops, growth_bytes, done, unlogged, left, has_run_long, fitting, loan: None }
    }
}

impl Drop for Abandon {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
