//! The proposer's loop: collect, evaluate, admit, propose. Hot path.

use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::{GroupLog, Space};
use kvorum_runtime::planted::{self, Bug};
use tokio::sync::{mpsc, watch};

use crate::indexing::Indexing;
use crate::memory::Evictor;
use crate::proposal::{Cycle, Submission, reroute};
use crate::proposer::admission::Admission;
use crate::proposer::append::Appender;
use crate::proposer::backlog::Backlog;
use crate::proposer::collect::{Collected, Collector, Turn};
use crate::proposer::early_fills::EarlyFills;
use crate::proposer::evaluate::Evaluator;
use crate::proposer::following::FollowGate;
use crate::proposer::intake::Intake;
use crate::proposer::round::{Round, time_of};
use crate::state_machine::{GroupRaft, GroupState};

/// How often the group's clock is read while an alarm is set, since that clock can jump.
const ALARM_CHECK_MS: u64 = 1000;
/// How often early fills are offered to openraft again while their leader hears no quorum.
const FILLS_RETRY_INTERVAL: Duration = Duration::from_millis(10);

pub struct Proposer {
    state: Arc<GroupState>,
    log: GroupLog,
    backlog: Backlog,
    collector: Collector,
    fills: EarlyFills,
    following: FollowGate,
    evaluator: Evaluator,
    admission: Admission,
    appender: Appender,
}

/// What a replica gives to its proposer.
pub struct ProposerParts {
    pub state: Arc<GroupState>,
    pub raft: GroupRaft,
    pub log: GroupLog,
    pub indexing: Arc<Indexing>,
    pub queue: mpsc::Receiver<Submission>,
    pub intake: watch::Receiver<Intake>,
    pub space: Arc<Space>,
    pub cycle: Arc<Cycle>,
    pub evictor: Evictor,
}

impl Proposer {
    pub fn new(parts: ProposerParts) -> Self {
        let ProposerParts { state, raft, log, indexing, queue, intake, space, cycle, evictor } = parts;
        Self {
            backlog: Backlog::new(indexing, evictor.memory.clone(), evictor.account.clone()),
            collector: Collector::new(queue, intake, cycle.clone(), evictor.memory.ledger.clone()),
            fills: EarlyFills::new(state.clone(), evictor.memory.clone()),
            appender: Appender::new(state.clone(), evictor.memory.clone(), raft, log.clone(), cycle),
            following: FollowGate::default(),
            evaluator: Evaluator::new(state.clone()),
            admission: Admission::new(state.clone(), evictor, space),
            state,
            log,
        }
    }

    /// Runs until the group's handle or the intake's sender is dropped.
    pub async fn run(mut self) {
        while self.await_work().await {
            // A round that proposes nothing may never wait.
            if self.state.waiters.has_many_marks() {
                tokio::task::yield_now().await;
            }
            if self.backlog.is_full() {
                self.appender.close_entry().await;
                Box::pin(self.backlog.shrinks(&mut self.collector)).await;
            }
            self.admission.keep_pace().await;
            self.admission.waiting.take_ready().into_iter().for_each(|ready| self.collector.put_back(ready));
            self.backlog.release(&mut self.collector);
            let (mut submissions, turn) = self.collect().await;
            reroute(submissions.extract_if(.., |submission| self.admission.finds_no_space(submission)));
            if let Some(turn) = turn {
                self.backlog.hold(&mut submissions);
                let mut round = Round::new(&self.state, turn, &mut self.collector, &mut self.appender);
                round.refuse_stray_calls(&mut submissions);
                // A step gives `None` when the leadership has ended or is being handed over.
                async {
                    if let Some(fills) = self.fills.take() {
                        let is_own = Arc::ptr_eq(round.window(), &fills.leadership.window);
                        assert!(is_own || planted::is(Bug::FillIsRerouted), "fills have outlived their leadership");
                        Box::pin(self.admission.propose_fills(&mut round, *fills, true)).await?;
                    }
                    if self.log.is_queue_full() {
                        Box::pin(round.while_leading(self.log.queue_capacity())).await?;
                    }
                    if self.state.keyspace.is_in_wide_entry() {
                        Box::pin(round.while_leading(self.state.await_wide_entry())).await?;
                    }
                    self.following.propose_fenced(&mut round, &mut submissions).await?;
                    if submissions.iter().any(|submission| submission.chunk.is_whole) {
                        Box::pin(self.evaluator.propose_whole(&mut round, &mut self.admission, &mut submissions))
                            .await?;
                    }
                    self.evaluator.propose_requests(&mut round, &mut self.admission, &mut submissions).await?;
                    let load = self.admission.admit(&mut round, &mut submissions).await?;
                    self.evaluator.release_for(&submissions);
                    round.propose(std::mem::take(&mut submissions), Some(load)).await;
                    Some(())
                }
                .await;
            }
            reroute(submissions);
            if self.appender.has_refused_fills() {
                Box::pin(self.insist_on_fills()).await;
            }
        }
        self.state.pending.unknown_all();
    }

    /// Collects the next entry's chunks. § Fills whose leadership is interrupted meanwhile are proposed under that
    /// leadership at once: a hand-over waits for them, and openraft refuses them if the leadership has ended.
    async fn collect(&mut self) -> (Vec<Submission>, Option<Turn>) {
        loop {
            if let Collected::Submissions(submissions, turn) = self.collector.collect(&mut self.fills).await {
                return (submissions, turn);
            }
            let fills = self.fills.take().expect("only fills are interrupted");
            let turn = Turn { leadership: fills.leadership.clone(), in_vain: false };
            let mut round = Round::new(&self.state, turn, &mut self.collector, &mut self.appender);
            Box::pin(self.admission.propose_fills(&mut round, *fills, false)).await;
            Box::pin(self.insist_on_fills()).await;
        }
    }

    /// § Offers refused fills until openraft appends them or their leadership ends. The chunks that arrive meanwhile
    /// are re-routed, as openraft would refuse them too.
    async fn insist_on_fills(&mut self) {
        while self.appender.has_refused_fills() {
            reroute(self.collector.take_all());
            tokio::time::sleep(FILLS_RETRY_INTERVAL).await;
            self.appender.offer_refused_fills().await;
        }
    }

    /// Waits until there may be something to propose. False if the group's handle is dropped.
    async fn await_work(&mut self) -> bool {
        loop {
            self.evaluator.forget_applied();
            tokio::select! {
                biased;
                is_open = self.collector.await_first(&mut self.fills) => return is_open,
                // The next entry may hold the attempts of blocked clients alone.
                () = self.state.waiters.marked.notified() => return true,
                () = await_alarm(&self.state) => return true,
                // The next entry may hold evictions alone.
                () = self.admission.is_pressed() => return true,
                () = self.admission.waiting.is_due() => return true,
                () = self.backlog.may_release() => return true,
                () = self.evaluator.may_forget() => (),
                () = self.appender.entry_expires() => self.appender.close_entry().await,
            }
        }
    }
}

/// Returns when an alarm for an awaited key is due, after marking that key. Cancel-safe.
async fn await_alarm(state: &GroupState) {
    while let Some(at) = state.waiters.next_alarm() {
        let now = time_of(state).clock;
        if at <= now {
            return state.waiters.ring_alarms(now);
        }
        tokio::time::sleep(Duration::from_millis(at.as_ms().abs_diff(now.as_ms()).min(ALARM_CHECK_MS))).await;
    }
    std::future::pending().await
}
