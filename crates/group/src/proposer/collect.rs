//! Collects the chunks of the next entry, and decides when it may be proposed. Hot path.
//!
//! While an entry is in flight the next one forms, because each entry costs a message and a sync on every replica. A
//! full entry follows at once, and a smaller entry only while the worker has time to spare or commits take long
//! (`group/proposal/cadence.rs`). After an entry, the next waits a moment for the clients that it answered, if they
//! usually come back at once (`group/proposal/group_commit.rs`). A chunk is never split over two entries, so it has one
//! outcome.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::WRITTEN_AGAIN_MAX;
use kvorum_raft::batch::BATCH_BYTES_MAX;
use kvorum_runtime::ledger::Ledger;
use kvorum_runtime::planted::{self, Bug};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::proposal::{Cadence, Cohorts, Cycle, Submission};
use crate::proposer::early_fills::EarlyFills;
use crate::proposer::intake::{Intake, Leadership};

/// Entries in flight per leadership. More would only make batches smaller.
const WINDOW_ENTRIES: usize = 4;
/// Entries that are full by their bytes are limited by bytes instead, so that they keep the disks busy: to this part of
/// the node's working memory, and to what the log can rewrite when a group has lost its quorum.
const WINDOW_PART: u64 = 16;
/// The log counts a little more for each entry than the window does.
const REWRITTEN_BYTES_MAX: u64 = WRITTEN_AGAIN_MAX - (16 << 10);
/// No further entry is proposed while this many bytes are in flight.
const WINDOW_BYTES: usize = 4 << 20;
/// A batch is full when it holds this many ops, or `BATCH_BYTES_MAX`; one larger chunk makes a larger entry.
pub(super) const BATCH_OPS_MAX: u32 = 1024;
/// How long an entry waits for the next of the clients that the previous entry answered.
const COHORT_GAP_MAX: Duration = Duration::from_millis(1);
/// So many early chunks are answered in a row, before other tasks may get a turn.
const EARLY_IN_A_ROW_MAX: usize = 32;

pub struct Collector {
    queue: mpsc::Receiver<Submission>,
    intake: watch::Receiver<Intake>,
    cycle: Arc<Cycle>,
    ledger: Arc<Ledger>,
    forming: Forming,
    cohorts: Cohorts,
    /// When a client of the last entry was last seen to have come back.
    returned: Instant,
    cadence: Cadence,
}

/// The permission to propose what was collected.
pub struct Turn {
    pub leadership: Arc<Leadership>,
    /// The entry has waited for clients that did not come in time.
    pub in_vain: bool,
}

/// How a wait for the next entry has ended.
pub enum Collected {
    /// There is no turn if this replica does not lead.
    Submissions(Vec<Submission>, Option<Turn>),
    /// The leadership that has acknowledged the gathered fills has ended, or is being handed over.
    Interrupted,
}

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
    Now(Turn),
    /// When an entry leaves the window, or at the given time if that comes first.
    Freed(Arc<Leadership>, Option<Instant>),
    At(Instant),
    /// When a transfer has ended.
    Resumed,
    /// Not the leader: whatever waits is re-routed.
    Never,
}

impl Collector {
    pub fn new(
        queue: mpsc::Receiver<Submission>,
        intake: watch::Receiver<Intake>,
        cycle: Arc<Cycle>,
        ledger: Arc<Ledger>,
    ) -> Self {
        Self {
            queue,
            intake,
            cycle,
            ledger,
            forming: Forming::default(),
            cohorts: Cohorts::default(),
            returned: Instant::now(),
            cadence: Cadence::default(),
        }
    }

    /// Waits until the next entry has a chunk, or the gathered fills have to be proposed. False if the queue is closed.
    /// Cancel-safe.
    pub async fn await_first(&mut self, fills: &mut EarlyFills) -> bool {
        // Some requests may not have fitted in the previous entry.
        while self.forming.submissions.is_empty() && self.judge_fills(fills).is_none() {
            let next = if fills.gathered().is_none() {
                self.queue.recv().await
            } else {
                tokio::select! {
                    biased;
                    next = self.queue.recv() => next,
                    Ok(()) = self.intake.changed() => continue,
                    () = fills.await_due() => continue,
                }
            };
            let Some(next) = next else { return false };
            self.take(next, fills);
        }
        true
    }

