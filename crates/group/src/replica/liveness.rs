//! Distinguishes a slow replica from a replica in an outage. The leadership task records its observations here, and
//! requests' deadlines consult them.
//!
//! § Slowness alone never makes an outcome unknown. A deadline runs only during an outage: while the replica has
//! nothing committed to apply, and either does not lead with a quorum or has waited too long for the disks. A request
//! that waits behind long work is answered.

use std::time::Duration;

use kvorum_raft::DISK_WAIT_MAX;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The longest that a client waits for an outcome during an outage; then its connection is closed.
pub const OUTCOME_WAIT_MAX: Duration = Duration::from_secs(5);
/// An entry that takes this long to apply is long work.
const LONG_WORK_MIN: Duration = Duration::from_millis(200);

/// The verdict from the last [`Look`]. It stays in force while the replica's worker is too busy to look again.
#[derive(Debug, Default)]
pub struct Liveness(Mutex<State>);

/// What the leadership task sees of its replica. The last three fields are log indexes.
#[derive(Debug, Clone, Copy)]
pub struct Look {
    /// The replica has won an election, and a quorum has answered it recently.
    pub has_quorum: bool,
    /// The replica's leadership takes requests.
    pub is_open: bool,
    pub is_short_of_space: bool,
    pub logged: Option<u64>,
    pub committed: Option<u64>,
    pub applied: Option<u64>,
}

#[derive(Debug, Default)]
struct State {
    outage_since: Option<Instant>,
    is_at_long_work: bool,
    committed: Standstill,
    applied: Standstill,
}

/// The value of an index that is behind its goal, and since when it has had that value.
#[derive(Debug, Default)]
struct Standstill(Option<(Option<u64>, Instant)>);

impl Liveness {
    pub fn note(&self, look: Look) {
        let mut state = self.0.lock();
        let now = Instant::now();
        // § A quorum still answers heartbeats when its disks hang or are full. Writes must not wait for ever then.
        let commit_wait_max = if look.is_short_of_space { Duration::ZERO } else { DISK_WAIT_MAX };
        let commits = state.committed.update(look.committed, look.committed < look.logged, now) <= commit_wait_max;
        let applies = look.applied < look.committed;
        let is_entry_long = state.applied.update(look.applied, applies, now) >= LONG_WORK_MIN;
        let is_live = applies || (look.has_quorum && commits);
        state.outage_since = if is_live { None } else { state.outage_since.or(Some(now)) };
        let is_taking_over = !look.is_open && look.applied < look.logged;
        state.is_at_long_work = look.has_quorum && is_live && (is_taking_over || is_entry_long);
    }

    /// Whether the replica leads with a quorum, and either applies a long entry or has yet to apply the log that it was
    /// elected with. Parked requests wait for that.
    pub fn is_at_long_work(&self) -> bool {
        self.0.lock().is_at_long_work
    }

    /// Waits for `step`. `None` once an outage has lasted for [`OUTCOME_WAIT_MAX`], counted from `since` at the
    /// earliest.
    pub async fn in_time<T>(&self, mut since: Instant, step: impl Future<Output = T>) -> Option<T> {
        let mut step = std::pin::pin!(step);
        loop {
            if let Ok(result) = tokio::time::timeout_at(since + OUTCOME_WAIT_MAX, &mut step).await {
                return Some(result);
            }
            since = self.0.lock().outage_since.unwrap_or_else(Instant::now);
            if since + OUTCOME_WAIT_MAX <= Instant::now() {
                return None;
            }
        }
    }

    /// Records that the replica has stopped, which begins an outage that never ends.
    pub fn end(&self) {
        *self.0.lock() = State { outage_since: Some(Instant::now()), ..State::default() };
    }
}

impl Standstill {
    /// Returns for how long the index has been behind without advancing.
    fn update(&mut self, index: Option<u64>, is_behind: bool, now: Instant) -> Duration {
        let since = self.0.filter(|(known, _)| is_behind && *known == index).map_or(now, |(_, since)| since);
        self.0 = is_behind.then_some((index, since));
        now - since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Look = Look {
        has_quorum: true,
        is_open: true,
        is_short_of_space: false,
        logged: Some(7),
        committed: Some(7),
        applied: Some(7),
    };

    /// Returns the seconds until a request is given up (`None` if over 100), and whether parked requests still wait
    /// then.
    async fn outcome(look_at: impl Fn(u64) -> Look) -> (Option<u64>, bool) {
        let liveness = Liveness::default();
        let began = Instant::now();
        let looks = async {
            for tenth in 0..1000 {
                liveness.note(look_at(tenth / 10));
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let is_given_up = liveness.in_time(began, looks).await.is_none();
        (is_given_up.then(|| began.elapsed().as_secs()), liveness.is_at_long_work())
    }

    #[tokio::test(start_paused = true)]
    async fn deadlines_run_only_without_a_quorum_or_with_disks_that_hang_or_are_full() {
        for (look, expected) in [
            (IDLE, (None, false)),
            (Look { applied: Some(6), ..IDLE }, (None, true)),
            (Look { is_open: false, ..IDLE }, (None, false)),
            (Look { has_quorum: false, applied: Some(6), ..IDLE }, (None, false)),
            (Look { has_quorum: false, ..IDLE }, (Some(5), false)),
            (Look { logged: Some(8), ..IDLE }, (Some(35), false)),
            (Look { logged: Some(8), is_open: false, ..IDLE }, (Some(35), false)),
            (Look { logged: Some(8), is_short_of_space: true, ..IDLE }, (Some(5), false)),
        ] {
            assert_eq!(outcome(|_| look).await, expected, "{look:?}");
        }
        assert_eq!(outcome(|second| Look { has_quorum: second < 12, ..IDLE }).await.0, Some(17));
        let slow_disks = |second| Look { committed: Some(second / 20), applied: Some(second / 20), ..IDLE };
        assert_eq!(outcome(slow_disks).await.0, None);
    }
}
