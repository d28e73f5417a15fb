//! When a small entry may follow others that are still in flight. Hot path.
//!
//! If only one entry is in flight, a write waits for the rest of that entry's commit and then for its own. More entries
//! in flight shorten the first wait, but each costs a message and a sync on every replica. So they are sent only while
//! the group's worker has time to spare. A busy worker keeps one entry in flight, which then carries more writes.
//!
//! This gains nothing on loopback. With 5 ms between nodes it gains about a fifth for plain writes, Celery and locks.

use std::time::Duration;

use tokio::time::Instant;

use crate::proposal::inflights::Window;

/// How many entries are proposed in the time that one commit takes.
const ENTRIES_PER_COMMIT: u32 = 4;
/// The shortest interval between entries, which is the resolution of the timers.
const INTERVAL_MIN: Duration = Duration::from_millis(1);
/// A worker has time to spare if it was busy for less than the last period divided by this.
const BUSY_PART: u32 = 4;
const PERIOD: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub struct Cadence {
    /// The start of this period, and for how long the worker had been busy until then.
    period: Option<(Instant, Duration)>,
    has_time_to_spare: bool,
}

impl Cadence {
    /// Whether the worker was mostly idle in the last period. Call this on the group's worker.
    pub fn has_time_to_spare(&mut self) -> bool {
        let now = Instant::now();
        if self.period.is_none_or(|(began, _)| now >= began + PERIOD) {
            let busy = busy_time();
            let before = self.period.replace((now, busy));
            self.has_time_to_spare =
                before.is_none_or(|(began, earlier)| busy.saturating_sub(earlier) * BUSY_PART < now - began);
            // Work takes no time in a simulation, so choose at random, or a busy worker would never be tested.
            #[cfg(debug_assertions)]
            if kvorum_runtime::clock::simulated::clocks().is_some() {
                self.has_time_to_spare = kvorum_runtime::random::draw_u64().is_multiple_of(2);
            }
        }
        self.has_time_to_spare
    }

    /// When an entry that is not full may follow those in `window`. `None` if it has to wait for one of them.
    ///
    /// § No entry is proposed early behind a blocked client's attempt. The proposer could not tell what the attempt
    /// leaves for the next waiter, so a later command could overtake that waiter.
    pub fn next_entry_at(&mut self, window: &Window) -> Option<Instant> {
        let may_follow = self.has_time_to_spare() && window.all(|entry| !entry.has_attempts);
        let (last, commit_time) = window.timing().filter(|_| may_follow)?;
        Some(last + INTERVAL_MIN.max(commit_time / ENTRIES_PER_COMMIT))
    }
}

/// The total time that this thread's runtime has been busy, including time in which other processes had the CPU.
fn busy_time() -> Duration {
    tokio::runtime::Handle::current().metrics().worker_total_busy_duration(0)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::proposal::inflights::InFlight;

    #[tokio::test(start_paused = true)]
    async fn entries_follow_four_to_a_commit_unless_the_worker_is_busy_or_an_attempt_is_in_flight() {
        let window = Arc::new(Window::default());
        for seq in 0..100 {
            let _place = window.enter(InFlight { seq, ..InFlight::default() });
            tokio::time::advance(Duration::from_millis(40)).await;
        }
        let wait_of = |has_time_to_spare| {
            let mut cadence = Cadence { period: Some((Instant::now(), Duration::ZERO)), has_time_to_spare };
            cadence.next_entry_at(&window).map(|at| (at - Instant::now()).as_micros().div_ceil(1000))
        };
        let _first = window.enter(InFlight { seq: 100, ..InFlight::default() });
        assert_eq!([true, false].map(wait_of), [Some(10), None]);
        let _attempt = window.enter(InFlight { seq: 101, has_attempts: true, ..InFlight::default() });
        assert_eq!(wait_of(true), None);
    }
}
