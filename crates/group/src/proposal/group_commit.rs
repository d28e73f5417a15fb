//! Decides whether the next entry waits for the clients that were just answered. Hot path.
//!
//! A client that sends one command at a time comes back soon after its reply. If the next entry held only the first
//! clients to return, the others would wait for that entry and then for their own, and three nodes would pay for a
//! whole entry to commit two or three commands. So the chunks of an entry form its *cohort*, and as long as cohorts
//! come back, the next entry waits briefly for them (compare PostgreSQL's `commit_delay` and `commit_siblings`).
//!
//! Some clients do not come back at once, because they are thinking, reading, writing to other groups, or gone. The
//! connections of a pool all come back, but only when it is their turn. Such clients must not delay the others. So a
//! cohort is waited for only if the previous cohort was back within the longest wait, which follows the measured commit
//! time. Each wait that times out doubles the number of entries before the next wait.

use std::time::Duration;

use tokio::time::Instant;

use crate::proposal::inflights::Window;

/// An entry waits for at most one commit time, which is what a client loses by missing the entry, plus this for each
/// client of the cohort. Measured: sending a reply and reading the next request take up to half of this.
const WAIT_PER_CLIENT: Duration = Duration::from_micros(50);
/// The longest wait, however large the cohort or long the commit.
const WAIT_MAX: Duration = Duration::from_millis(3);
/// A wait that times out suspends waiting for at most this many entries.
const PENALTY_MAX: u32 = 64;

#[derive(Debug, Default, Clone, Copy)]
struct Cohort {
    seq: u64,
    chunks: u32,
    returned: u32,
    /// `returned` at the last call of `take_news`.
    noticed: u32,
    /// Whether the cohort was back within its longest wait. `None` until it is back.
    is_prompt: Option<bool>,
}

impl Cohort {
    /// Whether seven eighths of the cohort have returned, so that one slow client does not hold up sixteen.
    fn is_back(&self) -> bool {
        u64::from(self.returned) * 8 >= u64::from(self.chunks) * 7
    }

    fn wait_max(&self, window: &Window) -> Duration {
        WAIT_MAX.min(window.commit_time() + WAIT_PER_CLIENT * self.chunks)
    }
}

/// The cohorts of the last two entries.
#[derive(Debug, Default)]
pub struct Cohorts {
    last: Cohort,
    /// The cohort before `last`. Its stragglers arrive while the last entry is in flight.
    previous: Cohort,
    /// How many entries are proposed before waiting resumes.
    put_off: u32,
    penalty: u32,
}

impl Cohorts {
    /// Counts a new chunk whose connection was last answered by entry `follows`.
    pub fn arrived(&mut self, follows: Option<u64>) {
        for cohort in [&mut self.last, &mut self.previous] {
            if follows == Some(cohort.seq) {
                cohort.returned += 1;
            }
        }
    }

    /// Notes how soon the cohorts have come back. Call this after each batch of arrivals.
    pub fn time_returns(&mut self, window: &Window) {
        for cohort in [&mut self.last, &mut self.previous] {
            if cohort.is_prompt.is_none() && cohort.chunks > 0 && cohort.is_back() {
                // A client can be back before its entry has left the window.
                let delay = window.left_at(cohort.seq).map_or(Duration::ZERO, |answered| Instant::now() - answered);
                cohort.is_prompt = Some(delay <= cohort.wait_max(window));
            }
        }
    }

    /// How long after its answer the next entry waits for the last entry's clients at most.
    pub fn wait_max(&self, window: &Window) -> Duration {
        self.last.wait_max(window)
    }

    /// Whether one of the last entry's clients has come back since the last call.
    pub fn take_news(&mut self) -> bool {
        std::mem::replace(&mut self.last.noticed, self.last.returned) < self.last.returned
    }

    /// Whether the next entry should wait for more of the last entry's clients.
    pub fn is_awaited(&self) -> bool {
        self.put_off == 0 && self.previous.is_prompt == Some(true) && !self.last.is_back()
    }