    /// Collects submissions until the entry may be proposed.
    pub async fn collect(&mut self, fills: &mut EarlyFills) -> Collected {
        self.take_waiting(fills);
        if !self.forming.is_full() {
            self.cycle.next().await;
        }
        match self.await_turn(fills).await {
            ControlFlow::Continue(turn) => Collected::Submissions(self.forming.take(), turn),
            ControlFlow::Break(()) => Collected::Interrupted,
        }
    }

    /// Takes the submissions of the next entry, and all that are queued.
    pub fn take_all(&mut self) -> Vec<Submission> {
        let mut submissions = self.forming.take();
        submissions.extend((0..self.queue.len()).map_while(|_| self.queue.try_recv().ok()));
        submissions
    }

    /// Keeps a submission for the next entry.
    pub fn put_back(&mut self, submission: Submission) {
        self.forming.push(submission);
    }

    /// Returns when the leadership of the last turn has ended or is being handed over. Cancel-safe.
    pub async fn intake_changes(&mut self) {
        let _ = self.intake.changed().await;
    }

    /// Records that entry `seq` is being proposed, and that so many of its clients may come back.
    pub fn note_proposal(&mut self, seq: u64, cohort_size: usize, in_vain: bool) {
        self.cohorts.proposed(seq, cohort_size, in_vain);
    }

    pub fn has_time_to_spare(&mut self) -> bool {
        self.cadence.has_time_to_spare()
    }

    /// True if the submission has joined the next entry, and false if it was answered early.
    fn take(&mut self, mut submission: Submission, fills: &mut EarlyFills) -> bool {
        submission.leave_queue();
        self.cohorts.arrived(submission.chunk.follows);
        let intake = fills.may_take(&submission.chunk).then(|| self.intake.borrow().clone());
        let ordinary = match intake {
            Some(Intake::Open(leadership)) => fills.acknowledge(submission, &leadership),
            Some(Intake::Paused | Intake::Closed) | None => Some(submission),
        };
        ordinary.map(|submission| self.forming.push(submission)).is_some()
    }

    fn take_waiting(&mut self, fills: &mut EarlyFills) {
        let mut early_count = 0;
        while !self.forming.is_full() && early_count < EARLY_IN_A_ROW_MAX {
            let Ok(submission) = self.queue.try_recv() else { return };
            early_count += usize::from(!self.take(submission, fills));
        }
    }

    /// `None` while there are no fills, or they may go on gathering. Otherwise their turn, or a break if they have
    /// none.
    #[inline]
    fn judge_fills(&mut self, fills: &EarlyFills) -> Option<ControlFlow<(), Option<Turn>>> {
        let gathered = fills.gathered()?;
        let reroutes = planted::is(Bug::FillIsRerouted);
        match &*self.intake.borrow_and_update() {
            Intake::Open(leadership) if Arc::ptr_eq(leadership, &gathered.leadership) || reroutes => {
                let turn = || Turn { leadership: leadership.clone(), in_vain: false };
                gathered.are_due().then(|| ControlFlow::Continue(Some(turn())))
            }
            Intake::Open(_) | Intake::Paused | Intake::Closed => (!reroutes).then_some(ControlFlow::Break(())),
        }
    }

