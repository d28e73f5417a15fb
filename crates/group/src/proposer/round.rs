//! One pass of the proposer's loop, under one leadership. Every entry is proposed through it. Hot path.

use std::sync::Arc;

use kvorum_command::Outline;
use kvorum_command::op::EntryFacts;
use kvorum_keyspace::Time;
use kvorum_raft::LeaderId;
use kvorum_raft::batch::BatchKind;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::planted::{self, Bug};

use crate::outcomes::ballot_of;
use crate::proposal::{Chunk, Load, Submission, Window, reroute};
use crate::proposer::append::{Appender, Proposal};
use crate::proposer::collect::{Collector, Turn};
use crate::state_machine::GroupState;

pub struct Round<'a> {
    state: &'a GroupState,
    turn: Turn,
    collector: &'a mut Collector,
    appender: &'a mut Appender,
}

impl<'a> Round<'a> {
    pub fn new(state: &'a GroupState, turn: Turn, collector: &'a mut Collector, appender: &'a mut Appender) -> Self {
        Self { state, turn, collector, appender }
    }

    pub fn state(&self) -> &'a GroupState {
        self.state
    }

    pub fn leader(&self) -> LeaderId {
        self.turn.leadership.leader
    }

    pub fn window(&self) -> &Arc<Window> {
        &self.turn.leadership.window
    }

    pub fn in_flight_count(&self) -> usize {
        self.window().in_flight().0
    }

    /// Whether openraft has appended every entry that was proposed since the window was last empty.
    pub fn is_all_appended(&self) -> bool {
        self.appender.is_all_appended()
    }

    /// Whether openraft has refused early fills. Nothing else may then be proposed in this round.
    pub fn has_refused_fills(&self) -> bool {
        self.appender.has_refused_fills()
    }

    /// Waits for `wait`. `None` if the leadership ends or is handed over first.
    pub async fn while_leading<T>(&mut self, wait: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.collector.intake_changes() => None,
            result = wait => Some(result),
        }
    }

    /// Waits until no entry is in flight. `None` if the leadership has ended or is being handed over.
    pub async fn await_applied(&mut self) -> Option<()> {
        let window = self.window().clone();
        self.while_leading(window.emptied()).await
    }

    /// Keeps submissions for the next round.
    pub fn put_back(&mut self, submissions: impl IntoIterator<Item = Submission>) {
        submissions.into_iter().for_each(|submission| self.collector.put_back(submission));
    }

    /// Re-routes the forwarded calls that this leadership must not propose.
    pub fn refuse_stray_calls(&self, submissions: &mut Vec<Submission>) {
        reroute(submissions.extract_if(.., |submission| !may_propose(self.state, self.leader(), &submission.chunk)));
    }

    /// Adds the attempts of the blocked clients that are due, or that these submissions may serve.
    pub fn add_attempts(&self, submissions: &mut Vec<Submission>) {
        let state = self.state;
        if state.waiters.is_in_use() {
            state.waiters.add_attempts(submissions, &state.keyspace, time_of(state), state.present_level());
            let is_refused =
                |one: &Submission| !may_propose(state, self.leader(), &one.chunk) || self.is_shut_out(&one.chunk);
            reroute(submissions.extract_if(.., |one| one.chunk.waiter.is_some() && is_refused(one)));
        }
    }

    /// Whether the chunk must be re-routed because the group follows a Redis, or is paused. A client's write then gets
    /// READONLY or waits for the pause to end, and a slot move waits.
    pub fn is_shut_out(&self, chunk: &Chunk) -> bool {
        (self.state.is_following() && !Outline::all(chunk.op_bytes()).all(|op| op.header.code.is_expiry()))
            || (self.state.is_paused() && chunk.is_held_by_pause())
    }

    /// Fixes the next entry's number, stamp and level. § A transaction is logged at the level that it was evaluated at.
    pub fn next_entry(&mut self) -> EntryFacts {
        self.appender.next_entry()
    }

    /// Proposes plain ops, unless there are none. `load` is `None` if they are no client's writes.
    pub async fn propose(&mut self, submissions: Vec<Submission>, load: Option<Load>) {
        if !submissions.is_empty() {
            let entry = self.next_entry();
            self.propose_as(Proposal { kind: BatchKind::Ops, entry, submissions, load, evaluated_bytes: 0 }).await;
        }
    }

    pub async fn propose_as(&mut self, proposal: Proposal) {
        let leadership = &self.turn.leadership;
        let direct_id = self.state.next_direct_id(leadership.leader).filter(|_| self.in_flight_count() == 0);
        // The proposer's own chunk has no client, and a blocked client does not say which entry it follows.
        let comes_back = |submission: &&Submission| submission.chunk.waiter.is_none() && !submission.is_abandoned();
        // On the direct path, writes share an entry without waiting for each other.
        let cohort_size = if direct_id.is_some() { 0 } else { proposal.submissions.iter().filter(comes_back).count() };
        self.collector.note_proposal(proposal.entry.seq, cohort_size, self.turn.in_vain && proposal.load.is_some());
        self.state.progress.set_eager(self.collector.has_time_to_spare());
        self.appender.append(leadership, proposal, direct_id).await;
    }
}

/// § A forwarded call is proposed only in the group and under the ballot that it was meant for, and not after its
/// origin has asked what became of it.
pub fn may_propose(state: &GroupState, leader: LeaderId, chunk: &Chunk) -> bool {
    chunk.mark.as_ref().map(|mark| &mark.ticket).is_none_or(|ticket| {
        let is_meant = ticket.group == state.id && ticket.floor.ballot == ballot_of(leader);
        (is_meant || planted::is(Bug::CallUnderAnotherBallot)) && state.fences.admits(ticket)
    })
}

/// The applied stamp and the group clock. The next entry's stamp will not be below that clock.
pub fn time_of(state: &GroupState) -> Time {
    let stamp = state.stamp();
    Time::new(stamp, state.clock.now(Boottime::now()).max(stamp)).with_offset(state.calibration.offset())
}
