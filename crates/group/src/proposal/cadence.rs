//! When a small entry may follow others that are still in flight. Hot path.
//!
//! If only one entry is in flight, a write waits for the rest of that entry's commit and then for its own. More entries
//! in flight shorten the first wait, but each costs a message and a sync on every replica. So they are sent while the
//! group's worker has time to spare, and by a busy worker only where a commit takes long, as between distant zones.
//! Where commits are quick, a busy worker keeps one entry in flight, which then carries more writes.

use std::time::Duration;

use tokio::time::Instant;

use crate::proposal::inflights::Window;

/// How many entries are proposed in the time that one commit takes.
const ENTRIES_PER_COMMIT: u32 = 4;
/// The shortest interval between entries, which is the resolution of the timers.
const INTERVAL_MIN: Duration = Duration::from_millis(1);
/// A busy worker sends entries early from this commit time on. Measured: with a round trip of 1 ms between nodes a
/// commit takes about 2 ms, and early entries cost 50 busy writers about as much as they save a lone writer.
const LONG_COMMIT_MIN: Duration = Duration::from_millis(3);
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
        let (last, commit_time) = window.timing()?;
        let is_worthwhile = self.has_time_to_spare() || commit_time >= LONG_COMMIT_MIN;
        let may_follow = is_worthwhile && window.all(|entry| !entry.has_attempts);
        may_follow.then(|| last + INTERVAL_MIN.max(commit_time / ENTRIES_PER_COMMIT))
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
    async fn entries_follow_early_where_the_worker_is_idle_or_commits_are_long_but_never_behind_an_attempt() {
        // The commit time, whether the worker has time to spare, whether an attempt is in flight, and the wait.
        let cases = [
            (1, true, false, Some(1)),
            (1, false, false, None),
            (2, false, false, None),
            (4, false, false, Some(1)),
            (40, false, false, Some(10)),
            (40, true, false, Some(10)),
            (40, true, true, None),
            (40, false, true, None),
        ];
        for case @ (commit_ms, has_time_to_spare, has_attempts, wait_ms) in cases {
            let window = Arc::new(Window::default());
            for seq in 0..100 {
                let _place = window.enter(InFlight { seq, ..InFlight::default() });
                tokio::time::advance(Duration::from_millis(commit_ms)).await;
            }
            let _first = window.enter(InFlight { seq: 100, has_attempts, ..InFlight::default() });
            let _second = window.enter(InFlight { seq: 101, ..InFlight::default() });
            let mut cadence = Cadence { period: Some((Instant::now(), Duration::ZERO)), has_time_to_spare };
            let wait = cadence.next_entry_at(&window).map(|at| at - Instant::now());
            assert_eq!(wait.map(|wait| wait.as_micros().div_ceil(1000)), wait_ms, "{case:?}");
        }
    }
}
