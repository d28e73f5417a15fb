//! One defragmentation pass over all replicas of a node, each on the worker that applies its entries.

use std::time::Duration;

use kvorum_group::Group;
use kvorum_keyspace::{DefragmentCursor, Relocation};
use kvorum_runtime::ledger::{Balance, Ledger, signed};
use kvorum_runtime::task::Spawn;
use kvorum_server::LocalNode;
use kvorum_topology::GroupId;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::node::resident::policy::Pace;

/// How long one call of `advance` lasts, including its rests. The pace is chosen anew only between calls, so a longer
/// stint responds later to a shortage.
const STINT: Duration = Duration::from_millis(100);
/// The longest that a gentle pass keeps a worker's other tasks waiting. It is well below the heartbeat interval. A
/// longer time would show in the clients' latency.
const GENTLE_WORK_MAX: Duration = Duration::from_millis(1);
/// The longest that an urgent pass keeps a worker's other tasks waiting. It is also well below the heartbeat interval.
/// A much shorter time would not keep up with a busy worker's writes.
const URGENT_WORK_MAX: Duration = Duration::from_millis(20);
/// A pass measures the charge each time it has moved this many bytes, to see whether it must stop. Smaller steps cost
/// more measurements, and larger ones let the pass overshoot its bound further.
const MEASURED_BYTES: u64 = 1 << 20;

pub struct Pass {
    pub pace_if_pressed: Pace,
    pub freed_bytes_before: u64,
    /// The groups that this walk over the keys has yet to finish. The cursor points into the last group of the list.
    groups: Vec<GroupId>,
    progress: Progress,
    began: Instant,
}

pub enum Outcome {
    Completed,
    /// The pass moved some records, and then ran out of memory.
    CutShort,
    NotBegun,
}

/// The state of a pass, which is handed to a group's worker for each stint.
struct Progress {
    cursor: DefragmentCursor,
    relocation: Relocation,
    /// § Moving a record takes memory before it returns any. The pass ends if the charge stays above this.
    charge_bytes_max: u64,
    /// How much further the pass's own work may raise the charge before the pass is divided; see `relocation.rs`.
    growth_bytes: i64,
    /// When the pass last stopped working.
    paused: Instant,
}

impl Pass {
    pub fn new(local: &LocalNode, pace_if_pressed: Pace, freed_bytes_before: u64, charge_bytes_max: u64) -> Self {
        let Balance { working_bytes, charge_bytes, .. } = local.control.replicas.ledger().balance();
        let growth_bytes = signed((charge_bytes_max.saturating_sub(charge_bytes) / 2).min(working_bytes / 4));
        let progress = Progress { charge_bytes_max, growth_bytes, ..Progress::default() };
        Self { pace_if_pressed, freed_bytes_before, groups: group_ids(local), progress, began: Instant::now() }
    }

    /// How the pass has ended. Call this only after `advance` has returned false.
    pub fn outcome(&self) -> Outcome {
        match (self.groups.is_empty(), self.progress.relocation.moved_bytes()) {
            (true, _) => Outcome::Completed,
            (false, 0) => Outcome::NotBegun,
            (false, _) => Outcome::CutShort,
        }
    }

    /// Defragments for about one `STINT`. Returns false when the pass is over.
    pub async fn advance(&mut self, local: &LocalNode, pace: Pace) -> bool {
        let ends = Instant::now() + STINT;
        let progress = &mut self.progress;
        let charge_bytes = local.control.replicas.ledger().measure().charge_bytes;
        let Some(available_bytes) = progress.charge_bytes_max.checked_sub(charge_bytes) else { return false };
        if progress.growth_bytes < 0 {
            // A pass is divided only once.
            progress.growth_bytes = i64::MAX / 2;
            // The pass takes half of the available memory, and leaves the other half to concurrent writes.
            if progress.relocation.divide(charge_bytes, available_bytes / 2) {
                self.groups = group_ids(local);
                progress.cursor = DefragmentCursor::default();
            }
        }
        while let Some(id) = self.groups.last() {
            if self.advance_in(local, *id, pace, ends).await {
                return true;
            }
            self.groups.pop();
            self.progress.cursor = DefragmentCursor::default();
        }
        if self.progress.relocation.next_share() {
            self.groups = group_ids(local);
            return true;
        }
        let moved_bytes = self.progress.relocation.moved_bytes();
        let seconds = self.began.elapsed().as_secs_f64();
        tracing::debug!(moved_bytes, seconds, pace = ?self.pace_if_pressed, "defragmented");
        false
    }

