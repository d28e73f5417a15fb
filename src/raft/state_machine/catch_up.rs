//! Keeps a node within `maxmemory` while its replicas catch up. Hot path.
//!
//! Leaders keep the sum of a node's replicas below the limit at each moment. A restarted node's replicas are at
//! different moments of their logs, so one may have grown already while another has yet to shrink. To prevent that, a
//! follower that has grown waits until the replicas that are catching up have reached its stamp.
//!
//! § Only applying waits. Entries are still logged and acknowledged, so no quorum is held up. A leader or candidate
//! never waits, nor does the replica with the oldest stamp, and a replica that makes no progress is waited for only for
//! a limited time.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::ConfigTable;
use crate::raft::state_machine::group_state::GroupState;

/// A replica may grow by this much before it compares its stamp with the others' again.
const STEP_BYTES: u64 = 1 << 20;
/// A replica counts as catching up if it has more than this many committed entries to apply.
const BACKLOG_ENTRIES_MAX: u64 = 64;
/// A node is overfull when its data exceeds the limit by more than the limit divided by this.
const OVERFULL_PART: u64 = 16;
/// How long to wait for a replica that makes no progress: long enough for its leader to reconnect or, on an overfull
/// node, for a snapshot to arrive.
const STALL_MAX: Duration = Duration::from_secs(3);
const OVERFULL_STALL_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(2);

/// The replicas of one node.
#[derive(Debug)]
pub struct CatchUp {
    parameters: Arc<ConfigTable>,
    replicas: Mutex<Vec<Watched>>,
}

/// One replica's part in a [`CatchUp`]. The default never waits.
#[derive(Debug, Default)]
pub struct GrowthGate {
    node: Option<Arc<CatchUp>>,
    /// The replica's least size since it last passed the gate.
    bytes_min: u64,
}

#[derive(Debug)]
struct Watched {
    state: Weak<GroupState>,
    /// `None` if the replica was not catching up at the last check.
    progress: Option<Progress>,
    progressed: Instant,
}

/// A replica's progress. It includes the size, because nothing else changes while a snapshot is loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Progress {
    applied_index: u64,
    bytes: u64,
}

impl CatchUp {
    pub fn new(parameters: Arc<ConfigTable>) -> Self {
        Self { parameters, replicas: Mutex::default() }
    }

    /// Registers a replica until its state is dropped. Call this before the replica loads its snapshot.
    pub fn join(self: &Arc<Self>, state: &Arc<GroupState>) -> GrowthGate {
        let mut replicas = self.replicas.lock();
        replicas.retain(|watched| watched.state.strong_count() > 0);
        replicas.push(Watched { state: Arc::downgrade(state), progress: None, progressed: Instant::now() });
        GrowthGate { node: Some(self.clone()), bytes_min: 0 }
    }

    fn holds_back(&self, own: &GroupState) -> bool {
        let limit_bytes = self.parameters.tunables().maxmemory_bytes;
        if limit_bytes == 0 {
            return false;
        }
        let (now, mut used_bytes, mut stall_min) = (Instant::now(), 0, Duration::MAX);
        for watched in self.replicas.lock().iter_mut() {
            let Some(state) = watched.state.upgrade() else { continue };
            used_bytes += state.keyspace.bytes();
            let progress = progress_if_behind(&state);
            if std::mem::replace(&mut watched.progress, progress) != progress {
                watched.progressed = now;
            }
            if progress.is_some() && state.stamp() < own.stamp() {
                stall_min = stall_min.min(now.duration_since(watched.progressed));
            }
        }
        if used_bytes.saturating_sub(limit_bytes) > limit_bytes / OVERFULL_PART {
            stall_min < OVERFULL_STALL_MAX
        } else {
            stall_min < STALL_MAX && progress_if_behind(own).is_some()
        }
    }
}

impl GrowthGate {
    /// Returns when the replica may apply its next entry.
    pub async fn pass(&mut self, state: &GroupState, is_follower: impl Fn() -> bool) {
        let bytes = state.keyspace.bytes();
        self.bytes_min = self.bytes_min.min(bytes);
        if bytes - self.bytes_min < STEP_BYTES {
            return;
        }
        while self.node.as_ref().is_some_and(|node| is_follower() && node.holds_back(state)) {
            tokio::time::sleep(POLL).await;
        }
        self.bytes_min = bytes;
    }
}

fn progress_if_behind(state: &GroupState) -> Option<Progress> {
    let applied_index = state.applied_id().map_or(0, |applied| applied.index);
    let committed_index = state.heard_commit.lock().map_or(0, |committed| committed.index);
    let is_behind = !state.has_replayed() || committed_index.saturating_sub(applied_index) > BACKLOG_ENTRIES_MAX;
    is_behind.then(|| Progress { applied_index, bytes: state.keyspace.bytes() })
}

#[cfg(test)]
#[path = "catch_up_tests.rs"]
mod tests;
