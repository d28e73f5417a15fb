//! Deadlines, and waiting for a condition.
//!
//! § `.ci/test` may repeat a test that has only run out of time. A wait whose last look still found the wrong data has
//! seen a loss, a wrong reply or unequal replicas, so its failure is marked as a violation.

use std::cell::Cell;
use std::time::Duration;

use super::host::{Stopwatch, VIOLATION};

const POLL_PAUSE: Duration = Duration::from_millis(10);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(250);
/// For an answer, a start or an election.
pub const WAIT: Duration = Duration::from_secs(30);

/// For work on much data.
pub const LONG_WAIT: Duration = Duration::from_secs(60);

/// Steps that no machine is too slow for.
pub const LIMIT: Duration = Duration::from_secs(240);

thread_local! {
    static DATA_READ_COUNT: Cell<u64> = const { Cell::new(0) };
}

/// Notes that this thread has read a node's data, and not only its state.
pub(super) fn note_data_read() {
    DATA_READ_COUNT.set(DATA_READ_COUNT.get() + 1);
}

/// Waits for a condition with a deadline, to which what the host takes of the processor is added.
#[track_caller]
pub fn eventually(limit: Duration, what: impl Fn() -> String, condition: impl FnMut() -> bool) {
    poll(limit, POLL_PAUSE, what, condition);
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
#[track_caller]
pub fn eventually_with_backoff(limit: Duration, what: impl Fn() -> String, condition: impl FnMut() -> bool) {
    poll(limit, POLL_PAUSE_MAX, what, condition);
}

#[track_caller]
fn poll(limit: Duration, pause_max: Duration, what: impl Fn() -> String, mut condition: impl FnMut() -> bool) {
    let waited = Stopwatch::start();
    loop {
        let count_before = DATA_READ_COUNT.get();
        if condition() {
            return;
        }
        let mark = if DATA_READ_COUNT.get() > count_before { VIOLATION } else { "" };
        assert!(!waited.is_over(limit), "{mark}within {limit:?}: {}", what());
        std::thread::sleep((waited.elapsed() / 8).clamp(POLL_PAUSE, pause_max));
    }
}

#[test]
fn only_a_wait_that_has_seen_wrong_data_fails_as_a_violation() {
    let cluster = super::Cluster::start(1, &[]);
    for (words, expected) in [
        (&["GET", "k"][..], "VIOLATION: within 0ns: late"),
        (&["DEBUG", "DIGEST"], "VIOLATION: within 0ns: late"),
        (&["INFO"], "within 0ns: late"),
        (&["INFO", "keyspace"], "VIOLATION: within 0ns: late"),
        (&["EVALSHA", "0", "0"], "VIOLATION: within 0ns: late"),
    ] {
        let is_answered_late = || cluster.nodes[0].ask(words).text() == "late";
        let wait = std::panic::AssertUnwindSafe(|| eventually(Duration::ZERO, || "late".to_owned(), is_answered_late));
        let failure = std::panic::catch_unwind(wait).expect_err("the wait fails");
        assert_eq!(failure.downcast_ref::<String>().expect("a message"), expected);
    }
}
