//! Collects the chunks of the next entry, and decides when it may be proposed. Hot path.
//!
//! While an entry is in flight the next one forms, because each entry costs a message and a sync on every replica. A
//! full entry follows at once, and a smaller entry only while the worker has time to spare
//! (`group/proposal/cadence.rs`). After an entry, the next waits a moment for the clients that it answered, if they
//! usually come back (`group/proposal/group_commit.rs`). A chunk is never split over two entries, so it has one
//! outcome.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::group::proposal::{Cadence, Cohorts, Cycle, Submission};
use crate::group::proposer::intake::{Intake, Leadership};
use crate::raft::batch::BATCH_BYTES_MAX;

/// Entries in flight per leadership. More would only make batches smaller.
const WINDOW_ENTRIES: usize = 4;
/// No further entry is proposed while this many bytes are in flight. A follower of release 0.2 answers a heartbeat only
/// when the entries before it are on disk, so a larger window would end leases during an upgrade.
const WINDOW_BYTES: usize = 4 << 20;
/// A batch is full when it holds this many ops, or `BATCH_BYTES_MAX`; one larger chunk makes a larger entry.
pub(super) const BATCH_OPS_MAX: u32 = 1024;
/// How long an entry waits for the clients that the previous entry answered.
const COHORT_WAIT_MAX: Duration = Duration::from_millis(1);

pub struct Collector {
    queue: mpsc::Receiver<Submission>,
    intake: watch::Receiver<Intake>,
    cycle: Arc<Cycle>,
    forming: Forming,
    cohorts: Cohorts,
    cadence: Cadence,
}

/// The permission to propose what was collected.
pub struct Turn {
    pub leadership: Arc<Leadership>,
    /// The entry has waited for clients that did not come in time.
    pub in_vain: bool,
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
    pub fn new(queue: mpsc::Receiver<Submission>, intake: watch::Receiver<Intake>, cycle: Arc<Cycle>) -> Self {
        Self {
            queue,
            intake,
            cycle,
            forming: Forming::default(),
            cohorts: Cohorts::default(),
            cadence: Cadence::default(),
        }
    }

    /// Waits until the next entry has a chunk. False if the queue is closed. Cancel-safe.
    pub async fn await_first(&mut self) -> bool {
        // Some requests may not have fitted in the previous entry.
        if self.forming.submissions.is_empty() {
            let Some(first) = self.queue.recv().await else { return false };
            self.take(first);
        }
        true
    }

    /// Collects submissions until the entry may be proposed. There is no turn if this replica does not lead.
    pub async fn collect(&mut self) -> (Vec<Submission>, Option<Turn>) {
        self.take_waiting();
        if !self.forming.is_full() {
            self.cycle.next().await;
        }
        let turn = self.await_turn().await;
        (self.forming.take(), turn)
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

    async fn await_turn(&mut self) -> Option<Turn> {
        let mut timer = std::pin::pin!(tokio::time::sleep_until(Instant::now()));
        loop {
            self.take_waiting();
            let verdict = self.judge();
            match verdict {
                Verdict::Now(turn) => return Some(turn),
                Verdict::Never => return None,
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
            return Verdict::Now(Turn { leadership, in_vain: false });
        }
        if in_flight > 0 {
            let may_follow = has_room && !self.forming.submissions.is_empty();
            return match may_follow.then(|| self.cadence.next_entry_at(&leadership.window)).flatten() {
                Some(at) if at <= Instant::now() => Verdict::Now(Turn { leadership, in_vain: false }),
                at => Verdict::Freed(leadership, at),
            };
        }
        let Some(answered) = leadership.window.empty_since().filter(|_| self.cohorts.is_awaited()) else {
            return Verdict::Now(Turn { leadership, in_vain: false });
        };
        let deadline = answered + COHORT_WAIT_MAX;
        if deadline <= Instant::now() {
            Verdict::Now(Turn { leadership, in_vain: true })
        } else {
            Verdict::At(deadline)
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::group::proposal::Chunk;
    use crate::protocol::Protocol;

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