    /// Records that entry `seq` is being proposed. `in_vain` means that it waited for clients that did not come in
    /// time.
    pub fn proposed(&mut self, seq: u64, chunks: usize, in_vain: bool) {
        if in_vain {
            self.penalty = (self.penalty * 2).clamp(1, PENALTY_MAX);
            self.put_off = self.penalty;
        } else if self.put_off > 0 {
            self.put_off -= 1;
        } else {
            self.penalty /= 2;
        }
        self.previous = self.last;
        self.last = Cohort { seq, chunks: u32::try_from(chunks).unwrap_or(u32::MAX), ..Cohort::default() };
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::proposal::inflights::InFlight;

    fn back(cohorts: &mut Cohorts, seq: u64, chunks: u32) {
        (0..chunks).for_each(|_| cohorts.arrived(Some(seq)));
        cohorts.time_returns(&Window::default());
    }

    #[tokio::test(start_paused = true)]
    async fn a_cohort_is_waited_for_only_if_the_previous_one_was_back_within_a_commit_and_its_replies() {
        // The commit time, the cohort's size, when it is back, and whether the next cohort is waited for.
        let cases = [
            ("a closed loop", 600, 50, 700, true),
            ("a closed loop without a disk", 200, 50, 700, true),
            ("a few clients in a closed loop", 600, 4, 200, true),
            ("a pool whose connections take turns", 600, 4, 2400, false),
            ("a pool that has all its connections in one entry", 600, 16, 2800, false),
            ("clients that are quicker than a long commit", 4000, 4, 2400, true),
            ("clients that take longer than any wait", 40_000, 50, 3500, false),
        ];
        for (name, commit_us, chunks, back_us, is_awaited) in cases {
            let window = Arc::new(Window::default());
            let mut cohorts = Cohorts::default();
            for seq in 0..=100 {
                let _place = window.enter(InFlight { seq, ..InFlight::default() });
                tokio::time::advance(Duration::from_micros(commit_us)).await;
            }
            cohorts.proposed(100, chunks, false);
            cohorts.proposed(101, chunks, false);
            tokio::time::advance(Duration::from_micros(back_us)).await;
            (0..chunks).for_each(|_| cohorts.arrived(Some(100)));
            cohorts.time_returns(&window);
            assert_eq!(cohorts.is_awaited(), is_awaited, "{name}");
        }
    }

    #[test]
    fn clients_that_came_back_once_are_waited_for() {
        let mut cohorts = Cohorts::default();
        cohorts.proposed(1, 10, false);
        cohorts.arrived(None);
        assert!(!cohorts.is_awaited(), "nobody has come back yet");
        cohorts.proposed(2, 6, false);
        back(&mut cohorts, 1, 10);
        assert!(cohorts.is_awaited(), "the ten have, so the six are expected");
        back(&mut cohorts, 2, 5);
        assert!(cohorts.is_awaited());
        back(&mut cohorts, 2, 1);
        assert!(!cohorts.is_awaited());
    }

    #[test]
    fn one_of_sixteen_may_be_missing() {
        let mut cohorts = Cohorts::default();
        cohorts.proposed(1, 16, false);
        cohorts.proposed(2, 16, false);
        back(&mut cohorts, 1, 14);
        back(&mut cohorts, 2, 13);
        assert!(cohorts.is_awaited());
        back(&mut cohorts, 2, 1);
        assert!(!cohorts.is_awaited());
    }

    #[test]
    fn clients_that_do_not_come_back_are_waited_for_ever_less_often() {
        let mut cohorts = Cohorts::default();
        let mut waits = Vec::new();
        for seq in 2..=200 {
            // The clients come back, but only while the next entry is in flight.
            back(&mut cohorts, seq - 2, 8);
            let in_vain = cohorts.is_awaited();
            if in_vain {
                waits.push(seq);
            }
            cohorts.proposed(seq, 8, in_vain);
        }
        let gaps: Vec<u64> = waits.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert_eq!(gaps[..6], [2, 3, 5, 9, 17, 33]);
    }

    #[test]
    fn open_loop_clients_are_never_waited_for() {
        let mut cohorts = Cohorts::default();
        for seq in 1..100 {
            // A third comes back soon.
            back(&mut cohorts, seq - 1, 3);
            assert!(!cohorts.is_awaited());
            cohorts.proposed(seq, 9, false);
        }
    }
}
