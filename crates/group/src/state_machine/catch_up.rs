//! Keeps a node within its capacity and `maxmemory` while its replicas catch up. Hot path.
//!
//! Leaders keep the sum of a node's replicas below the limit at each moment. A restarted node's replicas are at
//! different moments of their logs, so one may have grown already while another has yet to shrink. To prevent that, a
//! follower that has grown waits until the replicas that are catching up have reached its stamp.
//!
//! § The data that a node has accepted must fit when it restarts, although its snapshots are from different moments
//! too. A replica that has shrunk takes a new snapshot if the largest sizes of all replays would not fit together. If
//! the node dies before that, a newer snapshot is loaded only after the older replicas have reached its stamp.
//!
//! § Only applying waits. Entries are still logged and acknowledged, so no quorum is held up. A leader or candidate
//! with other voters never waits, nor does the replica with the oldest stamp, and a replica that makes no progress is
//! waited for only for a limited time.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kvorum_config::ConfigTable;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::ledger::Balance;
use kvorum_topology::GroupId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::state_machine::apply_memory::{LASTING_MIN, Thread};
use crate::state_machine::group_state::GroupState;

/// A replica may grow by this much before it compares its stamp with the others' again. Each replica may be a step
/// ahead, so larger steps cost memory; smaller ones take the node's lock more often.
pub(super) const STEP_BYTES: u64 = 1 << 20;
/// A replica counts as catching up if it has more than this many committed entries to apply. A much lower limit would
/// make replicas wait for each other under ordinary load.
const BACKLOG_ENTRIES_MAX: u64 = 64;
/// A node is overfull when its data exceeds the limit by more than the limit divided by this. The margin keeps a cache
/// that hovers around its limit from causing the long waits of an overfull node.
const OVERFULL_PART: u64 = 16;
/// Without `maxmemory`, replicas wait for each other only once they hold more than `1 / IN_STEP_PART` of the capacity.
/// A higher threshold lets more nodes replay at full speed, but leaves less memory for replicas that are out of step.
const IN_STEP_PART: u64 = 8;
/// How long to wait for a replica that makes no progress: long enough for its leader to reconnect. A longer wait lets a
/// group without a leader hold up the others for longer.
const STALL_MAX: Duration = Duration::from_secs(3);
/// Replaces `STALL_MAX` on an overfull node: long enough for a snapshot to arrive. The wait is bounded because that
/// group may have no leader to send a snapshot.
const OVERFULL_STALL_MAX: Duration = Duration::from_secs(30);
/// How often a waiting replica checks whether it may go on. Replicas take turns at every `STEP_BYTES`, so a longer
/// interval would slow a replay.
const POLL: Duration = Duration::from_millis(2);

// A replica must not give up waiting sooner because its node has become overfull.
const _: () = assert!(STALL_MAX.as_millis() <= OVERFULL_STALL_MAX.as_millis());

/// The replicas of one node.
#[derive(Debug)]
pub struct CatchUp {
    parameters: Arc<ConfigTable>,
    replicas: Mutex<Vec<Watched>>,
    /// The groups whose replicas are starting, and have not read the stamp and size of their snapshots yet.
    unsized_groups: Mutex<Vec<GroupId>>,
    /// The sum of the memory that the replicas have claimed; see `apply_memory.rs`.
    pub(super) claimed_bytes: AtomicU64,
}

/// The sizes that a replica will reach: after its current load, and in a replay after a restart.
#[derive(Debug, Default)]
pub(super) struct Course {
    pub load: Mutex<Option<Load>>,
    /// The largest size since the newest snapshot began, which a restart would reach again: of all data, and of the
    /// part that cannot spill.
    replay_bytes_max: [AtomicU64; 2],
}

/// A snapshot that is being loaded.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub stamp: Timestamp,
    /// The bytes that are loaded so far, which the keyspace does not count yet.
    pub bytes: u64,
    /// An estimate of the memory that the rest of the snapshot takes.
    pub unloaded_bytes: u64,
}

