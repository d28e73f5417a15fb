//! The ReadIndex rounds that the reads at one replica share. `replica_reads.rs` has what a round does.
//!
//! § A linearizable read uses only a round that began after the read arrived. A read with a staleness bound may use an
//! earlier round, whose age counts from its beginning: the answer may have been under way for any time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_runtime::clock::{Boottime, Timestamp};
use kvorum_runtime::planted::{self, Bug};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// After a read with a staleness bound, rounds go on for this long, so that the next read finds a recent one.
const REFRESH_FOR: Duration = Duration::from_secs(10);
/// The least pause before a round that no read waits for.
const REFRESH_PAUSE_MIN: Duration = Duration::from_millis(5);
/// The allowance for the slewing of the leader's clock, as a part of a confirmation's age. It shortens the times to
/// live that a read reports, so it has a cap.
const SLEW_PART: u32 = 10;
const SLEW_MAX: Duration = Duration::from_millis(10);

/// Proof that a replica was up to date at some moment.
#[derive(Debug, Clone, Copy)]
pub struct Confirmation {
    pub(super) asked: Boottime,
    /// The leader's group clock, read after `asked`. A follower keeps no such clock.
    pub(super) clock: Timestamp,
}

/// How old a confirmation may be.
#[derive(Debug, Clone, Copy, Default)]
pub struct Staleness {
    /// Zero for linearizable reads.
    pub max: Duration,
    /// The confirmation must have been requested after this moment, whatever `max` allows.
    pub after: Boottime,
}

/// What the reads of one replica share with its task.
#[derive(Debug)]
pub struct ReadRounds {
    /// The number of the last round that has begun.
    begun: AtomicU64,
    /// The number of the last round that a read waits for.
    wanted: AtomicU64,
    wake: Notify,
    /// The staleness bound of the last read that had one, and when that read came.
    bounded_read: Mutex<Option<(Duration, Boottime)>>,
    ended: watch::Receiver<Ended>,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Ended {
    round: u64,
    /// The last round that succeeded.
    confirmed: Option<(u64, Confirmation)>,
    /// The last round timed out. Until a round ends in time, rounds follow each other and no read waits for them.
    is_lagging: bool,
}

impl ReadRounds {
    /// The sender is for [`Self::run`].
    pub fn new() -> (Self, watch::Sender<Ended>) {
        let (sender, ended) = watch::channel(Ended::default());
        let (begun, wanted, wake, bounded_read) = Default::default();
        (Self { begun, wanted, wake, bounded_read, ended }, sender)
    }

    pub async fn confirm(&self, staleness: Staleness) -> Option<Confirmation> {
        let Ended { confirmed, is_lagging, .. } = *self.ended.borrow();
        if !staleness.max.is_zero() {
            let now = Boottime::now();
            *self.bounded_read.lock() = Some((staleness.max, now));
            if let Some((_, recent)) = confirmed.filter(|(_, last)| last.meets(staleness, now)) {
                if now.saturating_since(recent.asked) > staleness.max / 2 {
                    self.wake.notify_one();
                }
                return Some(recent);
            }
        }
        let begun = self.begun.load(Ordering::SeqCst);
        let round =
            if planted::is(Bug::ReadJoinsEarlierRound) { begun.max(self.ended.borrow().round + 1) } else { begun + 1 };
        if self.wanted.fetch_max(round, Ordering::SeqCst) < round {
            self.wake.notify_one();
        }
        if is_lagging {
            return None;
        }
        let ended = *self.ended.clone().wait_for(|ended| ended.round >= round || ended.is_lagging).await.ok()?;
        ended.confirmed.filter(|(confirmed, _)| *confirmed >= round).map(|(_, confirmation)| confirmation)
    }

    /// Returns when a read waits for a round, or reads with a staleness bound will soon need one.
    async fn until_due(&self, last_asked: Boottime) {
        while self.wanted.load(Ordering::SeqCst) <= self.begun.load(Ordering::SeqCst) {
            let now = Boottime::now();
            let bounded_read = self.bounded_read.lock().filter(|(_, came)| now.saturating_since(*came) < REFRESH_FOR);
            let Some((bound, _)) = bounded_read else {
                self.wake.notified().await;
                continue;
            };
            let pause = last_asked.saturating_add(REFRESH_PAUSE_MIN.max(bound / 2)).saturating_since(now);
            if pause.is_zero() {
                return;
            }
            let _ = tokio::time::timeout(pause, self.wake.notified()).await;
        }
    }

    /// `catch_up` is one round, and returns the leader's clock if it succeeds.
    pub async fn run<F: Future<Output = Option<Timestamp>>>(
        &self,
        ended: watch::Sender<Ended>,
        wait_max: Duration,
        catch_up: impl Fn() -> F,
    ) {
        let mut asked = Boottime::default();
        loop {
            if !ended.borrow().is_lagging {
                self.until_due(asked).await;
            }
            let round = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            asked = Boottime::now();
            let outcome = tokio::time::timeout(wait_max, catch_up()).await;
            ended.send_modify(|ended| {
                (ended.round, ended.is_lagging) = (round, outcome.is_err());
                if let Ok(Some(clock)) = outcome {
                    ended.confirmed = Some((round, Confirmation { asked, clock }));
                }
            });
        }
    }
}

impl Confirmation {
    fn meets(self, staleness: Staleness, now: Boottime) -> bool {
        self.asked > staleness.after && now.saturating_since(self.asked) <= staleness.max
    }

    /// The group clock at `now`, estimated from this confirmation. § It errs ahead of the leader's clock, so a key that
    /// is due on the leader is due here too, and its read is left to the leader. If the leader has slewed by more than
    /// the allowance, the estimate is still not behind the confirmation, which is all that the staleness bound needs.
    pub(super) fn clock_at(self, now: Boottime) -> Timestamp {
        let age = now.saturating_since(self.asked);
        self.clock.saturating_add(age + (age / SLEW_PART).min(SLEW_MAX) + Duration::from_nanos(999_999))
    }
}

#[cfg(test)]
#[path = "read_rounds_tests.rs"]
mod tests;
