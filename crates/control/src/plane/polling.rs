//! Waiting for a condition that no event reports.

use std::time::Duration;

use tokio::time::Instant;

pub(super) const POLL: Duration = Duration::from_millis(5);
/// How long a change waits for a cluster that is starting, and then to be in force here. Longer than an election.
pub(super) const CHANGE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Polls until `condition` holds. Returns false if `wait_max` passes first.
pub(super) async fn wait_until(wait_max: Duration, condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + wait_max;
    while !condition() {
        if Instant::now() > deadline {
            return false;
        }
        tokio::time::sleep(POLL).await;
    }
    true
}