/// Makes one replica wait, after it has grown, for the replicas of its [`CatchUp`] that are at older stamps. The
/// default never waits.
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
        Self {
            parameters,
            replicas: Mutex::default(),
            unsized_groups: Mutex::default(),
            claimed_bytes: AtomicU64::new(0),
        }
    }

    /// Registers a replica until its state is dropped. Call this before the replica loads its snapshot.
    pub fn join(self: &Arc<Self>, state: &Arc<GroupState>) -> GrowthGate {
        let mut replicas = self.replicas.lock();
        replicas.retain(|watched| watched.state.strong_count() > 0);
        replicas.push(Watched { state: Arc::downgrade(state), progress: None, progressed: Instant::now() });
        state.apply_memory.node.get_or_init(|| self.clone());
        GrowthGate { node: Some(self.clone()), bytes_min: 0 }
    }

    /// § Call this for all replicas that are about to start, before any of them does. Otherwise a newer snapshot could
    /// be loaded before the node knows of an older snapshot.
    pub fn expect_start(&self, group: GroupId) {
        self.unsized_groups.lock().push(group);
    }

    pub(crate) fn note_sized(&self, group: GroupId) {
        self.unsized_groups.lock().retain(|expected| *expected != group);
    }

    /// Whether a replica has yet to load or replay the data that it had before the node's start.
    pub(crate) fn is_starting(&self) -> bool {
        let is_unsized = !self.unsized_groups.lock().is_empty();
        is_unsized
            || self.states().iter().any(|state| !state.has_replayed() || state.apply_memory.uncounted.lock().is_some())
    }

    /// Whether a replica has used up the node's memory, and has waited for more for so long that it counts as stalled
    /// (`stall.rs`).
    pub(crate) fn is_stalled(&self) -> bool {
        self.states()
            .iter()
            .any(|one| one.apply_memory.is_stalled.load(Relaxed) || one.progress.stalled_load_bytes().is_some())
    }

    /// A replica that has long waited for memory, and the limit that it needs.
    pub fn needed_limit(&self) -> Option<(GroupId, u64)> {
        self.states().iter().find_map(|state| {
            Some((state.id, state.apply_memory.needed_limit_bytes().or_else(|| state.limit_to_receive(LASTING_MIN))?))
        })
    }

    /// Whether `own`, whose replay would reach `replay_bytes_max`, needs a new snapshot for the node's restart to fit.
    /// The sizes are those of `Keyspace::whole_and_fixed_bytes`.
    pub(crate) fn wants_snapshot(&self, own: &GroupState, replay_bytes_max: [u64; 2]) -> bool {
        own.apply_memory
            .course
            .replay_bytes_max
            .iter()
            .zip(replay_bytes_max)
            .for_each(|(kept, bytes)| kept.store(bytes, Relaxed));
        let states = self.states();
        let balance = own.apply_memory.ledger.balance();
        let sizes = own.keyspace.whole_and_fixed_bytes();
        let slack_bytes = balance.working_bytes / 2;
        [balance.capacity_bytes_max(), balance.hot_capacity_bytes()].into_iter().enumerate().any(|(part, bytes_max)| {
            let sum: u64 =
                states.iter().map(|state| state.apply_memory.course.replay_bytes_max[part].load(Relaxed)).sum();
            replay_bytes_max[part].saturating_sub(sizes[part]) * states.len() as u64 > slack_bytes
                && sum > bytes_max + slack_bytes
        })
    }

    /// The memory that the rest of the snapshots which are being loaded will take.
    pub(super) fn unloaded_bytes(&self) -> u64 {
        self.states()
            .iter()
            .filter_map(|state| *state.apply_memory.course.load.lock())
            .map(|load| load.unloaded_bytes)
            .sum()
    }

    fn states(&self) -> Vec<Arc<GroupState>> {
        self.replicas.lock().iter().filter_map(|watched| watched.state.upgrade()).collect()
    }

    fn holds_back(&self, own: &GroupState) -> bool {
        let (used_bytes, stall_min) = self.look_behind(own);
        let Balance { capacity_bytes, working_bytes, .. } = own.apply_memory.ledger.balance();
        let maxmemory = Some(self.parameters.tunables().maxmemory_bytes).filter(|bytes| *bytes > 0);
        if used_bytes > capacity_bytes + working_bytes / 4
            || maxmemory.is_some_and(|bytes| used_bytes.saturating_sub(bytes) > bytes / OVERFULL_PART)
        {
            return stall_min < OVERFULL_STALL_MAX;
        }
        let keeps_step = maxmemory.is_some() || used_bytes > capacity_bytes / IN_STEP_PART;
        keeps_step && stall_min < STALL_MAX && progress_if_behind(own).is_some()
    }

    fn holds_back_load(&self, own: &GroupState) -> bool {
        if !self.unsized_groups.lock().is_empty() {
            return true;
        }
        let (used_bytes, stall_min) = self.look_behind(own);
        let balance = own.apply_memory.ledger.balance();
        let bytes_max = balance.expected_capacity_bytes() + balance.working_bytes / 2;
        // The estimate may be wrong, so it alone holds a load back only for a limited time.
        let stall_max = if used_bytes > bytes_max { Duration::MAX } else { OVERFULL_STALL_MAX };
        used_bytes + self.unloaded_bytes() > bytes_max && stall_min < stall_max
    }

    /// The size of all replicas, and the time since the last progress of a replica that is catching up and older than
    /// `own`. That time is `Duration::MAX` if there is no such replica.
    fn look_behind(&self, own: &GroupState) -> (u64, Duration) {
        let now = Instant::now();
        let mut used_bytes = 0;
        let mut stall_min = Duration::MAX;
        for watched in self.replicas.lock().iter_mut() {
            let Some(state) = watched.state.upgrade() else { continue };
            used_bytes += bytes_of(&state);
            let progress = progress_if_behind(&state);
            if std::mem::replace(&mut watched.progress, progress) != progress {
                watched.progressed = now;
            }
            if progress.is_some() && moment_of(&state) < moment_of(own) {
                stall_min = stall_min.min(now.duration_since(watched.progressed));
            }
        }
        (used_bytes, stall_min)
    }
}