    /// Defragments one group on its worker until `ends`. Returns false when the group is done, or no longer exists.
    async fn advance_in(&mut self, local: &LocalNode, id: GroupId, pace: Pace, ends: Instant) -> bool {
        let Some(group) = local.control.replicas.group(id) else { return false };
        let mut progress = std::mem::take(&mut self.progress);
        let runtime = group.runtime.clone();
        let ledger = local.control.replicas.ledger().clone();
        let stint = async move {
            while progress.work(&group, &ledger, pace) {
                if progress.must_stop(&ledger) || progress.paused >= ends {
                    return (true, progress);
                }
                tokio::time::sleep(rest_time(pace)).await;
            }
            group.log.defragment();
            (false, progress)
        };
        let mut task = JoinSet::new();
        task.start_on(stint, &runtime);
        // The task fails only when the worker is stopping.
        let Some(Ok((goes_on, progress))) = task.join_next().await else { return false };
        self.progress = progress;
        goes_on
    }
}

impl Default for Progress {
    fn default() -> Self {
        let (cursor, relocation) = Default::default();
        Self { cursor, relocation, charge_bytes_max: 0, growth_bytes: 0, paused: Instant::now() }
    }
}

impl Progress {
    /// Moves records until it is time to rest. False when the group is done.
    fn work(&mut self, group: &Group, ledger: &Ledger, pace: Pace) -> bool {
        let rests = Instant::now() + work_time(pace, self.paused.elapsed());
        let keyspace = group.keyspace();
        let mut goes_on = true;
        let mut measured_at = self.relocation.moved_bytes();
        let charge_bytes = ledger.measure().charge_bytes;
        while goes_on && Instant::now() < rests && !keyspace.index_backlog().holds_up_defragmentation() {
            goes_on = keyspace.defragment(&mut self.cursor, &mut self.relocation);
            if self.relocation.moved_bytes() >= measured_at + MEASURED_BYTES {
                measured_at = self.relocation.moved_bytes();
                if self.must_stop(ledger) {
                    break;
                }
            }
        }
        self.growth_bytes -= signed(ledger.measure().charge_bytes) - signed(charge_bytes);
        self.paused = Instant::now();
        goes_on
    }

    fn must_stop(&self, ledger: &Ledger) -> bool {
        self.growth_bytes < 0 || ledger.measure().charge_bytes > self.charge_bytes_max
    }
}

fn group_ids(local: &LocalNode) -> Vec<GroupId> {
    local.control.replicas.groups().iter().map(|group| group.id()).collect()
}

/// How long to work after a rest of `rested`. A gentle pass takes at most a fifth of a worker's time. An urgent pass
/// takes three quarters, even when apply has kept the worker busy for long: one large value can evict thousands of
/// small ones, and the pass must keep up with the fragmentation that this causes.
fn work_time(pace: Pace, rested: Duration) -> Duration {
    match pace {
        Pace::Gentle => (rested / 4).min(GENTLE_WORK_MAX),
        Pace::Urgent => (rested * 3).min(URGENT_WORK_MAX),
    }
}

fn rest_time(pace: Pace) -> Duration {
    match pace {
        Pace::Gentle => 4 * GENTLE_WORK_MAX,
        Pace::Urgent => Duration::from_millis(1),
    }
}
