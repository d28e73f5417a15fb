//! One defragmentation pass over all replicas of a node, each on the worker that applies its entries.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cluster::GroupId;
use crate::keyspace::{DefragmentCursor, Relocation};
use crate::node::resident::policy::Pace;
use crate::server::Shared;

/// How long `advance` works and rests before it returns.
const STINT: Duration = Duration::from_millis(100);

pub struct Pass {
    pub pace_if_pressed: Pace,
    /// The groups that are left; the cursor is in the last.
    groups: Vec<GroupId>,
    cursor: DefragmentCursor,
    relocation: Relocation,
    began: Instant,
}

impl Pass {
    pub fn new(shared: &Shared, pace_if_pressed: Pace) -> Self {
        let groups = shared.replication.groups().iter().map(|group| group.id()).collect();
        let (cursor, relocation) = Default::default();
        Self { pace_if_pressed, groups, cursor, relocation, began: Instant::now() }
    }

    /// False when the pass is over.
    pub async fn advance(&mut self, shared: &Shared, pace: Pace) -> bool {
        let ends = Instant::now() + STINT;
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
        let Some(group) = shared.replication.group(id) else { return false };
        // At most a fifth of one core, or three quarters.
        let (work, rest) = match pace {
            Pace::Gentle => (Duration::from_millis(1), Duration::from_millis(4)),
            Pace::Urgent => (Duration::from_millis(3), Duration::from_millis(1)),
        };
        let (mut cursor, mut relocation, runtime) =
            (self.cursor, std::mem::take(&mut self.relocation), group.runtime.clone());
        let stint = async move {
            let mut goes_on = true;
            while goes_on && Instant::now() < ends {
                let rests = Instant::now() + work;
                while goes_on && Instant::now() < rests {
                    goes_on = group.keyspace().defragment(&mut cursor, &mut relocation);
                }
                tokio::time::sleep(rest).await;
            }
            (goes_on, cursor, relocation)
        };
        let mut task = JoinSet::new();
        task.spawn_on(stint, &runtime);
        // It fails only when the worker is stopping.
        let Some(Ok((goes_on, cursor, relocation))) = task.join_next().await else { return false };
        (self.cursor, self.relocation) = (cursor, relocation);
        goes_on
    }
}