impl GrowthGate {
    /// Returns when the replica may apply its next entry.
    pub async fn pass(&mut self, state: &GroupState, may_wait: impl Fn() -> bool) {
        let bytes = state.keyspace.bytes();
        self.bytes_min = self.bytes_min.min(bytes);
        if bytes - self.bytes_min < STEP_BYTES {
            return;
        }
        while self.node.as_ref().is_some_and(|node| may_wait() && node.holds_back(state)) {
            tokio::time::sleep(POLL).await;
        }
        self.bytes_min = bytes;
    }
}

impl GroupState {
    pub(super) fn note_load(&self, load: Load) {
        *self.apply_memory.course.load.lock() = Some(load);
        self.apply_memory.node.get().into_iter().for_each(|node| node.note_sized(self.id));
    }

    /// Returns when the replica may load more of its snapshot.
    pub(super) async fn await_turn_to_load(&self, load: Load) -> io::Result<()> {
        self.note_load(load);
        let began = Instant::now();
        while self.apply_memory.node.get().is_some_and(|node| node.holds_back_load(self)) {
            self.note_load_waits(began.elapsed())?;
            self.apply_memory.sleep(Thread::Loader).await?;
        }
        Ok(())
    }
}

fn bytes_of(state: &GroupState) -> u64 {
    state.apply_memory.course.load.lock().map_or(state.keyspace.bytes(), |load| load.bytes)
}

/// The stamp that the replica's size belongs to.
fn moment_of(state: &GroupState) -> Timestamp {
    state.apply_memory.course.load.lock().map_or(state.stamp(), |load| load.stamp)
}

fn progress_if_behind(state: &GroupState) -> Option<Progress> {
    let applied_index = state.applied_id().map_or(0, |applied| applied.index);
    let committed_index = state.heard_commit.lock().map_or(0, |committed| committed.index);
    let is_behind = !state.has_replayed() || committed_index.saturating_sub(applied_index) > BACKLOG_ENTRIES_MAX;
    (is_behind || state.apply_memory.course.load.lock().is_some())
        .then(|| Progress { applied_index, bytes: bytes_of(state) })
}

#[cfg(test)]
#[path = "catch_up_tests.rs"]
mod tests;
