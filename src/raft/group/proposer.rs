//! The proposer: packs the chunks that wait into one entry. Hot path.
//!
//! While an entry is in flight the next one forms, because each entry costs a message and a sync on every replica. A
//! full entry follows at once, and a smaller entry only while the worker has time to spare
//! (`raft/proposal/cadence.rs`). After an entry, the next waits a moment for the clients that it answered, if they
//! usually come back (`raft/proposal/group_commit.rs`). A chunk is never split over two entries, so it has one outcome.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::errors::ClientWriteError;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::clock::{Boottime, Timestamp};
use crate::command::op::EntryFacts;
use crate::keyspace::Time;
use crate::planted::{self, Bug};
use crate::raft::batch::{self, BATCH_BYTES_MAX, BatchHeader, BatchKind};
use crate::raft::group::handle::Group;
use crate::raft::group::indexer::Indexing;
use crate::raft::group::open_entry::Opening;
use crate::raft::group::overlay::Overlay;
use crate::raft::group::room::RoomState;
use crate::raft::log::{GroupLog, Space};
use crate::raft::memory::Evictor;
use crate::raft::outcomes::{TICKET_LEVEL, ballot_of};
use crate::raft::proposal::{Cadence, Cohorts, Cycle, InFlight, Load, PendingEntry, Submission, Window, reroute};
use crate::raft::state_machine::{GroupRaft, GroupState};
use crate::raft::types::{Batch, Completion, LeaderId};

/// Entries in flight per leadership. More would only make batches smaller.
const WINDOW_ENTRIES: usize = 4;
/// No further entry is proposed while this many bytes are in flight. A follower of release 0.2 answers a heartbeat only
/// when the entries before it are on disk, so a larger window would end leases during an upgrade.
const WINDOW_BYTES: usize = 4 << 20;
/// A batch is full when it holds this many ops, or `BATCH_BYTES_MAX`; one larger chunk makes a larger entry.
pub(super) const BATCH_OPS_MAX: u32 = 1024;
/// Chunks below this size are proposed even when disk space is short, because the log's reserve is enough for them.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// How long an entry waits for the clients that the previous entry answered.
const COHORT_WAIT_MAX: Duration = Duration::from_millis(1);
/// How often the group's clock is read while an alarm is set, since that clock can jump.
const ALARM_CHECK_MS: u64 = 1000;

/// This replica's leadership as the proposer needs it.
#[derive(Debug)]
pub struct Leadership {
    pub leader: LeaderId,
    pub(super) window: Arc<Window>,
}

impl Leadership {
    pub fn new(leader: LeaderId) -> Self {
        Self { leader, window: Arc::default() }
    }
}

/// The leadership task's instruction to the proposer.
#[derive(Debug, Clone)]
pub enum Intake {
    /// Not the leader: whatever arrives is re-routed at once.
    Closed,
    /// A transfer is under way: submissions wait in the queue for its end.
    Paused,
    Open(Arc<Leadership>),
}

pub struct Proposer {
    pub state: Arc<GroupState>,
    pub raft: GroupRaft,
    pub queue: mpsc::Receiver<Submission>,
    pub intake: watch::Receiver<Intake>,
    pub(super) evictor: Evictor,
    pub(super) indexing: Arc<Indexing>,
    pub(super) room: RoomState,
    pub(super) overlay: Overlay,
    pub(super) opening: Opening,
    pub(super) log: GroupLog,
    /// No brief evaluation is tried before this time, because an earlier one ran long.
    pub(super) brief_from: Option<Instant>,
    /// An entry with a FOLLOW op may be in flight.
    pub(super) awaits_fenced: bool,
    space: Arc<Space>,
    cycle: Arc<Cycle>,
    seq: u64,
    /// The last stamp given out: stamps of one proposer never go back.
    stamp: Timestamp,
    forming: Forming,
    cohorts: Cohorts,
    cadence: Cadence,
}

