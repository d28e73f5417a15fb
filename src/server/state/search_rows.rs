//! Bounds the memory of the rows that a node's searches hold between the groups' answers and their replies.
//!
//! A query's size is unknown until it runs. So it first runs with a little room, and a group that needs more says how
//! much. The query then waits for that room, and runs again. § It holds no room while it waits, so queries cannot wait
//! for each other in a circle.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The room of all queries together. A query that needs more runs alone.
const ROOM_BYTES: usize = 32 << 20;
/// Every query may take this much from each group without waiting.
const FREE_BYTES: usize = 128 << 10;
/// While there is room, a query starts with this much for each group, so that few have to run twice.
const FIRST_BYTES: usize = 1 << 20;

pub(crate) struct SearchRows(Arc<Semaphore>);

/// The room of one query.
#[derive(Default)]
pub(crate) struct RowRoom {
    /// The limit on each group's rows.
    pub group_bytes: usize,
    permit: Option<OwnedSemaphorePermit>,
}

impl SearchRows {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(ROOM_BYTES)))
    }

    pub fn at_once(&self, group_count: usize) -> RowRoom {
        let permit = self.0.clone().try_acquire_many_owned(share(FIRST_BYTES, group_count)).ok();
        RowRoom { group_bytes: if permit.is_some() { FIRST_BYTES } else { FREE_BYTES }, permit }
    }

    /// Waits for room for a group's estimate, with a margin. The room at least doubles, so the repetitions end.
    pub async fn enlarge(&self, room: RowRoom, needed_bytes: usize, group_count: usize) -> RowRoom {
        drop(room.permit);
        let group_bytes = needed_bytes.max(room.group_bytes).saturating_mul(2);
        let permit = self.0.clone().acquire_many_owned(share(group_bytes, group_count)).await.ok();
        // A query that runs alone is held only to the limits on a result.
        RowRoom {
            group_bytes: if group_bytes.saturating_mul(group_count) >= ROOM_BYTES { usize::MAX } else { group_bytes },
            permit,
        }
    }
}

fn share(group_bytes: usize, group_count: usize) -> u32 {
    group_bytes.saturating_mul(group_count).min(ROOM_BYTES) as u32
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_large_query_runs_alone_and_small_ones_never_wait() {
        let rows = SearchRows::new();
        let large = rows.enlarge(rows.at_once(3), ROOM_BYTES / 4, 3).await;
        assert_eq!([large.group_bytes, rows.at_once(3).group_bytes], [usize::MAX, FREE_BYTES]);
        assert!(rows.enlarge(rows.at_once(3), 1, 3).now_or_never().is_none());
        drop(large);
        assert_eq!(rows.enlarge(rows.at_once(3), 1, 3).await.group_bytes, 2 * FIRST_BYTES);
    }
}
