//! How long a request may go on looking for a leader before it gets CLUSTERDOWN: `--park-ms-max`.
//!
//! § The time that a request spends behind a leader's long work does not count. `group/replica/liveness.rs` has the
//! same rule for the wait for an outcome.

use std::time::Duration;

use kvorum_command::WireError;
use kvorum_control::plane::Route;
use kvorum_protocol::slot::KeySlot;
use kvorum_topology::GroupId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::local_node::LocalNode;

/// How often a parked request looks whether its group is at long work.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Starts to run when it is first consulted. The requests of a pipeline share one, so that a hundred parked requests do
/// not wait a hundred times.
#[derive(Debug, Clone, Copy, Default)]
pub struct Deadline {
    until: Option<Instant>,
    longest_attempt: Duration,
}

impl Deadline {
    /// A deadline other than `--park-ms-max`.
    pub fn after(wait: Duration) -> Self {
        Self { until: Some(Instant::now() + wait), ..Self::default() }
    }

    /// When to give up.
    pub fn until(&mut self, local: &LocalNode) -> Instant {
        *self.until.get_or_insert_with(|| Instant::now() + local.config.park_time_max())
    }

    pub fn is_over(&mut self, local: &LocalNode) -> bool {
        self.until(local) <= Instant::now()
    }

    pub fn check(&mut self, local: &LocalNode) -> Result<(), WireError> {
        if self.is_over(local) { Err(WireError::ClusterDown) } else { Ok(()) }
    }

    pub fn has_begun(&self) -> bool {
        self.until.is_some()
    }

    /// This deadline, or a new one if it has passed.
    pub fn rest_or_new(self) -> Self {
        Self { until: self.until.filter(|until| Instant::now() < *until), ..self }
    }

    /// Does not count the time since `began`, during which the group had a leader.
    pub fn exclude(&mut self, began: Instant) {
        self.until = self.until.map(|until| until + began.elapsed());
    }

    /// Begins work that is no wait for a leader. The result goes to [`Self::resume`] when that work has ended.
    pub fn pause(&self) -> Option<Instant> {
        self.has_begun().then(Instant::now)
    }

    pub fn resume(&mut self, paused: Option<Instant>) {
        if let Some(began) = paused {
            self.exclude(began);
        }
    }

    /// Notes an attempt that has come to nothing, perhaps after a long wait at a leader that was then replaced. § Only
    /// the longest attempt is not counted, because a leader without a quorum is also slow to refuse, every time.
    pub fn note_attempt(&mut self, began: Instant) {
        let excess = began.elapsed().saturating_sub(self.longest_attempt);
        self.longest_attempt += excess;
        self.until = self.until.map(|until| until + excess);
    }

    /// Waits for a change of routes, on behalf of a request for `group`. False if the deadline passes first.
    pub async fn await_change(
        &mut self,
        group: GroupId,
        changes: &mut watch::Receiver<u64>,
        local: &LocalNode,
    ) -> bool {
        loop {
            let until = self.until(local);
            let began = Instant::now();
            let changed = tokio::time::timeout_at(until.min(began + LOOK_INTERVAL), changes.changed()).await;
            if is_at_long_work(group, local) {
                self.exclude(began);
            }
            if changed.is_ok() || self.is_over(local) {
                return matches!(changed, Ok(Ok(())));
            }
        }
    }
}

/// The route of a forwarded request. It is parked only behind long work on this node, which its origin cannot see.
pub async fn route_after_long_work(key_slot: KeySlot, local: &LocalNode) -> Route {
    let group = || local.control.replicas.topology().group_of(key_slot.slot());
    after_long_work(|| local.control.routes.route(key_slot), group, local).await
}

/// The same for a question to a whole group.
pub async fn route_group_after_long_work(group: GroupId, local: &LocalNode) -> Route {
    after_long_work(|| local.control.routes.route_group(group), || group, local).await
}

async fn after_long_work(route: impl Fn() -> Route, group: impl Fn() -> GroupId, local: &LocalNode) -> Route {
    let mut changes = local.control.routes.changes();
    loop {
        let route = route();
        if matches!(route, Route::Local(_)) || !is_at_long_work(group(), local) {
            return route;
        }
        let _ = tokio::time::timeout(LOOK_INTERVAL, changes.changed()).await;
    }
}

fn is_at_long_work(group: GroupId, local: &LocalNode) -> bool {
    local.control.replicas.group(group).is_some_and(|group| group.is_at_long_work())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_paused_deadline_keeps_the_time_that_it_had_left() {
        let mut deadline = Deadline::after(Duration::from_secs(10));
        tokio::time::advance(Duration::from_secs(4)).await;
        let paused = deadline.pause();
        tokio::time::advance(Duration::from_secs(60)).await;
        deadline.resume(paused);
        assert_eq!(deadline.until, Some(Instant::now() + Duration::from_secs(6)));
        assert_eq!(Deadline::default().pause(), None);
    }
}