/// The chunks of an entry, and their load if they hold clients' writes.
pub(super) type Content = (Vec<Submission>, Option<Load>);

/// The next entry.
#[derive(Debug, Default)]
struct Forming {
    submissions: Vec<Submission>,
    ops: u32,
    bytes: usize,
}

impl Forming {
    fn is_full(&self) -> bool {
        self.ops >= BATCH_OPS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    fn push(&mut self, submission: Submission) {
        self.ops += submission.chunk.op_count;
        self.bytes += submission.chunk.logged_bytes();
        self.submissions.push(submission);
    }

    /// Takes the submissions that a client still waits for. The others are dropped unproposed, since they may have
    /// waited here for as long as this leader was cut off from its followers.
    fn take(&mut self) -> Vec<Submission> {
        let mut submissions = std::mem::take(self).submissions;
        submissions.retain(|submission| !submission.is_abandoned());
        submissions
    }
}

/// When the entry that is being formed may be proposed.
enum Verdict {
    Now {
        leadership: Arc<Leadership>,
        in_vain: bool,
    },
    /// When an entry leaves the window, or at the given time if that comes first.
    Freed(Arc<Leadership>, Option<Instant>),
    At(Instant),
    /// When a transfer has ended.
    Resumed,
    /// Not the leader: whatever waits is re-routed.
    Never,
}

/// The applied stamp and the group clock. The next entry's stamp will not be below that clock.
fn time_of(state: &GroupState) -> Time {
    let stamp = state.stamp();
    Time::new(stamp, state.clock.now(Boottime::now()).max(stamp))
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

impl Proposer {
    pub fn new(
        group: &Group,
        queue: mpsc::Receiver<Submission>,
        intake: watch::Receiver<Intake>,
        space: Arc<Space>,
        cycle: Arc<Cycle>,
        evictor: Evictor,
    ) -> Self {
        let (forming, cohorts, room) = (Forming::default(), Cohorts::default(), RoomState::default());
        let (stamp, overlay, brief_from) = (Timestamp(i64::MIN), Overlay::default(), None);
        Self {
            state: group.state.clone(),
            raft: group.raft.clone(),
            queue,
            intake,
            evictor,
            indexing: group.indexing.clone(),
            room,
            overlay,
            opening: Opening::default(),
            log: group.log.clone(),
            brief_from,
            space,
            cycle,
            awaits_fenced: false,
            seq: 0,
            stamp,
            forming,
            cohorts,
            cadence: Cadence::default(),
        }
    }

    /// Runs until the group's handle or the intake's sender is dropped.
    pub async fn run(mut self) {
        loop {
            self.overlay.forget_applied(&self.state.keyspace);
            tokio::select! {
                biased;
                // Some requests did not fit in the previous entry.
                () = std::future::ready(()), if !self.forming.submissions.is_empty() => (),
                first = self.queue.recv() => match first {
                    Some(first) => self.take(first),
                    None => break,
                },
                // The next entry may hold the attempts of blocked clients alone.
                () = self.state.waiters.marked.notified() => (),
                () = await_alarm(&self.state) => (),
                // The next entry may hold evictions alone.
                () = self.evictor.account.pressed.notified() => (),
                () = self.overlay.shrinks() => continue,
                () = self.opening.expires() => {
                    self.close_entry().await;
                    continue;
                }
            }
            if self.outruns_indexer() {
                Box::pin(self.await_indexer()).await;
            }
            self.take_waiting();
            if !self.forming.is_full() {
                self.cycle.next().await;
            }
            let admitted = self.form().await;
            let mut submissions = self.forming.take();
            reroute(submissions.extract_if(.., |submission| self.finds_no_space(submission)));
            let Some((leadership, in_vain)) = admitted else {
                reroute(submissions);
                continue;
            };
            reroute(submissions.extract_if(.., |submission| !self.admits(&leadership, submission)));
            if self.concerns_following(&submissions) && !self.propose_fenced(&leadership, &mut submissions).await {
                reroute(submissions);
                continue;
            }
            if submissions.iter().any(|submission| submission.chunk.has_requests())
                && !self.propose_evaluated(&leadership, &mut submissions, in_vain).await
            {
                reroute(submissions);
                continue;
            }
            if self.keeps_memory_limit() {
                self.propose_within_limit(&leadership, submissions, in_vain).await;
                continue;
            }
            self.add_attempts(&leadership, &mut submissions);
            if submissions.is_empty() {
                continue;
            }
            match self.fit(&leadership, &mut submissions).await {
                Some(_) if submissions.is_empty() => (),
                Some(load) => self.propose(&leadership, (submissions, Some(load)), in_vain).await,
                None => reroute(submissions),
            }
        }
        self.state.pending.unknown_all();
    }

    /// Whether a large chunk must be re-routed for lack of disk space. § Space may have run short since the chunk was
    /// admitted, and the log's reserve is too small for everything that may be queued. A chunk of only reads passes,
    /// because re-routed reads would find the same expired keys again.
    fn finds_no_space(&self, submission: &Submission) -> bool {
        let bytes = submission.chunk.logged_bytes();
        let passes = bytes < LARGE_BYTES_MIN || submission.chunk.only_reads();
        !passes && (self.state.is_short_of_space() || !self.space.still_fits(bytes as u64))
    }

    /// § A forwarded call is proposed only in the group and under the ballot that it was meant for, and not after its
    /// origin has asked what became of it.
    fn admits(&self, leadership: &Leadership, submission: &Submission) -> bool {
        submission.chunk.mark.as_ref().map(|mark| &mark.ticket).is_none_or(|ticket| {
            let is_meant = ticket.group == self.state.id && ticket.floor.ballot == ballot_of(leadership.leader);
            (is_meant || planted::is(Bug::CallUnderAnotherBallot)) && self.state.fences.admits(ticket)
        })
    }

    /// Adds the attempts of the blocked clients that are due, or that these submissions may serve.
    pub(super) fn add_attempts(&self, leadership: &Leadership, submissions: &mut Vec<Submission>) {
        if self.state.waiters.is_in_use() {
            let (state, level) = (&self.state, self.level());
            state.waiters.add_attempts(submissions, &state.keyspace, time_of(state), level);
            let is_refused = |one: &Submission| !self.admits(leadership, one) || self.is_shut_out(&one.chunk);
            reroute(submissions.extract_if(.., |one| one.chunk.waiter.is_some() && is_refused(one)));
        }
    }

    /// Keeps a submission for the next entry.
    pub(super) fn put_back(&mut self, submission: Submission) {
        self.forming.push(submission);
    }

    fn take(&mut self, mut submission: Submission) {
        submission.leave_queue();
        self.cohorts.arrived(submission.chunk.follows);
        self.forming.push(submission);
    }

    fn take_waiting(&mut self) {
        while !self.forming.is_full() {
            let Ok(submission) = self.queue.try_recv() else { return };
            self.take(submission);
        }
    }

    /// Collects submissions until the entry may be proposed. `None` if this replica does not lead.
    async fn form(&mut self) -> Option<(Arc<Leadership>, bool)> {
        let mut timer = std::pin::pin!(tokio::time::sleep_until(Instant::now()));
        loop {
            self.take_waiting();
            let verdict = self.judge();
            match &verdict {
                Verdict::Now { leadership, in_vain } => return Some((leadership.clone(), *in_vain)),
                Verdict::Never => return None,
                Verdict::At(deadline) | Verdict::Freed(_, Some(deadline)) if timer.deadline() != *deadline => {
                    timer.as_mut().reset(*deadline);
                }
                Verdict::At(_) | Verdict::Freed(..) | Verdict::Resumed => (),
            }
            let allowed = async {
                match &verdict {
                    Verdict::At(_) => timer.as_mut().await,
                    Verdict::Freed(leadership, None) => leadership.window.freed().await,
                    Verdict::Freed(leadership, Some(_)) => tokio::select! {
                        biased;
                        () = leadership.window.freed() => (),
                        () = timer.as_mut() => (),
                    },
                    Verdict::Resumed | Verdict::Now { .. } | Verdict::Never => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                // Stop waiting when the leadership is lost: its window may stay full until rule (c) of `pending.rs`
                // resolves it.
                changed = self.intake.changed() => changed.ok()?,
                () = allowed => (),
                Some(submission) = self.queue.recv(), if !self.forming.is_full() => self.take(submission),
            }
        }
    }

    fn judge(&mut self) -> Verdict {
        let leadership = match &*self.intake.borrow_and_update() {
            Intake::Closed => return Verdict::Never,
            Intake::Paused => return Verdict::Resumed,
            Intake::Open(leadership) => leadership.clone(),
        };
        let (in_flight, bytes) = leadership.window.in_flight();
        let has_room = in_flight < WINDOW_ENTRIES && bytes < WINDOW_BYTES;
        if self.forming.is_full() && has_room {
            return Verdict::Now { leadership, in_vain: false };
        }
        if in_flight > 0 {
            let may_follow = has_room && !self.forming.submissions.is_empty();
            return match may_follow.then(|| self.cadence.next_entry_at(&leadership.window)).flatten() {
                Some(at) if at <= Instant::now() => Verdict::Now { leadership, in_vain: false },
                at => Verdict::Freed(leadership, at),
            };
        }
        let Some(answered) = leadership.window.empty_since().filter(|_| self.cohorts.is_awaited()) else {
            return Verdict::Now { leadership, in_vain: false };
        };
        let deadline = answered + COHORT_WAIT_MAX;
        if deadline <= Instant::now() { Verdict::Now { leadership, in_vain: true } } else { Verdict::At(deadline) }
    }

    /// Fixes the next entry's number, stamp and level. § A transaction is logged at the level that it was evaluated at.
    pub(super) fn next_entry(&mut self) -> EntryFacts {
        self.seq += 1;
        self.stamp = self.stamp.max(self.state.stamp()).max(self.state.clock.now(Boottime::now()));
        EntryFacts { stamp: self.stamp, seq: self.seq, level: self.level() }
    }

    pub(super) fn level(&self) -> u16 {
        self.state.level.load(Ordering::Relaxed)
    }

    pub(super) async fn propose(&mut self, leadership: &Leadership, content: Content, in_vain: bool) {
        let entry = self.next_entry();
        self.propose_as(leadership, (BatchKind::Ops, entry), content, in_vain).await;
    }

    pub(super) async fn propose_as(
        &mut self,
        leadership: &Leadership,
        (kind, EntryFacts { stamp, seq, level }): (BatchKind, EntryFacts),
        (mut submissions, load): Content,
        in_vain: bool,
    ) {
        let (leader, origin) = (leadership.leader, self.state.origin);
        let direct_id = self.state.next_direct_id(leader).filter(|_| leadership.window.in_flight().0 == 0);
        // The proposer's own chunk has no client, and a blocked client does not say which entry it follows.
        let comes_back = |submission: &&Submission| submission.chunk.waiter.is_none() && !submission.is_abandoned();
        // On the direct path, writes share an entry without waiting for each other.
        let cohort_size = if direct_id.is_some() { 0 } else { submissions.iter().filter(comes_back).count() };
        self.cohorts.proposed(seq, cohort_size, in_vain);
        let count = submissions.iter().map(|submission| submission.chunk.op_count).sum();
        self.state.metrics.ops.increment(u64::from(count));
        let durable = submissions.iter().any(|submission| submission.chunk.durable);
        let header = BatchHeader { level, kind, count, stamp, origin, seq, durable };
        let evaluated_bytes = self.overlay.note_proposal(&leadership.window, self.log.batch_count());
        let has_attempts = submissions.iter().any(|submission| submission.chunk.waiter.is_some());
        let batch = encode(&header, &mut submissions);
        let (_, ops) = batch::decode(&batch).expect("it was just encoded");
        self.state.progress.set_eager(self.cadence.has_time_to_spare());
        let in_flight = InFlight { seq, bytes: batch.0.len(), ops: ops.clone(), evaluated_bytes, has_attempts, load };
        let place = (leadership.window.enter(in_flight), self.cycle.enter(self.state.id));
        match direct_id {
            Some(_) => submissions.iter().flat_map(|one| &one.chunk.trace).for_each(|trace| trace.note_direct()),
            None => self.log.traced.note_proposal(leader, seq, &submissions),
        }
        let proposed = std::time::Instant::now();
        self.state.pending.push(PendingEntry { leader, seq, submissions, _place: place, proposed });
        if let Some(next) = direct_id
            && self.write_directly(next, &header, batch.clone(), &ops).await
        {
            return;
        }
        self.close_entry().await;
        self.record_entry(&batch);
        let state = self.state.clone();
        let completion = Completion::new(move |result: openraft::raft::ClientWriteResult<_>| match result {
            // The chunks were answered at apply, by rule (b) of `pending.rs`.
            Ok(_) => (),
            // Rule (a): the entry was never appended.
            Err(ClientWriteError::ForwardToLeader(_)) => state.pending.never_appended(leader, seq),
            Err(ClientWriteError::LogEntryDiscarded(_)) if planted::is(Bug::TruncatedIsRefused) => {
                state.pending.never_appended(leader, seq);
            }
            // Rule (d): nothing is known yet.
            Err(
                ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            ) => (),
        });
        // An error means that openraft's core has stopped, perhaps after appending the entry. The node then stops too,
        // and rule (e) resolves the entry.
        let _ = self.raft.write(batch).with_leader(leader).responder(completion).await;
    }

    /// Counts an entry that goes to openraft.
    pub(super) fn record_entry(&self, batch: &Batch) {
        let (header, _) = batch::decode(batch).expect("the proposer has encoded it");
        self.state.metrics.batch_ops.record(f64::from(header.count));
        self.state.metrics.batch_bytes.record(batch.0.len() as f64);
    }
}

/// Encodes the chunks' ops as one entry, and takes the ops out of the chunks.
fn encode(header: &BatchHeader, submissions: &mut [Submission]) -> Batch {
    let (mut markers, mut first_op) = (Vec::new(), 0);
    for Submission { chunk, .. } in submissions.iter_mut() {
        if let Some(marker) = chunk.make_marker(first_op) {
            assert!(header.level >= TICKET_LEVEL, "a leader hands out no floor below this level");
            marker.append_to(&mut markers);
        }
        first_op += chunk.op_count;
    }
    if let [only] = submissions
        && let Some(ops) = only.chunk.take_roomy_ops(batch::trailer_bytes(&markers))
    {
        return batch::encode_in_place(header, ops, &markers);
    }
    let batch =
        batch::encode_marked(header, submissions.iter().map(|submission| submission.chunk.op_bytes()), &markers);
    submissions.iter_mut().for_each(|submission| drop(submission.chunk.take_ops()));
    batch
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::protocol::Protocol;
    use crate::raft::proposal::Chunk;

    #[test]
    fn what_nobody_waits_for_any_more_is_not_proposed() {
        let mut forming = Forming::default();
        let mut waiting = Vec::new();
        for number in 0..4u64 {
            let (outcome, receiver) = oneshot::channel();
            let mut chunk = Chunk::new(Protocol::Resp2);
            chunk.follows = Some(number);
            forming.push(Submission::new(chunk, outcome));
            waiting.push(receiver);
        }
        waiting.remove(2);
        waiting.remove(0);
        let left: Vec<_> = forming.take().iter().map(|submission| submission.chunk.follows).collect();
        assert_eq!(left, [Some(1), Some(3)]);
        assert!(!forming.is_full() && forming.take().is_empty());
    }
}
