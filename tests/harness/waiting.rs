//! Deadlines, and waiting for a condition.

use std::time::Duration;

use super::host::Stopwatch;

const POLL_PAUSE: Duration = Duration::from_millis(10);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(250);
/// For an answer, a start or an election.
pub const WAIT: Duration = Duration::from_secs(30);

/// For work on much data.
pub const LONG_WAIT: Duration = Duration::from_secs(60);

/// Steps that no machine is too slow for.
pub const LIMIT: Duration = Duration::from_secs(240);

/// Waits for a condition with a deadline, to which what the host takes of the processor is added.
pub fn eventually(limit: Duration, what: impl Fn() -> String, condition: impl FnMut() -> bool) {
    assert!(holds_within(limit, condition), "within {limit:?}: {}", what());
}

/// Like [`eventually`], for a caller that goes on if the deadline passes.
pub fn holds_within(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let waited = Stopwatch::start();
    while !condition() {
        if waited.is_over(limit) {
            return false;
        }
        std::thread::sleep(POLL_PAUSE);
    }
    true
}

/// Like [`eventually`], for a condition that is costly to check, such as one that reads the cluster's status. The pause
/// between checks grows with the wait, so the condition must stay true once it holds.
pub fn eventually_with_backoff(limit: Duration, what: impl Fn() -> String, mut condition: impl FnMut() -> bool) {
    let waited = Stopwatch::start();
    while !condition() {
        assert!(!waited.is_over(limit), "within {limit:?}: {}", what());
        std::thread::sleep((waited.elapsed() / 8).clamp(POLL_PAUSE, POLL_PAUSE_MAX));
    }
}