    async fn await_turn(&mut self, fills: &mut EarlyFills) -> ControlFlow<(), Option<Turn>> {
        let mut timer = std::pin::pin!(tokio::time::sleep_until(Instant::now()));
        loop {
            self.take_waiting(fills);
            if let Some(end) = self.judge_fills(fills) {
                return end;
            }
            let verdict = self.judge();
            match verdict {
                Verdict::Now(turn) => return ControlFlow::Continue(Some(turn)),
                Verdict::Never => return ControlFlow::Continue(None),
                Verdict::At(deadline) | Verdict::Freed(_, Some(deadline)) if timer.deadline() != deadline => {
                    timer.as_mut().reset(deadline);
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
                    Verdict::Resumed | Verdict::Now(_) | Verdict::Never => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                // Stop waiting when the leadership is lost: its window may stay full until rule (c) of `pending.rs`
                // resolves it.
                changed = self.intake.changed() => if changed.is_err() { return ControlFlow::Continue(None) },
                () = allowed => (),
                () = fills.await_due() => (),
                Some(submission) = self.queue.recv(), if !self.forming.is_full() => {
                    self.take(submission, fills);
                }
            }
        }
    }

    fn fits_by_bytes(&self, in_flight_bytes: usize) -> bool {
        let bytes_max = || REWRITTEN_BYTES_MAX.min(self.ledger.working_bytes() / WINDOW_PART);
        self.forming.bytes >= BATCH_BYTES_MAX && (in_flight_bytes + self.forming.bytes) as u64 <= bytes_max()
    }

    fn judge(&mut self) -> Verdict {
        let leadership = match &*self.intake.borrow_and_update() {
            Intake::Closed => return Verdict::Never,
            Intake::Paused => return Verdict::Resumed,
            Intake::Open(leadership) => leadership.clone(),
        };
        self.cohorts.time_returns(&leadership.window);
        let (in_flight, bytes) = leadership.window.in_flight();
        let has_capacity = (in_flight < WINDOW_ENTRIES && bytes < WINDOW_BYTES) || self.fits_by_bytes(bytes);
        if self.forming.is_full() && has_capacity {
            return Verdict::Now(Turn { leadership, in_vain: false });
        }
        if in_flight > 0 {
            let may_follow = has_capacity && !self.forming.submissions.is_empty();
            return match may_follow.then(|| self.cadence.next_entry_at(&leadership.window)).flatten() {
                Some(at) if at <= Instant::now() => Verdict::Now(Turn { leadership, in_vain: false }),
                at => Verdict::Freed(leadership, at),
            };
        }
        let Some(answered) = leadership.window.empty_since().filter(|_| self.cohorts.is_awaited()) else {
            return Verdict::Now(Turn { leadership, in_vain: false });
        };
        let now = Instant::now();
        if self.cohorts.take_news() {
            self.returned = now;
        }
        let wait_max = self.cohorts.wait_max(&leadership.window);
        let deadline = (answered.max(self.returned) + COHORT_GAP_MAX).min(answered + wait_max);
        if deadline <= now { Verdict::Now(Turn { leadership, in_vain: true }) } else { Verdict::At(deadline) }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::Protocol;
    use kvorum_raft::LeaderId;
    use tokio::sync::oneshot;

    use super::*;
    use crate::proposal::{Chunk, InFlight, Window};

    fn collector(limit_bytes: u64) -> (Collector, Arc<Window>) {
        let leadership = Arc::new(Leadership::new(LeaderId { term: 1, node_id: 1 }));
        let window = leadership.window.clone();
        let intake = watch::channel(Intake::Open(leadership)).1;
        (Collector::new(mpsc::channel(1).1, intake, Arc::default(), Arc::new(Ledger::new(limit_bytes, None))), window)
    }

    #[tokio::test]
    async fn large_entries_fill_a_window_of_bytes_that_follows_the_memory() {
        for (limit_mib, entry_kib, count) in [(4096, 200, 10), (64, 200, 4), (4096, 20, 4), (4096, 3000, 2)] {
            let (mut collector, window) = collector(limit_mib << 20);
            let bytes = entry_kib << 10;
            collector.forming.ops = BATCH_OPS_MAX;
            collector.forming.bytes = bytes;
            let allowed = (0..100).take_while(|_| matches!(collector.judge(), Verdict::Now(_)));
            let places: Vec<_> =
                allowed.map(|seq| window.enter(InFlight { seq, bytes, ..InFlight::default() })).collect();
            assert_eq!(places.len(), count, "{entry_kib} KiB under {limit_mib} MiB");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_waits_while_its_clients_keep_returning_but_not_for_long() {
        // The commit time, the cohort's size, which entry the arriving chunks follow, and the wait.
        let cases = [(0, 100, Some(2), 3000), (0, 100, None, 1000), (0, 30, Some(2), 1500), (8000, 10, Some(2), 1500)];
        for case @ (first_commit_us, cohort_size, follows, wait_us) in cases {
            let (mut collector, window) = collector(1 << 30);
            collector.note_proposal(1, 1, false);
            collector.cohorts.arrived(Some(1));
            collector.note_proposal(2, cohort_size, false);
            // The first commit has a weight of an eighth in the average.
            let place = window.enter(InFlight { seq: 2, ..InFlight::default() });
            tokio::time::advance(Duration::from_micros(first_commit_us)).await;
            drop(place);
            let began = Instant::now();
            while matches!(collector.judge(), Verdict::At(_)) {
                tokio::time::advance(COHORT_GAP_MAX / 2).await;
                collector.cohorts.arrived(follows);
            }
            assert_eq!(began.elapsed(), Duration::from_micros(wait_us), "{case:?}");
        }
    }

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
