//! One defragmentation pass over all replicas of a node, each on the worker that applies its entries.

use std::time::Duration;

use kvorum_keyspace::{DefragmentCursor, Relocation};
use kvorum_runtime::ledger::Balance;
use kvorum_runtime::task::Spawn;
use kvorum_server::Shared;
use kvorum_topology::GroupId;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::node::resident::policy::Pace;

/// How long `advance` works and rests before it returns.
const STINT: Duration = Duration::from_millis(100);
/// The longest that a worker's other tasks wait. Both are well below the heartbeat interval.
const GENTLE_WORK_MAX: Duration = Duration::from_millis(1);
const URGENT_WORK_MAX: Duration = Duration::from_millis(20);
/// The charge is measured whenever this much has moved.
const MEASURED_BYTES: u64 = 1 << 20;

pub struct Pass {
    pub pace_if_pressed: Pace,
    pub freed_bytes_before: u64,
    /// § Moving a record takes memory before it returns any. The pass ends if the charge stays above this.
    charge_bytes_max: u64,
    /// The groups that are left; the cursor is in the last.
    groups: Vec<GroupId>,
    cursor: DefragmentCursor,
    relocation: Relocation,
    began: Instant,
    /// When it last stopped working.
    paused: Instant,
}

impl Pass {
    pub fn new(shared: &Shared, pace_if_pressed: Pace, freed_bytes_before: u64) -> Self {
        let groups = shared.replication.replicas.groups().iter().map(|group| group.id()).collect();
        let (cursor, relocation) = Default::default();
        let Balance { limit_bytes, reserve_bytes, charge_bytes, .. } = shared.replication.replicas.ledger().balance();
        let charge_bytes_max =
            (limit_bytes - reserve_bytes / 2).max(charge_bytes.midpoint(limit_bytes)).max(charge_bytes);
        Self {
            pace_if_pressed,
            freed_bytes_before,
            charge_bytes_max,
            groups,
            cursor,
            relocation,
            began: Instant::now(),
            paused: Instant::now(),
        }
    }

    /// False when the pass is over.
    pub async fn advance(&mut self, shared: &Shared, pace: Pace) -> bool {
        let ends = Instant::now() + STINT;
        if shared.replication.replicas.ledger().measure().charge_bytes > self.charge_bytes_max {
            return false;
        }
        while let Some(id) = self.groups.last() {
            if self.advance_in(shared, *id, pace, ends).await {
                return true;
            }
            self.groups.pop();
            self.cursor = DefragmentCursor::default();
        }
        let (moved_bytes, seconds) = (self.relocation.moved_bytes(), self.began.elapsed().as_secs_f64());
        tracing::debug!(moved_bytes, seconds, pace = ?self.pace_if_pressed, "defragmented");
        false
    }

    /// False when the group is done, or gone.
    async fn advance_in(&mut self, shared: &Shared, id: GroupId, pace: Pace, ends: Instant) -> bool {
        let Some(group) = shared.replication.replicas.group(id) else { return false };
        let (mut cursor, mut relocation, runtime) =
            (self.cursor, std::mem::take(&mut self.relocation), group.runtime.clone());
        let mut paused = self.paused;
        let (ledger, charge_bytes_max) = (shared.replication.replicas.ledger().clone(), self.charge_bytes_max);
        let stint = async move {
            let (mut goes_on, mut has_room, mut measured_at) = (true, true, relocation.moved_bytes());
            loop {
                let rests = Instant::now() + work_time(pace, paused.elapsed());
                while goes_on
                    && has_room
                    && Instant::now() < rests
                    && !group.keyspace().index_backlog().holds_up_defragmentation()
                {
                    goes_on = group.keyspace().defragment(&mut cursor, &mut relocation);
                    if relocation.moved_bytes() >= measured_at + MEASURED_BYTES {
                        (has_room, measured_at) =
                            (ledger.measure().charge_bytes <= charge_bytes_max, relocation.moved_bytes());
                    }
                }
                paused = Instant::now();
                if !goes_on {
                    group.log.defragment();
                }
                if !goes_on || !has_room || paused >= ends {
                    break;
                }
                tokio::time::sleep(rest_time(pace)).await;
            }
            (goes_on, cursor, relocation, paused)
        };
        let mut task = JoinSet::new();
        task.start_on(stint, &runtime);
        // It fails only when the worker is stopping.
        let Some(Ok((goes_on, cursor, relocation, paused))) = task.join_next().await else { return false };
        (self.cursor, self.relocation, self.paused) = (cursor, relocation, paused);
        goes_on
    }
}

/// A gentle pass takes at most a fifth of a worker. An urgent one takes three quarters, also when apply has kept the
/// worker for long: one large value can evict thousands of small ones, and the pass must not fall behind that.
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
